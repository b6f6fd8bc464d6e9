{{- if ((.Values.tls).certManager).enabled }}
{{- $values := .Values.tls.certManager }}
{{- $release := include "millrace.name" (list . "broker") }}
{{- $issuer := $values.issuerRef }}
{{- if not $issuer }}
{{- $issuer = dict "name" (print $release "-ca") "kind" "Issuer" }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "millrace.metadata" (list . (dict "name" (print $release "-self-signed")) "broker") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "millrace.metadata" (list . (dict "name" $issuer.name) "broker") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $issuer.name }}
  secretName: {{ $issuer.name }}
  duration: 87600h
  # With a new key, nodes and clients would reject each other until all have the new certificate.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $release }}-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "millrace.metadata" (list . (dict "name" $issuer.name) "broker") | nindent 2 }}
spec:
  ca: {secretName: {{ $issuer.name }}}
{{- end }}
{{- range $role := include "millrace.roles" . | splitList " " }}
{{- $context := list $ $role }}
{{- if include "millrace.hasCertificate" $context }}
{{- $name := include "millrace.name" $context }}
{{- $domain := include "millrace.domain" $context }}
{{- $hosts := list (print "*." $domain) $domain $name (print $name "." $.Release.Namespace) (print $name "." $.Release.Namespace ".svc") }}
{{- $addresses := list }}
{{- if eq $role "broker" }}
{{- $hosts = concat $hosts ($values.dnsNames | default list) (empty $.Values.controller.replicas | ternary (list "localhost") list) }}
{{- $addresses = $values.ipAddresses | default list }}
{{- if contains "SSL" (include "millrace.externalProtocol" $) }}
{{- range $.Values.externalAccess.addresses }}
{{- if regexMatch "^[0-9.]+$" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- /* With a wildcard, the certificate is already valid for a broker that is added. */}}
{{- with $.Values.externalAccess.domain }}{{ $hosts = append $hosts (print "*." .) }}{{ end }}
{{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "millrace.metadata" $context | nindent 2 }}
spec:
  secretName: {{ $name }}-tls
  commonName: {{ $name }}
  dnsNames: {{ uniq $hosts | toJson }}
  {{- with $addresses }}
  ipAddresses: {{ uniq . | toJson }}
  {{- end }}
  usages: [digital signature, server auth, client auth]
  {{- range $field := list "duration" "renewBefore" }}
  {{- with get $values $field }}
  {{ $field }}: {{ . }}
  {{- end }}
  {{- end }}
  # Kafka's controllers read only PKCS #8.
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  # A key store is one file with the key and the chain.
  additionalOutputFormats: [{type: CombinedPEM}]
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- end }}
{{- end }}
