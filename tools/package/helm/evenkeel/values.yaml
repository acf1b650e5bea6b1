# Required: NAME:TAG of an image built from tools/package/container/Containerfile.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local

# A partition's replicas are in different zones.
zones: [a, b, c]
# The machine label whose values `zones` lists, usually topology.kubernetes.io/zone. If empty, pods run in any zone.
zoneLabel: ""
# Without zoneLabel, all replicas may be in one real zone. `evenkeel status` reports that, unless this accepts it.
acceptSharedZone: false
# Change this to restart all servers with a monitored rollout.
restart: 0
# Of nodes, routers and canaries: text or json.
logFormat: text

# For all pods.
podLabels: {}
# Fields that replace those of the default security context, such as {runAsUser: 2000, fsGroup: 2000}.
podSecurityContext: {}
# Omit runAsUser, runAsGroup and fsGroup, which are otherwise 999. OpenShift assigns them.
platformAssignsUser: false

# node, router, canary, console, admin and jobs take:
#   nodeSelector, affinity, tolerations, priorityClassName, podLabels, podAnnotations
# node, router and canary also take:
#   settings: keys of docs/configuration.md, such as {storage: {wal_bytes_max: 8589934592}}
#   envFrom, extraVolumes, extraVolumeMounts: the admin pod and the Jobs that read the archive get those of node
node:
  perZone: 1
  # Never run two nodes on one machine.
  antiAffinity: true
  # "auto": an empty node gets one per CPU of its resources, and keeps that count. A number is a minimum for all nodes.
  shards: auto
  resources:
    limits: {cpu: 2, memory: 8Gi}
  # One claim per drive. Only size can change after the installation.
  volumes:
    count: 1
    # Raise it to expand the claims. They never shrink.
    size: 100Gi
    # With Argo CD or `helm template`, set this to the installed size when you raise size.
    initialSize: ""
    storageClass: ""
    # Claims are named NAME0-POD, NAME1-POD and so on.
    name: data
  # "auto" falls back to the portable backend; with "io_uring" a node exits instead.
  ioBackend: auto
  # A profile that allows io_uring, relative to the kubelet's seccomp directory. If empty, the runtime's default.
  seccompProfile: ""
router:
  perZone: 1
  # Workers follow the CPU limit, or a request above 4. settings.http.workers overrides that.
  resources:
    requests: {cpu: 1}
    limits: {memory: 1Gi}
canary:
  perZone: 1
  resources:
    requests: {cpu: 10m}
    limits: {memory: 256Mi}
# Reachable only with `kubectl port-forward`.
console:
  enabled: true
  tableBrowser: false
  # Your Secret with a certificate for console.evenkeel, instead of RELEASE-console-tls.
  existingSecret: ""
  resources:
    requests: {cpu: 10m, memory: 64Mi}
# A pod for `kubectl exec`, with the admin certificate, both keys and the archive's credentials.
admin:
  enabled: false
  resources:
    requests: {cpu: 10m, memory: 64Mi}
jobs:
  resources:
    requests: {cpu: 100m, memory: 64Mi}

# The Service of the DynamoDB API and STS, on port 8000.
api:
  # false serves plain HTTP, for a trusted network.
  tls: true
  # Further DNS names for its certificate.
  names: []
  # Take that certificate from its own cert-manager issuer, or from your Secret, whatever tls.mode is.
  issuerRef: {}
  existingSecret: ""
  # Where canaries, rollouts and the table browser reach the API. If empty, at the Service's name.
  url: ""
  # Verify url with the system's CAs instead of the Secret's ca.crt, and request no cluster-internal names.
  publicCa: false
  type: ClusterIP
  loadBalancerSourceRanges: []
  annotations: {}
  # Created if host is set. The controller must keep the Host header, and use HTTPS to the routers if tls is true.
  ingress: {host: "", className: "", tlsSecret: "", annotations: {}}

# Port 9100 of nodes, routers and canaries, which takes the admin token and passwords. It has TLS with the pod's own
# certificate, unless you set {tls: false}. A release whose pods serve plain HTTP must set tls to upgrade.
adminPorts: {}

tls:
  # selfSigned, certManager, or existing: your Secrets RELEASE-{node,router,admin,console,api}-tls with ca.crt,
  # tls.crt and tls.key.
  mode: selfSigned
  days: 730
  # selfSigned: change this to issue new keys and certificates from the same CA.
  generation: 1
  # certManager: an issuer that sets ca.crt and serves only this cluster, such as {name: evenkeel-ca}.
  issuerRef: {}

# A Secret with cluster-id (32 hex digits), users.key and root.key (64 each), and admin-token (16 or more characters).
# If empty, the chart generates RELEASE-keys.
existingSecret: ""
# Replaces that Secret's cluster-id. A restored or recovered cluster needs a new one.
clusterId: ""
# Encrypt data and archive with root.key. Set it at installation.
encryption:
  enabled: false
archive:
  # Such as s3://BUCKET/PREFIX. If empty, there are no backups.
  url: ""
  # NAME=VALUE, such as region=eu-west-1. The chart stores them in a Secret.
  options: []
  # A Secret of environment variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  instanceCredentials: false
  # Confirms an upgrade that removes the release's archive. Disable point-in-time recovery first.
  disabled: false
# Of the ServiceAccount RELEASE, which only the pods that use the archive have. Bind a cloud role to it.
serviceAccountAnnotations: {}

# Jobs that run once; see docs/kubernetes.md#disaster-recovery. args are further flags of the command.
# `evenkeel restore cluster`, from the archive of the cluster with this id.
restore: {from: "", args: []}
# `evenkeel recover`, from these claims of stopped nodes. Without confirm, it only prints the plan.
recover: {claims: [], confirm: false, args: []}

# Users and roles are applied at each installation and upgrade. Removing one here deletes it, with its policies.
#   shop: {secret: shop-key, allow: "read:orders,write:orders"}
# The Secret has AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally password.
users: {}
#   shop: {subjects: ["system:serviceaccount:shop:api"], allow: "read:orders"}
# Optional: issuer (default: oidc.kubernetes.url), audience (default: evenkeel), policy (an IAM policy document).
roles: {}
# Confirms an upgrade that deletes all users of the release, or all roles of one without users.
removeAllUsers: false
oidc:
  # Accept this Kubernetes cluster's service account tokens. Optional: keys_max_age_seconds.
  kubernetes:
    enabled: false
    # The issuer in `kubectl get --raw /.well-known/openid-configuration`.
    url: https://kubernetes.default.svc.cluster.local
  # Other issuers, with the keys of [[authentication.issuers]].
  issuers: []

# Flags of `evenkeel rollout`.
rollout: {watch: 60s, timeout: 5m, parallel: 1}

# A ServiceMonitor and alert rules for the Prometheus Operator.
monitoring:
  enabled: false
  labels: {}
  # The `cluster` label of metrics and alerts. If empty, NAMESPACE/RELEASE.
  cluster: ""
