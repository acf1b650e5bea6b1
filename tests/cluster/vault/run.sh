#!/usr/bin/env bash
# Runs an encrypted cluster against a real Vault or OpenBao, with the policy of docs/encryption.md.
#
#   tests/cluster/vault/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. Uses `bao` or `vault` from the PATH, or else installs
# Vault from conda-forge. The last line is `N passed, M failed`.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../../target}
PATH=$PATH:$target/vault/bin

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

binary=${1:-${EVENKEEL_BINARY:-}}
[ -x "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
mkdir -p "$target"
if ! vault=$(command -v bao || command -v vault); then
    command -v micromamba >/dev/null || not_run "install bao, vault or micromamba"
    micromamba create -y -q -p "$target/vault" -c conda-forge vault
    vault=$target/vault/bin/vault
fi
exec python3 "$here/check.py" "$binary" "$vault" "$target"
