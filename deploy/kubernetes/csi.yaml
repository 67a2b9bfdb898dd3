# `conclave agent kubernetes-csi`: the provider "conclave" for the Secrets Store CSI driver, on each node.
# `make image` makes the image. The chart (deploy/helm/conclave) has this as an option, for a cluster that it runs.
#
# A class of Vault's provider works with `provider: conclave`, and without vaultNamespace. Its parameter `audience` must
# be that of the role. As in Vault's provider, a filePermission needs its leading zero: 400 is decimal, and gives the
# mode 0620. Do not use secretObjects with leases, which gives one pod's lease to all pods: use the sync.
#
# Each volume has its own login and leases. They are renewed while the pod runs, and revoked about a minute after it has
# stopped. If the provider may not get pods, it renews for a day after the driver's last call. With -cache, as in the
# chart, they survive a restart of the provider. A new pod can then start during an outage if its volume has only KV
# secrets that its service account has had on this machine. Problems are reported in the provider's log, and by Events
# of the pod.
#
# With 1,000 volumes, the provider needs about 80 MiB (node/tests/wire/many_volumes.py).
apiVersion: v1
kind: ServiceAccount
metadata:
  name: conclave-csi
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: conclave-csi
rules:
  # Leases are renewed while their pod runs, and it is warned if that fails.
  - {apiGroups: [""], resources: [pods], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [secrets-store.csi.x-k8s.io], resources: [secretproviderclasses], verbs: [get]}
  # This lets the provider act as any service account. Leave it out if the driver passes tokens (tokenRequests).
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: conclave-csi
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: conclave-csi
subjects:
  - kind: ServiceAccount
    name: conclave-csi
    namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: conclave-csi
  namespace: kube-system
spec:
  selector:
    matchLabels: {app: conclave-csi}
  template:
    metadata:
      labels: {app: conclave-csi}
    spec:
      serviceAccountName: conclave-csi
      containers:
        - name: provider
          image: conclave:0.6.0
          command: [conclave, agent, kubernetes-csi, -cache=/cache]
          securityContext:
            # The driver's folder is root's.
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
          env:
            - {name: VAULT_ADDR, value: "https://conclave.example:8200"}
          volumeMounts:
            - {name: providers, mountPath: /etc/kubernetes/secrets-store-csi-providers}
            - {name: cache, mountPath: /cache}
            # The cluster's CA certificate, unless the node trusts it.
            - {name: certificates, mountPath: /etc/ssl/certs, readOnly: true}
      volumes:
        - name: providers
          hostPath: {path: /etc/kubernetes/secrets-store-csi-providers, type: DirectoryOrCreate}
        - name: cache
          hostPath: {path: /var/cache/conclave-csi, type: DirectoryOrCreate}
        - name: certificates
          hostPath: {path: /etc/ssl/certs}
