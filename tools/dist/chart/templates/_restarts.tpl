{{/*
Why the restarted pods of a role cannot work with the others during this upgrade, if they cannot. They would then never be in sync, and the
update would wait for ever.
*/}}
{{- define "millrace.interruption" -}}
{{- $ := first . -}}
{{- $config := lookup "v1" "ConfigMap" $.Release.Namespace (include "millrace.name" (list $ "broker")) -}}
{{- $installed := dig "data" "server.properties" "" $config | regexFind "(?m)^listener.security.protocol.map=.*" -}}
{{- $wanted := include "millrace.protocolMap" $ -}}
{{- $kept := eq (last .) "broker" | ternary (print "=" $wanted) (splitList "," $wanted | last) -}}
{{- if and $installed $.Values.controller.replicas (not (contains $kept $installed)) -}}
securityProtocol changes
{{- else if and (eq (last .) "controller") (eq (include "millrace.kind" .) "millrace") -}}
  {{- /* The StatefulSet replaces this pod last. */ -}}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (print (include "millrace.name" .) "-0") -}}
  {{- if or (eq (include "millrace.installedKind" $) "kafka") (contains "kafka.Kafka" (toJson $pod.spec)) -}}
they replace Kafka's
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Whether the pods of a role wait for each other when they restart: "true" or empty. */}}
{{- define "millrace.isGuarded" -}}
{{- $values := get (first .).Values (last .) -}}
{{- if and (gt (int $values.replicas) 1) (dig "safeRestarts" true $values) (eq (include "millrace.kind" .) "millrace") -}}
{{ if not (include "millrace.interruption" .) }}true{{ end }}
{{- end -}}
{{- end }}

{{/*
Delays SIGTERM until the cluster can do without the pod. Readiness is not enough: a StatefulSet only waits for the pods that it has already
replaced, not for one that has failed meanwhile. A quarter of the grace period remains for the shutdown.
*/}}
{{- define "millrace.preStop" -}}
{{- if and (include "millrace.isGuarded" .) (include "millrace.hasLogin" .) -}}
{{- $isBroker := eq (last .) "broker" -}}
lifecycle:
  preStop:
    exec:
      command:
        - sh
        - -c
        - >-
          exec millrace-tools health --bootstrap-{{ ternary "server" "controller" $isBroker }} {{ include "millrace.bootstrap" . }}
          --command-config /mnt/shared/config/client.properties --restart {{ ternary "$POD_INDEX" "$((1000 + POD_INDEX))" $isBroker }}
          --allow-single-replicas --wait {{ div (mul 3 (get (first .).Values (last .)).terminationGracePeriodSeconds) 4 }}
{{- end -}}
{{- end }}
