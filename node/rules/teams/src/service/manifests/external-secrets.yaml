# It needs the service account $account, and the cluster's CA as ca.crt in the Secret conclave-ca.
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: "$name", namespace: "$namespace"}
spec:
  provider:
    vault:
      server: "$first_address"
      caProvider: {type: Secret, name: conclave-ca, key: ca.crt}
      path: "$mount"
      version: v2
      auth:
        kubernetes:
          mountPath: "$login_mount"
          role: $role
          serviceAccountRef: {name: "$account", audiences: [$role]}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: "$name", namespace: "$namespace"}
spec:
  refreshInterval: 1m
  secretStoreRef: {kind: SecretStore, name: "$name"}
  dataFrom: [$extracts]
