{{/*
`helm upgrade --reuse-values` gives a new chart the defaults of the old one. So a value that the schema does not require may be missing, and
is read as in `(.Values.tls).port`.
*/}}

{{- define "conclave.application" -}}
{{ .Values.nameOverride | default "conclave" }}
{{- end }}

{{/* What all names begin with. Short enough for the suffixes, and for the label of a pod's revision. */}}
{{- define "conclave.name" -}}
{{- $application := include "conclave.application" . -}}
{{- $usual := ternary .Release.Name (printf "%s-%s" .Release.Name $application) (contains $application .Release.Name) -}}
{{- .Values.fullnameOverride | default $usual | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/*
Under a new name, the pods would get new volumes and found an empty cluster. A name that has volumes is not new. In a subchart, servers
of another application may be a second cluster.
*/}}
{{- define "conclave.refuseNewName" -}}
{{- $name := include "conclave.name" . }}
{{- if and .Release.IsUpgrade (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := .spec.selector.matchLabels | default dict }}
{{- $isServer := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/component") "server") }}
{{- $isOwn := or (not (contains "/charts/" $.Template.BasePath)) (eq (get $labels "app.kubernetes.io/name") (include "conclave.application" $)) }}
{{- if and $isServer $isOwn (not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-0" $name))) }}
{{- fail (printf "this upgrade would replace the servers %s by an empty cluster named %s. Keep nameOverride and fullnameOverride as they were, or install a new release and restore a backup into it" .metadata.name $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* A pod is POD.<this>. */}}
{{- define "conclave.domain" -}}
{{ include "conclave.name" . }}-internal.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "conclave.host" -}}
{{ include "conclave.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The Service's port for clients. */}}
{{- define "conclave.clientPort" -}}
{{ and (.Values.tls).existingSecret (.Values.tls).port | default 8200 }}
{{- end }}

{{/* The Service's port that has a certificate of the cluster's CA. */}}
{{- define "conclave.ownPort" -}}
{{ if and (.Values.tls).existingSecret (eq (include "conclave.clientPort" .) "8200") }}8202{{ else }}8200{{ end }}
{{- end }}

{{/* A text that `--set` or YAML may have taken for a number or a boolean. */}}
{{- define "conclave.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{/* Takes a list of maps of such texts, and merges them into JSON. The last wins. */}}
{{- define "conclave.texts" -}}
{{- $merged := dict }}
{{- range compact . }}
{{- range $key, $value := . }}
{{- $_ := set $merged $key (include "conclave.text" $value) }}
{{- end }}
{{- end }}
{{- toJson $merged }}
{{- end }}

{{/* The bytes of a size: Kubernetes gives 1024Mi back as 1Gi. */}}
{{- define "conclave.bytes" -}}
{{- $bytes := regexFind "^[0-9]+" . }}
{{- range until (get (dict "M" 2 "G" 3 "T" 4 "P" 5) (regexFind "[MGTP]" .) | int) }}
{{- $bytes = mul $bytes (hasSuffix "i" $ | ternary 1024 1000) }}
{{- end }}
{{- $bytes }}
{{- end }}

{{/* Takes a list: the context, and the component. */}}
{{- define "conclave.selector" -}}
app.kubernetes.io/name: {{ include "conclave.application" (first .) | quote }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the same list. */}}
{{- define "conclave.labels" -}}
{{- $root := first . -}}
{{- $manager := dict "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{ include "conclave.texts" (list $root.Values.commonLabels $manager (include "conclave.selector" . | fromYaml)) }}
{{- end }}

{{/* Takes a list: the context, the component, and the chart's own labels and annotations. */}}
{{- define "conclave.podMetadata" -}}
{{- $values := (first .).Values -}}
{{- $component := get $values (index . 1) | default dict -}}
{{- $selector := include "conclave.selector" (slice . 0 2) | fromYaml -}}
labels: {{ include "conclave.texts" (list $values.commonLabels $values.podLabels $component.podLabels (index . 2) $selector) }}
annotations: {{ include "conclave.texts" (list $values.podAnnotations $component.podAnnotations (index . 3)) }}
{{- end }}

{{/* For the pods beside the servers. Takes a list: the context, and the component's values. */}}
{{- define "conclave.resources" -}}
{{- $resources := dict "requests" (dict "cpu" "10m" "memory" "32Mi") }}
{{- range $bound, $ofServers := pick ((first .).Values.resources | default dict) "requests" "limits" }}
{{- range $kind, $amount := dict "cpu" "500m" "memory" "256Mi" "ephemeral-storage" "128Mi" }}
{{- if get ($ofServers | default dict) $kind }}
{{- $_ := merge $resources (dict $bound (dict $kind $amount)) }}
{{- end }}
{{- end }}
{{- end }}
{{- (last .).resources | default $resources | toJson }}
{{- end }}

{{/* Takes a list: the context, the component, and the suffix of the name. */}}
{{- define "conclave.metadata" -}}
{{- $root := first . -}}
name: {{ include "conclave.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{ include "conclave.labels" (initial .) }}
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
nodeSelector: {{ include "conclave.texts" (list .) }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes a list: the owner's affinity, and zones. Any one of its terms admits a machine, so each gets the zones. */}}
{{- define "conclave.affinity" -}}
{{- $affinity := first . | default dict | deepCopy }}
{{- with last . }}
{{- $inZones := dict "key" "topology.kubernetes.io/zone" "operator" "In" "values" . }}
{{- $terms := (($affinity.nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms | default (list dict) }}
{{- range $terms }}
{{- $_ := set . "matchExpressions" (append (.matchExpressions | default list) $inZones) }}
{{- end }}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) }}
{{- $_ := mergeOverwrite $affinity (dict "nodeAffinity" $required) }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{/* What all containers have. */}}
{{- define "conclave.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "conclave.text" .Values.image.tag | default .Chart.AppVersion) | quote }}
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
