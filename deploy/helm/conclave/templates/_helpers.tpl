{{/* What all names begin with. Short enough for the suffixes, and for the label of a pod's revision. */}}
{{- define "conclave.name" -}}
{{- ternary .Release.Name (printf "%s-conclave" .Release.Name) (contains "conclave" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/* A pod is POD.<this>. */}}
{{- define "conclave.domain" -}}
{{ include "conclave.name" . }}-internal.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "conclave.host" -}}
{{ include "conclave.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Takes a list: the context, and the component. */}}
{{- define "conclave.selector" -}}
app.kubernetes.io/name: conclave
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes a list: the context, the component, and the suffix of the name. */}}
{{- define "conclave.metadata" -}}
{{- $root := first . -}}
name: {{ include "conclave.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "conclave.selector" (initial .) | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* The Secret with the seal key; empty if there is only a KMS. */}}
{{- define "conclave.sealSecret" -}}
{{- if or (not .Values.seal.kms) .Values.seal.keepKey .Values.seal.existingSecret -}}
{{ .Values.seal.existingSecret | default (printf "%s-seal" (include "conclave.name" .)) }}
{{- end -}}
{{- end }}

{{/* What all pods have. */}}
{{- define "conclave.pod" -}}
# Otherwise a Service named conclave would set variables that begin with CONCLAVE_.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* What all pods have but the CSI provider's. */}}
{{- define "conclave.unprivilegedPod" -}}
{{ include "conclave.pod" . }}
{{- $defaults := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{ mergeOverwrite $defaults (.Values.podSecurityContext | default dict) | toJson }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What all containers have. */}}
{{- define "conclave.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A volume with the pod's token for logging in to Conclave, which Kubernetes' API does not accept. */}}
{{- define "conclave.loginVolume" -}}
name: login
projected:
  sources:
    - serviceAccountToken: {path: token, audience: conclave, expirationSeconds: 3600}
{{- end }}

{{/* What a binding has. Takes a list: the context, the kind of the role, its name, and the suffix of the service account's name. */}}
{{- define "conclave.binding" -}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ index . 1 }}, name: {{ index . 2 | quote }}}
subjects:
  - kind: ServiceAccount
    name: {{ include "conclave.name" (first .) }}{{ last . }}
    namespace: {{ (first .).Release.Namespace | quote }}
{{- end }}
