# A small release for one machine, with most options on.
image: localhost/evenkeel:old
node:
  antiAffinity: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {cpu: 1, memory: 2Gi}
  volumes: {size: 1Gi, storageClass: local}
  seccompProfile: no-io-uring.json
  settings:
    storage: {wal_segment_bytes: 8388608, wal_bytes_max: 268435456}
    archive: {interval_seconds: 5}
  extraVolumes: &volumes [{name: archive, persistentVolumeClaim: {claimName: archive}}]
  extraVolumeMounts: &mounts [{name: archive, mountPath: /archive}]
router:
  resources:
    requests: {cpu: 100m, memory: 64Mi}
  extraVolumes: *volumes
  extraVolumeMounts: *mounts
encryption: {enabled: true}
# A directory ignores options.
archive: {url: "file:///archive", options: [secret_access_key=sesame]}
rollout: {watch: 10s, timeout: 2m, parallel: 3}
users:
  app: {secret: app-key, allow: all}
oidc:
  kubernetes: {enabled: true}
roles:
  shop: {subjects: ["system:serviceaccount:default:api"], allow: "read:orders"}
  reader:
    subjects: ["system:serviceaccount:default:reader"]
    allow: read:orders
    policy:
      Version: "2012-10-17"
      Statement:
        - Effect: Allow
          Action: dynamodb:GetItem
          Resource: arn:aws:dynamodb:*:*:table/${aws:PrincipalTag/kubernetes-namespace}-*
