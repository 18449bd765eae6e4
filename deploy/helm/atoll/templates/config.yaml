{{- $name := include "atoll.name" . }}
{{- $pods := list }}
{{- range until (int .Values.pods) }}
{{- $pods = append $pods (printf "%s-%d.%s-peers.%s" $name . $name (include "atoll.domain" $)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
data:
  # Not in the pods' template, so that scaling up restarts no pod.
  join: {{ join "," $pods | quote }}
  apply.toml: |
    # From the chart's values.
    {{- include "atoll.wishes" . | trim | nindent 4 }}
