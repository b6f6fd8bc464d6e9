{{/* What differs between brokers because of where they run: the external address and the rack. These templates take the root context. */}}

{{/* The protocol of the listener EXTERNAL. It is empty if there is none. */}}
{{- define "millrace.externalProtocol" -}}
{{ if (.Values.externalAccess).enabled }}{{ .Values.externalAccess.securityProtocol | default (include "millrace.protocol" .Values.broker) }}{{ end }}
{{- end }}

{{- define "millrace.externalType" -}}
{{ (.Values.externalAccess).type | default "LoadBalancer" }}
{{- end }}

{{/* The advertised host and port, with references that Kubernetes or the broker resolves. */}}
{{- define "millrace.externalAddress" -}}
{{- $external := .Values.externalAccess -}}
{{- $isNodePort := eq (include "millrace.externalType" .) "NodePort" -}}
{{- if $external.addresses -}}
${pod:/mnt/shared/config:$(POD_NAME).host}
{{- else if $external.domain -}}
$(POD_NAME).{{ $external.domain }}
{{- else if and $isNodePort (not $external.nodeAddressType) -}}
$(HOST_IP)
{{- else -}}
${pod:/mnt/pod:host}
{{- end -}}
:
{{- if not $isNodePort -}}
{{ $external.port | default 9094 }}
{{- else if $external.nodePorts -}}
${pod:/mnt/shared/config:$(POD_NAME).port}
{{- else -}}
${pod:/mnt/pod:port}
{{- end -}}
{{- end }}

{{- define "millrace.topologyKey" -}}
{{ (.Values.rackAwareness).topologyKey | default "topology.kubernetes.io/zone" }}
{{- end }}

{{/* Whose label is the rack: "pod", "node" or empty. From 1.35 on, Kubernetes copies the zone and the region of a node to its pods. */}}
{{- define "millrace.rackSource" -}}
{{- if (.Values.rackAwareness).enabled -}}
{{- $isCopied := has (include "millrace.topologyKey" .) (list "topology.kubernetes.io/zone" "topology.kubernetes.io/region") -}}
{{ .Values.rackAwareness.source | default (and $isCopied (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) | ternary "pod" "node") }}
{{- end -}}
{{- end }}

{{- define "millrace.rackVariable" -}}
{name: RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ include "millrace.topologyKey" . }}']"}}}
{{- end }}

{{/* The flags for what a broker has to ask the API server, one in each line. */}}
{{- define "millrace.lookup" -}}
{{- if eq (include "millrace.rackSource" .) "node" }}
- --rack-label={{ include "millrace.topologyKey" . }}
{{- end }}
{{- if include "millrace.externalProtocol" . }}
{{- $address := include "millrace.externalAddress" . }}
{{- if contains "/mnt/pod:host" $address }}
{{- if eq (include "millrace.externalType" .) "NodePort" }}
- --node-address={{ .Values.externalAccess.nodeAddressType }}
{{- else }}
- --load-balancer=$(POD_NAME)-external
{{- end }}
{{- end }}
{{- if contains "/mnt/pod:port" $address }}
- --node-port=$(POD_NAME)-external
{{- end }}
{{- end }}
{{- end }}

{{- define "millrace.lookupContainers" -}}
{{- $role := list . "broker" -}}
{{- if eq (include "millrace.rackSource" .) "pod" }}
{{- /* The downward API gives an empty value for a missing label, and the broker would run without a rack. */}}
- name: rack
  {{- include "millrace.image" $role | nindent 2 }}
  resources: {{ .Values.broker.resources | default dict | toJson }}
  env:
    - {{ include "millrace.rackVariable" . }}
  command:
    - sh
    - -c
    - >-
      test -n "$RACK" || { echo "the pod has no label {{ include "millrace.topologyKey" . }}: add it to the node and delete the pod,
      or set rackAwareness.source=node" >&2; exit 1; }
{{- end }}
{{- with include "millrace.lookup" . }}
- name: lookup
  {{- include "millrace.image" $role | nindent 2 }}
  resources: {{ $.Values.broker.resources | default dict | toJson }}
  env:
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  command: [millrace-tools, kubernetes-lookup, --directory=/mnt/pod, --node=$(NODE_NAME)]
  args:
    {{- trim . | nindent 4 }}
  volumeMounts:
    - {name: pod, mountPath: /mnt/pod}
    - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}
{{- end }}

{{/* Only the init container mounts the token, so the broker never has it. */}}
{{- define "millrace.lookupVolumes" -}}
- name: pod
  emptyDir: {}
- name: account
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 600}
      - configMap: {name: kube-root-ca.crt}
      - downwardAPI:
          items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
{{- end }}

{{- define "millrace.validateExternalAccess" -}}
{{- with $protocol := include "millrace.externalProtocol" . -}}
{{- $external := $.Values.externalAccess -}}
{{- $settings := $.Values.broker.settings | default dict -}}
{{- $clientAuth := get $settings "listener.name.external.ssl.client.auth" | default (get $settings "ssl.client.auth") | toString | lower -}}
{{- if not (or $external.allowInsecure (eq $protocol "SASL_SSL") (and (eq $protocol "SSL") (eq $clientAuth "required"))) -}}
  {{- fail (printf "externalAccess would expose a %s listener without encryption or without authentication: use SASL_SSL, or SSL with ssl.client.auth=required, or set externalAccess.allowInsecure=true" $protocol) -}}
{{- end -}}
{{- range $field := list "addresses" "nodePorts" "brokerAnnotations" -}}
  {{- if and (get $external $field) (lt (len (get $external $field)) (int $.Values.broker.replicas)) -}}
    {{- fail (printf "externalAccess.%s needs an entry for each of the %d brokers" $field (int $.Values.broker.replicas)) -}}
  {{- end -}}
{{- end -}}
{{- if gt (list $external.addresses $external.domain $external.nodeAddressType | compact | len) 1 -}}
  {{- fail "set only one of externalAccess.addresses, externalAccess.domain and externalAccess.nodeAddressType" -}}
{{- end -}}
{{- $type := include "millrace.externalType" $ -}}
{{- range $field := eq $type "NodePort" | ternary (list "loadBalancerSourceRanges" "loadBalancerClass") (list "nodePorts" "nodeAddressType") -}}
  {{- if get $external $field }}{{ fail (printf "externalAccess.%s has no effect with the type %s: remove it, or change externalAccess.type" $field $type) }}{{ end -}}
{{- end -}}
{{- if and (eq $type "LoadBalancer") $external.addresses (ne (len $external.addresses) (len (uniq $external.addresses))) -}}
  {{- fail "externalAccess.addresses must differ, because each broker has its own load balancer" -}}
{{- end -}}
{{- $certificates := ($.Values.tls).certManager | default dict -}}
{{- $hasNames := or $external.addresses $external.domain $certificates.dnsNames $certificates.ipAddresses -}}
{{- if and $certificates.enabled (contains "SSL" $protocol) (not $hasNames) (not (get $settings "listener.name.external.ssl.keystore.location")) -}}
  {{- fail "the certificate cannot name addresses that are discovered later: set externalAccess.domain, externalAccess.addresses, tls.certManager.dnsNames or tls.certManager.ipAddresses" -}}
{{- end -}}
{{- end -}}
{{- end }}
