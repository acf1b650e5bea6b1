#!/usr/bin/env bash
# Builds the Python package, installs it into a temporary directory, and tests it against `evenkeel dev`.
#
#   router/client/python/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test against, also taken from EVENKEEL_BINARY; without either the release build is made.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

work=$(mktemp -d)
cluster=
cleanup() {
    if [ -n "$cluster" ] && kill -0 "$cluster" 2>/dev/null; then
        kill -KILL "$cluster" 2>/dev/null || true
        wait "$cluster" 2>/dev/null || true
    fi
    rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

binary=${1:-${EVENKEEL_BINARY:-}}
if [ -z "$binary" ]; then
    (cd "$root" && cargo build --profile quick -p evenkeel)
    binary=${CARGO_TARGET_DIR:-$root/target}/quick/evenkeel
fi
[ -x "$binary" ] || not_run "$binary is no program"

if ! python3 -c 'import ensurepip, venv' >/dev/null 2>&1; then
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        not_run "python3 with venv is missing; on Debian: apt-get install python3-venv (as root)"
    fi
    apt-get update -qq || not_run "apt-get update failed"
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq python3-venv >/dev/null ||
        not_run "python3-venv cannot be installed"
fi
python3 -m venv "$work/venv" || not_run "python3 -m venv failed"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check -c "$root/.ci/requirements.txt" 'maturin>=1.9.4,<2' mypy ||
    not_run "maturin and mypy cannot be installed"
# The wheel is for this machine only, so nobody needs to check how old a system it would run on.
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}/python "$work/venv/bin/maturin" build --quiet --release \
    --compatibility linux --manifest-path "$here/Cargo.toml" --out "$work/wheels" ||
    not_run "the package cannot be built"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-index "$work"/wheels/*.whl ||
    not_run "the package cannot be installed"
(cd "$work" && venv/bin/python -m mypy.stubtest evenkeel)

"$binary" dev --port 0 --data "$work/data" >"$work/said" 2>"$work/errors" &
cluster=$!
for _ in $(seq 600); do
    if grep -q '^ready: ' "$work/said" || ! kill -0 "$cluster" 2>/dev/null; then
        break
    fi
    sleep 0.1
done
if ! grep -q '^ready: ' "$work/said"; then
    cat "$work/said" "$work/errors"
    echo "evenkeel dev did not become ready"
    exit 1
fi

status=0
file=$work/data/client.toml
export PYTHONDONTWRITEBYTECODE=1
PYTHONPATH=$root/tests/cluster/clients \
    "$work/venv/bin/python" "$here/tests/test_table.py" "$file" >"$work/output" 2>&1 || status=1
# Installed only now, because the package must also work without boto3.
"$work/venv/bin/pip" install --quiet --disable-pip-version-check boto3 pytest ||
    not_run "boto3 and pytest cannot be installed"
EVENKEEL_TEST_CLIENT_FILE=$file EVENKEEL_TEST_ENDPOINT=$(sed -n 's/^ready: //p' "$work/said") \
    "$work/venv/bin/pytest" -q -rA -p no:cacheprovider "$here"/tests/test_{boto3,guide}.py >>"$work/output" 2>&1 || status=1
# The closing line comes last, whatever happens to the cluster.
sed -E '/^[0-9]+ passed, [0-9]+ failed$/d' "$work/output"

kill -TERM "$cluster"
if ! wait "$cluster"; then
    echo "evenkeel dev did not exit 0 after SIGTERM:"
    cat "$work/errors"
    status=1
fi
cluster=
echo "$(grep -cE '^(ok|PASSED) ' "$work/output" || :) passed, $(grep -cE '^(FAIL|FAILED|ERROR) ' "$work/output" || :) failed"
exit "$status"
