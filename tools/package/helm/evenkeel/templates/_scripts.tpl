{{- define "evenkeel.clientFile.sh" -}}
{ echo "cluster = \"$CLUSTER_ID\""; cat /etc/evenkeel/client.toml; }
{{- end }}

{{/* Puts both files where commands look by default. */}}
{{- define "evenkeel.setup.sh" -}}
mkdir -p evenkeel-data/node-1
{{ include "evenkeel.clientFile.sh" . }} >evenkeel-data/client.toml
ln -sf /etc/evenkeel/archive.toml evenkeel-data/node-1/node.toml
{{- end }}

{{- define "evenkeel.bootstrapCommand" -}}
evenkeel bootstrap --nodes {{ mul .Values.node.perZone (len .Values.zones) }}
{{- end }}

{{- define "evenkeel.bootstrap.sh" -}}
{{ include "evenkeel.setup.sh" . }}
{{ include "evenkeel.bootstrapCommand" . }} --wait 30m
{{- end }}

{{- define "evenkeel.admin.sh" -}}
{{ include "evenkeel.setup.sh" . }}
exec sleep infinity
{{- end }}

{{- define "evenkeel.restore.sh" -}}
{{ include "evenkeel.setup.sh" . }}
[ "$CLUSTER_ID" != {{ .Values.restore.from }} ] || { echo "a restore needs a new clusterId"; exit 1; }
{{ include "evenkeel.bootstrapCommand" . }} --no-form --wait 30m
evenkeel restore cluster --from {{ .Values.restore.from }}{{ range .Values.restore.args }} {{ include "evenkeel.shellQuote" . }}{{ end }}
{{- end }}

{{- define "evenkeel.recover.sh" -}}
{{ include "evenkeel.setup.sh" . }}
{{- if .Values.recover.confirm }}
{{ include "evenkeel.bootstrapCommand" . }} --no-form --wait 30m
{{- end }}
evenkeel recover --config /etc/evenkeel/archive.toml
    {{- range .Values.recover.claims }} --data /survivors/{{ . }}{{ end }}
    {{- if .Values.recover.confirm }} --into evenkeel-data --yes{{ end }}
    {{- range .Values.recover.args }} {{ include "evenkeel.shellQuote" . }}{{ end }}
{{- end }}

{{/* Does the check of evenkeel.keepArchive where the rendering cannot see the release, as in Argo CD. */}}
{{- define "evenkeel.checkArchive.sh" -}}
{{- if not (or (include "evenkeel.hasArchive" .) .Values.archive.disabled (include "evenkeel.canLookUp" .)) }}
if evenkeel status --json | grep -qE '"on": *true'; then
    echo "{{ include "evenkeel.archiveDropped" . }}"
    exit 1
fi
{{- end }}
{{- end }}

{{/* Values that name none of the release's users were probably not meant: `helm upgrade` forgets them by default. */}}
{{- define "evenkeel.checkUsers.sh" -}}
{{- if not (or .Values.removeAllUsers (include "evenkeel.restoreJob" .)) }}
keeps_some() {
    evenkeel "$@" --owner=helm/{{ .Release.Name }} --unless-all --dry-run >/dev/null && return
    echo "keep the release's values with --reset-then-reuse-values or your values file, or confirm the deletion with removeAllUsers=true"
    exit 1
}
# An image of 0.5.0 cannot check this.
case $(evenkeel user prune --help) in
    *--unless-all*)
        keeps_some user prune{{ range $name, $_ := .Values.users }} --keep {{ $name }}{{ end }}
        {{- if not .Values.users }}
        keeps_some role prune{{ range $name, $_ := .Values.roles }} --keep {{ $name }}{{ end }}
        {{- end }}
        ;;
esac
{{- end }}
{{- end }}

{{/* Runs before anything changes, so an image that cannot be pulled or started stops the upgrade here. */}}
{{- define "evenkeel.drain.sh" -}}
domain={{ include "evenkeel.nodeDomain" . }}
staying="{{ range $zone := .Values.zones }}{{ range until (int $.Values.node.perZone) }} {{ $.Release.Name }}-node-{{ $zone }}-{{ . }}{{ end }}{{ end }} "
addresses() { getent ahostsv4 "$1." | cut -d ' ' -f 1; }
# True before the first sync and after a failed one: no node knows of a cluster, and no pod is about to be removed.
has_no_cluster() {
    [ -n "$(addresses kubernetes.default.svc.{{ .Values.clusterDomain }})" ] || return 1
    addresses $domain >running
    [ -s running ] || return 0
    for node in $staying; do addresses "$node.$domain"; done >staying
    ! grep -qvxFf staying running && ! evenkeel status --json 2>/dev/null | grep -qE '"catalogue": *true'
}
evenkeel --version
# First, because nodes that are too old to respond would pass for no cluster.
evenkeel rollout --check-versions
if ! evenkeel node list --output json >nodes.json; then
    if has_no_cluster; then
        echo "no cluster is running, so there is nothing to drain"
        exit
    fi
    # With `kubectl apply`, the cluster may have been forming.
    evenkeel node list --output json >nodes.json
fi
{{ include "evenkeel.clientFile.sh" . }} >client.toml
evenkeel node list --cluster client.toml >/dev/null || { echo "check that clusterId is the running cluster's id"; exit 1; }
{{- include "evenkeel.checkArchive.sh" . }}
{{- include "evenkeel.checkUsers.sh" . }}
leaving=
for node in $(grep -oE '"name": *"{{ .Release.Name }}-node-[^"]+' nodes.json | cut -d '"' -f 4); do
    case $staying in
        *" $node "*) ;;
        *) leaving="$leaving $node" ;;
    esac
done
# One call drains none of the nodes unless all their replicas have a destination.
echo $leaving | xargs -r evenkeel node drain
for node in $leaving; do
    # The command also succeeds if the drain is cancelled.
    evenkeel node drain "$node" --wait | grep 'is drained'
done
{{- end }}

{{- define "evenkeel.rollout.sh" -}}
{{ include "evenkeel.clientFile.sh" . }} >client.toml
# The checks run again, because `kubectl apply` does not wait for the drain Job.
evenkeel rollout --check-versions
{{ include "evenkeel.bootstrapCommand" . }} --cluster client.toml --no-form --wait {{ ternary "30m" .Values.rollout.timeout .Release.IsInstall }}
{{- include "evenkeel.checkArchive.sh" . }}
{{- include "evenkeel.checkUsers.sh" . }}
evenkeel rollout --kubernetes app.kubernetes.io/name=evenkeel,app.kubernetes.io/instance={{ .Release.Name }} --prune \
    --endpoint {{ include "evenkeel.endpoint" . }}{{ with include "evenkeel.apiCa" . }} --ca {{ . }}{{ end }} \
    --admin-token-file /etc/evenkeel/admin-token{{ range $flag, $value := .Values.rollout }} --{{ $flag }} {{ $value }}{{ end }}
{{- if include "evenkeel.restoreJob" . }}
# Applications could otherwise create tables before theirs are back.
echo "users and roles are not applied while restore.from or recover.claims is set"
exit
{{- end }}
# Pruning comes first, which frees the access key of a renamed user.
owner=
case $(evenkeel user --help) in
    *prune*)
        owner=--owner=helm/{{ .Release.Name }}
        evenkeel user prune $owner{{ range $name, $_ := .Values.users }} --keep {{ $name }}{{ end }}
        evenkeel role prune $owner{{ range $name, $_ := .Values.roles }} --keep {{ $name }}{{ end }}
        ;;
    *) echo "an image before 0.5.0 deletes no users and roles" ;;
esac
{{- range $name, $user := .Values.users }}
secret=/users/{{ $name }}
evenkeel user apply {{ $name }} $owner --allow {{ include "evenkeel.shellQuote" $user.allow }} \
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
evenkeel role put {{ $name }} $owner --issuer {{ include "evenkeel.shellQuote" ($role.issuer | default $.Values.oidc.kubernetes.url) }} \
    --audience {{ include "evenkeel.shellQuote" ($role.audience | default "evenkeel") }}
    {{- range $role.subjects }} --subject {{ include "evenkeel.shellQuote" . }}{{ end }}
    {{- with $role.allow }} --allow {{ include "evenkeel.shellQuote" . }}{{ end }}
    {{- if $role.policy }} --policy policy.json{{ end }}
{{- end }}
{{- end }}

{{- define "evenkeel.test.sh" -}}
evenkeel health --wait 60 {{ include "evenkeel.endpoint" . }}{{ with include "evenkeel.apiCa" . }} --ca {{ . }}{{ end }}
evenkeel status --check
table=helm-test-$(date +%s)
evenkeel table create $table --partition-key id
trap 'evenkeel table delete $table' EXIT
evenkeel put $table '{"id": "hello"}'
evenkeel get $table hello | grep hello
{{- end }}
