#!/usr/bin/env bash
# Checks every lock file against RustSec's advisories: `cargo xtask long advisories`. deny.toml has the exemptions.
#
# EVENKEEL_ADVISORIES names a directory with a copy of the database, for a machine that cannot download it.
# Each lock file is one test. The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
set -Eeuo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

PATH="$PATH:${CARGO_TARGET_DIR:-$root/target}/programs"
command -v cargo-deny >/dev/null || not_run "cargo-deny is missing; run .ci/run once, or cargo install cargo-deny"

# A new download each time, so that a failed one cannot leave the check to an outdated database.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
sed "/^\[advisories\]$/a db-path = \"$work/databases\"" "$root/deny.toml" >"$work/deny.toml"

if [ -n "${EVENKEEL_ADVISORIES:-}" ]; then
    [ -d "$EVENKEEL_ADVISORIES/crates" ] || not_run "$EVENKEEL_ADVISORIES is no advisory database: it lacks crates/"
    # cargo-deny reads only what it has cloned, so git is redirected to a repository of the copy.
    git init --quiet "$work/copy"
    cp --recursive --no-preserve=mode "$EVENKEEL_ADVISORIES/crates" "$work/copy"
    git -C "$work/copy" add crates
    git -C "$work/copy" -c user.name=xtask -c user.email= commit --quiet --no-gpg-sign --message copy
    export GIT_CONFIG_COUNT=1
    export GIT_CONFIG_KEY_0=url.file://$work/copy.insteadOf
    export GIT_CONFIG_VALUE_0=https://github.com/RustSec/advisory-db
fi

cd "$root"
cargo deny fetch --config "$work/deny.toml" db ||
    not_run "the database cannot be downloaded; set EVENKEEL_ADVISORIES to a directory with a copy"

passed=0
failed=0
for lock in $(git ls-files '*Cargo.lock'); do
    echo "== $lock"
    # The lock files share their exemptions, so each has some that it does not need.
    if cargo deny --locked --workspace --all-features --manifest-path "${lock%.lock}.toml" \
        check --config "$work/deny.toml" --disable-fetch --allow advisory-not-detected advisories; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
    fi
done
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
