{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: {{ .Release.Name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson .Values.monitoring.labels }}}
spec:
  # The rules require job="evenkeel".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "evenkeel.labels" . | nindent 6 }}
  endpoints:
    {{- /* A pod's certificate names its role, not its address. Canaries have the routers'. */}}
    {{- $hasTls := include "evenkeel.hasAdminTls" . }}
    {{- range $role, $components := ternary (dict "node" "node" "router" "router|canary") (dict "all" "") (not (empty $hasTls)) }}
    - port: admin
      authorization: {credentials: {name: {{ include "evenkeel.keys" $ }}, key: admin-token}}
      {{- if $hasTls }}
      scheme: https
      tlsConfig: {serverName: {{ $role }}.evenkeel, ca: {secret: {name: {{ $.Release.Name }}-{{ $role }}-tls, key: ca.crt}}}
      {{- end }}
      relabelings:
        {{- if $hasTls }}
        - {action: keep, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], regex: {{ quote $components }}}
        {{- end }}
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        - {targetLabel: cluster, replacement: {{ $.Values.monitoring.cluster | default (print $.Release.Namespace "/" $.Release.Name) | quote }}}
    {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: {{ .Release.Name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson .Values.monitoring.labels }}}
# rules.yaml is the output of `evenkeel dashboard --rules`.
spec: {{- .Files.Get "rules.yaml" | nindent 2 }}
{{- end }}
