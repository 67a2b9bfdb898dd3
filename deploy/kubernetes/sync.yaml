# `conclave agent kubernetes-sync`: Secrets of this namespace that are kept equal to secrets of Conclave.
# `make image` makes the image. The chart (deploy/helm/conclave) has this as an option, for a cluster that it runs.
#
# The settings of agent.hcl, beside those of every agent:
#
#   kubernetes_secret "NAME"
#     path, data     a secret whose fields are all copied, and templates for further keys
#     type           of the Secret; by default Opaque
#     namespace      of the Secret; by default the sync's own
#     restart        Deployments, StatefulSets and DaemonSets that get a rolling restart when the values change
#     owner          such as deployment/web: Kubernetes deletes the Secret with it
#   kubernetes
#     login_as       { service_account = ..., audience = ... }: the sync requests a token of this account for each login,
#                    so the application needs no rights in Kubernetes
#     state_secret   keeps the token and the leases for the sync's next pod. Permission to read it gives that token
#     prune          true deletes a Secret when its block is removed, or when its path is deleted while the sync runs
#     host, ca_cert, token_path   of Kubernetes's API, for a sync outside a pod. Its own namespace is then `default`
#
# Certificates are replaced after two thirds of their lifetime. The sync never touches a Secret that lacks its label. It
# leaves out keys with other characters than letters, digits, "-", "_" and ".". A workload that is paused, or has the
# strategy OnDelete or a partition, keeps the old values. Events report all of these.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: conclave-sync
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: conclave-sync
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update, delete]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # Owners of Secrets, and workloads that are restarted.
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: conclave-sync
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: conclave-sync
subjects:
  - kind: ServiceAccount
    name: conclave-sync
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: conclave-sync
data:
  agent.hcl: |
    vault {
      address = "https://conclave.example:8200"
      ca_cert = "/config/ca.pem"
    }
    auto_auth {
      method "kubernetes" { config = { role = "shop" } }
    }
    kubernetes { state_secret = "conclave-sync" }
    kubernetes_secret "shop" {
      path    = "secret/shop"
      owner   = "deployment/shop"
      restart = ["deployment/shop"]
    }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: conclave-sync
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: conclave-sync}
  template:
    metadata:
      labels: {app: conclave-sync}
    spec:
      serviceAccountName: conclave-sync
      containers:
        - name: agent
          image: conclave:0.6.0
          command: [conclave, agent, kubernetes-sync, -config=/config/agent.hcl]
          volumeMounts:
            - {name: config, mountPath: /config}
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
      volumes:
        - name: config
          configMap: {name: conclave-sync}
