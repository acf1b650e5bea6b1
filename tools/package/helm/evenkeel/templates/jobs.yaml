{{- $labels := include "evenkeel.labels" . | fromYaml }}
{{- $jobs := dict "drain" "pre-upgrade,pre-rollback" "rollout" "post-install,post-upgrade,post-rollback" }}
{{- /* Not a hook: `helm install --wait` runs hooks only after the nodes are ready, which needs the bootstrap. */}}
{{- if .Release.IsInstall }}{{ $jobs = set $jobs "bootstrap" "" }}{{ end }}
{{- range $job, $hook := $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $job }}
  labels: {{ toJson $labels }}
  {{- with $hook }}
  annotations: {helm.sh/hook: {{ quote . }}}
  {{- end }}
spec:
  # After a rollback, a second attempt would find nothing to do and report success.
  backoffLimit: {{ ternary 6 0 (empty $hook) }}
  ttlSecondsAfterFinished: 604800
  template:
    {{- $script := include (printf "evenkeel.%s.sh" $job) $ }}
    {{- include "evenkeel.pod" (dict "root" $ "component" $job "script" $script) | nindent 4 }}
{{- end }}
---
apiVersion: v1
kind: Pod
{{- $pod := include "evenkeel.pod" (dict "root" . "component" "test" "script" (include "evenkeel.test.sh" .)) }}
{{- $metadata := dict "name" (print .Release.Name "-test") "annotations" (dict "helm.sh/hook" "test") }}
{{ merge (fromYaml $pod) (dict "metadata" $metadata) | toYaml }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ .Release.Name }}-rollout}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ .Release.Name }}-rollout}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, delete]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, list, patch]}
  - {apiGroups: [apps], resources: [controllerrevisions], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ .Release.Name }}-rollout}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-rollout}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-rollout, namespace: {{ quote .Release.Namespace }}}]
