{{- range $role := include "millrace.roles" . | splitList " " }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millrace.metadata" (list $ $role) | nindent 2 }}
data:
  {{- include (print "millrace.files." $role) $ | nindent 2 }}
  {{- /* The commands read this file each time, so it is not part of the checksum that restarts the pods. */}}
  client.properties: |
    {{- $client := include "millrace.clientSettings" (list $ $role) | fromJson }}
    {{- include "millrace.properties" (dict "path" (print $role ".clientSettings") "fixed" dict "defaults" dict "user" $client) | trim | nindent 4 }}
{{- end }}
