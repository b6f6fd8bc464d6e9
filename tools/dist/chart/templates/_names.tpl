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
