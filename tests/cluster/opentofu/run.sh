#!/usr/bin/env bash
# OpenTofu applies, changes and destroys an encrypted table with resource policies, and finds no drift in between.
#
#   tests/cluster/opentofu/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. EVENKEEL_OPENTOFU is a conda environment with opentofu
# and terraform-provider-aws; without it, micromamba installs them into a temporary directory.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

work=$(mktemp -d)
cluster=
trap '[ -z "$cluster" ] || { kill -KILL "$cluster"; wait "$cluster"; } || true; rm -rf "$work"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

binary=${1:-${EVENKEEL_BINARY:-}}
[ -x "$binary" ] || not_run "give the evenkeel binary to test"
prefix=${EVENKEEL_OPENTOFU:-$work/conda}
if [ ! -x "$prefix/bin/tofu" ]; then
    micromamba create -q -y -p "$prefix" -c conda-forge opentofu terraform-provider-aws ||
        not_run "micromamba cannot install OpenTofu and its AWS provider"
fi
plugins=$(find "$prefix" -type d -name registry.terraform.io -printf '%h' -quit)
[ -n "$plugins" ] || not_run "$prefix has no providers"

tofu() {
    # shellcheck disable=SC2086 # a list of settings
    env -i HOME="$work" AWS_EC2_METADATA_DISABLED=true AWS_ENDPOINT_URL="$endpoint" TF_VAR_endpoint="$endpoint" \
        $settings "$prefix/bin/tofu" -chdir="$directory" "$@" -input=false -no-color
}

passed=0
check() {
    if ! "$@" >"$work/output" 2>&1; then
        cat "$work/output" "$directory/errors"
        echo "FAILED: $*"
        echo "$passed passed, 1 failed"
        exit 1
    fi
    echo "ok: $*"
    passed=$((passed + 1))
}

enforced_policies() {
    local listed
    listed=$("$binary" policy list --cluster "$directory/data") && [ "$(grep -c ' yes *$' <<<"$listed")" = "$1" ]
}

# Arguments: a flag of `evenkeel dev`, the number of policies that take effect, and variables for main.tf.
scenario() {
    local flag=$1 enforced=$2
    shift 2
    echo "-- evenkeel dev $flag"
    directory=$work/${flag#--}
    mkdir "$directory"
    cp "$here/main.tf" "$directory"
    "$binary" dev --port 0 --data "$directory/data" --authentication enforce "$flag" \
        >"$directory/banner" 2>"$directory/errors" &
    cluster=$!
    for _ in $(seq 1200); do
        sleep 0.1
        endpoint=$(sed -n 's/^ready: //p' "$directory/banner")
        settings=$(sed -n 's/^ *export \(AWS_ACCESS_KEY_ID=.*\)$/\1/p' "$directory/banner")
        [ -z "$endpoint" ] || [ -z "$settings" ] || break
        kill -0 "$cluster" 2>/dev/null || break
    done
    check test -n "$endpoint"
    check tofu init -plugin-dir="$plugins"
    for action in GetItem Query; do
        check tofu apply -auto-approve -var "action=dynamodb:$action" "$@"
        check tofu plan -detailed-exitcode -var "action=dynamodb:$action" "$@"
    done
    check enforced_policies "$enforced"
    check tofu destroy -auto-approve "$@"
    check enforced_policies 0
    kill -TERM "$cluster"
    wait "$cluster"
    cluster=
}

scenario --encrypt 2
scenario --accept-without-effect 1 -var condition_key=aws:SourceVpce \
    -var kms_key_arn=arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab
echo "$passed passed, 0 failed"
