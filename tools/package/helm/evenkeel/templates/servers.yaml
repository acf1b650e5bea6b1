{{- $labels := include "evenkeel.labels" . | fromYaml }}
{{- range $component := list "node" "router" "canary" }}
{{- $name := print $.Release.Name "-" $component }}
{{- $own := get $.Values $component }}
{{- $selector := merge (dict "app.kubernetes.io/component" $component) $labels }}
{{- range $zone := $.Values.zones }}
{{- if gt (len (print $name "-" $zone)) 52 }}
{{- fail (printf "%s-%s has more than 52 characters; use a shorter release name" $name $zone) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $zone }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ toJson $selector }}
  {{- with $own.volumes }}
  # Claim templates are immutable. The rollout job expands the claims to this size.
  annotations: {evenkeel/volume-size: {{ quote .size }}}
  {{- end }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $own.perZone }}
  podManagementPolicy: Parallel
  # The rollout job replaces the pods. Kubernetes would restart all zones at once, and never roll back.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{ merge (dict "evenkeel/zone" $zone) $selector | toJson }}
  template:
    {{- include "evenkeel.pod" (dict "root" $ "component" $component "zone" $zone) | nindent 4 }}
  {{- if $own.volumes }}
  {{- $size := $own.volumes.initialSize | default $own.volumes.size }}
  {{- $current := lookup "apps/v1" "StatefulSet" $.Release.Namespace (print $name "-" $zone) }}
  {{- include "evenkeel.keepArchive" (dict "root" $ "installed" $current) }}
  {{- with ($current.spec).volumeClaimTemplates }}
  {{- $claim := first . }}
  {{- $size = $claim.spec.resources.requests.storage }}
  {{- /* Kubernetes would reject this too, but only after the drain, and with the rest of the release changed. */}}
  {{- $format := "name=%s, count=%d, storageClass=%q" }}
  {{- $installed := printf $format (trimSuffix "0" $claim.metadata.name) (len .) ($claim.spec.storageClassName | default "") }}
  {{- if ne $installed (printf $format (include "evenkeel.volume" $) (int $own.volumes.count) ($own.volumes.storageClass | default "")) }}
  {{- fail (printf "node.volumes must keep %s; to keep the release's values, pass --reset-then-reuse-values" $installed) }}
  {{- end }}
  {{- end }}
  volumeClaimTemplates:
    {{- range until (int $own.volumes.count) }}
    - metadata: {name: {{ include "evenkeel.volume" $ }}{{ . }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $size }}}}
        {{- with $own.volumes.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson $selector }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ toJson $selector }}
  ports: [{name: admin, port: 9100}]
{{- if ne $component "canary" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson $selector }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ toJson $selector }}}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson $labels }}, annotations: {{ toJson .Values.api.annotations }}}
spec:
  type: {{ .Values.api.type }}
  {{- with .Values.api.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{ merge (dict "app.kubernetes.io/component" "router") $labels | toJson }}
  ports: [{name: api, port: 8000}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ .Release.Name }}, namespace: {{ quote $.Release.Namespace }}, annotations: {{ toJson .Values.serviceAccountAnnotations }}}
{{- range list "canary" "console" }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $.Release.Name }}-{{ . }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- range $component, $script := dict "console" "" "admin" (include "evenkeel.admin.sh" .) }}
{{- if (get $.Values $component | default dict).enabled }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $.Release.Name }}-{{ $component }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ toJson $labels }}}
spec:
  minReadySeconds: 10
  selector:
    matchLabels: {{ merge (dict "app.kubernetes.io/component" $component) $labels | toJson }}
  template:
    {{- include "evenkeel.pod" (dict "root" $ "component" $component "script" $script) | nindent 4 }}
{{- end }}
{{- end }}
