{{- if include "millrace.externalProtocol" . }}
{{- $external := .Values.externalAccess }}
{{- range $index := until (int .Values.broker.replicas) }}
{{- $pod := printf "%s-%d" (include "millrace.name" (list $ "broker")) $index }}
{{- $annotations := dict }}
{{- with $external.brokerAnnotations }}{{ $annotations = deepCopy (index . $index) }}{{ end }}
{{- $annotations = merge $annotations ($external.annotations | default dict) }}
{{- if and $external.domain (eq (include "millrace.externalType" $) "LoadBalancer") }}
{{- $annotations = merge $annotations (dict "external-dns.alpha.kubernetes.io/hostname" (print $pod "." $external.domain)) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $own := dict "name" (print $pod "-external") "labels" (dict "millrace/listener" "external") "annotations" $annotations }}
  {{- include "millrace.metadata" (list $ $own "broker") | nindent 2 }}
spec:
  type: {{ include "millrace.externalType" $ }}
  # A broker that is catching up is not ready, but serves clients.
  publishNotReadyAddresses: true
  {{- range $field := list "externalTrafficPolicy" "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with get $external $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "millrace.selector" (list $ "broker") | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: external
      port: {{ $external.port | default 9094 }}
      targetPort: external
      {{- with $external.nodePorts }}
      nodePort: {{ index . $index }}
      {{- end }}
{{- end }}
{{- end }}
