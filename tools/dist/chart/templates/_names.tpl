{{/* Templates that take a list get the root context and a role: "broker" or "controller". */}}

{{/* The name of a role's StatefulSet, Service and other objects. */}}
{{- define "millrace.name" -}}
{{- $release := (first .).Release.Name -}}
{{ $release }}{{ if not (contains "millrace" $release) }}-millrace{{ end }}{{ if eq (last .) "controller" }}-controller{{ end }}
{{- end }}

{{/* The DNS name of a role's Service. Each pod has a name below it. */}}
{{- define "millrace.domain" -}}
{{ include "millrace.name" . }}.{{ (first .).Release.Namespace }}.svc.{{ (first .).Values.clusterDomain }}
{{- end }}

{{- define "millrace.selector" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "millrace.metadata" -}}
{{- $ := first . -}}
name: {{ include "millrace.name" . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "millrace.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
{{- end }}

{{/* The roles that have pods, separated by spaces. */}}
{{- define "millrace.roles" -}}
broker{{ if .Values.controller.replicas }} controller{{ end }}
{{- end }}

{{/* The kind of the controllers that are installed, if any. Charts that set no annotation ran only Kafka's. */}}
{{- define "millrace.installedKind" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "millrace.name" (list . "controller")) -}}
{{ dig "metadata" "annotations" "millrace/kind" "kafka" . }}
{{- end -}}
{{- end }}

{{/* The program of a role: "millrace" or "kafka". */}}
{{- define "millrace.kind" -}}
{{- $ := first . -}}
{{- $values := $.Values.controller -}}
{{- if eq (last .) "broker" -}}
millrace
{{- else if $values.kind -}}
{{ $values.kind }}
{{- else if or $values.image.repository $values.image.tag -}}
kafka
{{- else -}}
{{ include "millrace.installedKind" $ | default "millrace" }}
{{- end -}}
{{- end }}

{{/* Whether other pods can read the metrics of a role: "true" or empty. */}}
{{- define "millrace.hasMetrics" -}}
{{ if and (first .).Values.metrics.enabled (eq (include "millrace.kind" .) "millrace") }}true{{ end }}
{{- end }}

{{/* Both kinds of controllers use this id, so that one can continue with the volumes of the other. */}}
{{- define "millrace.clusterId" -}}
{{- $derived := include "millrace.name" (list . "controller") | printf "%s/%s" .Release.Namespace | sha256sum | trunc 21 | printf "%sA" -}}
{{ .Values.controller.clusterId | default $derived }}
{{- end }}
