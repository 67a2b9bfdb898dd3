# An application that gets its secret as a file from the agent beside it, and that starts even while all servers are down.
# It needs the ConfigMap conclave-cluster in its namespace, and Kubernetes 1.29.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-agent
data:
  agent.hcl: |
    vault {
      address = "https://conclave.conclave.svc:8200"
      ca_cert = "/ca/ca.crt"
    }
    auto_auth {
      method "kubernetes" { config = { role = "shop", token_path = "/login/token" } }
    }
    cache {
      persist "file" { path = "/cache/agent" }
    }
    template {
      contents    = "{{ with secret \"secret/shop\" }}PASSWORD='{{ .Data.data.password }}'{{ end }}"
      destination = "/secrets/app.env"
      perms       = "0640"
    }
---
# A new pod finds the cache only on a volume that outlives the old one. With a Deployment and an emptyDir, the cache serves restarted
# containers, but no new pods.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  serviceName: shop
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
      initContainers:
        - name: agent
          image: conclave:0.6.0
          args: [agent, -config=/config/agent.hcl]
          # A sidecar: the application starts when the probe has passed.
          restartPolicy: Always
          startupProbe:
            exec: {command: [test, -s, /secrets/app.env]}
            periodSeconds: 1
            failureThreshold: 300
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: ca, mountPath: /ca}
            - {name: login, mountPath: /login}
            - {name: cache, mountPath: /cache}
            - {name: secrets, mountPath: /secrets}
      containers:
        - name: shop
          image: debian:12-slim
          command: [sh, -c, 'trap exit TERM; . /secrets/app.env; echo "the password has ${#PASSWORD} characters"; sleep inf & wait']
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: config
          configMap: {name: shop-agent}
        - name: ca
          configMap: {name: conclave-cluster}
        - name: login
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: conclave}
        - name: secrets
          emptyDir: {medium: Memory}
  volumeClaimTemplates:
    - metadata: {name: cache}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Mi}}
