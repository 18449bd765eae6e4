{{- $name := include "atoll.name" . }}
{{- $domain := include "atoll.domain" . }}
{{- $scheme := include "atoll.scheme" . }}
{{- $disks := untilStep 1 (add1 .Values.disks.count | int) 1 }}
{{- $several := gt (int .Values.pods) 1 }}
{{- $loopback := eq (toString .Values.env.ATOLL_HOST) "::" | ternary "[::1]" "127.0.0.1" }}
{{- $env := dict "ATOLL_HOST" "0.0.0.0" "ATOLL_ENDPOINT" (printf "%s://%s:7401" $scheme $loopback) }}
{{- if .Values.tls.auto }}
{{- /* --domain puts the service's name into the certificates. */}}
{{- $env = merge $env (dict "ATOLL_DOMAIN" (printf "%s.%s" $name $domain) "ATOLL_CA_FILE" "/disks/1/ca.pem") }}
{{- end }}
{{- if and .Values.ingress.enabled .Values.ingress.apiHost }}
{{- $_ := set $env "ATOLL_PUBLIC_URL" (printf "http%s://%s" (empty .Values.ingress.secretName | ternary "" "s") .Values.ingress.apiHost) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "atoll.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ int .Values.pods }}
  # No pod is ready before a majority runs, and the founding needs all.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "atoll.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atoll.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # The file is applied at a start, so a change of it restarts the pods.
        {{- $applied := pick .Values "clusterKey" }}
        {{- range $table, $_ := include "atoll.tables" . | fromYaml }}{{ $_ = set $applied $table (get $.Values $table) }}{{ end }}
        checksum/apply: {{ $applied | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      automountServiceAccountToken: false
      # A service named atoll would set ATOLL_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add 45 ($several | ternary .Values.stopWaitSeconds 0) }}
      securityContext:
        {{- $always := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
        {{- mergeOverwrite $always (.Values.podSecurityContext | default dict) | toYaml | nindent 8 }}
      {{- $affinity := deepCopy (.Values.affinity | default dict) }}
      {{- if .Values.antiAffinity }}
      {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "atoll.selector" . | fromYaml)) }}
      {{- $rules := append (dig "podAntiAffinity" $required list $affinity) $apart }}
      {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $required $rules)) }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- range $field := list "topologySpreadConstraints" "priorityClassName" "serviceAccountName" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      containers:
        - name: atoll
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            {{- range $disks }}
            - /disks/{{ . }}
            {{- end }}
            - --cluster-key-file=/secrets/cluster-key
            - --root-secret-key-file=/secrets/root-secret-key
            - --apply=/etc/atoll/apply.toml
            {{- /* Always the whole choice: a disk remembers that of earlier starts. */}}
            {{- if .Values.insecure }}
            - --tls=off
            - --insecure
            {{- else if .Values.tls.auto }}
            - --tls=auto
            {{- else }}
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            {{- end }}
          env:
            - name: ATOLL_ZONE
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ATOLL_ADVERTISE
              value: $(ATOLL_ZONE).{{ $name }}-peers.{{ $domain }}
            - name: ATOLL_JOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}, key: join}}
            - name: ATOLL_ROOT_ACCESS_KEY
              valueFrom: {secretKeyRef: {name: {{ include "atoll.secret" . | quote }}, key: root-access-key}}
            # For commands in the pod: kubectl exec POD -- atoll ...
            - name: ATOLL_ACCESS_KEY
              value: $(ATOLL_ROOT_ACCESS_KEY)
            - name: ATOLL_SECRET_KEY_FILE
              value: /secrets/root-secret-key
            {{- range $variable, $value := mergeOverwrite $env .Values.env }}
            - name: {{ quote $variable }}
              {{- if kindIs "map" $value }}
              valueFrom: {{ toJson $value }}
              {{- else }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
              {{- end }}
            {{- end }}
          ports:
            - {name: s3, containerPort: 7400}
            - {name: api, containerPort: 7401}
          # Nothing answers before the founding, which waits for all pods: for a week, then the pod starts anew.
          startupProbe:
            httpGet: {path: /health, port: api, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120960
          # Longer than `serve` takes to restart a peer that hangs.
          livenessProbe:
            httpGet: {path: /health, port: api, scheme: {{ upper $scheme }}}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          # A pod with full disks still serves reads and deletions.
          readinessProbe:
            httpGet: {path: "/ready?reads=true", port: api, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- if $several }}
          lifecycle:
            preStop:
              exec: {command: [python, -m, tools.container.may_stop, {{ int .Values.stopWaitSeconds | quote }}]}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- range $disks }}
            - {name: disk-{{ . }}, mountPath: /disks/{{ . }}}
            {{- end }}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: config, mountPath: /etc/atoll, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: secrets, secret: {secretName: {{ include "atoll.secret" . | quote }}, defaultMode: 288}}  # 0440
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.tls.secretName }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if .Values.disks.existingClaim }}
        - {name: disk-1, persistentVolumeClaim: {claimName: {{ quote .Values.disks.existingClaim }}}}
  {{- else }}
  volumeClaimTemplates:
    {{- range $disks }}
    - metadata:
        name: disk-{{ . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.disks.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote $.Values.disks.size }}}}
    {{- end }}
  {{- end }}
