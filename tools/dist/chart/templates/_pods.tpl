{{/* What all containers of a role have in common. */}}
{{- define "millrace.container" -}}
{{- $ := first . -}}
{{- $values := get $.Values (last .) -}}
{{- if eq (include "millrace.kind" .) "kafka" -}}
image: "{{ $values.image.repository | default "apache/kafka" }}:{{ $values.image.tag | default "4.3.1" }}"
imagePullPolicy: {{ $values.image.pullPolicy }}
{{- else -}}
image: "{{ $.Values.broker.image.repository }}:{{ $.Values.broker.image.tag | default $.Chart.AppVersion }}"
imagePullPolicy: {{ $.Values.broker.image.pullPolicy }}
{{- end }}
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

{{/* The probes that tell whether the process of a role works. */}}
{{- define "millrace.liveness" -}}
{{- $scheme := include "millrace.adminScheme" . | upper -}}
startupProbe:
  httpGet: {path: /livez, port: admin, scheme: {{ $scheme }}}
  periodSeconds: 2
  failureThreshold: 60
livenessProbe:
  httpGet: {path: /livez, port: admin, scheme: {{ $scheme }}}
  timeoutSeconds: 5
{{- end }}

{{- define "millrace.containers.broker.millrace" -}}
{{- $role := list . "broker" -}}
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
    {{- include "millrace.liveness" $role | nindent 4 }}
    readinessProbe:
      httpGet: {path: /readyz, port: admin, scheme: {{ include "millrace.adminScheme" $role | upper }}}
      periodSeconds: 2
      timeoutSeconds: 2
{{- end }}

{{- define "millrace.containers.controller.millrace" -}}
{{- $role := list . "controller" -}}
containers:
  - name: controller
    {{- include "millrace.container" $role | nindent 4 }}
    command: [millrace, /mnt/shared/config/$(POD_NAME).properties]
    ports:
      - {name: controller, containerPort: 9093}
      - {name: admin, containerPort: 9644}
    {{- include "millrace.liveness" $role | nindent 4 }}
    {{- /* An update that replaces Kafka's controllers must not wait for a leader: there may be none until the last one is replaced. */}}
    readinessProbe:
      tcpSocket: {port: controller}
      periodSeconds: 2
      timeoutSeconds: 2
{{- end }}

{{/* The image's own start script writes to the root file system. */}}
{{- define "millrace.containers.controller.kafka" -}}
{{- $role := list . "controller" -}}
initContainers:
  - name: format
    {{- include "millrace.container" $role | nindent 4 }}
    command: [java, -cp, "/opt/kafka/libs/*", "-Dlog4j2.configurationFile=/mnt/shared/config/log4j2.properties"]
    args:
      - kafka.tools.StorageTool
      - format
      - --ignore-formatted
      - --config=/mnt/shared/config/$(POD_NAME).properties
      - --cluster-id={{ include "millrace.clusterId" . }}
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
