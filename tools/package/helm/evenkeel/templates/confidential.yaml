{{- $texts := list }}
{{- range $file := list "node" "router" "canary" "commands" }}
  {{- $text := include "evenkeel.file" (dict "root" $ "file" $file) }}
  {{- if include "evenkeel.isConfidential" $text }}{{ $texts = append $texts $text }}{{ end }}
  {{- range include "evenkeel.settings" (get $.Values $file | default dict) | fromJsonArray }}
    {{- if .isConfidential }}{{ $texts = append $texts .value }}{{ end }}
  {{- end }}
{{- end }}
{{- $secrets := dict }}
{{- range $texts }}{{ $_ := set $secrets (include "evenkeel.confidentialName" (dict "root" $ "text" .)) (b64enc .) }}{{ end }}
{{- /*
An automatic rollback needs the Secrets of the running pods, so they stay in the release until the next upgrade.
With helm.sh/resource-policy instead, `helm rollback` would fail on a Secret that exists outside the release.
*/}}
{{- range (lookup "v1" "Secret" .Release.Namespace "").items }}
  {{- $name := .metadata.name }}
  {{- if and (regexMatch (printf "^%s-config-[0-9a-f]{10}$" $.Release.Name) $name) (not (hasKey $secrets $name)) }}
    {{- if contains $name (lookup "v1" "Pod" $.Release.Namespace "" | toJson) }}{{ $_ := set $secrets $name .data.value }}{{ end }}
  {{- end }}
{{- end }}
{{- range $name, $value := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ set (include "evenkeel.labels" $ | fromYaml) "app.kubernetes.io/component" "config" | toJson }}
  # Argo CD would prune it before the rollout.
  annotations: {argocd.argoproj.io/sync-options: Prune=false, argocd.argoproj.io/compare-options: IgnoreExtraneous}
immutable: true
data: {value: {{ quote $value }}}
{{- end }}
