#!/usr/bin/env bash
# Cross-builds for aarch64, and tests under user-mode QEMU on an x86-64 Debian.
#
#   tests/cluster/arm/run.sh [STEP...]
#
# The steps are topology, demo, data and tests; `build` only builds. EVENKEEL_BINARY is the x86-64 binary that exchanges
# data with the aarch64 one. The last line is `N passed, M failed`.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../../target}/arm")
triple=aarch64-unknown-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

has_std() {
    compgen -G "$1/lib/rustlib/$triple/lib/libstd-*.rlib" >/dev/null
}

# build_std SYSROOT VERSION: compiles the standard library, because a prebuilt one must match the compiler exactly.
build_std() (
    command -v micromamba >/dev/null || not_run "run \`rustup target add $triple\`, or install micromamba"
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    micromamba create -y -q -p "$scratch/source" -c conda-forge --no-deps "rust-src=$2" ||
        not_run "conda-forge has no rust-src $2"
    RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zforce-unstable-if-unmarked CARGO_PROFILE_RELEASE_DEBUG=false \
        cargo build --quiet --release --target $triple --target-dir "$scratch" --features backtrace,panic-unwind \
        --manifest-path "$scratch/source/lib/rustlib/src/rust/library/sysroot/Cargo.toml"
    mkdir -p "$1/lib/rustlib/$triple/lib"
    cp "$scratch/$triple"/release/deps/*.rlib "$1/lib/rustlib/$triple/lib"
)

[ "$(uname -m)" = x86_64 ] || not_run "this emulates aarch64 on x86-64; on aarch64 run \`cargo xtask test\`"
[ -x "${EVENKEEL_BINARY:-}" ] || not_run "no x86-64 binary: set EVENKEEL_BINARY"
binary=$(realpath "$EVENKEEL_BINARY")
if ! command -v qemu-aarch64 >/dev/null || ! command -v aarch64-linux-gnu-gcc >/dev/null; then
    install_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
fi
cd "$here/../../.."
mkdir -p "$work"

version=$(rustc --version | cut -d ' ' -f 2)
sysroot=$(rustc --print sysroot)
own_sysroot=$work/std-$version
if ! has_std "$sysroot" && ! has_std "$own_sysroot"; then
    timeout 60 rustup target add $triple || build_std "$own_sysroot" "$version"
fi
has_std "$sysroot" || sysroot=$own_sysroot

# One invocation resolves one set of features, so that each crate is compiled once.
packages=(evenkeel evenkeel-{model,vectors,driver,cipher,wire,storage,archive-format})
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS="--sysroot=$sysroot" \
    cargo test --no-run --locked --target $triple --target-dir "$work" "${packages[@]/#/--package=}" \
    --message-format json-render-diagnostics >"$work/artifacts.json"
[ "$*" != build ] || exit 0

QEMU_LD_PREFIX=/usr/aarch64-linux-gnu TMPDIR=$work exec python3 -B "$here/check.py" "$binary" "$work/artifacts.json" "$@"
