{{- /*
The seal key is drawn in the cluster, not in a template: `helm template` and Argo CD cannot look up an earlier key, and would draw a new
one each time. It also stays out of Helm's record of the release.
*/ -}}
{{- define "conclave.hookMetadata" -}}
{{ include "conclave.metadata" (list (first .) "hook" "-hook") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}
{{- $name := include "conclave.name" . -}}
{{- $nonVoters := int (.Values.nonVoters).replicas -}}
{{- $drawn := .Values.seal.existingSecret | empty | ternary (include "conclave.sealSecret" .) "" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.hookMetadata" (list . 0) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "conclave.hookMetadata" (list . 0) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}, {{ $name }}-non-voter]}
  {{- range untilStep (int .Values.replicas) 7 1 }}
  - {apiGroups: [""], resources: [pods], verbs: [get, patch], resourceNames: [{{ $name }}-{{ . }}]}
  {{- end }}
  {{- range untilStep $nonVoters 7 1 }}
  - {apiGroups: [""], resources: [pods], verbs: [get, patch], resourceNames: [{{ $name }}-non-voter-{{ . }}]}
  {{- end }}
  {{- if $drawn }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ $drawn }}]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [{{ $name }}-cluster]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "conclave.hookMetadata" (list . 0) | nindent 2 }}
{{ include "conclave.binding" (list . "Role" (print $name "-hook") "-hook") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "conclave.hookMetadata" (list . 1) | nindent 2 }}
spec:
  backoffLimit: 1
  # Where the manifests are applied without Helm, a finished Job would be in the way of the next.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      {{- include "conclave.podMetadata" (list . "hook" dict dict) | nindent 6 }}
    spec:
      {{- include "conclave.unprivilegedPod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-hook
      restartPolicy: Never
      containers:
        - name: hook
          {{- include "conclave.container" . | nindent 10 }}
          args:
            - sh
            - -c
            {{- /* In arguments, Kubernetes reads $$ as $, and $(X) as a variable. */}}
            - |
              {{- .Files.Get "files/hook.sh" | replace "$" "$$" | trim | nindent 14 }}
          env:
            - {name: NAME, value: {{ $name }}}
            - {name: DOMAIN, value: {{ include "conclave.domain" . }}}
            - {name: REPLICAS, value: {{ .Values.replicas | quote }}}
            - {name: NON_VOTERS, value: {{ $nonVoters | quote }}}
            - {name: SEAL_SECRET, value: {{ $drawn | quote }}}
          resources: {{ include "conclave.resources" (list . .Values.hook) }}
          volumeMounts:
            - {name: ca, mountPath: /conclave/ca, readOnly: true}
            - {name: login, mountPath: /conclave/login, readOnly: true}
      volumes:
        - name: ca
          configMap: {name: {{ $name }}-cluster, optional: true}
        - {{ include "conclave.loginVolume" . | indent 10 | trim }}
