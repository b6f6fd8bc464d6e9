{{/* What all containers of a role have in common. */}}
{{- define "millrace.container" -}}
{{- $ := first . -}}
{{- $values := get $.Values (last .) -}}
image: "{{ $values.image.repository }}:{{ $values.image.tag | default $.Chart.AppVersion }}"
imagePullPolicy: {{ $values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ $values.resources | default dict | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_INDEX
    valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
volumeMounts:
  - {name: config, mountPath: /mnt/shared/config, readOnly: true}
  - {name: data, mountPath: /var/lib/kafka/data}
  {{- if $values.walStorage }}
  - {name: wal, mountPath: /var/lib/kafka/wal}
  {{- end }}
  - {name: tmp, mountPath: /tmp}
  {{- if $values.secrets }}
  - {name: secrets, mountPath: /etc/kafka/secrets, readOnly: true}
  {{- end }}
{{- end }}

{{- define "millrace.containers.broker" -}}
{{- $role := list . "broker" -}}
{{- $scheme := include "millrace.adminScheme" . | upper -}}
containers:
  - name: broker
    {{- include "millrace.container" $role | nindent 4 }}
    command:
      - millrace
      - /mnt/shared/config/server.properties
      - --override
      - node.id=$(POD_INDEX)
      - --override
      - advertised.listeners={{ include "millrace.protocol" .Values.broker }}://$(POD_NAME).{{ include "millrace.domain" $role }}:9092
        {{- if not .Values.controller.replicas }},LOCAL://localhost:9094{{ end }}
    ports:
      - {name: kafka, containerPort: 9092}
      - {name: admin, containerPort: 9644}
    startupProbe:
      httpGet: {path: /livez, port: admin, scheme: {{ $scheme }}}
      periodSeconds: 2
      failureThreshold: 60
    livenessProbe:
      httpGet: {path: /livez, port: admin, scheme: {{ $scheme }}}
      timeoutSeconds: 5
    readinessProbe:
      httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
      periodSeconds: 2
      timeoutSeconds: 2
{{- end }}

{{/* The image's own start script writes to the root file system. */}}
{{- define "millrace.containers.controller" -}}
{{- $role := list . "controller" -}}
{{- $derivedId := include "millrace.name" $role | printf "%s/%s" .Release.Namespace | sha256sum | trunc 21 | printf "%sA" -}}
initContainers:
  - name: format
    {{- include "millrace.container" $role | nindent 4 }}
    command: [java, -cp, "/opt/kafka/libs/*", "-Dlog4j2.configurationFile=/mnt/shared/config/log4j2.properties"]
    args:
      - kafka.tools.StorageTool
      - format
      - --ignore-formatted
      - --config=/mnt/shared/config/$(POD_NAME).properties
      - --cluster-id={{ .Values.controller.clusterId | default $derivedId }}
containers:
  - name: controller
    {{- include "millrace.container" $role | nindent 4 }}
    command: [java, -cp, "/opt/kafka/libs/*", "-Dlog4j2.configurationFile=/mnt/shared/config/log4j2.properties"]
    args:
      - -XX:MaxRAMPercentage=50
      - -XX:+ExitOnOutOfMemoryError
      - kafka.Kafka
      - /mnt/shared/config/$(POD_NAME).properties
    ports:
      - {name: controller, containerPort: 9093}
    startupProbe:
      tcpSocket: {port: controller}
      periodSeconds: 5
      failureThreshold: 120
    livenessProbe:
      tcpSocket: {port: controller}
      timeoutSeconds: 5
    readinessProbe:
      tcpSocket: {port: controller}
      timeoutSeconds: 5
{{- end }}
