# It needs the service account $account, and the cluster's CA as ca.crt in the Secret conclave-ca.
apiVersion: secrets.hashicorp.com/v1beta1
kind: VaultConnection
metadata: {name: "$name", namespace: "$namespace"}
spec: {address: "$first_address", caCertSecretRef: conclave-ca, skipTLSVerify: false}
---
apiVersion: secrets.hashicorp.com/v1beta1
kind: VaultAuth
metadata: {name: "$name", namespace: "$namespace"}
spec:
  vaultConnectionRef: "$name"
  method: kubernetes
  mount: "$login_mount"
  kubernetes: {role: $role, serviceAccount: "$account", audiences: [$role]}
---
apiVersion: secrets.hashicorp.com/v1beta1
kind: VaultStaticSecret
metadata: {name: "$name", namespace: "$namespace"}
spec:
  vaultAuthRef: "$name"
  type: kv-v2
  mount: "$mount"
  path: "$secret"
  refreshAfter: 1m
  destination: {name: "$name", create: true}
  rolloutRestartTargets: [{kind: Deployment, name: "$name"}]
