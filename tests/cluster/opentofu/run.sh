#!/usr/bin/env bash
# OpenTofu applies, changes and destroys an encrypted table with resource policies, and global tables of both
# kinds. It finds no drift in between.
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

# Arguments: the configuration, and flags of `evenkeel dev`.
start() {
    local configuration=$1
    shift
    echo "-- evenkeel dev $*"
    directory=$work/${1#--}
    mkdir "$directory"
    cp "$here/$configuration" "$directory"
    "$binary" dev --port 0 --data "$directory/data" --authentication enforce "$@" \
        >"$directory/banner" 2>"$directory/errors" &
    cluster=$!
    for _ in $(seq 1200); do
        sleep 0.1
        endpoint=$(sed -n 's/^ready: //p' "$directory/banner")
        settings=$(sed -n 's/^ *export \(AWS_ACCESS_KEY_ID=.*\)$/\1/p; T; q' "$directory/banner")
        [ -z "$endpoint" ] || [ -z "$settings" ] || break
        kill -0 "$cluster" 2>/dev/null || break
    done
    check test -n "$endpoint"
    check tofu init -plugin-dir="$plugins"
}

stop() {
    kill -TERM "$cluster"
    wait "$cluster"
    cluster=
}

# Arguments: a flag of `evenkeel dev`, the number of policies that take effect, and variables for main.tf.
scenario() {
    local enforced=$2
    start main.tf "$1"
    shift 2
    for action in GetItem Query; do
        check tofu apply -auto-approve -var "action=dynamodb:$action" "$@"
        check tofu plan -detailed-exitcode -var "action=dynamodb:$action" "$@"
    done
    check enforced_policies "$enforced"
    check tofu destroy -auto-approve "$@"
    check enforced_policies 0
    stop
}

has_item() {
    "$binary" get orders ann --cluster "$directory/data/$1" | grep monday
}

has_no_table() {
    local listed
    listed=$("$binary" table list --cluster "$directory/data/$1") && [[ $listed != *orders* ]]
}

global_table() {
    start global.tf --regions us-east-1,eu-west-1,ap-south-1 --nodes 1
    for protected in true false; do
        check tofu apply -auto-approve -var "protected=$protected"
        check tofu plan -detailed-exitcode -var "protected=$protected"
    done
    check "$binary" put orders '{"customer": "ann", "day": "monday"}' --cluster "$directory/data/ap-south-1"
    check "$binary" region verify orders --cluster "$directory/data/ap-south-1"
    check has_item us-east-1
    check has_item eu-west-1
    check tofu destroy -auto-approve
    for region in us-east-1 eu-west-1 ap-south-1; do
        check has_no_table "$region"
    done
    stop
}

strong_tables() {
    start strong.tf --stretched --regions us-east-1,eu-west-1,ap-south-1 --region-delay 10ms
    check tofu apply -auto-approve
    check tofu plan -detailed-exitcode
    check tofu destroy -auto-approve
    check has_no_table .
    stop
}

strong_tables
global_table
scenario --encrypt 2
scenario --accept-without-effect 1 -var condition_key=aws:SourceVpce \
    -var kms_key_arn=arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab
echo "$passed passed, 0 failed"
