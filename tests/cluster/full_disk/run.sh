#!/usr/bin/env bash
# Fills three unequal disks, and frees them as the errors advise, with kills: `cargo xtask long full-disk`.
#
#   tests/cluster/full_disk/run.sh [--keep DIRECTORY] [--seed N] [CASE...]
#
# EVENKEEL_BINARY is the binary to test. The mounts and their loop devices end with the test's namespaces.
# The last line is `N passed, M failed`. If the test cannot run, the script prints NOT RUN and exits with status 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

[ -x "${EVENKEEL_BINARY:-}" ] || not_run "no binary to test: set EVENKEEL_BINARY"
[ "$(id -u)" = 0 ] || not_run "namespaces and mounts require root"
[ -e /dev/loop-control ] || not_run "the kernel has no loop devices"
require ip:iproute2 curl:curl python3:python3 mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs

# SIGTERM lets the test remove its disk images.
spaces=(--net --mount --pid --fork --kill-child=SIGTERM --mount-proc)
why=$(unshare "${spaces[@]}" true 2>&1) || not_run "cannot create namespaces: $why"
PYTHONPATH=$here/../predictable exec unshare "${spaces[@]}" python3 -B "$here/check.py" \
    --scratch "${CARGO_TARGET_DIR:-$here/../../../target}" "$@"
