# The manual explains these: node/docs/operating/kubernetes.md. values.schema.json refuses all other keys.

image:
  # `make image` makes it. Push it to a registry of yours, or load it into the nodes.
  repository: conclave
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# 1, 3, 5 or 7. Change it by `helm upgrade`, which removes members before their pods go. `kubectl scale` does not.
replicas: 3

# What unseals the nodes. By default, a random key in the Secret NAME-seal, which is drawn once and never deleted.
seal:
  # A Secret of yours instead, with 32 bytes (raw, hex or base64) as its field `key`.
  existingSecret: ""
  # A KMS instead: `seal` blocks in HCL. They land in a ConfigMap, so pass credentials by extraEnv or by the service account.
  kms: ""
  # Use the key beside the KMS, for example while you move from one to the other.
  keepKey: false

# Requests that the new cluster runs once, after it has set up the administrator's login and a KV engine at secret/.
# They land in a ConfigMap, so put no secrets here. Changing them later has no effect. For example:
#   - path: sys/policies/acl/shop
#     data: {policy: 'path "secret/data/shop" { capabilities = ["read"] }'}
initialize: []

storage:
  size: 10Gi
  # Empty: the default class.
  className: ""

backup:
  enabled: true
  interval: 24h
  retain: 7
  # By default, backups stay on the volume of the node that made them, and are lost with it. Name one of these two.
  # A claim that all pods can mount (ReadWriteMany):
  existingClaim: ""
  # A bucket. Pass credentials by extraEnv or by the service account.
  s3:
    bucket: ""
    region: ""
    prefix: ""
    # For a store other than AWS: https://HOST:PORT
    endpoint: ""

# Each node writes an audit log to its volume: ten files of 100 MB at most.
audit:
  enabled: true

service:
  type: ClusterIP
  annotations: {}
# Names at which clients reach the Service from outside. The nodes' certificates get them too.
tlsNames: []
clusterDomain: cluster.local

networkPolicy:
  enabled: true
  # Who may reach the API, as the `from` of a NetworkPolicy. Empty: everybody. Only the nodes ever reach the cluster port.
  clients: []

# For the Prometheus operator. Without its custom resources in the cluster, the chart makes none of these.
monitoring:
  enabled: true
  # By which your Prometheus selects rules and monitors.
  labels: {}
  # Metrics are scraped if you set one of these two.
  # A Secret whose field `token` is a token that may read sys/metrics:
  tokenSecret: ""
  # Metrics without a token, for all who reach the API:
  unauthenticatedMetrics: false

# The provider `conclave` for the Secrets Store CSI driver, on each node. The driver is not part of this chart.
csi:
  enabled: false
  providersDir: /etc/kubernetes/secrets-store-csi-providers
  # Lets the provider act as any service account. Not needed if the driver passes tokens (tokenRequests).
  requestTokens: false
  tolerations: []

# Secrets of Kubernetes that are kept equal to secrets of Conclave. Add their paths to the policy `sync`.
sync:
  enabled: false
  # For example: [{namespace: prod, name: shop, path: secret/shop}]
  secrets: []

# The rest is about the servers' pods.
logLevel: info
# More configuration, in HCL.
extraConfig: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
resources:
  requests: {cpu: 100m, memory: 256Mi}
serviceAccountAnnotations: {}
podAnnotations: {}
podLabels: {}
# OpenShift chooses the IDs itself: set the three to null there.
podSecurityContext:
  runAsUser: 100
  runAsGroup: 1000
  fsGroup: 1000
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# Empty: evenly over machines, and over zones where that is possible.
topologySpreadConstraints: []
