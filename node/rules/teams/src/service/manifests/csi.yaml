# It needs csi.enabled and csi.requestTokens in Conclave's chart. A pod of the service account $account has this volume:
#   csi: {driver: secrets-store.csi.k8s.io, readOnly: true, volumeAttributes: {secretProviderClass: "$name"}}
apiVersion: secrets-store.csi.x-k8s.io/v1
kind: SecretProviderClass
metadata: {name: "$name", namespace: "$namespace"}
spec:
  provider: conclave
  parameters:
    vaultAuthMountPath: "$login_mount"
    roleName: $role
    audience: $role
    objects: |
      - {objectName: YOUR_KEY, secretKey: YOUR_KEY, secretPath: "$mount/data/$secret"}
