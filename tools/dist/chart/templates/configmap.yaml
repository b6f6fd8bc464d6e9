{{- range $role := include "millrace.roles" . | splitList " " }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millrace.metadata" (list $ $role) | nindent 2 }}
data:
  {{- include (print "millrace.files." $role) $ | nindent 2 }}
{{- end }}
