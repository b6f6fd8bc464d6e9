{{- if include "millrace.hasProvisioning" . }}
{{- $values := .Values.provisioning }}
{{- $role := list . "broker" }}
{{- $name := include "millrace.name" (list . "provisioning") }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millrace.metadata" (list . "provisioning") | nindent 2 }}
data:
  provision.sh: |
    {{- .Files.Get "files/provision.sh" | trim | nindent 4 }}
  declarations.sh: |
    {{- include "millrace.declarations" $values | trim | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job that has failed stays, with its log, until the next upgrade. */}}
  {{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "millrace.metadata" (list . (dict "annotations" $hook) "provisioning") | nindent 2 }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: {{ $values.activeDeadlineSeconds | default 1800 }}
  podFailurePolicy:
    rules:
      - {action: FailJob, onExitCodes: {operator: In, values: [2]}}
  template:
    metadata:
      {{- include "millrace.podMetadata" (list . dict "provisioning") | nindent 6 }}
    spec:
      {{- include "millrace.pod" $role | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: provisioning
          command: [bash, /mnt/provisioning/provision.sh, {{ include "millrace.bootstrap" $role | quote }}, {{ quote .Values.broker.replicas }}]
          resources: {{ $values.resources | default dict | toJson }}
          {{- include "millrace.container" $role | nindent 10 }}
            - {name: provisioning, mountPath: /mnt/provisioning, readOnly: true}
            {{- if $values.users }}
            - {name: passwords, mountPath: /mnt/passwords, readOnly: true}
            {{- end }}
      volumes:
        {{- include "millrace.volumes" $role | nindent 8 }}
        - name: provisioning
          configMap: {name: {{ $name }}}
        {{- with $values.users }}
        - name: passwords
          projected:
            defaultMode: 0440
            sources:
              {{- range $index, $user := . }}
              - secret:
                  name: {{ quote .passwordSecret.name }}
                  items: [{key: {{ .passwordSecret.key | default "password" | quote }}, path: {{ quote $index }}}]
              {{- end }}
        {{- end }}
{{- end }}
