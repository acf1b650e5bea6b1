#!/usr/bin/env bash
# Three regions in network namespaces, of which one is cut off under load and returns: `cargo xtask long regions`.
#
# EVENKEEL_BINARY is the binary to test. The namespaces end with the test, so the machine's network is not touched.
# The last line is `N passed, M failed`. If the test cannot run, the script prints NOT RUN and exits with status 1.
set -Eeuo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

spaces=(--net --mount --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || spaces+=(--map-root-user)
isolated() {
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    unshare "${spaces[@]}" bash -c 'mount -t tmpfs tmpfs /run && "$@"; exit $?' regions "$@"
}

if ! why=$(isolated ip netns add trial 2>&1); then
    echo "NOT RUN: this test needs iproute2 and permission to create network namespaces: $why"
    exit 1
fi

test=(cargo test --workspace --test region_outage)
"${test[@]}" --no-run
if ! isolated "${test[@]}" --offline -- --nocapture; then
    echo "0 passed, 1 failed"
    exit 1
fi
echo "1 passed, 0 failed"
