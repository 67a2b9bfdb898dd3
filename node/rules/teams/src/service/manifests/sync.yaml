# It needs the service account $account, and the cluster's CA as ca.crt in the Secret conclave-ca.
apiVersion: v1
kind: ServiceAccount
metadata: {name: $name-sync, namespace: "$namespace"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: $name-sync, namespace: "$namespace"}
rules:
  - {apiGroups: [""], resources: [secrets, events], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update, delete], resourceNames: ["$name", $name-sync]}
  - {apiGroups: [""], resources: [serviceaccounts/token], verbs: [create], resourceNames: ["$account"]}
  - {apiGroups: [apps], resources: [deployments], verbs: [get, patch], resourceNames: ["$name"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: $name-sync, namespace: "$namespace"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: $name-sync}
subjects: [{kind: ServiceAccount, name: $name-sync}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: $name-sync, namespace: "$namespace"}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: $name-sync}}
  template:
    metadata:
      labels: {app: $name-sync}
      annotations:
        agent.hcl: |
          vault {
            address = "$addresses"
            ca_cert = "/config/ca.crt"
          }
          auto_auth {
            method "kubernetes" {
              mount_path = "auth/$login_mount"
              config     = { role = "$role" }
            }
          }
          listener "tcp" { address = "127.0.0.1:8100", role = "metrics_only", tls_disable = true }
          kubernetes {
            login_as     = { service_account = "$account", audience = "$role" }
            state_secret = "$name-sync"
          }
          kubernetes_secret "$name" {
            path    = "$mount/$secret"
            restart = ["deployment/$name"]
          }
    spec:
      serviceAccountName: $name-sync
      securityContext: {runAsNonRoot: true, runAsUser: 100, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: agent
          image: conclave:$version
          args: [conclave, agent, kubernetes-sync, -config=/config/agent.hcl]
          readinessProbe: {exec: {command: [wget, -qO-, "http://127.0.0.1:8100/agent/v1/health"]}}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: config, mountPath: /config}]
      volumes:
        - name: config
          projected:
            sources:
              - secret: {name: conclave-ca}
              - downwardAPI: {items: [{path: agent.hcl, fieldRef: {fieldPath: "metadata.annotations['agent.hcl']"}}]}
