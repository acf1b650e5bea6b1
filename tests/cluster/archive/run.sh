#!/usr/bin/env bash
# Archives on a real S3 server that fails half of the time, a restore drill, and what archiving costs: `cargo xtask long
# archive`.
#
#   tests/cluster/archive/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. EVENKEEL_ONLY runs one test: `cost` or `wipe`, which need
# no S3 server, `restore`, `replacement` or `outage`. EVENKEEL_MINUTES: how long faults last, by default 10 in `outage` and 3 in `wipe`.
# EVENKEEL_FAKETIME names libfaketimeMT.so.1, which `wipe` needs; by default that of Debian's package libfaketime.
# EVENKEEL_GARAGE names the S3 server, which is Garage; without it that is built, which takes a quarter of an hour once, and
# kept under target. It listens at port EVENKEEL_S3_PORT of this machine, 18997 by default, and at the next one.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
version=2.5.0
port=${EVENKEEL_S3_PORT:-18997}
only=${EVENKEEL_ONLY:-}
# What an archive in memory may take.
memory_kib=$((4 << 20))

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

binary=${1:-${EVENKEEL_BINARY:-}}
[ -n "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
[ -x "$binary" ] || not_run "$binary is no program"
binary=$(realpath "$binary")
case $only in
"" | cost | restore | replacement | outage | wipe) ;;
*) not_run "EVENKEEL_ONLY is $only, and not cost, restore, replacement, outage or wipe" ;;
esac

mkdir -p "$target"
work=$(mktemp -d "$target/archive.XXXXXX")
server=
cleanup() {
    [ -z "$server" ] || kill -KILL "$server" 2>/dev/null || true
    rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# secret BYTES: so many random bytes in hexadecimal digits.
secret() {
    head -c "$1" /dev/urandom | od -An -v -tx1 | tr -d ' \n'
}

# Whether the S3 port is in use. Asks the kernel, to avoid connecting to an unknown server.
listens() {
    grep -qs ":$(printf %04X "$port") 0*:0000 0A " /proc/net/tcp /proc/net/tcp6
}

start_server() {
    garage=${EVENKEEL_GARAGE:-}
    if [ -z "$garage" ]; then
        echo "garage $version is needed; if it is not there yet, it is built in about a quarter of an hour"
        # It is a process of its own, and no part of any build.
        cargo install --quiet garage --version "$version" --root "$target/garage" --locked ||
            not_run "garage $version cannot be installed"
        garage=$target/garage/bin/garage
    fi
    [ -x "$garage" ] || not_run "$garage is no program"
    # Nothing is ever sent to a server that was not started here.
    ! listens || not_run "port $port of this machine is taken: set EVENKEEL_S3_PORT to another one"

    cat >"$work/garage.toml" <<END
metadata_dir = "$work/meta"
data_dir = "$work/data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:$((port + 1))"
rpc_public_addr = "127.0.0.1:$((port + 1))"
rpc_secret = "$(secret 32)"

[s3_api]
api_bind_addr = "127.0.0.1:$port"
s3_region = "garage"
END
    AWS_ACCESS_KEY_ID=GK$(secret 12)
    AWS_SECRET_ACCESS_KEY=$(secret 32)
    export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
    # It would belong to another key.
    unset AWS_SESSION_TOKEN
    # A proxy for the internet cannot reach this machine's own ports.
    others=${NO_PROXY:-${no_proxy:-}}
    export NO_PROXY="127.0.0.1${others:+,$others}"
    # The bucket and its key are there before it listens.
    RUST_LOG=netapp=warn,garage=warn GARAGE_DEFAULT_BUCKET=evenkeel \
        GARAGE_DEFAULT_ACCESS_KEY=$AWS_ACCESS_KEY_ID GARAGE_DEFAULT_SECRET_KEY=$AWS_SECRET_ACCESS_KEY \
        "$garage" -c "$work/garage.toml" server --single-node --default-bucket >"$work/said" 2>&1 &
    server=$!
    for _ in $(seq 600); do
        ! listens || break
        kill -0 "$server" 2>/dev/null || not_run "garage has ended: $(tail -5 "$work/said")"
        sleep 0.1
    done
    listens || not_run "garage does not listen: $(tail -5 "$work/said")"
}

if [ "${only:-cost}" = cost ]; then
    free_kib=$(df --output=avail -k /dev/shm 2>/dev/null | tail -1) || free_kib=0
    [ "$free_kib" -ge "$memory_kib" ] || not_run "there are no $((memory_kib >> 20)) GiB in /dev/shm"
fi
if [ "${only:-wipe}" = wipe ]; then
    export EVENKEEL_FAKETIME=${EVENKEEL_FAKETIME:-/usr/lib/$(uname -m)-linux-gnu/faketime/libfaketimeMT.so.1}
    [ -f "$EVENKEEL_FAKETIME" ] || not_run "$EVENKEEL_FAKETIME is missing: install libfaketime"
fi
if [ "$only" != cost ] && [ "$only" != wipe ]; then
    start_server
fi

cd "$root"
# One after the other, because one of them measures times. Its server does nothing then.
EVENKEEL_S3_PORT=$port EVENKEEL_BINARY=$binary \
    cargo test --profile quick -p evenkeel-cluster-tests --test drill -- --nocapture --test-threads 1 ${only:+"$only::"} |
    tee "$work/tests" || true
counts=$(sed -n 's/^test result: .* \([0-9]*\) passed; \([0-9]*\) failed;.*/\1 passed, \2 failed/p' "$work/tests")
[ -n "$counts" ] || not_run "the tests did not come to their end"
echo "$counts"
[ "${counts#* passed, }" = "0 failed" ]
