{{- $role := list . "broker" }}
{{- $account := include "millrace.serviceAccount" $role }}
{{- if and $account (or (.Values.serviceAccount).create (not (.Values.serviceAccount).name)) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "millrace.metadata" (list . (dict "name" (quote $account) "annotations" (.Values.serviceAccount).annotations) "broker") | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- $flags := dig "create" true (.Values.rbac | default dict) | ternary (include "millrace.lookup" .) "" }}
{{- range $kind, $pattern := dict "Role" "--load-balancer|--node-port" "ClusterRole" "--rack-label|--node-address" }}
{{- if regexMatch $pattern $flags }}
{{- $own := dict "name" (include "millrace.name" $role) }}
{{- /* Neither name can contain a dot, so releases in different namespaces cannot collide. */}}
{{- if eq $kind "ClusterRole" }}{{ $own = dict "name" (print $own.name "." $.Release.Namespace) "isClusterWide" true }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  {{- include "millrace.metadata" (list $ $own "broker") | nindent 2 }}
rules:
  - apiGroups: [""]
    verbs: [get]
    {{- if eq $kind "ClusterRole" }}
    resources: [nodes]
    {{- else }}
    resources: [services]
    resourceNames:
      {{- range until (int $.Values.broker.replicas) }}
      - {{ $own.name }}-{{ . }}-external
      {{- end }}
    {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- include "millrace.metadata" (list $ $own "broker") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $own.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ quote $account }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
