#!/usr/bin/env bash
# Makes the image by its recipe, on a base that is the given Debian, and runs a command of evenkeel in it.
#
#   container.sh DEBIAN PACKAGES DIRECTORY PROFILE COMMAND...
#
# PROFILE is the seccomp profile. Run it in a mount namespace of its own: it leaves mounts. The image is made once for
# each DIRECTORY. Docker itself is not needed: buildah reads the same recipe, and crun runs what Docker lets it run.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
recipe=$here/../../../tools/package/container/Containerfile
debian=$1 packages=$2 directory=$3 profile=$4
shift 4

# The OCI image format has no health checks.
export BUILDAH_FORMAT=docker BUILDAH_ISOLATION=chroot TMPDIR=$directory
policy=$directory/policy.json
images() {
    buildah --root "$directory/images" --runroot "$directory/run" "$@"
}
if [ ! -d "$directory/images" ]; then
    echo '{ "default": [{ "type": "insecureAcceptAnything" }] }' >"$policy"
    base=$(images from scratch)
    images add --quiet "$base" "$debian" /
    images commit --quiet --signature-policy "$policy" "$base" "$(sed -n 's/^FROM //p' "$recipe")"
    images bud --pull-never --signature-policy "$policy" --tag evenkeel --file "$recipe" "$packages"
    images from --pull-never --signature-policy "$policy" --name evenkeel localhost/evenkeel
fi
root=$(images mount evenkeel)
if [ ! -s "$root/etc/ssl/certs/ca-certificates.crt" ]; then
    echo "the image has no CA certificates, which object stores need" >&2
    exit 1
fi

# crun takes no mixture of both versions of control groups, which some systems have.
[ "$(stat --file-system --format %T /sys/fs/cgroup)" = cgroup2fs ] || mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir -p "$directory/bundle" "$directory/volume"
images inspect --type image localhost/evenkeel |
    python3 "$here/bundle.py" "$directory/bundle" "$root" "$directory/volume" "$profile" "$@"
exec crun --root "$directory/crun" --cgroup-manager=disabled run --pid-file "$directory/pid" --bundle "$directory/bundle" evenkeel
