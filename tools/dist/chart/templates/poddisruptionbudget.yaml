{{- range $role := include "millrace.roles" . | splitList " " }}
{{- $budget := (get $.Values $role).podDisruptionBudget | default dict }}
{{- if and (gt (int (get $.Values $role).replicas) 1) (dig "enabled" true $budget) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "millrace.metadata" (list $ $role) | nindent 2 }}
spec:
  maxUnavailable: {{ dig "maxUnavailable" 1 $budget }}
  selector:
    matchLabels:
      {{- include "millrace.selector" (list $ $role) | nindent 6 }}
{{- end }}
{{- end }}
