{{- if .Values.csi.enabled -}}
{{- $name := include "conclave.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.metadata" (list . "csi" "-csi") | nindent 2 }}
{{- $role := printf "%s:%s-csi" .Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role | quote }}
  labels: {{ include "conclave.labels" (list . "csi") }}
rules:
  # Leases are renewed while their pod runs, and it is warned if that fails.
  - {apiGroups: [""], resources: [pods], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [secrets-store.csi.x-k8s.io], resources: [secretproviderclasses], verbs: [get]}
  {{- if .Values.csi.requestTokens }}
  - {apiGroups: [""], resources: [serviceaccounts/token], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role | quote }}
  labels: {{ include "conclave.labels" (list . "csi") }}
{{ include "conclave.binding" (list . "ClusterRole" $role "-csi") }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "conclave.metadata" (list . "csi" "-csi") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "conclave.selector" (list . "csi") | nindent 6 }}
  template:
    metadata:
      {{- include "conclave.podMetadata" (list . "csi" dict dict) | nindent 6 }}
    spec:
      {{- include "conclave.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-csi
      # The driver's folder is root's.
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}}
      {{- with .Values.csi.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      containers:
        - name: provider
          {{- include "conclave.container" . | nindent 10 }}
          # Not by the entry point, which gives up root.
          command: [conclave, agent, kubernetes-csi, -endpoint=/conclave/providers/conclave.sock, -cache=/conclave/cache]
          env:
            - {name: CONCLAVE_ADDR, value: "https://{{ include "conclave.host" . }}:{{ include "conclave.ownPort" . }}"}
            - {name: CONCLAVE_CACERT, value: /conclave/ca/ca.crt}
          resources: {{ include "conclave.resources" (list . .Values.csi) }}
          volumeMounts:
            - {name: providers, mountPath: /conclave/providers}
            - {name: cache, mountPath: /conclave/cache}
            - {name: ca, mountPath: /conclave/ca, readOnly: true}
      volumes:
        - name: providers
          hostPath: {path: {{ .Values.csi.providersDir | quote }}, type: DirectoryOrCreate}
        # Logins, leases and the last secrets. /run is in memory, and outlives this pod.
        - name: cache
          hostPath: {path: /run/conclave-csi/{{ .Release.Namespace }}/{{ $name }}, type: DirectoryOrCreate}
        - name: ca
          configMap: {name: {{ $name }}-cluster, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
