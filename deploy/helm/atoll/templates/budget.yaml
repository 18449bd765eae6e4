{{- if gt (int .Values.pods) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "atoll.name" . }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  # However many pods there are, any two share some partition.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "atoll.selector" . | nindent 6 }}
{{- end }}
