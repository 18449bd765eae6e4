{{- if .Values.ingress.enabled }}
{{- $name := include "atoll.name" . }}
{{- with .Values.ingress }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" $ | nindent 4 }}
  {{- $https := dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" }}
  annotations: {{- merge (dict) (.annotations | default dict) (ternary (dict) $https $.Values.insecure) | toYaml | nindent 4 }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .secretName }}
  tls:
    - secretName: {{ quote .secretName }}
      hosts: {{ list .s3Host .apiHost | compact | toJson }}
  {{- end }}
  rules:
    {{- range $port, $host := dict "s3" .s3Host "api" .apiHost }}
    {{- if $host }}
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $name }}, port: {name: {{ $port }}}}}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
