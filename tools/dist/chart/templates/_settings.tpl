{{/* A properties file. Takes the path of the user's values, the settings that the chart depends on, its defaults, and the user's settings. */}}
{{- define "millrace.properties" -}}
{{- $settings := merge (dict) .fixed .defaults -}}
{{- $reserved := list "node.id" "broker.id" "log.dir" "metadata.log.dir" "advertised.listeners" "controller.listener.names" -}}
{{- $reserved = concat $reserved (list "controller.quorum.voters" "controller.quorum.bootstrap.servers") (keys .fixed) -}}
{{- range $key, $value := .user -}}
  {{- if has (lower $key) $reserved -}}
    {{- fail (printf "%s cannot contain %s, because the chart sets it to match its pods, ports and volumes" $.path $key) -}}
  {{- end -}}
  {{- if and (kindIs "float64" $value) (gt (float64 $value) 9e15) -}}
    {{- fail (printf "%s: put the value of %s in quotes, because Helm rounds numbers of this size" $.path $key) -}}
  {{- end -}}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $settings $key $value }}{{ end -}}
{{- end -}}
{{- /* The providers that the chart depends on stay if the user has a list of providers. */ -}}
{{- range $name := list "pod" "metrics" -}}
  {{- if hasKey $.fixed (printf "config.providers.%s.class" $name) -}}
    {{- $providers := get $settings "config.providers" | default (get $.defaults "config.providers") -}}
    {{- $_ := set $settings "config.providers" (list $providers $name | compact | join ",") -}}
  {{- end -}}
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

{{/* With three brokers or more, writes continue while one is down. With two, that needs a minimum of one replica. */}}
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

{{/* The defaults that let a role use its secrets and its certificate. */}}
{{- define "millrace.credentials" -}}
{{- if (get (first .).Values (last .)).secrets }}
config.providers: dir
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- end }}
{{- if include "millrace.hasCertificate" . }}
ssl.keystore.type: PEM
ssl.keystore.location: /etc/kafka/tls/tls-combined.pem
ssl.truststore.type: PEM
ssl.truststore.location: /etc/kafka/tls/ca.crt
{{- /* Otherwise a node would keep its certificate until it expires, once a name has been removed from the values. */}}
ssl.allow.san.changes: true
{{- if include "millrace.hasMetricsLogin" . }}
millrace.admin.tls: true
{{- end }}
{{- if and (eq (last .) "controller") (eq (include "millrace.protocol" (first .).Values.controller) "SSL") }}
ssl.client.auth: required
{{- end }}
{{- end }}
{{- end }}

{{/* Whether cert-manager issues a certificate for a role: "true" or empty. Brokers also need it to connect to controllers with TLS. */}}
{{- define "millrace.hasCertificate" -}}
{{- $ := first . -}}
{{- $protocols := list (include "millrace.protocol" $.Values.controller) (include "millrace.adminScheme" .) -}}
{{- if eq (last .) "broker" -}}
  {{- $protocols = concat $protocols (list (include "millrace.protocol" $.Values.broker) (include "millrace.externalProtocol" $)) -}}
{{- end -}}
{{ if and (($.Values.tls).certManager).enabled (regexMatch "SSL|https" (join " " $protocols)) }}true{{ end }}
{{- end }}

{{/* The protocols between the nodes, as the beginning of listener.security.protocol.map. */}}
{{- define "millrace.protocolMap" -}}
{{- $protocol := include "millrace.protocol" .Values.broker -}}
{{ printf "%s:%s,LOCAL:%s,CONTROLLER:%s" $protocol $protocol $protocol (include "millrace.protocol" .Values.controller) }}
{{- end }}

{{- define "millrace.admin" -}}
millrace.admin.listener: 0.0.0.0:9644
millrace.admin.remote.access: {{ ternary "all" "probes" .Values.metrics.enabled }}
{{- if .Values.metrics.loginSecret }}
config.providers.metrics.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
millrace.admin.users: ${metrics:/etc/kafka/metrics:username}:${metrics:/etc/kafka/metrics:password}
{{- end }}
{{- end }}

{{/* Whether the metrics of a role need the login of metrics.loginSecret: "true" or empty. */}}
{{- define "millrace.hasMetricsLogin" -}}
{{ if (first .).Values.metrics.loginSecret }}{{ include "millrace.hasMetrics" . }}{{ end }}
{{- end }}

{{/* The files of the brokers' ConfigMap. The command line adds the node id and the advertised listeners of each pod. */}}
{{- define "millrace.files.broker" -}}
{{- $protocol := include "millrace.protocol" .Values.broker -}}
{{- $external := include "millrace.externalProtocol" . -}}
{{- $fixed := dict
  "log.dirs" "/var/lib/kafka/data/log"
  "listeners" (print $protocol "://:9092" (empty .Values.controller.replicas | ternary ",LOCAL://127.0.0.1:9094" "") (and $external ",EXTERNAL://:9095"))
  "listener.security.protocol.map" (print (include "millrace.protocolMap" .) (and $external (print ",EXTERNAL:" $external))) -}}
{{- $fixed = include "millrace.admin" . | fromYaml | merge $fixed -}}
{{- if .Values.broker.walStorage -}}
{{- $_ := set $fixed "millrace.wal.dirs" "/var/lib/kafka/wal" -}}
{{- end -}}
{{- $defaults := dict "millrace.allow.plaintext.non.loopback" true -}}
{{- $defaults = include "millrace.credentials" (list . "broker") | fromYaml | merge $defaults -}}
{{- if .Values.controller.replicas -}}
  {{- $replication := include "millrace.replication" . | fromYaml -}}
  {{- $defaults = merge $defaults $replication (dict
    "share.coordinator.state.topic.replication.factor" (get $replication "default.replication.factor")
    "share.coordinator.state.topic.min.isr" (get $replication "min.insync.replicas")
    "transaction.state.log.replication.factor" (get $replication "default.replication.factor")
    "transaction.state.log.min.isr" (get $replication "min.insync.replicas")) -}}
  {{- $fixed = merge $fixed (dict
    "process.roles" "broker"
    "inter.broker.listener.name" $protocol
    "controller.listener.names" "CONTROLLER"
    "controller.quorum.voters" (include "millrace.voters" .)) -}}
{{- else -}}
  {{- $_ := set $fixed "process.roles" "broker,controller" -}}
{{- end -}}
{{- /* The command line reads the values of each pod from files. */ -}}
{{- if or $external (include "millrace.lookup" .) -}}
  {{- $_ := set $fixed "config.providers.pod.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider" -}}
{{- end -}}
server.properties: |
  {{- include "millrace.properties" (dict "path" "broker.settings" "fixed" $fixed "defaults" $defaults "user" .Values.broker.settings) | trim | nindent 2 }}
{{- if $external }}
{{- range $index := until (int .Values.broker.replicas) }}
{{- $pod := printf "%s-%d" (include "millrace.name" (list $ "broker")) $index }}
{{- with $.Values.externalAccess.addresses }}
{{ $pod }}.host: {{ index . $index | quote }}
{{- end }}
{{- with $.Values.externalAccess.nodePorts }}
{{ $pod }}.port: {{ index . $index | int | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Whether the brokers turn tiered storage on: "true" or empty. The controllers then have to accept tiered topics. */}}
{{- define "millrace.hasStore" -}}
{{- $settings := .Values.broker.settings | default dict -}}
{{- $isImplied := and (regexMatch "(^| )rsm[.]config[.]" (keys $settings | join " ")) (not (get $settings "remote.log.storage.manager.class.name")) -}}
{{ if eq (dig "remote.log.storage.system.enable" $isImplied $settings | toString | lower) "true" }}true{{ end }}
{{- end }}

{{/* The files of the controllers' ConfigMap. Kafka's tool for formatting reads the node id from a file, so each pod has its own. */}}
{{- define "millrace.files.controller" -}}
{{- $role := list . "controller" -}}
{{- $defaults := include "millrace.replication" . | fromYaml -}}
{{- $defaults = include "millrace.credentials" $role | fromYaml | merge $defaults -}}
{{- if include "millrace.hasStore" . }}{{ $_ := set $defaults "remote.log.storage.system.enable" true }}{{ end -}}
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
  {{- include "millrace.properties" (dict "path" "controller.settings" "fixed" $fixed "defaults" $defaults "user" $.Values.controller.settings) | trim | nindent 2 }}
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
{{- $isDefault := and (ne $tls "false") (include "millrace.hasMetricsLogin" .) (((first .).Values.tls).certManager).enabled -}}
{{ if or (eq $tls "true") $isDefault }}https{{ else }}http{{ end }}
{{- end }}

{{/*
The settings with which our commands connect to a role, as JSON. They are those with which its nodes connect to each other, except for
those in clientSettings.
*/}}
{{- define "millrace.clientSettings" -}}
{{- $values := get (first .).Values (last .) -}}
{{- $protocol := include "millrace.protocol" $values -}}
{{- $isBroker := eq (last .) "broker" -}}
{{- $node := include "millrace.credentials" . | fromYaml -}}
{{- range $key, $value := $values.settings }}{{ if not (kindIs "invalid" $value) }}{{ $_ := set $node $key $value }}{{ end }}{{ end -}}
{{- $client := dict "security.protocol" $protocol -}}
{{- $wanted := list "config[.]providers.*" -}}
{{- if contains "SSL" $protocol -}}
  {{- $wanted = append $wanted "ssl[.](key|keystore|truststore|endpoint)[.].*" -}}
{{- end -}}
{{- $mechanism := get $node (ternary "sasl.mechanism.inter.broker.protocol" "sasl.mechanism.controller.protocol" $isBroker) -}}
{{- $mechanism = $mechanism | default (get $node "sasl.enabled.mechanisms" | splitList "," | first | trim) -}}
{{- if and (contains "SASL" $protocol) $mechanism -}}
  {{- $_ := set $client "sasl.mechanism" $mechanism -}}
  {{- $wanted = append $wanted "sasl[.](jaas[.]config|login[.].*|oauthbearer[.](token|client|scope$|jwt[.]retriever).*)" -}}
{{- end -}}
{{- $listener := printf "listener.name.%s." (ternary (lower $protocol) "controller" $isBroker) -}}
{{- range $prefix := list "" $listener (print $listener (lower $mechanism) ".") -}}
  {{- range $key, $value := $node -}}
    {{- if and (hasPrefix $prefix $key) (regexMatch (printf "^(%s)$" (join "|" $wanted)) (trimPrefix $prefix $key)) -}}
      {{- $_ := set $client (trimPrefix $prefix $key) $value -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := $values.clientSettings }}{{ $_ := set $client $key $value }}{{ end -}}
{{ toJson $client }}
{{- end }}

{{/* Whether the commands can log in to a role: "true" or empty. */}}
{{- define "millrace.hasLogin" -}}
{{- $client := include "millrace.clientSettings" . | fromJson -}}
{{ if or (not (contains "SASL" (get $client "security.protocol"))) (get $client "sasl.jaas.config") }}true{{ end }}
{{- end }}
