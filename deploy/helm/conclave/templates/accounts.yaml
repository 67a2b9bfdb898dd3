{{- $name := include "conclave.name" . -}}
# No pod has this account. Anyone who may create tokens for it administers Conclave.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.metadata" (list . "admin" "-admin") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.metadata" (list . "server" "") | nindent 2 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{ include "conclave.texts" (list .) }}
  {{- end }}
---
# The founder leaves the cluster's ID and CA in a ConfigMap, which is not the chart's and so outlives it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "conclave.metadata" (list . "server" "") | nindent 2 }}
rules:
  # Kubernetes cannot limit this to a name.
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, patch], resourceNames: [{{ $name }}-cluster]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "conclave.metadata" (list . "server" "") | nindent 2 }}
{{ include "conclave.binding" (list . "Role" $name "") }}
---
# The nodes have Kubernetes review the tokens with which pods log in.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ printf "%s:%s" .Release.Namespace $name | quote }}
  labels: {{ include "conclave.labels" (list . "server") }}
{{ include "conclave.binding" (list . "ClusterRole" "system:auth-delegator" "") }}
