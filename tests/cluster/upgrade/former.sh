# Builds an earlier release for the tests that upgrade from it. The script that reads this file defines `not_run`.
# shellcheck shell=bash

# build_former ROOT REVISION: prints the program of a revision of the repository in ROOT, which is kept under target.
build_former() {
    local root=$1 target=${CARGO_TARGET_DIR:-$1/target} commit kept sources
    commit=$(git -C "$root" rev-parse --short "$2^{commit}" 2>/dev/null) ||
        not_run "the history of this clone does not go back to $2; git fetch --unshallow" >&2
    kept=$target/former-$commit/evenkeel
    if [ ! -x "$kept" ]; then
        mkdir -p "$target"
        sources=$(mktemp -d "$target/former.XXXXXX")
        git -C "$root" archive "$commit" | tar -x -C "$sources"
        # An unchanged release build, so that benchmarks can use it as their baseline.
        (cd "$sources" && CARGO_TARGET_DIR=$sources/target cargo build --locked --release -p evenkeel) >&2 ||
            not_run "the program of $commit cannot be built" >&2
        mkdir -p "${kept%/*}"
        mv "$sources/target/release/evenkeel" "$kept"
        rm -rf "$sources"
    fi
    echo "$kept"
}
