#!/usr/bin/env bash
# Runs a Kubernetes of one machine until it is killed. run.sh starts it as the first process of new namespaces.
#
#   rig.sh TOOLS LOGS
#
# All state is on tmpfs, and the network has no route to the host. /run/rig/ready appears when pods can run.
set -Eeuo pipefail
tools=$1 logs=$2
address=10.200.0.1
[ $$ = 1 ] || { echo "start this through run.sh" >&2; exit 1; }

# Mounted again in the cgroup namespace, each hierarchy shows only the rig's subtree.
hierarchies=$(findmnt --raw --noheadings --types cgroup --output TARGET,FS-OPTIONS)
umount --recursive --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
while read -r path options; do
    mkdir "$path"
    mount -t cgroup -o "$options" cgroup "$path"
done <<<"$hierarchies"
for path in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 tmpfs $path; done
mkdir -p /run/rig/cni /var/lib/kubelet/seccomp
cd /run/rig

# The kubelet insists on three host-wide settings. It gets files with those values, and cannot write the real ones.
for path in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$path" "$path"; done
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    echo "${setting#*=}" >"${setting#*/}"
    mount --bind "${setting#*/}" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

hostname rig
ip link set lo up
ip link add rig type bridge
ip address add $address/24 dev rig
ip link set rig up
ip route add 10.96.0.0/16 dev rig
echo 1 >/proc/sys/net/ipv4/ip_forward

start() {
    "$@" >"$logs/$1.log" 2>&1 &
}
retry() {
    until "$@" >/dev/null 2>&1; do sleep 1; done
}

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
openssl genrsa -out service-accounts.key 2048
cat >"$KUBECONFIG" <<EOF
apiVersion: v1
kind: Config
clusters: [{name: rig, cluster: {server: "https://$address:6443", certificate-authority: /run/rig/apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: rig, context: {cluster: rig, user: admin, namespace: default}}]
current-context: rig
EOF
chmod 600 "$KUBECONFIG"
cat >containerd.toml <<EOF
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/client:latest"
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni = { bin_dir = "$tools/usr/lib/cni", conf_dir = "/run/rig/cni" }
EOF
cat >cni/pods.conflist <<EOF
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/16"}}]}
EOF
cat >kubelet.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
evictionHard: {nodefs.available: 1%}
failSwapOn: false
featureGates: {KubeletInUserNamespace: true}
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
syncFrequency: 15s
volumePluginDir: /run/rig/plugins
EOF
# The usual 30 s of caching: without it, stale addresses go unnoticed.
cat >Corefile <<EOF
. {
    bind $address
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG rig
        ttl 30
    }
    cache 30
}
EOF

start containerd --config containerd.toml
start etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 \
    --advertise-client-urls http://127.0.0.1:2379
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --cert-dir /run/rig \
    --service-cluster-ip-range 10.96.0.0/16 --authorization-mode RBAC --token-auth-file tokens.csv \
    --service-account-issuer https://kubernetes.default.svc.cluster.local \
    --service-account-key-file service-accounts.key --service-account-signing-key-file service-accounts.key \
    --kubelet-preferred-address-types InternalIP
retry kubectl get --raw /readyz
start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --root-ca-file apiserver.crt \
    --service-account-private-key-file service-accounts.key --flex-volume-plugin-dir /run/rig/plugins
start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
start kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip $address
# With zeros, kube-proxy leaves the host's connection tracking alone.
start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode iptables --masquerade-all --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
start coredns -conf Corefile
retry kubectl wait node/rig --for condition=Ready
retry kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
touch ready
wait
