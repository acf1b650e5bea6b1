{{/* The text of a configuration file. Takes root and file. */}}
{{- define "evenkeel.file" -}}
{{ if and (has .file (list "node" "router" "canary")) (eq (.root.Values.logFormat | default "") "json") -}}
log = "json"
{{ end -}}
{{ include (printf "evenkeel.%s.toml" .file) .root }}
{{- end }}

{{/* A component's CPU limit, or else its request, rounded down to at least 1. Empty without either. */}}
{{- define "evenkeel.cpus" -}}
{{- with ((.resources).limits).cpu | default ((.resources).requests).cpu }}
{{- $quantity := toString . }}
{{- divf (trimSuffix "m" $quantity) (ternary 1000 1 (hasSuffix "m" $quantity)) | floor | max 1 }}
{{- end }}
{{- end }}

{{/* The least shard count of every node, if one is set. */}}
{{- define "evenkeel.shards" -}}
{{- $shards := ((.Values.node.settings).node).shards | default .Values.node.shards | default "auto" }}
{{- if ne (toString $shards) "auto" }}{{ int $shards }}{{ end }}
{{- end }}

{{- define "evenkeel.node.toml" -}}
[node]
data = [{{ range until (int .Values.node.volumes.count) }}"/data/{{ . }}", {{ end }}]
{{- with include "evenkeel.shards" . }}
shards = {{ . }}
{{- end }}
io_backend = {{ quote .Values.node.ioBackend }}
memory_bytes = "auto"
# Pods share their CPUs, unless the kubelet has the static CPU manager policy.
pin = false
{{ include "evenkeel.server.toml" . }}
{{- include "evenkeel.archive.toml" . }}
{{- end }}

{{- define "evenkeel.router.toml" -}}
[http]
listen = "0.0.0.0:8000"
shutdown_delay_seconds = 5
{{- /* Without a limit, a router may use idle CPUs, so a small request does not lower the default of up to 4. */}}
{{- if ((.Values.router.resources).limits).cpu }}
workers = "auto"
{{- else if gt (include "evenkeel.cpus" .Values.router | int) 4 }}
workers = {{ include "evenkeel.cpus" .Values.router }}
{{- end }}
{{- if .Values.api.tls }}
tls = { certificate = "api.crt", key = "api.key" }
{{- end }}
[authentication]
key_file = "users.key"
{{- if .Values.oidc.kubernetes.enabled }}
[[authentication.issuers]]
url = {{ quote .Values.oidc.kubernetes.url }}
jwks_url = "https://kubernetes.default.svc/openid/v1/jwks"
ca = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
token_file = "/var/run/secrets/kubernetes.io/serviceaccount/token"
{{- with .Values.oidc.kubernetes }}{{ include "evenkeel.keysMaxAge.toml" . }}{{ end }}
{{- end }}
{{- range .Values.oidc.issuers }}
[[authentication.issuers]]
{{ omit . "keys_max_age_seconds" | toToml | trim }}
{{- include "evenkeel.keysMaxAge.toml" . }}
{{- end }}
{{ include "evenkeel.server.toml" . }}
{{- include "evenkeel.archive.toml" . }}
{{- end }}

{{/* toToml would write a float. */}}
{{- define "evenkeel.keysMaxAge.toml" }}
{{- if hasKey . "keys_max_age_seconds" }}
keys_max_age_seconds = {{ int .keys_max_age_seconds }}
{{- end }}
{{- end }}

{{- define "evenkeel.canary.toml" -}}
[canary]
endpoints = ["{{ include "evenkeel.endpoint" . }}"]
spool_file = "/var/lib/evenkeel/spool"
{{- with include "evenkeel.apiCa" . }}
ca = {{ trimPrefix "/etc/evenkeel/" . | quote }}
{{- end }}
[authentication]
key_file = "users.key"
{{ include "evenkeel.server.toml" . }}
{{- end }}

{{- define "evenkeel.client.toml" -}}
key_file = "/etc/evenkeel/users.key"
{{ include "evenkeel.connection.toml" . }}
{{- end }}

{{/* The nodes' archive and root key. Commands ignore the variables through which nodes get node.settings. */}}
{{- define "evenkeel.commands.toml" -}}
{{- $archive := .Values.archive }}
{{- $sections := dict }}
{{- if $archive.url }}
{{- $_ := set $sections "archive" (dict "url" $archive.url "options" $archive.options "instance_credentials" $archive.instanceCredentials) }}
{{- end }}
{{- if .Values.encryption.enabled }}{{ $_ := set $sections "encryption" (dict "key_file" "/etc/evenkeel/root.key") }}{{ end }}
{{- range $section, $keys := mergeOverwrite $sections (pick (.Values.node.settings | default dict) "archive" "encryption") }}
[{{ $section }}]
{{- range $key, $value := $keys }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "evenkeel.server.toml" -}}
[admin]
listen = "0.0.0.0:9100"
token_file = "admin-token"
{{- if include "evenkeel.hasAdminTls" . }}
tls = { certificate = "tls.crt", key = "tls.key" }
{{- end }}
[cluster]
{{ include "evenkeel.connection.toml" . }}
{{- end }}

{{- define "evenkeel.connection.toml" -}}
seeds = ["{{ include "evenkeel.nodeDomain" . }}:7101"]
[tls]
ca = "/etc/evenkeel/ca.crt"
certificate = "/etc/evenkeel/tls.crt"
key = "/etc/evenkeel/tls.key"
{{- end }}

{{- define "evenkeel.archive.toml" }}
{{- if .Values.archive.url }}
[archive]
url = {{ quote .Values.archive.url }}
options = {{ toJson .Values.archive.options }}
instance_credentials = {{ .Values.archive.instanceCredentials }}
{{- end }}
{{- if .Values.encryption.enabled }}
[encryption]
key_file = "root.key"
{{- end }}
{{- end }}
