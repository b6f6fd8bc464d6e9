{{- range $role := include "millrace.roles" . | splitList " " }}
{{- if gt (int (get $.Values $role).replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "millrace.metadata" (list $ $role) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "millrace.selector" (list $ $role) | nindent 6 }}
{{- end }}
{{- end }}
