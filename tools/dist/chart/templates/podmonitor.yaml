{{- range $role := include "millrace.roles" . | splitList " " }}
{{- $context := list $ $role }}
{{- if and $.Values.metrics.podMonitor.enabled (include "millrace.hasMetrics" $context) }}
{{- $metadata := include "millrace.metadata" $context | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- merge $metadata (dict "labels" ($.Values.metrics.podMonitor.labels | default dict)) | toYaml | nindent 2 }}
spec:
  # The alerts of docs/monitoring expect the job name millrace.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "millrace.selector" $context | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      scheme: {{ include "millrace.adminScheme" $context }}
      {{- with $.Values.metrics.podMonitor.endpoint }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}
{{- end }}
