{{- /* These checks render nothing. They stop an upgrade before it changes any object. */}}
{{- $namespace := .Release.Namespace }}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace (print .Release.Name "-node-" (first .Values.zones)) }}
{{- if and $nodes (not (hasKey (.Values.adminPorts | default dict) "tls")) }}
  {{- /* TLS is not turned on unasked: the rollout Job of 0.4.0 could not roll such pods back. */}}
  {{- if ne (dig "livenessProbe" "httpGet" "scheme" "" (first $nodes.spec.template.spec.containers)) "HTTPS" }}
    {{- fail "the admin ports take their token over plain HTTP; set adminPorts.tls=false for this upgrade, and true after `evenkeel rollout --finish`" }}
  {{- end }}
{{- end }}
{{- if and .Values.console.enabled (eq .Values.tls.mode "existing") $nodes }}
  {{- $secret := include "evenkeel.consoleSecret" . }}
  {{- if not (lookup "v1" "Secret" $namespace $secret) }}
    {{- fail (printf "the console needs its own certificate, for console.evenkeel; create the Secret %s, or set console.enabled=false" $secret) }}
  {{- end }}
{{- end }}
