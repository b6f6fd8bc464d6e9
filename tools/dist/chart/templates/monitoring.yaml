{{- range $role := include "millrace.roles" . | splitList " " }}
{{- $context := list $ $role }}
{{- range $kind, $monitor := dict "PodMonitor" $.Values.metrics.podMonitor "ServiceMonitor" $.Values.metrics.serviceMonitor }}
{{- if and ($monitor).enabled (include "millrace.hasMetrics" $context) }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  {{- include "millrace.metadata" (list $ (dict "labels" $monitor.labels) $role) | nindent 2 }}
spec:
  # The alerts expect the job name millrace.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "millrace.selector" $context | nindent 6 }}
  {{ eq $kind "PodMonitor" | ternary "podMetricsEndpoints" "endpoints" }}:
    - port: admin
      scheme: {{ include "millrace.adminScheme" $context }}
      {{- $endpoint := dict }}
      {{- with $.Values.metrics.loginSecret }}
      {{- $_ := set $endpoint "basicAuth" (dict "username" (dict "name" . "key" "username") "password" (dict "name" . "key" "password")) }}
      {{- if and (include "millrace.hasCertificate" $context) (eq (include "millrace.adminScheme" $context) "https") }}
      {{- $authority := dict "secret" (dict "name" (include "millrace.trustSecret" $context) "key" "ca.crt") }}
      {{- $_ = set $endpoint "tlsConfig" (dict "ca" $authority "serverName" (include "millrace.domain" $context)) }}
      {{- end }}
      {{- end }}
      {{- range $field, $value := $monitor.endpoint }}{{ $_ := set $endpoint $field $value }}{{ end }}
      {{- with $endpoint }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if (.Values.metrics.prometheusRule).enabled }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- $group := (.Files.Get "files/alerts.yml" | fromYaml).groups | first }}
{{- $unknown := $rule.disabled | default list }}
{{- $rules := list }}
{{- range $group.rules }}
{{- if not (has .alert $unknown) }}{{ $rules = append $rules . }}{{ end }}
{{- $unknown = without $unknown .alert }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "metrics.prometheusRule.disabled: there is no alert %s (see docs/monitoring/alerts.yml)" (first .)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "millrace.metadata" (list . (dict "labels" $rule.labels) "broker") | nindent 2 }}
spec:
  groups:
    {{- set $group "rules" $rules | list | toYaml | nindent 4 }}
{{- end }}
