{{/*
Templates that take a list get the root context and a role: "broker" or "controller", and for names and labels also "provisioning".
After `helm upgrade --reuse-values`, the values that an earlier chart did not have are missing, so the templates repeat their defaults.
*/}}

{{/* The name of a role's StatefulSet, Service and other objects. */}}
{{- define "millrace.name" -}}
{{- $release := (first .).Release.Name -}}
{{- $name := (first .).Values.fullnameOverride | default (ternary $release (print $release "-millrace") (contains "millrace" $release)) -}}
{{ $name }}{{ if ne (last .) "broker" }}-{{ last . }}{{ end }}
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

{{/* The metadata of an object. Between the root context and the role, the list may have a dictionary with further fields. */}}
{{- define "millrace.metadata" -}}
{{- $ := first . -}}
{{- $own := eq (len .) 3 | ternary (index . 1) dict -}}
{{- $labels := dict "app.kubernetes.io/version" $.Chart.AppVersion "app.kubernetes.io/managed-by" $.Release.Service -}}
{{- $labels = merge (include "millrace.selector" . | fromYaml) $labels ($own.labels | default dict) ($.Values.commonLabels | default dict) -}}
name: {{ $own.name | default (include "millrace.name" .) }}
{{- if not $own.isClusterWide }}
namespace: {{ $.Release.Namespace | quote }}
{{- end }}
labels:
  {{- toYaml $labels | nindent 2 }}
{{- with merge (dict) ($own.annotations | default dict) ($.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The addresses of up to three pods of a role. Some clients try only the first address of a name, so that of the Service is not enough. */}}
{{- define "millrace.bootstrap" -}}
{{- $context := . -}}
{{- range $index := until (int (min 3 (get (first .).Values (last .)).replicas)) -}}
{{ if $index }},{{ end }}{{ include "millrace.name" $context }}-{{ $index }}.{{ include "millrace.domain" $context }}:{{ eq (last $context) "broker" | ternary 9092 9093 }}
{{- end -}}
{{- end }}

{{/* The service account of a role's pods. It is empty for the default of the namespace. */}}
{{- define "millrace.serviceAccount" -}}
{{- $ := first . -}}
{{- if ($.Values.serviceAccount).name -}}
{{ $.Values.serviceAccount.name }}
{{- else if or ($.Values.serviceAccount).create (and (eq (last .) "broker") (include "millrace.lookup" $)) -}}
{{ include "millrace.name" (list $ "broker") }}
{{- end -}}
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

{{/* The Secret whose ca.crt verifies the certificates of a role. */}}
{{- define "millrace.trustSecret" -}}
{{ (first .).Values.tls.certManager.trustSecret | default (print (include "millrace.name" .) "-tls") }}
{{- end }}

{{/* Both kinds of controllers use this id, so that one can continue with the volumes of the other. */}}
{{- define "millrace.clusterId" -}}
{{- $derived := include "millrace.name" (list . "controller") | printf "%s/%s" .Release.Namespace | sha256sum | trunc 21 | printf "%sA" -}}
{{ .Values.controller.clusterId | default $derived }}
{{- end }}
