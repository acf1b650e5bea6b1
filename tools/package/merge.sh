#!/usr/bin/env bash
# Merges the folders that `cargo xtask release` wrote on different architectures, with one SHA256SUMS.
#
#   merge.sh OUTPUT FOLDER...    OUTPUT must not exist, and appears only when it is complete
set -Eeuo pipefail
export LC_ALL=C

fail() {
    echo "merge.sh: $*" >&2
    exit 1
}

# The version in the name of a folder's Debian package, which includes the commit.
version_of() {
    sed -n 's/.*  evenkeel_\(.*\)_[^_]*\.deb$/\1/p' "$1/SHA256SUMS"
}

# These come from the first folder that has them. They are not compared, because compressors may write other bytes on
# another CPU.
is_portable() {
    [[ $1 == *.crate || $1 == evenkeel-chart-*.tgz || $1 == seccomp.json ]]
}

add_folder() {
    local folder=$1 version name
    (cd "$folder" && sha256sum --check --strict --quiet SHA256SUMS) || fail "$folder is incomplete or damaged"
    version=$(version_of "$folder")
    [ -n "$version" ] || fail "$folder has no Debian package"
    [ "$version" = "$(version_of "$first")" ] || fail "$folder is of $version, but $first is of $(version_of "$first")"
    while read -r _ name; do
        if [ ! -e "$draft/$name" ]; then
            cp -- "$folder/$name" "$draft"
        elif ! is_portable "$name"; then
            fail "two folders have $name; give one folder per architecture"
        fi
    done <"$folder/SHA256SUMS"
}

[ $# -ge 2 ] || fail "usage: merge.sh OUTPUT FOLDER..."
output=${1%/}
first=$2
[ ! -e "$output" ] || fail "$output exists; remove it, or choose another name"
draft=$output.partial
mkdir -- "$draft"
trap 'rm -rf -- "$draft"' EXIT

for folder in "${@:2}"; do
    add_folder "$folder"
done
sums=$(cd "$draft" && sha256sum -- *)
echo "$sums" >"$draft/SHA256SUMS"
mv -- "$draft" "$output"
