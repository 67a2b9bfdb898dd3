# The chart's values. values.schema.json refuses all other keys. The manual has the steps: node/docs/operating/kubernetes.md.

# For the `condition` of a chart that depends on this one. Nothing else reads it.
# A second cluster in one release needs an alias and a nameOverride.
enabled: true
# Set these two before the first install only: under another name, the pods get new volumes and found a new cluster.
# In place of `conclave` in names and in the label app.kubernetes.io/name:
nameOverride: ""
# What all names begin with, in place of RELEASE-conclave:
fullnameOverride: ""
# On all objects of the chart, and on their pods.
commonLabels: {}

image:
  # `make image` makes it. Push it to a registry of yours, or load it into the nodes.
  repository: conclave
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  # They must exist beforehand, because the hook runs before Helm creates a parent chart's objects.
  pullSecrets: []

# 1, 3, 5 or 7. Change it by `helm upgrade`, which removes members before their pods go. `kubectl scale` does not.
# The hook does that with the role scale-down, so keep that role. It refuses if a pod that is to stay does not serve. If
# it fails halfway, upgrade again, or delete the pods that were to go, and they return as members. Volumes stay until
# you delete their claims. A new pod joins as a voter, even after a switch of sites.
replicas: 3
# Their pods run only in these zones (the label topology.kubernetes.io/zone), and tell the cluster in which.
# More than one needs Kubernetes 1.35. Empty: anywhere, and the nodes have no zone.
zones: []

# More nodes, which serve everything and do not vote: near far clients, or as a second site.
# They are a second StatefulSet, NAME-non-voter, behind the same Service. Its pods keep their names when they get the
# votes, and `helm upgrade` then refuses to remove them. A second site lists one zone, since a promotion goes to one.
# One disruption budget covers both sets: while any pod is down, no other can be evicted.
nonVoters:
  # 0 to 7.
  replicas: 0
  # As above.
  zones: []

# What unseals the nodes. By default, a random key in the Secret NAME-seal, which is drawn once and never deleted.
# A hook draws it, so `helm template`, Argo CD and Flux never make another. If the Secret is gone and a cluster was
# founded, the hook fails.
seal:
  # A Secret of yours instead, with 32 bytes (raw, hex or base64) as its field `key`.
  existingSecret: ""
  # A KMS instead: `seal` blocks in HCL. They land in a ConfigMap, so pass credentials by extraEnv or by the service account.
  kms: ""
  # Use the key beside the KMS, for example while you move from one to the other.
  # A running cluster needs that until `conclave operator seals add` has added the KMS.
  keepKey: false

# Requests that the new cluster runs once, after it has set up the administrator's login and a KV engine at secret/.
# They land in a ConfigMap, so put no secrets here. Changing them later has no effect. For example:
#   - path: sys/policies/acl/shop
#     data: {policy: 'path "secret/data/shop" { capabilities = ["read"] }'}
# If one fails, `conclave status` gives its name in the rendered configuration: correct it, upgrade, and delete the
# pods.
initialize: []

storage:
  # To change it later, see "Grow the volumes" in the manual.
  size: 10Gi
  # Empty: the default class.
  className: ""

backup:
  enabled: true
  interval: 24h
  # How many backups to keep. 0: those of the last 7 days, and one for each of the last 4 weeks.
  retain: 0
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

# Each node writes an audit log to its volume: ten files of 100 MB at most. Without this, it writes the built-in one,
# which stops no request if it fails.
audit:
  enabled: true

service:
  type: ClusterIP
  annotations: {}
  # As in a Service. Empty: Kubernetes' default.
  # Local as externalTrafficPolicy keeps the clients' addresses. The nodes listen on IPv4 and IPv6: for both, set
  # ipFamilyPolicy to PreferDualStack.
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  externalTrafficPolicy: ""
  ipFamilyPolicy: ""
  ipFamilies: []
# Names at which clients reach the Service from outside. The nodes' certificates get them too.
tlsNames: []
clusterDomain: cluster.local

# A certificate of yours for clients. Among themselves, the chart's pods keep to the cluster's own CA.
tls:
  # A Secret with tls.crt and tls.key, such as cert-manager makes. A renewal needs no restart.
  existingSecret: ""
  # The Service's port for it. If that is 8200, the certificate of the cluster's CA moves to 8202.
  # Pods serve yours on 8443, and the cluster's on 8200.
  port: 8200

ingress:
  enabled: false
  className: ""
  # The controller must speak HTTPS to the pods. The chart sets the annotation for ingress-nginx.
  annotations: {}
  # For example: [secrets.example.com]
  hosts: []
  # The Secret with the controller's certificate. Empty: its default one.
  tlsSecret: ""
# Networks whose X-Forwarded-For is believed, such as that of the Ingress controller. Any client in them can claim any address.
trustedProxies: []

networkPolicy:
  enabled: true
  # Who may reach the API, as the `from` of a NetworkPolicy. Empty: everybody. Only the nodes ever reach the cluster port.
  # If you set this, include the Ingress controller.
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
  # As for `hook`.
  resources: {}
  podAnnotations: {}
  podLabels: {}

# Secrets of Kubernetes that are kept equal to secrets of Conclave. Add their paths to the policy `sync`.
sync:
  enabled: false
  # For example: [{namespace: prod, name: shop, path: secret/shop, restart: [deployment/shop]}]
  # An entry may also have a `type`, and templates by their keys in `data`.
  secrets: []
  # Deletes a Secret whose entry or source is gone. The sync may then delete any Secret in the entries' namespaces.
  prune: false
  # As for `hook`.
  resources: {}
  podAnnotations: {}
  podLabels: {}

# The Job that runs before each install, upgrade and rollback.
hook:
  # Empty: small requests, and a small limit of each kind that the servers have, since a quota demands these of every pod:
  # 500m of CPU, 256Mi of memory, 128Mi of ephemeral storage.
  resources: {}
  # These win over the two below.
  podAnnotations: {}
  podLabels: {}

# On all pods.
podAnnotations: {}
podLabels: {}

# The rest is about the servers' pods. A pod is ready while it serves, and alive while it answers, also sealed or without a majority.
logLevel: info
# More configuration, in HCL.
extraConfig: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Sidecars, and containers that run before the server.
extraContainers: []
extraInitContainers: []
resources:
  requests: {cpu: 100m, memory: 256Mi}
serviceAccountAnnotations: {}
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
