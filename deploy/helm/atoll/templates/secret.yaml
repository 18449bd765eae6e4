{{- if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "atoll.name" . }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
data:
  cluster-key: {{ .Values.clusterKey | b64enc | quote }}
  root-access-key: {{ .Values.rootAccessKey | b64enc | quote }}
  root-secret-key: {{ .Values.rootSecretKey | b64enc | quote }}
  {{- range $table, $field := include "atoll.tables" . | fromYaml }}
  {{- range $name, $fields := get $.Values $table | default dict }}
  {{- if hasKey ($fields | default dict) $field }}
  {{ include "atoll.entry" (list $table $name) }}: {{ get $fields $field | toString | b64enc | quote }}
  {{- end }}
  {{- end }}
  {{- end }}
{{- end }}
