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
  {{- $installed := dict "millrace/controllers" (toString $.Values.controller.replicas) "millrace/kind" $kind }}
  {{- with include "millrace.interruption" $context }}{{ $_ := set $installed "millrace/interruption" . }}{{ end }}
  {{- include "millrace.metadata" (list $ (dict "annotations" $installed) $role) | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  serviceName: {{ include "millrace.name" $context }}
  # A new cluster needs all its controllers, and after an outage the first pod may need the others to become ready. Updates still
  # restart one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ $values.updateStrategy }}
    {{- if eq $values.updateStrategy "RollingUpdate" }}
    # Otherwise a broken pod that is deleted during an update would return with the old template, while the update waits for it.
    rollingUpdate: {partition: 0}
    {{- end }}
  {{- if gt (int $values.replicas) 1 }}
  minReadySeconds: {{ $values.minReadySeconds }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "millrace.selector" $context | nindent 6 }}
  template:
    metadata:
      {{- include "millrace.podMetadata" (list $ $annotations $role) | nindent 6 }}
    spec:
      {{- include "millrace.pod" $context | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "millrace.gracePeriod" $context }}
      {{- with include "millrace.serviceAccount" $context }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- $spread := $values.topologySpreadConstraints }}
      {{- if and (not $spread) (include "millrace.rackSource" $) }}
      {{- $spread = list (dict "maxSkew" 1 "topologyKey" (include "millrace.topologyKey" $) "whenUnsatisfiable" "ScheduleAnyway") }}
      {{- end }}
      {{- with $spread }}
      topologySpreadConstraints:
        {{- range . }}
        {{- $selector := .labelSelector | default (dict "matchLabels" (include "millrace.selector" $context | fromYaml)) }}
        - {{ set (deepCopy .) "labelSelector" $selector | toJson }}
        {{- end }}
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
      {{- with include "millrace.initContainers" $context | trim }}
      initContainers:
        {{- nindent 8 . }}
      {{- end }}
      containers:
        {{- include (print "millrace.containers." $role "." $kind) $ | nindent 8 }}
        {{- range $values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- include "millrace.volumes" $context | nindent 8 }}
        {{- if and (eq $role "broker") (include "millrace.lookup" $) }}
        {{- include "millrace.lookupVolumes" $ | nindent 8 }}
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
