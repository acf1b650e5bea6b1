#!/usr/bin/env bash
# Six nodes in three zones and a router, each on a machine of its own, which is a network namespace here, and two metadata
# servers, while processes are killed and stopped, links cut, disks slowed down, caches dropped, pages and logs of running
# nodes damaged, and nodes lost, drained and added: `cargo xtask long chaos`.
#
#   tests/cluster/chaos/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY; without either the quick profile is built.
# EVENKEEL_CHAOS_PROGRAM is the test program, if that is already built. With it and a binary, nothing is built.
# EVENKEEL_MINUTES: how long faults go on in each run, 5 by default. EVENKEEL_SEEDS: A..B, one run a seed; by default
# one run of a seed that is drawn and printed. EVENKEEL_CHAOS: where timelines and what is left of failed runs go,
# target/chaos by default; it must be on a file system with direct IO.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
#
# All of it lives in namespaces of its own (network, mounts, processes), which end with this script, whichever way
# that ends: nothing of the machine's network is touched. There is no version of it for machines that have no
# network namespaces.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

command -v ip >/dev/null || {
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        not_run "the program ip is missing; on Debian: apt-get install iproute2 (as root)"
    fi
    apt-get update -qq || not_run "apt-get update failed"
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq iproute2 >/dev/null ||
        not_run "iproute2 cannot be installed"
}

spaces=(--net --mount --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || spaces+=(--map-root-user)
why=$(unshare "${spaces[@]}" bash -c '
    mount -t tmpfs tmpfs /run && ip netns add trial && ip link add hub type bridge &&
        ip link add port type veth peer name eth0 netns trial' 2>&1) ||
    not_run "network namespaces cannot be made here, and nothing else stands in for them (as root?): $why"

binary=${1:-${EVENKEEL_BINARY:-}}
program=${EVENKEEL_CHAOS_PROGRAM:-}
if [ -z "$binary" ] || [ -z "$program" ]; then
    (cd "$root" && cargo build --profile quick -p evenkeel -p evenkeel-cluster-tests --features evenkeel-cluster-tests/rigs)
fi
target=${CARGO_TARGET_DIR:-$root/target}
binary=${binary:-$target/quick/evenkeel}
program=${program:-$target/quick/chaos}
[ -x "$binary" ] || not_run "$binary is no program"
[ -x "$program" ] || not_run "$program is no program"

out=${EVENKEEL_CHAOS:-$target/chaos}
mkdir -p "$out"
arguments=(--evenkeel "$binary" --out "$out" --minutes "${EVENKEEL_MINUTES:-5}")
[ -z "${EVENKEEL_SEEDS:-}" ] || arguments+=(--seeds "$EVENKEEL_SEEDS")
# The shell stays, so that the first process of the namespace is one that ends when it is told to.
unshare "${spaces[@]}" bash -c 'mount -t tmpfs tmpfs /run && "$@"; exit $?' chaos "$program" "${arguments[@]}"
