{{- $name := include "atoll.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
  {{- /* Traefik ignores appProtocol: https. It reads this from the Service, not from the Ingress. */}}
  {{- $https := dict "traefik.ingress.kubernetes.io/service.serversscheme" "https" }}
  annotations: {{- merge (dict) (.Values.service.annotations | default dict) (ternary (dict) $https .Values.insecure) | toYaml | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "atoll.selector" . | nindent 4 }}
  ports:
    - {name: s3, port: 7400, targetPort: s3, appProtocol: {{ include "atoll.scheme" . }}}
    - {name: api, port: 7401, targetPort: api, appProtocol: {{ include "atoll.scheme" . }}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "atoll.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # Pods must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "atoll.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 7401, targetPort: api}
