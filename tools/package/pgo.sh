#!/usr/bin/env bash
# Builds DIRECTORY/evenkeel with profile-guided optimisation, for `cargo xtask package`.
#
#   pgo.sh DIRECTORY
#   pgo.sh --check      only checks that the tools are installed
#
# LLVM_PROFDATA names an llvm-profdata of rustc's LLVM version; the default is that of rustup's llvm-tools.
set -euo pipefail

directory=$(realpath -m -- "${1:?usage: pgo.sh DIRECTORY}")
host=$(rustc --print host-tuple)
binary=$directory/$host/dist/evenkeel
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
if [[ $("$profdata" --version 2>&1) != *"version $llvm."* ]]; then
    echo "pgo: needs llvm-profdata $llvm: run 'rustup component add llvm-tools', or set LLVM_PROFDATA" >&2
    exit 1
fi

[ "$1" != --check ] || exit 0

mkdir -p "$directory"
work=$(mktemp -d "$directory/training.XXXXXX")
server=
trap '[ -z "$server" ] || { kill "$server" && wait "$server"; } || true; rm -rf "$work"' EXIT

# With --target, the flag does not apply to build scripts.
build() {
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --profile dist --target "$host" --target-dir "$directory"
}

# start NAME FLAGS...: starts a cluster, and sets $data and $url.
start() {
    data=$work/$1
    "$binary" dev --data "$data" --port 0 --preallocate "${@:2}" >"$data.output" &
    server=$!
    until url=$(grep -so -m1 'http://127.0.0.1:[0-9]*' "$data.output"); do
        kill -0 "$server"
        sleep 0.2
    done
}

# load TARGET CONCURRENCY [ITEMS]
load() {
    "$binary" bench run --plain --cluster "$data" --target "$1" --items "${3:-20000}" --rate max --concurrency "$2" \
        --workload get=47,put=30,update=10,query=5,batch-get=2,batch-put=2,transaction=3,scan=1
}

# The server writes its profile when it exits.
stop() {
    kill "$server"
    wait "$server"
    server=
}

build -Cprofile-generate
export LLVM_PROFILE_FILE=$work/%p.profraw
start plain
for target in quic:// "$url"; do
    load "$target" 1
    load "$target" 64
done
stop
# Code that training misses is optimised for size, so this run adds encryption, flushes and page reads.
start encrypted --encrypt --cores-per-node 1 --memory-mib 96
load quic:// 64
stop
# This one has more data than memory, which adds blind runs, folds and cold gets.
start large --nodes 1 --cores-per-node 1 --memory-mib 64
load quic:// 64 400000
stop

"$profdata" merge --output "$work/merged.profdata" "$work"/*.profraw
build "-Cprofile-use=$work/merged.profdata"
cp "$binary" "$directory/evenkeel"
