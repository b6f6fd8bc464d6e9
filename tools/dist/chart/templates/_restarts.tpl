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
{{- $set := lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "millrace.name" .) -}}
{{- $isObserved := eq (dig "status" "observedGeneration" 0 $set | int) (dig "metadata" "generation" 0 $set | int) -}}
{{- $isUpdated := ge (dig "status" "updatedReplicas" 0 $set | int) (dig "spec" "replicas" 0 $set | int) -}}
{{- $earlier := dig "metadata" "annotations" "millrace/interruption" "" $set -}}
{{- if and $installed $.Values.controller.replicas (not (contains $kept $installed)) -}}
securityProtocol changes
{{- else if and $earlier (not (and $isObserved $isUpdated)) -}}
{{- /* This upgrade corrects or repeats one that has not replaced all pods. */ -}}
{{ $earlier }}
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

{{/* Whether the pods of a role have the hook below: "true" or empty. */}}
{{- define "millrace.hasHook" -}}
{{ and (include "millrace.isGuarded" .) (include "millrace.hasLogin" .) }}
{{- end }}

{{/* How long the hook waits for the cluster, if no partition would go offline. Takes the values of a role. */}}
{{- define "millrace.restartWait" -}}
{{ .restartWaitSeconds | default 600 | int }}
{{- end }}

{{/* How long the hook of a role can wait. */}}
{{- define "millrace.longestWait" -}}
{{- $values := get (first .).Values (last .) -}}
{{ max (include "millrace.restartWait" $values) (eq (last .) "broker" | ternary ($values.lastReplicaWaitSeconds | default 86400) 0) }}
{{- end }}

{{/* Kubernetes counts the hook as a part of the grace period. Its last check can begin just before its deadline. */}}
{{- define "millrace.gracePeriod" -}}
{{- $hook := empty (include "millrace.hasHook" .) | ternary 0 (add (include "millrace.longestWait" .) 60) -}}
{{ add (get (first .).Values (last .)).terminationGracePeriodSeconds $hook }}
{{- end }}

{{/*
Delays SIGTERM until the cluster can do without the pod. Readiness is not enough: a StatefulSet only waits for the pods that it has already
replaced, not for one that has failed meanwhile.
*/}}
{{- define "millrace.preStop" -}}
{{- if include "millrace.hasHook" . -}}
{{- $ := first . -}}
{{- $isBroker := eq (last .) "broker" -}}
lifecycle:
  preStop:
    exec:
      command:
        - bash
        - -c
        - |
          {{- $.Files.Get "files/pre-stop.sh" | trim | nindent 10 }}
        - pre-stop
        - {{ ternary "0" "1000" $isBroker | quote }}
        - {{ include "millrace.name" . }}-guard.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}.
        - {{ include "millrace.restartWait" (get $.Values (last .)) | quote }}
        - {{ include "millrace.longestWait" . | quote }}
        - --bootstrap-{{ ternary "server" "controller" $isBroker }}={{ include "millrace.bootstrap" . }}
        - --command-config=/mnt/shared/config/client.properties
{{- end -}}
{{- end }}
