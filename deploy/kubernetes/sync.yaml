# `conclave agent kubernetes-sync`: Secrets of this namespace that are kept equal to secrets of Conclave.
# `make image` makes the image. The chart (deploy/helm/conclave) has this as an option, for a cluster that it runs.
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
