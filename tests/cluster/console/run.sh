#!/usr/bin/env bash
# Looks at the console in Chromium: on a desk, on a phone, and in the dark; then while a node is away.
#
#   tests/cluster/console/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. Chromium is installed if it is missing, which takes
# root. Pictures of each screen are left in target/console: look at them, no test knows what looks good.
# The checks of verdicts.py need root, for a network namespace. They install nftables, iproute2 and libfaketime likewise;
# EVENKEEL_FAKETIME names another libfaketimeMT.so.1. boto3 is installed in target/console-venv.
# EVENKEEL_MINUTES: take the pictures of docs/images instead, after that much load. They need fonts-inter.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

binary=${1:-${EVENKEEL_BINARY:-}}
[ -n "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
[ -x "$binary" ] || not_run "$binary is no program"
command -v python3 >/dev/null || not_run "python3 is missing"
if ! command -v chromium >/dev/null; then
    [ "$(id -u)" = 0 ] || not_run "chromium is missing; on Debian: apt-get install chromium (as root)"
    install_packages chromium
fi
export EVENKEEL_FAKETIME=${EVENKEEL_FAKETIME:-/usr/lib/$(uname -m)-linux-gnu/faketime/libfaketimeMT.so.1}
if [ -z "${EVENKEEL_MINUTES:-}" ] && [ "$(id -u)" = 0 ]; then
    command -v nft >/dev/null || install_packages nftables
    command -v ip >/dev/null || install_packages iproute2
    [ -f "$EVENKEEL_FAKETIME" ] || install_packages libfaketime
fi

mkdir -p "$target"
if [ -z "${EVENKEEL_MINUTES:-}" ]; then
    python3 -m venv "$target/console-venv" || not_run "python3 with venv is missing"
    "$target/console-venv/bin/pip" install --quiet --disable-pip-version-check boto3 || not_run "pip failed"
fi
work=$(mktemp -d "$target/console-data.XXXXXX")
cluster=
cleanup() {
    if [ -n "$cluster" ] && kill -TERM "$cluster" 2>/dev/null; then
        wait "$cluster" || true
    fi
    rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

: >"$work/said"
"$binary" dev --processes --canary --port 0 --console-port 0 --data "$work/data" >"$work/said" 2>"$work/errors" &
cluster=$!
api= console=
for _ in $(seq 600); do
    console=$(sed -n 's,^console: *,,p' "$work/said")
    # This line stands above the other one, so it is there too.
    api=$(sed -n 's,^ready: ,,p' "$work/said")
    if [ -n "$console" ] || ! kill -0 "$cluster" 2>/dev/null; then
        break
    fi
    sleep 0.1
done
[ -n "$console" ] || not_run "evenkeel dev did not start: $(cat "$work/said" "$work/errors")"

if [ -n "${EVENKEEL_MINUTES:-}" ]; then
    python3 "$here/pictures.py" "$binary" "$work/data" "$console" "$api" "$root/docs/images" "$EVENKEEL_MINUTES"
else
    "$target/console-venv/bin/python" -B "$here/look.py" "$binary" "$work/data" "$console" "$api" "$target/console"
fi
