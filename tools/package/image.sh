#!/usr/bin/env bash
# Builds the container image for `cargo xtask release`, with Docker if its engine runs and otherwise with buildah.
#
#   image.sh WORK base [ROOT]                 gets the base image: pulls it, or makes it of the Debian root directory ROOT
#   image.sh WORK build PACKAGE NAME ARCHIVE  writes the image NAME to ARCHIVE, which `docker load` reads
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

case $step in
    base) get_base "${3:-}" ;;
    build) build "${@:3}" ;;
    *) fail "unknown step $step" ;;
esac
