{{- if .Values.serviceMonitor.enabled }}
{{- $secret := include "atoll.secret" . }}
{{- $endpoint := dict "port" "api" "path" "/metrics" "scheme" (include "atoll.scheme" .) }}
{{- $public := has (toString .Values.env.ATOLL_METRICS_PUBLIC | lower) (list "true" "t" "yes" "y" "on" "1") }}
{{- if not (or (pick .Values.serviceMonitor.endpoint "authorization" "basicAuth") $public) }}
{{- $user := dict "name" $secret "key" "root-access-key" }}
{{- $_ := set $endpoint "basicAuth" (dict "username" $user "password" (dict "name" $secret "key" "root-secret-key")) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "atoll.name" . }}
  labels: {{- merge (include "atoll.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  # The headless service also has the pods that are not ready.
  selector:
    matchLabels:
      {{- include "atoll.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - {{- mergeOverwrite $endpoint .Values.serviceMonitor.endpoint | toYaml | nindent 6 }}
{{- end }}
