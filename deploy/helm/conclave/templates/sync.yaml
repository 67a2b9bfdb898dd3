{{- define "conclave.syncConfig" -}}
vault {
  address = "https://{{ include "conclave.host" . }}:{{ include "conclave.ownPort" . }}"
  ca_cert = "/conclave/ca/ca.crt"
}
auto_auth {
  method "kubernetes" { config = { role = "sync", token_path = "/conclave/login/token" } }
}
listener "tcp" { address = "127.0.0.1:8100", role = "metrics_only", tls_disable = true }
kubernetes {
  state_secret = "{{ include "conclave.name" . }}-sync"
  prune        = {{ .Values.sync.prune | default false }}
}
{{- range .Values.sync.secrets }}
kubernetes_secret {{ .name | quote }} {
  {{- range $key, $value := omit . "name" "data" }}
  {{ $key }} = {{ toRawJson $value }}
  {{- end }}
  {{- with .data }}
  data = {
    {{- range $key, $template := . }}
    {{ quote $key }} = {{ quote $template }}
    {{- end }}
  }
  {{- end }}
}
{{- end }}
{{- end -}}
{{- if .Values.sync.enabled -}}
{{- if not .Values.sync.secrets }}
{{- fail "sync.enabled needs at least one entry in sync.secrets" }}
{{- end }}
{{- $name := include "conclave.name" . -}}
{{- $role := printf "%s:%s-sync" .Release.Namespace $name -}}
{{- $byNamespace := dict .Release.Namespace list -}}
{{- range .Values.sync.secrets }}
{{- $_ := set $byNamespace .namespace (append (get $byNamespace .namespace | default list) .name) }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.metadata" (list . "sync" "-sync") | nindent 2 }}
---
# The sync keeps its login and leases here. If it could create Secrets in this namespace, it could get the servers' tokens.
apiVersion: v1
kind: Secret
type: conclave/sync-state
metadata:
  {{- include "conclave.metadata" (list . "sync" "-sync") | nindent 2 }}
{{- range $namespace, $names := $byNamespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $role | quote }}, namespace: {{ $namespace | quote }}, labels: {{ include "conclave.labels" (list $ "sync") }}}
rules:
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- if eq $namespace $.Release.Namespace }}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: [{{ $name }}-sync]}
  {{- end }}
  {{- if $names }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update, delete], resourceNames: {{ toJson $names }}}
  {{- end }}
  {{- /* The names of removed entries are not known here. Never in the namespace that has the seal key. */}}
  {{- if and $.Values.sync.prune (ne $namespace $.Release.Namespace) }}
  - {apiGroups: [""], resources: [secrets], verbs: [delete]}
  {{- end }}
  {{- range $.Values.sync.secrets }}
  {{- range eq .namespace $namespace | ternary .restart list }}
  - {apiGroups: [apps], resources: [{{ dir . }}s], verbs: [patch], resourceNames: [{{ base . | quote }}]}
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $role | quote }}, namespace: {{ $namespace | quote }}, labels: {{ include "conclave.labels" (list $ "sync") }}}
{{ include "conclave.binding" (list $ "Role" $role "-sync") }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "conclave.metadata" (list . "sync" "-sync") | nindent 2 }}
data:
  agent.hcl: |
    {{- include "conclave.syncConfig" . | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "conclave.metadata" (list . "sync" "-sync") | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "conclave.selector" (list . "sync") | nindent 6 }}
  template:
    metadata:
      {{- include "conclave.podMetadata" (list . "sync" dict (dict "checksum/config" (include "conclave.syncConfig" . | sha256sum))) | nindent 6 }}
    spec:
      {{- include "conclave.unprivilegedPod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-sync
      containers:
        - name: agent
          {{- include "conclave.container" . | nindent 10 }}
          args: [conclave, agent, kubernetes-sync, -config=/conclave/config/agent.hcl]
          # Ready while every Secret is current.
          readinessProbe: {exec: {command: [wget, -qO-, "http://127.0.0.1:8100/agent/v1/health"]}}
          resources: {{ include "conclave.resources" (list . .Values.sync) }}
          volumeMounts:
            - {name: config, mountPath: /conclave/config, readOnly: true}
            - {name: ca, mountPath: /conclave/ca, readOnly: true}
            - {name: login, mountPath: /conclave/login, readOnly: true}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-sync}
        - name: ca
          configMap: {name: {{ $name }}-cluster, items: [{key: ca.crt, path: ca.crt}]}
        - {{ include "conclave.loginVolume" . | indent 10 | trim }}
{{- end }}
