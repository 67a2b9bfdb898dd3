{{- $monitoring := .Values.monitoring -}}
{{- $metadata := include "conclave.metadata" (list . "monitoring" "") | fromYaml -}}
{{- $_ := mergeOverwrite $metadata.labels (include "conclave.texts" (list $monitoring.labels) | fromJson) -}}
{{- /* The rules want a job for each cluster, with "conclave" in its name. */ -}}
{{- $job := list "conclave" .Release.Namespace .Release.Name .Values.nameOverride | compact | join "/" -}}
{{- if and $monitoring.enabled (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- .Files.Get "files/rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- if or $monitoring.tokenSecret $monitoring.unauthenticatedMetrics }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  # This Service also has the nodes that are not ready.
  selector:
    matchLabels:
      {{- include "conclave.selector" (list . "internal") | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      path: /v1/sys/metrics
      params: {format: [prometheus]}
      interval: 15s
      tlsConfig:
        serverName: {{ include "conclave.host" . }}
        ca: {configMap: {name: {{ include "conclave.name" . }}-cluster, key: ca.crt}}
      {{- with $monitoring.tokenSecret }}
      authorization: {credentials: {name: {{ . | quote }}, key: token}}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job | quote }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
