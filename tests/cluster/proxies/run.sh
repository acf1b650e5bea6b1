#!/usr/bin/env bash
# Runs the nginx and haproxy configurations of docs/operations.md in front of three routers.
#
#   tests/cluster/proxies/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. Missing programs are installed, which requires root.
# The last line is `N passed, M failed`.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../../target}
PATH=$PATH:/usr/sbin

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

binary=${1:-${EVENKEEL_BINARY:-}}
[ -x "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
for program in python3 nginx haproxy; do
    if ! command -v "$program" >/dev/null; then
        [ "$(id -u)" = 0 ] || not_run "$program is missing; on Debian: apt-get install $program (as root)"
        install_packages "$program"
    fi
done

mkdir -p "$target"
exec python3 "$here/check.py" "$binary" "$target"
