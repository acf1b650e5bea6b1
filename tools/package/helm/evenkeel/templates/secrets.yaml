{{- $release := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $tls := .Values.tls }}
{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" $namespace (print $release "-keys")).data | default dict }}
{{- if and (not $old) (lookup "v1" "Service" $namespace (print $release "-node")) }}
{{- fail (printf "the Secret %s-keys is missing; restore it from a backup, or set existingSecret" $release) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $release }}-keys, namespace: {{ quote $.Release.Namespace }}, annotations: {helm.sh/resource-policy: keep}}
# `helm template` cannot look up the old keys, and must not overwrite them.
immutable: true
data:
  {{- range $key, $digits := dict "cluster-id" 32 "admin-token" 64 "users.key" 64 "root.key" 64 }}
  {{ $key }}: {{ get $old $key | default (randBytes 32 | sha256sum | trunc $digits | b64enc) }}
  {{- end }}
{{- end }}

{{- $service := print $release "." $namespace }}
{{- $api := list $release $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) "localhost" }}
{{- /* A public CA signs no cluster-internal names. */}}
{{- if .Values.api.publicCa }}{{ $api = list }}{{ $_ := required "api.publicCa needs api.url" .Values.api.url }}{{ end }}
{{- with .Values.api.url }}{{ $api = append $api (urlParse .).hostname }}{{ end }}
{{- with (.Values.api.ingress).host }}{{ $api = append $api . }}{{ end }}
{{- $certificates := dict
      "node" (list "node.evenkeel" "*.node.evenkeel")
      "router" (list "router.evenkeel")
      "admin" (list "admin.evenkeel")
      "api" (concat $api .Values.api.names | uniq) }}
{{- if .Values.api.existingSecret }}{{ $certificates = omit $certificates "api" }}{{ end }}
{{- if and .Values.console.enabled (not .Values.console.existingSecret) }}
{{- $_ := set $certificates "console" (list "console.evenkeel") }}
{{- end }}
{{- $issuers := dict }}
{{- if eq $tls.mode "certManager" }}
{{- $_ := required "certManager needs tls.issuerRef.name" $tls.issuerRef.name }}
{{- range keys $certificates }}{{ $issuers = set $issuers . $tls.issuerRef }}{{ end }}
{{- end }}
{{- with .Values.api.issuerRef }}
{{- if $.Values.api.existingSecret }}{{ fail "set either api.issuerRef or api.existingSecret" }}{{ end }}
{{- $_ := required "api.issuerRef needs a name" .name }}
{{- $issuers = set $issuers "api" . }}
{{- end }}
{{- if and (eq $namespace "evenkeel") (has $release (list "node" "router" "admin" "client" "metadata")) }}
{{- fail (printf "%s names a certificate role; use another release name" $service) }}
{{- end }}

{{- if eq $tls.mode "selfSigned" }}
{{- /* Each `helm template` creates another CA, whose certificates would split a running cluster. */}}
{{- $immutable := ternary "immutable: true" "" (not (include "evenkeel.canLookUp" .)) }}
{{- $ca := "" }}
{{- with (lookup "v1" "Secret" $namespace (print $release "-ca")).data }}
{{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- if lookup "v1" "Service" $namespace (print $release "-node") }}
{{- fail (printf "the Secret %s-ca is missing, and a new CA would split the cluster; restore it" $release) }}
{{- end }}
{{- $ca = genCAWithKey "Evenkeel CA" 7300 (genPrivateKey "ecdsa") }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $release }}-ca, namespace: {{ quote $.Release.Namespace }}, annotations: {helm.sh/resource-policy: keep}}
immutable: true
data: {tls.crt: {{ b64enc $ca.Cert }}, tls.key: {{ b64enc $ca.Key }}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $release }}-ca, namespace: {{ quote $.Release.Namespace }}}
{{ $immutable }}
data: {ca.crt: {{ quote $ca.Cert }}}
{{- range $role, $names := $certificates }}
{{- if not (hasKey $issuers $role) }}
{{- $old := lookup "v1" "Secret" $namespace (print $release "-" $role "-tls") }}
{{- $request := list $tls.generation $tls.days $names | toJson }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $release }}-{{ $role }}-tls, namespace: {{ quote $.Release.Namespace }}, annotations: {evenkeel/request: {{ quote $request }}}}
type: kubernetes.io/tls
{{ $immutable }}
{{- if eq (dig "metadata" "annotations" "evenkeel/request" "" $old) $request }}
data: {{ toJson $old.data }}
{{- else }}
{{- $new := genSignedCertWithKey (first $names) nil $names (int $tls.days) $ca (genPrivateKey "ecdsa") }}
data: {ca.crt: {{ b64enc $ca.Cert }}, tls.crt: {{ b64enc $new.Cert }}, tls.key: {{ b64enc $new.Key }}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- range $role, $issuer := $issuers }}
{{- $names := get $certificates $role }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ $release }}-{{ $role }}, namespace: {{ quote $.Release.Namespace }}}
spec:
  secretName: {{ $release }}-{{ $role }}-tls
  issuerRef: {{ toJson $issuer }}
  commonName: {{ first $names }}
  dnsNames: {{ toJson $names }}
  # In the form that cert-manager writes back, which Argo CD would otherwise report as drift.
  duration: {{ mul $tls.days 24 }}h0m0s
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, server auth{{ if ne $role "api" }}, client auth{{ end }}]
{{- end }}
