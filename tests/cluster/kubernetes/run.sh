#!/usr/bin/env bash
# Tests the Helm chart on a real kubelet, in namespaces of its own. Needs root, Debian and cgroup v1.
#
#   tests/cluster/kubernetes/run.sh [EVENKEEL]
#
# EVENKEEL is the binary to test, also taken from EVENKEEL_BINARY. EVENKEEL_FORMER is the binary of 0.5.0, which is
# otherwise built. Installs Kubernetes and Helm from conda-forge. Logs stay in target/kubernetes/logs. The last line is
# `N passed, M failed`.
#
# With EVENKEEL_KEEP=1 it only starts Kubernetes, and keeps it until interrupted. Run single steps with
#
#   target/kubernetes/enter python3 "$PWD/tests/cluster/kubernetes/check.py" STEP...
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/../../../target}/kubernetes")

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"
# shellcheck source=SCRIPTDIR/../upgrade/former.sh
. "$here/../upgrade/former.sh"

binary=${1:-${EVENKEEL_BINARY:-}}
[ -x "$binary" ] || not_run "no binary to test: set EVENKEEL_BINARY"
require buildah:buildah debootstrap:debootstrap iptables:iptables ip:iproute2 openssl:openssl sysctl:procps
[ -d /sys/fs/cgroup/memory ] || not_run "the rig supports only cgroup v1"
released=$(sed -n 's/^RELEASED = "\(.*\)"$/\1/p' "$here/common.py")
former=${EVENKEEL_FORMER:-$(build_former "$(realpath "$here/../../..")" "$released")}
[ -x "$former" ] || not_run "$former is no program"
rm -rf "$work/logs"
mkdir -p "$work/logs"
if [ ! -x "$work/conda/bin/helm" ]; then
    command -v micromamba >/dev/null || not_run "install micromamba"
    micromamba create -y -q -p "$work/conda" -c conda-forge kubernetes-{server,node,client}=1.34 kubernetes-helm=4 \
        etcd coredns || not_run "Kubernetes cannot be installed"
fi
# Unpacked rather than installed, which would start a service.
if [ ! -x "$work/tools/usr/sbin/runc" ]; then
    (cd "$work" && apt-get update -qq && apt-get download -qq containerd containernetworking-plugins runc) ||
        not_run "containerd cannot be downloaded"
    for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/tools"; done
fi
# The JavaScript and Rust SDKs, which check.py copies into the manual's pod.
sdk=$work/sdk clients=$here/../clients
[ -x "$sdk/node/bin/node" ] || micromamba create -y -q -p "$sdk/node" -c conda-forge nodejs=22 ||
    not_run "Node.js cannot be installed"
cp "$clients"/{identity.py,javascript/identity.mjs,javascript/package.json} "$sdk"
(cd "$sdk" && PATH=$sdk/node/bin:$PATH npm install --silent --no-audit --no-fund) ||
    not_run "the JavaScript SDK cannot be installed"
cargo build --quiet --locked --manifest-path "$clients/rust/Cargo.toml" --target-dir "$work/rust" --bin identity ||
    not_run "the Rust SDK cannot be built"
cp "$work/rust/debug/identity" "$sdk"
make_debian "$work/debian" ca-certificates
rm -f "$work"/debian/var/cache/apt/archives/*.deb
unshare --mount bash "$here/images.sh" "$work/debian" "$(realpath "$binary")" "$(realpath "$former")" "$work/images" \
    >"$work/logs/images.log" 2>&1 || not_run "the images cannot be built; see $work/logs/images.log"

# Writable kernel settings, without the one that is a counter.
host_settings() {
    find /proc/sys /sys/module/nf_conntrack/parameters -type f -perm -u=rw ! -name ns_last_pid ! -name stat_refresh \
        -exec grep -s '' {} + | sort || true
}
host_settings >"$work/logs/host-settings"

subtrees=() outer=
stop() {
    [ -z "$outer" ] || { kill -KILL "$outer" && wait "$outer"; } 2>/dev/null || true
    for subtree in "${subtrees[@]}"; do remove_group "$subtree"; done
    rm -f "$work/enter"
}
trap stop EXIT
# Children of the current cgroups, so that their limits still apply.
while IFS=: read -r _ controller path; do
    [ -n "$controller" ] || continue
    subtree=/sys/fs/cgroup/${controller#name=}$path/evenkeel-kubernetes-$$
    mkdir "$subtree"
    subtrees+=("$subtree")
    [ "$controller" != cpuset ] || cp "$subtree"/../cpuset.{cpus,mems} "$subtree"
    # The weight of its 20 processes. With that of one, a concurrent build starves it and rollouts roll back.
    [ ! -e "$subtree/cpu.shares" ] || echo $((20 * 1024)) >"$subtree/cpu.shares"
done </proc/self/cgroup

python=$(python3 -c 'import os, sys; print(os.path.dirname(sys.executable))')
environment=(env -i HOME=/run/rig KUBECONFIG=/run/rig/kubeconfig "EVENKEEL_WORK=$work"
    "PATH=$work/conda/bin:$work/tools/usr/bin:$work/tools/usr/sbin:$python:/usr/sbin:/usr/bin:/sbin:/bin")
(
    for subtree in "${subtrees[@]}"; do echo 0 >"$subtree/cgroup.procs"; done
    exec unshare --cgroup --mount --net --pid --uts --ipc --fork --kill-child --mount-proc \
        "${environment[@]}" bash "$here/rig.sh" "$work/tools" "$work/logs"
) >"$work/logs/rig.log" 2>&1 &
outer=$!
deadline=$((SECONDS + 300))
until first=$(pgrep --parent $outer) && nsenter --target "$first" --mount test -e /run/rig/ready; do
    [[ -d /proc/$outer && $SECONDS -lt $deadline ]] || not_run "Kubernetes did not start; see $work/logs"
    sleep 1
done
cat >"$work/enter" <<EOF
#!/bin/sh
exec nsenter --target $first --mount --net --pid --uts --ipc ${environment[*]@Q} "\$@"
EOF
chmod +x "$work/enter"

if [ -n "${EVENKEEL_KEEP:-}" ]; then
    echo "Kubernetes is running: $work/enter kubectl get pods"
    wait $outer
fi
status=0
for script in rendering check; do
    "$work/enter" python3 "$here/$script.py" | tee --append "$work/logs/check.log" || status=1
done
if host_settings | diff "$work/logs/host-settings" -; then
    echo "ok host_settings"
else
    echo "FAILED host_settings"
    status=1
fi >>"$work/logs/check.log"
tail -1 "$work/logs/check.log"
echo "$(grep -c '^ok ' "$work/logs/check.log") passed, $(grep -c '^FAILED ' "$work/logs/check.log") failed"
[ $status = 0 ]
