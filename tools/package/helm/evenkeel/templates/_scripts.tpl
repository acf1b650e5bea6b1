{{- define "evenkeel.bootstrap.sh" -}}
{ echo "cluster = \"$CLUSTER_ID\""; cat /etc/evenkeel/client.toml; } >client.toml
evenkeel bootstrap --cluster client.toml --nodes {{ mul .Values.node.perZone (len .Values.zones) }} --wait {{ ternary "30m" .Values.rollout.timeout .Release.IsInstall }}
{{- end }}

{{/* Runs before anything changes, so an image that cannot be pulled or started stops the upgrade here. */}}
{{- define "evenkeel.drain.sh" -}}
evenkeel node list --output json >nodes.json
leaving=
for node in $(grep -oE '"name": *"{{ .Release.Name }}-node-[^"]+' nodes.json | cut -d '"' -f 4); do
    case $node in
        {{- range $zone := .Values.zones }}
        {{- range until (int $.Values.node.perZone) }}
        {{ $.Release.Name }}-node-{{ $zone }}-{{ . }}) ;;
        {{- end }}
        {{- end }}
        *) evenkeel node drain "$node"; leaving="$leaving $node" ;;
    esac
done
for node in $leaving; do
    # The command also succeeds if the drain is cancelled.
    evenkeel node drain "$node" --wait | grep 'is drained'
done
{{- end }}

{{- define "evenkeel.rollout.sh" -}}
{{ include "evenkeel.bootstrap.sh" . }} --no-form
evenkeel rollout --kubernetes app.kubernetes.io/name=evenkeel,app.kubernetes.io/instance={{ .Release.Name }} --prune \
    --endpoint {{ include "evenkeel.endpoint" . }}{{ if .Values.api.tls }} --ca /etc/evenkeel/api-ca.crt{{ end }} \
    --admin-token-file /etc/evenkeel/admin-token{{ range $flag, $value := .Values.rollout }} --{{ $flag }} {{ $value }}{{ end }}
{{- range $name, $user := .Values.users }}
secret=/users/{{ $name }}
evenkeel user apply {{ $name }} --allow {{ include "evenkeel.shellQuote" $user.allow }} \
    --access-key-id-file $secret/AWS_ACCESS_KEY_ID --secret-access-key-file $secret/AWS_SECRET_ACCESS_KEY \
    $([ ! -e $secret/password ] || echo --password-file $secret/password)
{{- end }}
{{- range $name, $role := .Values.roles }}
{{- if not (or $role.issuer $.Values.oidc.kubernetes.enabled) }}
{{- fail (printf "role %s needs an issuer, or oidc.kubernetes.enabled" $name) }}
{{- end }}
{{- with $role.policy }}
printf %s {{ include "evenkeel.shellQuote" (toJson .) }} >policy.json
{{- end }}
evenkeel role put {{ $name }} --issuer {{ include "evenkeel.shellQuote" ($role.issuer | default $.Values.oidc.kubernetes.url) }} \
    --audience {{ include "evenkeel.shellQuote" ($role.audience | default "evenkeel") }}
    {{- range $role.subjects }} --subject {{ include "evenkeel.shellQuote" . }}{{ end }}
    {{- with $role.allow }} --allow {{ include "evenkeel.shellQuote" . }}{{ end }}
    {{- if $role.policy }} --policy policy.json{{ end }}
{{- end }}
{{- end }}

{{- define "evenkeel.test.sh" -}}
evenkeel health --wait 60 {{ include "evenkeel.endpoint" . }}{{ if .Values.api.tls }} --ca /etc/evenkeel/api-ca.crt{{ end }}
evenkeel status --check
table=helm-test-$(date +%s)
evenkeel table create $table --partition-key id
trap 'evenkeel table delete $table' EXIT
evenkeel put $table '{"id": "hello"}'
evenkeel get $table hello | grep hello
{{- end }}
