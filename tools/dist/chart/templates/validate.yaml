{{- /* Refuses what values.schema.json cannot express or explain. */ -}}
{{- $name := include "millrace.name" (list . "broker") -}}
{{- $controllers := int .Values.controller.replicas -}}

{{- if not .Values.broker.image.repository -}}
  {{- fail "set broker.image.repository: the image of millrace is not published, so build it and push it to your registry (docs/start/kubernetes.md)" -}}
{{- end -}}
{{- if and (eq (include "millrace.installedKind" .) "millrace") (eq (include "millrace.kind" (list . "controller")) "kafka") -}}
  {{- fail "controller.kind must stay millrace: Kafka's controllers cannot continue with these volumes (docs/start/kubernetes.md)" -}}
{{- end -}}
{{- if and (gt (int .Values.broker.replicas) 1) (not $controllers) -}}
  {{- fail "several brokers need controllers: set controller.replicas=3, or broker.replicas=1 for a single node" -}}
{{- end -}}
{{- if and (ne (include "millrace.protocol" .Values.controller) "PLAINTEXT") (not $controllers) -}}
  {{- fail "controller.securityProtocol needs controllers: a single node has only broker.securityProtocol" -}}
{{- end -}}
{{- if and .Values.metrics.podMonitor.enabled (not .Values.metrics.enabled) -}}
  {{- fail "metrics.podMonitor.enabled needs metrics.enabled" -}}
{{- end -}}
{{- /* The name of a StatefulSet can have 52 characters, including "-controller". */ -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,40}$" $name) -}}
  {{- fail (printf "choose another release name: %s must begin with a letter, contain no dots, and have at most 41 characters" $name) -}}
{{- end -}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $installed := dig "metadata" "annotations" "millrace/controllers" (toString $controllers) . -}}
  {{- if ne (int $installed) $controllers -}}
    {{- fail (printf "controller.replicas must stay %s: another set of controllers could lose the metadata of the brokers (docs/start/kubernetes.md)" $installed) -}}
  {{- end -}}
{{- end -}}
