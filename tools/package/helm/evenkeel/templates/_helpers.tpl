{{- define "evenkeel.labels" -}}
app.kubernetes.io/name: evenkeel
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "evenkeel.keys" -}}
{{ .Values.existingSecret | default (print .Release.Name "-keys") }}
{{- end }}

{{- define "evenkeel.nodeDomain" -}}
{{ .Release.Name }}-node.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "evenkeel.endpoint" -}}
{{ .Values.api.url | default (printf "%s://%s.%s.svc:8000" (ternary "https" "http" .Values.api.tls) .Release.Name .Release.Namespace) }}
{{- end }}

{{/* The file that verifies that endpoint. Empty without TLS. */}}
{{- define "evenkeel.apiCa" -}}
{{ if .Values.api.publicCa }}/etc/ssl/certs/ca-certificates.crt{{ else if .Values.api.tls }}/etc/evenkeel/api-ca.crt{{ end }}
{{- end }}

{{- define "evenkeel.volume" -}}
{{ .Values.node.volumes.name | default "data" }}
{{- end }}

{{/* Empty in `helm template`. The second lookup is for --create-namespace, and needs more permissions. */}}
{{- define "evenkeel.canLookUp" -}}
{{ if lookup "v1" "ServiceAccount" .Release.Namespace "default" }}true{{ else if lookup "v1" "Namespace" "" "default" }}true{{ end }}
{{- end }}

{{/* The Job that loads a lost cluster's data, if any. With --reuse-values, an older release lacks both sections. */}}
{{- define "evenkeel.restoreJob" -}}
{{- if (.Values.restore).from }}
  {{- if (.Values.recover).claims }}{{ fail "set either restore.from or recover.claims" }}{{ end }}
  {{- if not (include "evenkeel.hasArchive" .) }}{{ fail "restore.from needs archive.url" }}{{ end }}
  {{- if eq .Values.restore.from (.Values.clusterId | default "") }}{{ fail "a restore needs a new clusterId" }}{{ end }}
  {{- "restore" }}
{{- else if (.Values.recover).claims }}
  {{- range .Values.recover.claims }}
    {{- if regexMatch (printf "^%s[0-9]+-%s-node-" (include "evenkeel.volume" $) $.Release.Name) . }}
      {{- fail (printf "the new cluster would use the survivor's claim %s; set another node.volumes.name" .) }}
    {{- end }}
  {{- end }}
  {{- ternary "recover-plan" "recover" (empty .Values.recover.confirm) }}
{{- end }}
{{- end }}

{{- define "evenkeel.hasArchive" -}}
{{ if or .Values.archive.url ((.Values.node.settings).archive).url }}true{{ end }}
{{- end }}

{{- define "evenkeel.archiveDropped" -}}
the release has an archive, but these values have no archive.url. Keep its values with --reset-then-reuse-values or your values file, or set archive.disabled=true to end all backups
{{- end }}

{{/* Fails if the values drop the archive. Takes root, and installed: the nodes' current StatefulSet, if any. */}}
{{- define "evenkeel.keepArchive" -}}
{{- if include "evenkeel.hasArchive" .root }}
  {{- if .root.Values.archive.disabled }}{{ fail "set either archive.url or archive.disabled" }}{{ end }}
{{- else if not .root.Values.archive.disabled }}
  {{- with (.installed.spec).template }}
    {{- /* Only an archive's URL or options move a node's configuration into a Secret. */}}
    {{- $hasSection := regexMatch `(?m)^(\[archive\]|# in a Secret)$` (dig "metadata" "annotations" "evenkeel/config" "" .) }}
    {{- if or $hasSection (contains `"EVENKEEL__ARCHIVE__URL"` (toJson .spec)) }}{{ fail (include "evenkeel.archiveDropped" .) }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
The ServiceAccount of a component. Cloud roles are bound to the release's name, so only pods that use the archive have
that account. The drain hook runs before an upgrade creates accounts, so it needs one that every release has.
*/}}
{{- define "evenkeel.account" -}}
{{- if .usesArchive }}{{ .release }}
{{- else if has .component (list "console" "canary") }}{{ .release }}-{{ .component }}
{{- else }}{{ .release }}-rollout
{{- end }}
{{- end }}

{{- define "evenkeel.consoleSecret" -}}
{{ .Values.console.existingSecret | default (print .Release.Name "-console-tls") }}
{{- end }}

{{- define "evenkeel.hasAdminTls" -}}
{{ if dig "tls" true (.Values.adminPorts | default dict) }}true{{ end }}
{{- end }}

{{/* A pod's own affinity, with the chart's rules added. Takes root, own and zone. */}}
{{- define "evenkeel.affinity" -}}
{{- $affinity := deepCopy (.own.affinity | default dict) }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- if and .zone .root.Values.zoneLabel }}
  {{- $inZone := dict "key" .root.Values.zoneLabel "operator" "In" "values" (list .zone) }}
  {{- /* Terms are alternatives, so each one needs the zone. */}}
  {{- $terms := dig "nodeAffinity" $required "nodeSelectorTerms" list $affinity | default (list dict) }}
  {{- range $terms }}{{ $_ := set . "matchExpressions" (append (.matchExpressions | default list) $inZone) }}{{ end }}
  {{- $affinity = mergeOverwrite $affinity (dict "nodeAffinity" (dict $required (dict "nodeSelectorTerms" $terms))) }}
{{- end }}
{{- if .own.antiAffinity }}
  {{- $nodes := dict "app.kubernetes.io/instance" .root.Release.Name "app.kubernetes.io/component" "node" }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $nodes) }}
  {{- $terms := append (dig "podAntiAffinity" $required list $affinity) $term }}
  {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $required $terms)) }}
{{- end }}
{{- with $affinity }}{{ toJson . }}{{ end }}
{{- end }}

{{- define "evenkeel.shellQuote" -}}
'{{ replace "'" "'\\''" . }}'
{{- end }}

{{/*
A pod template. Takes root, component, and either zone for a server or script for a job.
The configuration is an annotation rather than a ConfigMap, so that it is rolled out and back with the pod.
One that may hold credentials is in a Secret; see _confidential.tpl.
*/}}
{{- define "evenkeel.pod" -}}
{{- $root := .root }}
{{- $values := .root.Values }}
{{- $release := .root.Release.Name }}
{{- $own := ternary (get $values .component) $values.jobs (or (empty .script) (eq .component "admin")) }}
{{- $isNode := eq .component "node" }}
{{- $isRouter := eq .component "router" }}
{{- $isAdmin := has .component (list "admin" "restore" "recover" "recover-plan") }}
{{- $readsArchive := or $isAdmin (and (eq .component "bootstrap") (include "evenkeel.hasArchive" $root)) }}
{{- $usesArchive := or $isNode $isRouter $readsArchive }}
{{- $hasAdminTls := eq (include "evenkeel.hasAdminTls" $root) "true" }}
{{- $scheme := ternary ", scheme: HTTPS" "" $hasAdminTls }}
{{- $isConsole := eq .component "console" }}
{{- /* Commands reach the archive and the root key as nodes do. */}}
{{- $extras := ternary $own $values.node (not $readsArchive) }}
{{- $survivors := ternary ($values.recover).claims list (hasPrefix "recover" .component) }}
{{- /* Argo CD also runs this hook before the first sync, when no account or Secret of the release exists. */}}
{{- $mayBeFirst := and (eq .component "drain") (not (include "evenkeel.canLookUp" $root)) }}
{{- $optional := ternary ", optional: true" "" $mayBeFirst }}
{{- $labels := set (include "evenkeel.labels" $root | fromYaml) "app.kubernetes.io/component" .component }}
{{- with .zone }}{{ $labels = set $labels "evenkeel/zone" . }}{{ end }}
{{- $file := ternary "client" .component (empty .zone) }}
{{- $files := list (dict "annotation" "config" "path" $file "text" (include "evenkeel.file" (dict "root" $root "file" $file))) }}
{{- if $readsArchive }}
{{- $files = append $files (dict "annotation" "archive" "path" "archive" "text" (include "evenkeel.file" (dict "root" $root "file" "commands"))) }}
{{- end }}
{{- $certificate := print $release "-" (get (dict "node" "node" "client" "admin") $file | default "router") "-tls" }}
{{- if $isConsole }}{{ $certificate = include "evenkeel.consoleSecret" $root }}{{ end -}}
metadata:
  labels: {{ merge $labels ($own.podLabels | default dict) ($values.podLabels | default dict) | toJson }}
  annotations:
    {{- with $own.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
    evenkeel/restart: {{ toJson $values.restart | quote }}
    {{- range $files }}
    {{- if include "evenkeel.isConfidential" .text }}
    {{- /* evenkeel.keepArchive looks for this text. */}}
    evenkeel/{{ .annotation }}: "# in a Secret"
    {{- else }}
    evenkeel/{{ .annotation }}: |
      {{- .text | nindent 6 }}
    {{- end }}
    {{- end }}
spec:
  {{- with pick $own "nodeSelector" "tolerations" "priorityClassName" }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  {{- if not $mayBeFirst }}
  serviceAccountName: {{ include "evenkeel.account" (dict "release" $release "component" .component "usesArchive" $usesArchive) }}
  {{- end }}
  automountServiceAccountToken: {{ or (eq .component "rollout") (and $isRouter $values.oidc.kubernetes.enabled) }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ ternary 5 60 (empty .zone) }}
  restartPolicy: {{ ternary "Always" "Never" (or (empty .script) (eq .component "admin")) }}
  {{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
  {{- if not $values.platformAssignsUser }}{{ $context = merge $context (dict "runAsUser" 999 "runAsGroup" 999 "fsGroup" 999) }}{{ end }}
  {{- range $key, $value := $values.podSecurityContext }}{{ $context = set $context $key $value }}{{ end }}
  securityContext: {{ toJson $context }}
  {{- with include "evenkeel.affinity" (dict "root" $root "own" $own "zone" .zone) }}
  affinity: {{ . }}
  {{- end }}
  {{- if $isRouter }}
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {app.kubernetes.io/instance: {{ $release }}, app.kubernetes.io/component: router}
  {{- end }}
  containers:
    - name: {{ .component }}
      image: {{ required "set image to NAME:TAG; docs/kubernetes.md says how to build it" $values.image | quote }}
      {{- if .script }}
      command:
        - sh
        - -euc
        - |
          {{- trim .script | nindent 10 }}
      {{- else if .zone }}
      args: [{{ .component }}, --config, /etc/evenkeel/{{ $file }}.toml]
      ports:
        - {name: admin, containerPort: 9100}
        {{- if $isRouter }}
        - {name: api, containerPort: 8000}
        {{- end }}
      # A node is not ready while it rebuilds, however long that takes, so only /livez may restart it.
      # Other servers may wait a day for their cluster. Routers then stay ready: tables outlive the catalogue's quorum.
      startupProbe: {httpGet: {path: {{ ternary "/livez" "/readyz" $isNode }}, port: admin{{ $scheme }}}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 43200}
      readinessProbe: {httpGet: {path: {{ ternary "/readyz" "/livez" $isNode }}, port: admin{{ $scheme }}}, periodSeconds: 3, timeoutSeconds: 3}
      livenessProbe: {httpGet: {path: /livez, port: admin{{ $scheme }}}, timeoutSeconds: 5, failureThreshold: 6}
      {{- else }}
      args:
        - console
        {{- if $own.tableBrowser }}
        - --table-browser={{ include "evenkeel.endpoint" $root }}
        {{- with include "evenkeel.apiCa" $root }}
        - --router-ca={{ . }}
        {{- end }}
        {{- end }}
      {{- end }}
      env:
        - {name: STATE_DIRECTORY, value: /var/lib/evenkeel}
        - {name: TMPDIR, value: /var/lib/evenkeel}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - name: {{ ternary "CLUSTER_ID" "EVENKEEL__CLUSTER__ID" (empty .zone) }}
          {{- if $values.clusterId }}
          value: {{ quote $values.clusterId }}
          {{- else }}
          valueFrom: {secretKeyRef: {name: {{ include "evenkeel.keys" $root }}, key: cluster-id{{ $optional }}}}
          {{- end }}
        {{- if $isNode }}
        - {name: EVENKEEL__NODE__NAME, value: $(POD)}
        - {name: EVENKEEL__NODE__ZONE, value: {{ quote .zone }}}
        - {name: EVENKEEL__NODE__ADVERTISE, value: $(POD).{{ include "evenkeel.nodeDomain" $root }}}
        {{- if not (or $values.zoneLabel $values.acceptSharedZone) }}
        - {name: EVENKEEL_ZONE_IS_NOMINAL, value: "true"}
        {{- end }}
        {{- with include "evenkeel.cpus" $own }}
        - {name: EVENKEEL_CPUS, value: {{ quote . }}}
        {{- end }}
        {{- else if .zone }}
        - {name: EVENKEEL__CLUSTER__ZONE, value: {{ quote .zone }}}
        {{- end }}
        {{- if and .zone (or (not $hasAdminTls) (and $isRouter (not $values.api.tls))) }}
        - {name: EVENKEEL_ALLOW_PLAIN_HTTP, value: "true"}
        {{- end }}
        {{- range include "evenkeel.settings" $own | fromJsonArray }}
        - name: {{ .name }}
          {{- if .isConfidential }}
          valueFrom: {secretKeyRef: {name: {{ include "evenkeel.confidentialName" (dict "root" $root "text" .value) }}, key: value}}
          {{- else }}
          value: {{ quote .value }}
          {{- end }}
        {{- end }}
      {{- $envFrom := $extras.envFrom | default list }}
      {{- if and $usesArchive $values.archive.credentialsSecret }}
      {{- $envFrom = append $envFrom (dict "secretRef" (dict "name" $values.archive.credentialsSecret)) }}
      {{- end }}
      {{- with $envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      resources: {{ toJson $own.resources }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
        {{- with $own.seccompProfile }}
        seccompProfile: {type: Localhost, localhostProfile: {{ quote . }}}
        {{- end }}
      volumeMounts:
        - {name: state, mountPath: /var/lib/evenkeel}
        - {name: config, mountPath: /etc/evenkeel}
        {{- if not (or .zone $isAdmin (eq .component "bootstrap")) }}
        # Where commands look by default.
        - {name: config, mountPath: /var/lib/evenkeel/evenkeel-data}
        {{- else if $isNode }}
        {{- range until (int $own.volumes.count) }}
        - {name: {{ include "evenkeel.volume" $root }}{{ . }}, mountPath: /data/{{ . }}}
        {{- end }}
        {{- end }}
        {{- if eq .component "rollout" }}
        {{- range $index, $name := keys $values.users | sortAlpha }}
        - {name: user{{ $index }}, mountPath: "/users/{{ $name }}"}
        {{- end }}
        {{- end }}
        {{- range $index, $claim := $survivors }}
        - {name: survivor{{ $index }}, mountPath: /survivors/{{ $claim }}, readOnly: true}
        {{- end }}
        {{- with $extras.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    {{- if eq .component "recover" }}
    - {name: state, persistentVolumeClaim: {claimName: {{ $release }}-recover}}
    {{- else }}
    - {name: state, emptyDir: {}}
    {{- end }}
    {{- range $index, $claim := $survivors }}
    - {name: survivor{{ $index }}, persistentVolumeClaim: {claimName: {{ $claim }}}}
    {{- end }}
    - name: config
      projected:
        defaultMode: 0440
        sources:
          {{- range $files }}
          {{- if include "evenkeel.isConfidential" .text }}
          - secret:
              name: {{ include "evenkeel.confidentialName" (dict "root" $root "text" .text) }}
              items: [{key: value, path: {{ .path }}.toml}]
          {{- else }}
          - downwardAPI:
              items: [{path: {{ .path }}.toml, fieldRef: {fieldPath: "metadata.annotations['evenkeel/{{ .annotation }}']"}}]
          {{- end }}
          {{- end }}
          - secret: {name: {{ $certificate }}{{ $optional }}}
          {{- if not $isConsole }}
          - secret:
              name: {{ include "evenkeel.keys" $root }}
              {{- if $mayBeFirst }}
              optional: true
              {{- end }}
              items:
                - {key: admin-token, path: admin-token}
                {{- if or $isAdmin (has .component (list "router" "canary" "rollout")) }}
                - {key: users.key, path: users.key}
                {{- end }}
                {{- if and $usesArchive $values.encryption.enabled }}
                - {key: root.key, path: root.key}
                {{- end }}
          {{- end }}
          {{- $callsApi := or $own.tableBrowser (has .component (list "canary" "rollout" "test" "admin")) }}
          {{- if and $values.api.tls (or $isRouter (and $callsApi (not $values.api.publicCa))) }}
          - secret:
              name: {{ $values.api.existingSecret | default (print $release "-api-tls") }}
              items:
                {{- if not $values.api.publicCa }}
                - {key: ca.crt, path: api-ca.crt}
                {{- end }}
                {{- if $isRouter }}
                - {key: tls.crt, path: api.crt}
                - {key: tls.key, path: api.key}
                {{- end }}
          {{- end }}
    {{- if eq .component "rollout" }}
    {{- range $index, $name := keys $values.users | sortAlpha }}
    - {name: user{{ $index }}, secret: {secretName: {{ (get $values.users $name).secret }}, defaultMode: 0440}}
    {{- end }}
    {{- end }}
    {{- with $extras.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
