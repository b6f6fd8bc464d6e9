{{/* Whether the values declare topics, users or ACLs: "true" or empty. */}}
{{- define "millrace.hasProvisioning" -}}
{{ with .Values.provisioning }}{{ if or .topics .users .acls }}true{{ end }}{{ end }}
{{- end }}

{{/* A command of the shell. Takes its words, which stay data whatever they contain. */}}
{{- define "millrace.shellCommand" -}}
{{ first . }}{{ range rest . }} '{{ kindIs "string" . | ternary . (toJson .) | replace "'" "'\\''" }}'{{ end }}
{{- end }}

{{/* The declarations, as calls of the functions in files/provision.sh. */}}
{{- define "millrace.declarations" -}}
{{- range .topics }}
{{- $words := list "topic" .name (.partitions | default "") (.replicationFactor | default "") }}
{{- range $key, $value := .config }}
{{- $words = append $words (print $key "=" (kindIs "string" $value | ternary $value (toJson $value))) }}
{{- end }}
{{ include "millrace.shellCommand" $words }}
{{- end }}
{{- range $index, $user := .users }}
{{ include "millrace.shellCommand" (list "user" .name (.mechanism | default "SCRAM-SHA-512") (printf "/mnt/passwords/%d" $index)) }}
{{- end }}
{{- range .acls }}
{{- $type := .type | default "allow" }}
{{- $words := list "acl" (printf "--%s-principal=%s" $type .principal) (printf "--%s-host=%s" $type (.host | default "*")) }}
{{- range .operations }}{{ $words = append $words (print "--operation=" .) }}{{ end }}
{{- with .resource }}
{{- $words = append $words (print "--resource-pattern-type=" (.patternType | default "literal")) }}
{{- $words = append $words (eq .type "cluster" | ternary "--cluster" (printf "--%s=%s" (kebabcase .type) .name)) }}
{{- end }}
{{ include "millrace.shellCommand" $words }}
{{- end }}
{{- end }}

{{- define "millrace.validateProvisioning" -}}
{{- if include "millrace.hasProvisioning" . -}}
{{- $values := .Values.provisioning -}}
{{- if not (include "millrace.hasLogin" (list . "broker")) -}}
  {{- fail "provisioning needs the login of an administrator: set sasl.jaas.config in broker.clientSettings" -}}
{{- end -}}
{{- range $role := include "millrace.roles" . | splitList " " -}}
  {{- if and $values.acls (not (get ((get $.Values $role).settings | default dict) "authorizer.class.name")) -}}
    {{- fail (printf "provisioning.acls needs authorizer.class.name and super.users in %s.settings" $role) -}}
  {{- end -}}
{{- end -}}
{{- $seen := dict -}}
{{- range $topic := $values.topics -}}
  {{- /* Kafka refuses two names that differ only in these characters. */ -}}
  {{- $key := replace "." "_" .name -}}
  {{- if hasKey $seen $key }}{{ fail (printf "provisioning.topics: %s collides with %s, so remove one of them" .name (get $seen $key)) }}{{ end -}}
  {{- $_ := set $seen $key .name -}}
  {{- if gt (int .replicationFactor) (int $.Values.broker.replicas) -}}
    {{- fail (printf "provisioning.topics: the replicationFactor of %s cannot exceed broker.replicas" .name) -}}
  {{- end -}}
  {{- range $key, $value := .config -}}
    {{- if and (kindIs "float64" $value) (gt (float64 $value) 9e15) -}}
      {{- fail (printf "provisioning.topics: put %s of %s in quotes, because Helm rounds numbers of this size" $key $topic.name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $values.users -}}
  {{- $key := print (.mechanism | default "SCRAM-SHA-512") " " .name -}}
  {{- if hasKey $seen $key }}{{ fail (printf "provisioning.users has %s twice, so remove one of them" .name) }}{{ end -}}
  {{- $_ := set $seen $key .name -}}
{{- end -}}
{{- range $values.acls -}}
  {{- if eq (eq .resource.type "cluster") (hasKey .resource "name") -}}
    {{- fail (printf "provisioning.acls: in an ACL of %s, the resource needs a name unless its type is cluster, which has none" .principal) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
