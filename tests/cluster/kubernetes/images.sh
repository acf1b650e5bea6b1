#!/usr/bin/env bash
# Builds the test's images as DIRECTORY/*.tar. Run it in a mount namespace of its own: it leaves mounts.
#
#   images.sh DEBIAN EVENKEEL RELEASED DIRECTORY
#
# The Containerfile is used unchanged. Its base is the given Debian, and its package has only the binary and postinst.
set -Eeuo pipefail
sources=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../tools/package" && pwd)
debian=$1 binary=$2 released=$3 directory=$4
mkdir -p "$directory/build"
mount -t tmpfs tmpfs "$directory/build"
cd "$directory/build"
export BUILDAH_FORMAT=docker BUILDAH_ISOLATION=chroot TMPDIR=$PWD
echo '{ "default": [{ "type": "insecureAcceptAnything" }] }' >policy.json
policy=(--quiet --signature-policy "$PWD/policy.json")
images() {
    buildah --root "$PWD/images" --runroot "$PWD/run" --storage-driver vfs "$@"
}
# build NAME:TAG CONTAINERFILE CONTEXT
build() {
    images bud "${policy[@]}" --pull-never --tag "$1" --file "$2" "$3"
    images push "${policy[@]}" "$1" "docker-archive:image.tar:localhost/$1"
    mv image.tar "$directory/${1/:/-}.tar"
}

base=$(sed -n 's/^FROM //p' "$sources/container/Containerfile")
container=$(images from scratch)
images add --quiet "$container" "$debian" /
images commit "${policy[@]}" "$container" "$base"

mkdir package released broken client
install -D "$binary" tree/usr/bin/evenkeel
install -D "$sources/postinst" tree/DEBIAN/postinst
printf '%s\n' "Package: evenkeel" "Version: 0" "Architecture: $(dpkg --print-architecture)" "Maintainer: Evenkeel" \
    "Description: test build" >tree/DEBIAN/control
dpkg-deb -Znone --build tree package/evenkeel_0.deb
build evenkeel:old "$sources/container/Containerfile" package

cp "$released" released/evenkeel
printf '%s\n' "FROM evenkeel:old" "COPY evenkeel /usr/bin/" >released/Containerfile
build evenkeel:released released/Containerfile released

# Its nodes crash only in the second zone, so that the first zone has to be rolled back too.
cat >broken/evenkeel <<'EOF'
#!/bin/sh
if [ "$EVENKEEL__NODE__ZONE" = b ]; then echo "injected crash"; exit 1; fi
exec /usr/bin/evenkeel "$@"
EOF
chmod 755 broken/evenkeel
printf '%s\n' "FROM evenkeel:old" "COPY evenkeel /usr/local/bin/" >broken/Containerfile
build evenkeel:broken broken/Containerfile broken

# The application's image, which is also the pause image.
[ ! -f "$directory/client-latest.tar" ] || exit 0
python3 -m pip install --quiet --target client/python boto3
cat >client/Containerfile <<EOF
FROM $base
RUN apt-get update && apt-get install --yes --no-install-recommends python3
COPY python /usr/lib/python3/dist-packages
ENTRYPOINT ["sleep", "infinity"]
EOF
build client:latest client/Containerfile client
