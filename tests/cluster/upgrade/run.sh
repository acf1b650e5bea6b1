#!/usr/bin/env bash
# From the newest release to this commit and back, one process after the other, under load: `cargo xtask long upgrade`.
#
#   tests/cluster/upgrade/run.sh [EVENKEEL]
#
# EVENKEEL is the program to upgrade to, also taken from EVENKEEL_BINARY. EVENKEEL_FORMER names the program to upgrade
# from. Without it that of the newest tag is built and kept under target; while there is no tag, that of the released
# commit a37c62cb. EVENKEEL_MINUTES: how long it goes up and down, at least once.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

binary=${1:-${EVENKEEL_BINARY:-}}
[ -n "$binary" ] || not_run "no program to upgrade to: set EVENKEEL_BINARY"
[ -x "$binary" ] || not_run "$binary is no program"

# shellcheck source=SCRIPTDIR/former.sh
. "$here/former.sh"
tag=$(git -C "$root" tag --sort=-creatordate | head -n 1)
former=${EVENKEEL_FORMER:-$(build_former "$root" "${tag:-a37c62cb}")}
[ -x "$former" ] || not_run "$former is no program"

cd "$root"
if EVENKEEL_LONG=1 EVENKEEL_BINARY=$binary EVENKEEL_FORMER=$former \
    cargo test --workspace --test upgrade -- --nocapture; then
    echo "1 passed, 0 failed"
else
    echo "0 passed, 1 failed"
    exit 1
fi
