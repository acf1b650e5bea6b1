#!/usr/bin/env bash
# Packages the client and the crates that it needs, and uses them in a program outside the checkout. Uploads nothing.
#
#   crates.sh [FOLDER]    FOLDER receives the .crate files if all checks pass
set -Eeuo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
folder=${1:+$(realpath --canonicalize-existing "$1")}
scratch=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$root/target}/tmp")
mkdir -p "$scratch"
# Cargo caches packaged dependencies by target directory and version, so a reused directory could verify stale sources.
target=$(mktemp -d -p "$scratch")
project=$(mktemp -d)
trap 'rm -rf "$target" "$project"' EXIT
export CARGO_TARGET_DIR=$target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0

passed=0
check() {
    echo "== $*"
    if ! "$@"; then
        echo "$passed passed, 1 failed"
        exit 1
    fi
    passed=$((passed + 1))
}

own_archive_has_bytes() {
    local bytes
    bytes=$(cargo run --quiet --bin application --features evenkeel-client/blocking,evenkeel-client/testing) &&
        [ "$bytes" = "$1" ]
}

client_explains_its_rkyv_format() {
    ! cargo build --quiet --bin quickstart 2>errors && grep 'requires its Cargo feature .rkyv-unaligned.' errors
}

rkyv_rejects() {
    ! cargo build --quiet --bin quickstart --features "rkyv/$1" 2>errors && grep 'could not compile .rkyv.' errors
}

cd "$root"
id=$(cargo pkgid evenkeel-client)
mapfile -t packages < <(cargo tree --locked --package evenkeel-client --all-features --edges no-dev --prefix none |
    awk '/^evenkeel-/ { print "--package=" $1 }' | sort --unique)
check cargo package --locked --allow-dirty --all-features "${packages[@]}"

# The project has no lock file, so it gets the newest dependencies, as a new user does.
cd "$project"
mkdir -p vendor src/bin
cat >Cargo.toml <<END
[package]
name = "application"
edition = "2024"

[dependencies]
evenkeel-client = "=${id##*@}"
rkyv = { version = "0.8", default-features = false, features = ["std"] }
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["macros", "rt"] }

[patch.crates-io]
END
for file in "$target"/package/*.crate; do
    crate=$(basename "$file" .crate)
    tar -xf "$file" -C vendor
    echo "${crate%%-[0-9]*} = { path = \"vendor/$crate\" }" >>Cargo.toml
done
cp vendor/evenkeel-client-*/examples/quickstart.rs src/bin
cat >src/main.rs <<'END'
use evenkeel_client::{CreateTable, KeyType, testing::Cluster};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.create_table(CreateTable::with_keys("ships", ("name", KeyType::S), None)).await?;
    client.items("ships").update("Meteor").add("voyages", 1).await?;
    assert!(client.items("ships").get("Meteor").await?.is_some());
    println!("{}", rkyv::to_bytes::<rkyv::rancor::Error>(&(1u8, 2u64))?.len());
    Ok(())
}
END
check client_explains_its_rkyv_format
sed -i 's|^evenkeel-client = \("=.*"\)|evenkeel-client = { version = \1, features = ["rkyv-unaligned"] }|' Cargo.toml
check cargo build --quiet --bin quickstart

# What the client's README says about an application's own rkyv, including the workaround.
check own_archive_has_bytes 9
for feature in aligned big_endian pointer_width_16 pointer_width_64; do
    check rkyv_rejects "$feature"
done
manifest=$(cargo metadata --format-version 1 --filter-platform host-tuple | grep -o '[^"]*/rkyv-0[^/"]*/Cargo.toml')
cp -R "$(dirname "$manifest")" vendor/rkyv
sed -i 's|^rkyv = .*|rkyv = { path = "vendor/rkyv", features = ["aligned"] }|' Cargo.toml
check own_archive_has_bytes 16

[ -z "$folder" ] || cp "$target"/package/*.crate "$folder"
echo "$passed passed, 0 failed"
