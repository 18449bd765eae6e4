{{- define "atoll.name" -}}
{{ contains "atoll" .Release.Name | ternary .Release.Name (printf "%s-atoll" .Release.Name) }}
{{- end }}

{{- define "atoll.selector" -}}
app.kubernetes.io/name: atoll
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "atoll.labels" -}}
{{ include "atoll.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "atoll.secret" -}}
{{ .Values.existingSecret | default (include "atoll.name" .) }}
{{- end }}

{{/* What follows the namespace's services in a DNS name. */}}
{{- define "atoll.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "atoll.scheme" -}}
{{ .Values.insecure | ternary "http" "https" }}
{{- end }}

{{/* A value in TOML. Not toToml: it writes the whole numbers of a values file as 64.0. */}}
{{- define "atoll.toml" -}}
{{- if kindIs "map" . -}}
  {{- $pairs := list -}}
  {{- range $key, $value := . -}}
    {{- $pairs = append $pairs (printf "%s = %s" (toRawJson $key) (include "atoll.toml" $value)) -}}
  {{- end -}}
  { {{- join ", " $pairs -}} }
{{- else if kindIs "slice" . -}}
  {{- $items := list -}}
  {{- range . }}{{ $items = append $items (include "atoll.toml" .) }}{{ end -}}
  [{{ join ", " $items }}]
{{- else if kindIs "invalid" . -}}
  {}
{{- else -}}
  {{ toRawJson . }}
{{- end -}}
{{- end }}

{{/* The tables of `atoll apply`, each with its field that holds a secret. */}}
{{- define "atoll.tables" -}}
{tenants: "", policies: "", groups: "", users: password, providers: secret, buckets: "", keys: secret}
{{- end }}

{{/* The entry of the Secret for (table, name). Names can have characters that entries cannot. */}}
{{- define "atoll.entry" -}}
{{ first . }}-{{ last . | sha256sum | trunc 16 }}
{{- end }}

{{/* The file for --apply. In the place of a secret it names the entry of the Secret. */}}
{{- define "atoll.wishes" -}}
{{- range $table, $secret := include "atoll.tables" . | fromYaml }}
{{- range $name, $fields := get $.Values $table | default dict }}
[{{ $table }}.{{ toRawJson $name }}]
{{- range $field, $value := $fields }}
{{- if eq $field $secret }}
{{ $field }}-file = "/secrets/{{ include "atoll.entry" (list $table $name) }}"
{{- else }}
{{ toRawJson $field }} = {{ include "atoll.toml" $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
