{{- define "conclave.syncConfig" -}}
vault {
  address = "https://{{ include "conclave.host" . }}:{{ include "conclave.ownPort" . }}"
  ca_cert = "/conclave/ca/ca.crt"
}
auto_auth {
  method "kubernetes" { config = { role = "sync", token_path = "/conclave/login/token" } }
}
{{- range .Values.sync.secrets }}
kubernetes_secret {{ .name | quote }} {
  namespace = {{ .namespace | quote }}
  path      = {{ .path | quote }}
}
{{- end }}
{{- end -}}
{{- if .Values.sync.enabled -}}
{{- if not .Values.sync.secrets }}
{{- fail "sync.enabled needs at least one entry in sync.secrets" }}
{{- end }}
{{- $name := include "conclave.name" . -}}
{{- $role := printf "%s:%s-sync" .Release.Namespace $name -}}
{{- $byNamespace := dict -}}
{{- range .Values.sync.secrets }}
{{- $_ := set $byNamespace .namespace (append (get $byNamespace .namespace | default list) .name) }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.metadata" (list . "sync" "-sync") | nindent 2 }}
{{- range $namespace, $names := $byNamespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $role | quote }}, namespace: {{ $namespace | quote }}, labels: {{ include "conclave.labels" (list $ "sync") }}}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update, delete], resourceNames: {{ toJson $names }}}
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
