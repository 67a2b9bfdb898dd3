# It needs the cluster's CA as ca.crt in the Secret conclave-ca. The pod gets /vault/secrets/app.json.
metadata:
  annotations:
    vault.hashicorp.com/agent-inject: "true"
    vault.hashicorp.com/agent-image: conclave:$version
    vault.hashicorp.com/service: "$addresses"
    vault.hashicorp.com/tls-secret: conclave-ca
    vault.hashicorp.com/ca-cert: /vault/tls/ca.crt
    vault.hashicorp.com/auth-path: "auth/$login_mount"
    vault.hashicorp.com/role: $role
    vault.hashicorp.com/agent-service-account-token-volume-name: conclave
    vault.hashicorp.com/agent-cache-enable: "true"
    vault.hashicorp.com/agent-inject-secret-app.json: "$mount/data/$secret"
    vault.hashicorp.com/agent-inject-template-app.json: '{{ with secret "$mount/data/$secret" }}{{ toJSON .Data.data }}{{ end }}'
spec:
  serviceAccountName: "$account"
  volumes:
    - name: conclave
      projected:
        sources:
          - serviceAccountToken: {path: token, audience: $role}
