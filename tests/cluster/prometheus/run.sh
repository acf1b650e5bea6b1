#!/usr/bin/env bash
# Checks the metrics of every kind of process, the rules and the dashboard with promtool and Prometheus.
#
#   tests/cluster/prometheus/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. If Prometheus is missing, Debian 12's package is unpacked
# into a temporary directory. The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../../target}

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

binary=${1:-${EVENKEEL_BINARY:-}}
[ -x "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
python3 -c 'import tomllib' || not_run "Python 3.11 or later is missing"

mkdir -p "$target"
work=$(realpath "$(mktemp -d "$target/prometheus.XXXXXX")")
trap 'rm -rf "$work"' EXIT

if ! type promtool prometheus >/dev/null 2>&1; then
    # Installing the package would start a service.
    (cd "$work" && apt-get download -qq prometheus && dpkg --extract prometheus_*.deb package) ||
        not_run "prometheus cannot be downloaded: run apt-get update, or put it and promtool on PATH"
    PATH=$work/package/usr/bin:$PATH
fi
command -v promtool >/dev/null || not_run "promtool is missing"
python3 "$here/check_metrics.py" "$binary" "$work"
