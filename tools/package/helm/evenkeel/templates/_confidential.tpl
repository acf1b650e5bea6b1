{{/*
Files and settings that may hold credentials are kept out of pod templates, each in a Secret that is named after its
content. A changed value thus changes the template, and an earlier template still gets its own value.
*/}}
{{- define "evenkeel.confidentialName" -}}
{{ .root.Release.Name }}-config-{{ sha256sum .text | trunc 10 }}
{{- end }}

{{/* Whether a text has object store options, or a URL with a user or a query. */}}
{{- define "evenkeel.isConfidential" -}}
{{ if regexMatch `(?m)^options = \[?"|://[^"\s]*[@?]` . }}true{{ end }}
{{- end }}

{{/* The variables of a component's settings, as a list of name, value and isConfidential. */}}
{{- define "evenkeel.settings" -}}
{{- $variables := list }}
{{- range $section, $keys := .settings }}
{{- range $key, $value := $keys }}
  {{- $name := printf "EVENKEEL__%s__%s" $section $key | upper }}
  {{- $text := ternary (toJson $value) (join "," $value) (kindIs "float64" $value) }}
  {{- $isSecretKey := has $name (list "EVENKEEL__ARCHIVE__OPTIONS" "EVENKEEL__ALARMS__WEBHOOK") }}
  {{- /* Kubernetes expands $(VARIABLE) only in a pod's own spec. Such a setting takes its secret from envFrom. */}}
  {{- $isConfidential := and $text (or $isSecretKey (include "evenkeel.isConfidential" $text)) (not (contains "$(" $text)) }}
  {{- $variables = append $variables (dict "name" $name "value" $text "isConfidential" (not (empty $isConfidential))) }}
{{- end }}
{{- end }}
{{- toJson $variables }}
{{- end }}
