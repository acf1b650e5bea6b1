#!/usr/bin/env bash
# Runs the README's commands verbatim on a fresh clone of HEAD, and prints their times: `cargo xtask long readme`.
#
# With EVENKEEL_QUICK=1 it leaves out the section "Install", whose optimised build and full suite take most of an hour.
# It needs port 8000, and Python with venv for the boto3 example. The last line is `N passed, M failed`.
set -Eeuo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$target"
work=$(mktemp -d "$target/readme.XXXXXX")
server=
cleanup() {
    local status=$?
    if [ -n "$server" ] && kill "$server"; then
        wait "$server" || true
    fi
    if [ "$status" = 0 ]; then rm -rf "$work"; else echo "the clone is kept in $work" >&2; fi
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

git clone --quiet "$root" "$work/evenkeel"
cd "$work/evenkeel"
unset CARGO_TARGET_DIR EVENKEEL_TEST_PROFILE
# `cargo install` must not replace the user's binary, and the commands must not find that binary.
export CARGO_INSTALL_ROOT=$work/installed
if command -v evenkeel >/dev/null; then
    echo "NOT RUN: take $(command -v evenkeel) off the PATH"
    exit 1
fi
python3 -m venv "$work/python"
"$work/python/bin/pip" install --quiet --disable-pip-version-check boto3

# blocks LANGUAGE INSTALL: the lines of the README's code blocks in that language, inside (1) or outside (0) "Install".
blocks() {
    awk -v fence="\`\`\`$1" -v install="$2" '
        /^## / { section = $0 }
        /^```/ { inside = $0 == fence; next }
        inside && (section == "## Install") == install' README.md
}

stop_server() {
    kill "$server"
    wait "$server"
    server=
}

# A benchmark exits with status 0 even if its operations fail.
run_benchmark() {
    eval "$1" | tee "$work/report" && ! grep -E '^([0-9]+ (failed|throttled|skipped)|OVERLOADED)' "$work/report"
}

start_server() {
    eval "exec $1" >"$work/server" 2>&1 &
    server=$!
    for _ in $(seq 600); do
        if grep '^ready: ' "$work/server"; then
            return
        fi
        kill -0 "$server" || break
        sleep 0.1
    done
    cat "$work/server"
    return 1
}

passed=0
# step TITLE COMMAND...: runs a command in this shell, so that `export` lasts, and records its times.
step() {
    local title=$1 TIMEFORMAT='%R %U %S'
    shift
    echo "\$ $title"
    # Indented, so that the counts of the tests that it runs are not taken for this script's.
    if ! { time "$@" </dev/null > >(sed -u 's/^/    /') 2>&1; } 2>"$work/time"; then
        echo "$passed passed, 1 failed"
        exit 1
    fi
    passed=$((passed + 1))
    tr , . <"$work/time" | TITLE=${title%% #*} awk '{ printf "%9.1f %9.1f  %s\n", $1, $2 + $3, ENVIRON["TITLE"] }' >>"$work/times"
}

run_commands() {
    local command commands
    mapfile -t commands < <(blocks sh "$1")
    for command in "${commands[@]}"; do
        case $command in
            "evenkeel dev") step "$command" start_server "$command" ;;
            "evenkeel bench "*) step "$command" run_benchmark "$command" ;;
            *) step "$command" eval "$command" ;;
        esac
    done
}

run_commands 0
step "the Python example" "$work/python/bin/python" -c "$(blocks python 0)"
stop_server
# Last, because the full suite replaces the first command's binary, on which everything else must work.
if [ -z "${EVENKEEL_QUICK:-}" ]; then
    run_commands 1
    step "the installed binary's demo" "$CARGO_INSTALL_ROOT/bin/evenkeel" dev --demo
fi

printf '\n%9s %9s\n' "elapsed s" "CPU s"
cat "$work/times"
echo "$passed passed, 0 failed"
