#!/usr/bin/env bash
# Live migration and triggers under writes, splits and kills, with moto's server and a Lambda Powertools handler.
#
#   tests/cluster/migrate/run.sh [TEST...]
#
# EVENKEEL_BINARY is the binary to test, and EVENKEEL_ITEMS the item count (default: a million). EVENKEEL_PYTHON is an
# interpreter that has the packages below; by default they are installed. The last line is `N passed, M failed`.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../../target}

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

[ -x "${EVENKEEL_BINARY:-}" ] || not_run "no binary to test: set EVENKEEL_BINARY"
mkdir -p "$target"
python=${EVENKEEL_PYTHON:-}
if [ -z "$python" ]; then
    python=$target/migrate/bin/python
    python3 -m venv "$target/migrate" || not_run "python3 with venv is missing"
    "$python" -m pip install --quiet 'moto[server]' 'aws-lambda-powertools[parser]' || not_run "pip failed"
fi
TMPDIR=$target exec "$python" -B "$here/check.py" "$@"
