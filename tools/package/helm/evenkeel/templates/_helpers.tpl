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
{{ ternary "https" "http" .Values.api.tls }}://{{ .Release.Name }}.{{ .Release.Namespace }}.svc:8000
{{- end }}

{{- define "evenkeel.shellQuote" -}}
'{{ replace "'" "'\\''" . }}'
{{- end }}

{{/*
A pod template. Takes root, component, and either zone for a server or script for a job.
The configuration is an annotation rather than a ConfigMap, so that it is rolled out and back with the pod.
*/}}
{{- define "evenkeel.pod" -}}
{{- $root := .root }}
{{- $values := .root.Values }}
{{- $release := .root.Release.Name }}
{{- $own := get $values .component | default $values.jobs }}
{{- $isNode := eq .component "node" }}
{{- $isRouter := eq .component "router" }}
{{- $file := ternary "client" .component (empty .zone) -}}
metadata:
  labels:
    {{- include "evenkeel.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with .zone }}
    evenkeel/zone: {{ quote . }}
    {{- end }}
  annotations:
    {{- with $own.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
    evenkeel/restart: {{ toJson $values.restart | quote }}
    evenkeel/config: |
      {{- include (printf "evenkeel.%s.toml" $file) $root | nindent 6 }}
spec:
  {{- with pick $own "nodeSelector" "tolerations" "priorityClassName" }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  serviceAccountName: {{ $release }}{{ if eq .component "rollout" }}-rollout{{ end }}
  automountServiceAccountToken: {{ or (eq .component "rollout") (and $isRouter $values.oidc.kubernetes.enabled) }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ ternary 5 60 (empty .zone) }}
  restartPolicy: {{ ternary "Always" "Never" (empty .script) }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    runAsGroup: 999
    fsGroup: 999
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  {{- if or $own.antiAffinity (and .zone $values.zoneLabel) }}
  affinity:
    {{- if $values.zoneLabel }}
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: {{ $values.zoneLabel }}, operator: In, values: [{{ quote .zone }}]}]
    {{- end }}
    {{- if $own.antiAffinity }}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app.kubernetes.io/instance: {{ $release }}, app.kubernetes.io/component: node}
    {{- end }}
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
      startupProbe: {httpGet: {path: {{ ternary "/livez" "/readyz" $isNode }}, port: admin}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 43200}
      readinessProbe: {httpGet: {path: {{ ternary "/readyz" "/livez" $isNode }}, port: admin}, periodSeconds: 3, timeoutSeconds: 3}
      livenessProbe: {httpGet: {path: /livez, port: admin}, timeoutSeconds: 5, failureThreshold: 6}
      {{- else }}
      args: [console]
      {{- end }}
      env:
        - {name: STATE_DIRECTORY, value: /var/lib/evenkeel}
        - {name: TMPDIR, value: /var/lib/evenkeel}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - name: {{ ternary "CLUSTER_ID" "EVENKEEL__CLUSTER__ID" (empty .zone) }}
          valueFrom: {secretKeyRef: {name: {{ include "evenkeel.keys" $root }}, key: cluster-id}}
        {{- if $isNode }}
        - {name: EVENKEEL__NODE__NAME, value: $(POD)}
        - {name: EVENKEEL__NODE__ZONE, value: {{ quote .zone }}}
        - {name: EVENKEEL__NODE__ADVERTISE, value: $(POD).{{ include "evenkeel.nodeDomain" $root }}}
        {{- else if .zone }}
        - {name: EVENKEEL__CLUSTER__ZONE, value: {{ quote .zone }}}
        {{- end }}
        {{- range $section, $keys := $own.settings }}
        {{- range $key, $value := $keys }}
        - name: EVENKEEL__{{ upper $section }}__{{ upper $key }}
          value: {{ ternary (toJson $value) (join "," $value) (kindIs "float64" $value) | quote }}
        {{- end }}
        {{- end }}
      {{- $envFrom := $own.envFrom | default list }}
      {{- if and (or $isNode $isRouter) $values.archive.credentialsSecret }}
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
        {{- if not .zone }}
        # Where commands look by default.
        - {name: config, mountPath: /var/lib/evenkeel/evenkeel-data}
        {{- else if $isNode }}
        {{- range until (int $own.volumes.count) }}
        - {name: data{{ . }}, mountPath: /data/{{ . }}}
        {{- end }}
        {{- end }}
        {{- if eq .component "rollout" }}
        {{- range $index, $name := keys $values.users | sortAlpha }}
        - {name: user{{ $index }}, mountPath: "/users/{{ $name }}"}
        {{- end }}
        {{- end }}
        {{- with $own.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - {name: state, emptyDir: {}}
    - name: config
      projected:
        defaultMode: 0440
        sources:
          - downwardAPI:
              items: [{path: {{ $file }}.toml, fieldRef: {fieldPath: "metadata.annotations['evenkeel/config']"}}]
          - secret: {name: {{ $release }}-{{ get (dict "node" "node" "client" "admin") $file | default "router" }}-tls}
          - secret:
              name: {{ include "evenkeel.keys" $root }}
              items:
                - {key: admin-token, path: admin-token}
                {{- if has .component (list "router" "canary" "rollout") }}
                - {key: users.key, path: users.key}
                {{- end }}
                {{- if and (or $isNode $isRouter) $values.encryption.enabled }}
                - {key: root.key, path: root.key}
                {{- end }}
          {{- if and $values.api.tls (has .component (list "router" "canary" "rollout" "test")) }}
          - secret:
              name: {{ $release }}-api-tls
              items:
                - {key: ca.crt, path: api-ca.crt}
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
    {{- with $own.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
