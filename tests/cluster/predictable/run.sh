#!/usr/bin/env bash
# A slow node, a broken path, a noisy neighbour and overload, on real processes: `cargo xtask long predictable`.
#
#   tests/cluster/predictable/run.sh [--keep DIRECTORY] [--outage-seconds N] [CASE...]
#
# EVENKEEL_BINARY is the binary to test. The namespaces end with the test, so the machine's network is not touched.
# The last line is `N passed, M failed`. If the test cannot run, the script prints NOT RUN and exits with status 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

[ -x "${EVENKEEL_BINARY:-}" ] || not_run "no binary to test: set EVENKEEL_BINARY"
[ "$(id -u)" = 0 ] || not_run "loop devices and cgroups require root"
require ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs curl:curl python3:python3

# SIGTERM lets the test remove its cgroup and its data.
spaces=(--net --mount --pid --fork --kill-child=SIGTERM --mount-proc)
why=$(unshare "${spaces[@]}" true 2>&1) || not_run "cannot create namespaces: $why"
exec unshare "${spaces[@]}" python3 -B "$here/main.py" --scratch "${CARGO_TARGET_DIR:-$here/../../../target}" "$@"
