{{- range $role := include "millrace.roles" . | splitList " " }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "millrace.metadata" (list $ (dict "annotations" (get $.Values $role).serviceAnnotations) $role) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready, and a broker that lacks some partitions still serves the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "millrace.selector" (list $ $role) | nindent 4 }}
  ports:
    {{- if eq $role "broker" }}
    - {name: kafka, port: 9092}
    {{- else }}
    - {name: controller, port: 9093}
    {{- end }}
    {{- if and ($.Values.metrics.serviceMonitor).enabled (include "millrace.hasMetrics" (list $ $role)) }}
    - {name: admin, port: 9644}
    {{- end }}
{{- if include "millrace.hasHook" (list $ $role) }}
---
# Pods wait for each other only while this name exists. An upgrade cannot change the hooks of running pods, nor the files of terminating ones.
apiVersion: v1
kind: Service
metadata:
  {{- include "millrace.metadata" (list $ (dict "name" (print (include "millrace.name" (list $ $role)) "-guard")) $role) | nindent 2 }}
spec:
  ports:
    - {name: unused, port: 1}
{{- end }}
{{- end }}
