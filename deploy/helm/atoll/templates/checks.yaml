{{- /* What values.schema.json cannot say, or not with the cause. Renders nothing. */ -}}
{{- $name := include "atoll.name" . }}
{{- if or (gt (len $name) 52) (not (regexMatch "^[a-z][-a-z0-9]*$" $name)) }}
  {{- fail (printf "the release's name makes the name %s; it needs a letter first, no dots, and at most 52 characters" $name) }}
{{- end }}
{{- with .Values }}
  {{- if not (and .image.repository .image.tag) }}
    {{- fail "image.repository and image.tag are needed: build the Dockerfile, and push the image to a registry of yours" }}
  {{- end }}
  {{- if eq (int .pods) 2 }}
    {{- fail "pods: with 2, the restart of either stops the cluster; give 1, or 3 and more" }}
  {{- end }}
  {{- if and (gt (int .pods) 1) (has (toString .env.ATOLL_REPLICAS) (list "1" "2")) }}
    {{- fail "env.ATOLL_REPLICAS: with fewer than 3 copies, the restart of any pod costs a majority" }}
  {{- end }}
  {{- if and .disks.existingClaim (gt (mul .pods .disks.count) 1) }}
    {{- fail (printf "disks.existingClaim is for one pod with one disk; for more, name your claims disk-1-%s-0 and so on, and the pods take them" $name) }}
  {{- end }}
  {{- range $label, $_ := include "atoll.labels" $ | fromYaml }}
    {{- if hasKey ($.Values.podLabels | default dict) $label }}{{ fail (printf "podLabels.%s: the chart sets this label" $label) }}{{ end }}
  {{- end }}
  {{- range .extraVolumes }}
    {{- if regexMatch "^(secrets|config|tmp|tls|disk-[0-9]+)$" .name }}
      {{- fail (printf "extraVolumes: the chart has a volume %s; choose another name" .name) }}
    {{- end }}
  {{- end }}
  {{- if ne (len (compact (list .tls.auto .tls.secretName .insecure))) 1 }}
    {{- fail "give exactly one of tls.auto=true, tls.secretName=NAME and, for plain HTTP, insecure=true" }}
  {{- end }}
  {{- $keys := compact (list .clusterKey .rootAccessKey .rootSecretKey) }}
  {{- if .existingSecret }}
    {{- if $keys }}{{ fail "existingSecret excludes clusterKey, rootAccessKey and rootSecretKey" }}{{ end }}
  {{- else if ne (len $keys) 3 }}
    {{- fail "give existingSecret, or clusterKey, rootAccessKey and rootSecretKey; the chart makes no random keys, as they would change at each upgrade" }}
  {{- else if not (regexMatch "^[0-9a-fA-F]{64}(\n[0-9a-fA-F]{64})*$" (trim .clusterKey)) }}
    {{- fail "clusterKey needs 64 hex digits, as from: openssl rand -hex 32" }}
  {{- end }}
  {{- range $table, $field := include "atoll.tables" $ | fromYaml }}
    {{- range $one, $fields := get $.Values $table | default dict }}
      {{- if hasKey ($fields | default dict) $field }}
        {{- if $.Values.existingSecret }}
          {{- fail (printf "%s.%s.%s: with existingSecret, put it there, and give %s-file: /secrets/ENTRY" $table $one $field $field) }}
        {{- else if not (kindIs "string" (get $fields $field)) }}
          {{- fail (printf "%s.%s.%s is no text; put it in quotes" $table $one $field) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $one, $fields := .keys }}
    {{- $fields = $fields | default dict }}
    {{- $secrets := pick $fields "secret" "secret-file" "secret_file" "secret-env" "secret_env" }}
    {{- if or (not $fields.user) (ne (len $secrets) 1) }}
      {{- fail (printf "keys.%s needs a user, and one of secret, secret-file and secret-env" $one) }}
    {{- end }}
  {{- end }}
  {{- range $one, $_ := .buckets }}
    {{- if not (regexMatch "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$" $one) }}
      {{- fail (printf "buckets.%s: a bucket's name has 3 to 63 of a-z 0-9 . -" $one) }}
    {{- end }}
  {{- end }}
  {{- range $variable, $_ := .env }}
    {{- if regexMatch "^ATOLL_(DATA|FOUND|JOIN|ADVERTISE|ZONE|APPLY|ENDPOINT|INSECURE|TLS.*|(.*_)?PORT|ROOT_.*|CLUSTER_KEY_FILE)$" $variable }}
      {{- fail (printf "env.%s: the chart decides this option; values.yaml has what can be chosen" $variable) }}
    {{- end }}
  {{- end }}
  {{- if and .ingress.enabled (not (or .ingress.s3Host .ingress.apiHost)) }}
    {{- fail "ingress.enabled needs ingress.s3Host, ingress.apiHost or both" }}
  {{- end }}
  {{- if and .ingress.s3Host (eq .ingress.s3Host .ingress.apiHost) }}
    {{- fail "ingress.s3Host and ingress.apiHost need different names: both use all paths" }}
  {{- end }}
  {{- if and .serviceMonitor.enabled (not .insecure) (not .serviceMonitor.endpoint.tlsConfig) }}
    {{- fail "with TLS, serviceMonitor.endpoint.tlsConfig must name the authority (ca) and the certificate's name (serverName)" }}
  {{- end }}
{{- end }}
