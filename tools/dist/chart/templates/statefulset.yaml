{{- range $role := include "millrace.roles" . | splitList " " }}
{{- $context := list $ $role }}
{{- $values := get $.Values $role }}
{{- $kind := include "millrace.kind" $context }}
{{- $annotations := dict "checksum/config" (include (print "millrace.files." $role) $ | sha256sum) }}
{{- if include "millrace.hasMetrics" $context }}
{{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9644" "prometheus.io/scheme" (include "millrace.adminScheme" $context)) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "millrace.metadata" $context | nindent 2 }}
  annotations:
    millrace/controllers: {{ $.Values.controller.replicas | quote }}
    millrace/kind: {{ $kind }}
spec:
  replicas: {{ $values.replicas }}
  serviceName: {{ include "millrace.name" $context }}
  # A new cluster needs all its controllers, and after an outage the first pod may need the others to become ready. Updates still
  # restart one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ $values.updateStrategy }}}
  {{- if gt (int $values.replicas) 1 }}
  minReadySeconds: {{ $values.minReadySeconds }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "millrace.selector" $context | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "millrace.selector" $context | nindent 8 }}
      annotations:
        {{- merge (dict) ($values.podAnnotations | default dict) $annotations | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {{ toJson $values.seccompProfile }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- with $values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with $values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      affinity:
        {{- with $values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "millrace.selector" $context | nindent 20 }}
        {{- end }}
      {{- include (print "millrace.containers." $role "." $kind) $ | nindent 6 }}
      volumes:
        - name: config
          configMap: {name: {{ include "millrace.name" $context }}}
        - name: tmp
          emptyDir: {}
        {{- with $values.secrets }}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              {{- range . }}
              - secret: {name: {{ quote . }}}
              {{- end }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $name, $storage := dict "data" $values.storage "wal" $values.walStorage }}
    {{- if $storage }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $storage.size }}}
    {{- end }}
    {{- end }}
{{- end }}
