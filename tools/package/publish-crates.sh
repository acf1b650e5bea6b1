#!/usr/bin/env bash
# Publishes the client and the crates that it needs. Running it again resumes an interrupted run.
#
#   publish-crates.sh REGISTRY    crates-io, or a registry whose index is in CARGO_REGISTRIES_<NAME>_INDEX
#
# It succeeds only when the registry serves every crate, made from this commit.
set -Eeuo pipefail
registry=${1:?usage: publish-crates.sh REGISTRY}
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# crates.io accepts a burst of five new crates, and then one per ten minutes.
RATE_LIMIT_SECONDS=600
INDEX_DELAY_SECONDS=60
WAITS_WITHOUT_PROGRESS_MAX=3

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# Cargo caches packaged dependencies by target directory and version, so a reused directory could verify stale sources.
export CARGO_TARGET_DIR=$scratch/target CARGO_TERM_COLOR=never

fail() {
    echo "publish-crates.sh: $*" >&2
    exit 1
}

# Downloads the crate. Inside the checkout, or with the user's cache and mirrors, Cargo could answer without the registry.
is_published() {
    local crate=$1
    (cd "$scratch" && CARGO_HOME=$scratch/cargo cargo info --registry "$registry" "$crate@$version") \
        >"$scratch/$crate.log" 2>&1 || return 1
    grep -qs "\"$commit\"" "$scratch"/cargo/registry/src/*/"$crate-$version/.cargo_vcs_info.json" ||
        fail "$crate $version in $registry is not from commit $commit; check out its commit, or raise the version"
}

# Removes the published crates from `missing`.
update_missing() {
    local crate remaining=()
    for crate in "${missing[@]}"; do
        if is_published "$crate"; then
            echo "published: $crate $version"
            waits=0
        else
            remaining+=("$crate")
        fi
    done
    missing=("${remaining[@]}")
}

# pause SECONDS REASON
pause() {
    if [ "$waits" = "$WAITS_WITHOUT_PROGRESS_MAX" ]; then
        cat "$scratch/${missing[0]}.log" >&2
        fail "gave up waiting for $2; run this again for ${missing[*]}"
    fi
    waits=$((waits + 1))
    echo "waiting $1 s for $2; remaining: ${missing[*]}"
    sleep "$1"
}

commit=$(git rev-parse HEAD)
id=$(cargo pkgid evenkeel-client)
version=${id##*[@#]}
crates=$(cargo tree --locked --package evenkeel-client --all-features --edges no-dev --prefix none |
    awk '/^evenkeel-/ { print $1 }' | sort --unique)
mapfile -t missing <<<"$crates"
waits=0

update_missing
# Cargo verifies all of them before it uploads the first, and uploads dependencies first.
while [ ${#missing[@]} != 0 ]; do
    if cargo publish --locked --all-features --registry "$registry" "${missing[@]/#/--package=}" 2>&1 | tee "$scratch/output"; then
        break
    fi
    grep -qE '(status|got) 429' "$scratch/output" || fail "cargo publish failed; run this again to resume"
    update_missing
    pause "$RATE_LIMIT_SECONDS" "the rate limit"
    update_missing
done

# Cargo also succeeds if it times out waiting for the last upload to appear.
update_missing
while [ ${#missing[@]} != 0 ]; do
    pause "$INDEX_DELAY_SECONDS" "the index"
    update_missing
done
echo "all crates of $version are in $registry"
