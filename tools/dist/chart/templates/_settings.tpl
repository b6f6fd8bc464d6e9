{{/* A properties file. Takes the role, the settings that the chart depends on, its defaults, and the user's settings. */}}
{{- define "millrace.properties" -}}
{{- $settings := merge (dict) .fixed .defaults -}}
{{- $reserved := list "node.id" "broker.id" "log.dir" "metadata.log.dir" "advertised.listeners" "controller.listener.names" -}}
{{- $reserved = concat $reserved (list "controller.quorum.voters" "controller.quorum.bootstrap.servers") (keys .fixed) -}}
{{- range $key, $value := .user -}}
  {{- if has (lower $key) $reserved -}}
    {{- fail (printf "%s.settings cannot contain %s, because the chart sets it to match its pods, ports and volumes" $.role $key) -}}
  {{- end -}}
  {{- if and (kindIs "float64" $value) (gt (float64 $value) 9e15) -}}
    {{- fail (printf "%s.settings: put the value of %s in quotes, because Helm rounds numbers of this size" $.role $key) -}}
  {{- end -}}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $settings $key $value }}{{ end -}}
{{- end -}}
{{- range $key, $value := $settings }}
{{- /* Without toJson, large numbers get an exponent. */}}
{{ $key }}={{ if kindIs "string" $value }}{{ replace "\\" "\\\\" $value }}{{ else }}{{ toJson $value }}{{ end }}
{{- end -}}
{{- end }}

{{/* Controllers have the node ids from 1000, and brokers those from 0. */}}
{{- define "millrace.voters" -}}
{{- $role := list . "controller" -}}
{{- range $index := until (int .Values.controller.replicas) -}}
{{ if $index }},{{ end }}{{ add 1000 $index }}@{{ include "millrace.name" $role }}-{{ $index }}.{{ include "millrace.domain" $role }}:9093
{{- end -}}
{{- end }}

{{- define "millrace.replication" -}}
{{- $replicas := min 3 .Values.broker.replicas -}}
default.replication.factor: {{ $replicas }}
offsets.topic.replication.factor: {{ $replicas }}
min.insync.replicas: {{ max 1 (sub $replicas 1) }}
{{- end }}

{{/* The security protocol of a role. Takes its values, which lack it after `helm upgrade --reuse-values`. */}}
{{- define "millrace.protocol" -}}
{{ .securityProtocol | default "PLAINTEXT" }}
{{- end }}

{{/* Lets the settings of a role refer to the files of its secrets. Takes its values. */}}
{{- define "millrace.providers" -}}
{{- if .secrets -}}
config.providers: dir
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- end -}}
{{- end }}

{{- define "millrace.admin" -}}
millrace.admin.listener: 0.0.0.0:9644
millrace.admin.remote.access: {{ ternary "all" "probes" .Values.metrics.enabled }}
{{- end }}

{{/* The files of the brokers' ConfigMap. The command line adds the node id and the advertised listeners of each pod. */}}
{{- define "millrace.files.broker" -}}
{{- $protocol := include "millrace.protocol" .Values.broker -}}
{{- $fixed := dict
  "log.dirs" "/var/lib/kafka/data/log"
  "listener.security.protocol.map" (printf "%s:%s,LOCAL:%s,CONTROLLER:%s" $protocol $protocol $protocol (include "millrace.protocol" .Values.controller)) -}}
{{- $fixed = include "millrace.admin" . | fromYaml | merge $fixed -}}
{{- if .Values.broker.walStorage -}}
{{- $_ := set $fixed "millrace.wal.dirs" "/var/lib/kafka/wal" -}}
{{- end -}}
{{- $defaults := dict "millrace.allow.plaintext.non.loopback" true -}}
{{- $defaults = include "millrace.providers" .Values.broker | fromYaml | merge $defaults -}}
{{- if .Values.controller.replicas -}}
  {{- $defaults = include "millrace.replication" . | fromYaml | merge $defaults -}}
  {{- $fixed = merge $fixed (dict
    "process.roles" "broker"
    "inter.broker.listener.name" $protocol
    "listeners" (print $protocol "://:9092")
    "controller.listener.names" "CONTROLLER"
    "controller.quorum.voters" (include "millrace.voters" .)) -}}
{{- else -}}
  {{- $fixed = merge $fixed (dict
    "process.roles" "broker,controller"
    "listeners" (print $protocol "://:9092,LOCAL://127.0.0.1:9094")) -}}
{{- end -}}
server.properties: |
  {{- include "millrace.properties" (dict "role" "broker" "fixed" $fixed "defaults" $defaults "user" .Values.broker.settings) | trim | nindent 2 }}
{{- end }}

{{/* The files of the controllers' ConfigMap. Kafka's tool for formatting reads the node id from a file, so each pod has its own. */}}
{{- define "millrace.files.controller" -}}
{{- $role := list . "controller" -}}
{{- $defaults := include "millrace.replication" . | fromYaml -}}
{{- $defaults = include "millrace.providers" .Values.controller | fromYaml | merge $defaults -}}
{{- $protocol := include "millrace.protocol" .Values.controller -}}
{{- $isKafka := eq (include "millrace.kind" $role) "kafka" -}}
{{- range $index := until (int .Values.controller.replicas) -}}
{{- $pod := printf "%s-%d" (include "millrace.name" $role) $index -}}
{{- $fixed := dict
  "process.roles" "controller"
  "node.id" (add 1000 $index)
  "log.dirs" "/var/lib/kafka/data/log"
  "listeners" "CONTROLLER://:9093"
  "advertised.listeners" (printf "CONTROLLER://%s.%s:9093" $pod (include "millrace.domain" $role))
  "controller.listener.names" "CONTROLLER"
  "controller.quorum.voters" (include "millrace.voters" $) -}}
{{- if not $isKafka -}}
  {{- $fixed = include "millrace.admin" $ | fromYaml | merge $fixed (dict "millrace.cluster.id" (include "millrace.clusterId" $)) -}}
  {{- $_ := set $defaults "millrace.allow.plaintext.non.loopback" true -}}
{{- end -}}
{{- if ne $protocol "PLAINTEXT" -}}
  {{- $_ := set $fixed "listener.security.protocol.map" (print "PLAINTEXT:PLAINTEXT,CONTROLLER:" $protocol) -}}
{{- end -}}
{{ $pod }}.properties: |
  {{- include "millrace.properties" (dict "role" "controller" "fixed" $fixed "defaults" $defaults "user" $.Values.controller.settings) | trim | nindent 2 }}
{{ end -}}
{{- if $isKafka -}}
log4j2.properties: |
  rootLogger.level=INFO
  rootLogger.appenderRef.console.ref=console
  appender.console.type=Console
  appender.console.name=console
  appender.console.layout.type=PatternLayout
  appender.console.layout.pattern=[%d] %p %m (%c)%n
{{- end }}
{{- end }}

{{/* The scheme of a role's admin port. */}}
{{- define "millrace.adminScheme" -}}
{{- $tls := get ((get (first .).Values (last .)).settings | default dict) "millrace.admin.tls" | toString | trim | lower -}}
{{- if contains "${" $tls -}}
  {{- fail (printf "%s.settings: millrace.admin.tls must be true or false, because the probes depend on it" (last .)) -}}
{{- end -}}
{{ ternary "https" "http" (eq $tls "true") }}
{{- end }}
