#!/usr/bin/env bash
# Builds the container image for `cargo xtask release`, with Docker if its engine runs and otherwise with buildah.
#
#   image.sh WORK base [ROOT]                 gets the base image: pulls it, or makes it of the Debian root directory ROOT
#   image.sh WORK build PACKAGE NAME ARCHIVE  writes the image NAME to ARCHIVE, which `docker load` reads
#   image.sh WORK push NAME ARCHIVE...        pushes one ARCHIVE per architecture as the single image NAME; needs buildah
#
# WORK is a directory for buildah's images, so that the user's own stay as they are.
set -Eeuo pipefail
recipe=$(dirname "${BASH_SOURCE[0]}")/container/Containerfile
work=$1 step=$2
base=$(sed -n 's/^FROM //p' "$recipe")

# The OCI image format has no health checks. With chroot and vfs, buildah also works inside a container.
export BUILDAH_FORMAT=docker BUILDAH_ISOLATION=chroot DOCKER_BUILDKIT=1
images() {
    buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"
}

fail() {
    echo "image.sh: $*" >&2
    exit 1
}

get_base() {
    local root=$1 container advice="use --base-root DIRECTORY, or leave the image out with --no-image"
    rm -rf "$work"
    mkdir -p "$work"
    # With a root directory, Docker would keep that base under the name of the official one.
    if [ -z "$root" ] && docker info >/dev/null 2>&1; then
        docker pull "$base" || fail "cannot pull $base; $advice"
        touch "$work/docker"
    elif ! command -v buildah >/dev/null; then
        fail "the image needs buildah${root:+ for --base-root}, or a Docker engine; --no-image leaves it out"
    elif [ -z "$root" ]; then
        images pull "$base" || fail "cannot pull $base; $advice"
    else
        [ -x "$root/usr/bin/dpkg" ] || fail "$root is not the root directory of a Debian system"
        container=$(images from scratch)
        images add --quiet "$container" "$root" /
        images commit --quiet --rm "$container" "$base"
    fi
}

build() {
    local package=$1 name=$2 archive=$3
    if [ -e "$work/docker" ]; then
        docker build --tag "$name" --file "$recipe" "$(dirname "$package")"
        docker save --output "$work/image.tar" "$name"
    else
        images bud --pull-never --tag "$name" --file "$recipe" "$(dirname "$package")"
        images push --quiet "$name" "docker-archive:$work/image.tar:$name"
    fi
    gzip --no-name <"$work/image.tar" >"$archive"
    rm "$work/image.tar"
}

push() {
    local name=$1 list archive image duplicate
    [ $# -ge 2 ] || fail "usage: image.sh WORK push NAME ARCHIVE..."
    mkdir -p "$work"
    # A new name, so that the list cannot hold images of an earlier run.
    list=$(images manifest create "list-$(date +%s%N)")
    for archive in "${@:2}"; do
        # Debian 12's buildah cannot read a compressed archive.
        gzip --decompress <"$archive" >"$work/image.tar"
        image=$(images pull --quiet "docker-archive:$work/image.tar")
        rm "$work/image.tar"
        images manifest add "$list" "$image"
    done
    duplicate=$(images manifest inspect "$list" | sed -n 's/.*"architecture": "\(.*\)".*/\1/p' | sort | uniq --repeated)
    [ -z "$duplicate" ] || fail "two archives are for $duplicate; give one per architecture"
    # Docker's format keeps the health check.
    images manifest push --all --format v2s2 "$list" "docker://$name"
}

case $step in
    base) get_base "${3:-}" ;;
    build) build "${@:3}" ;;
    push) push "${@:3}" ;;
    *) fail "unknown step $step" ;;
esac
