# For clients. Every node that is ready takes reads and writes.
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.metadata" (list . "api" "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ include "conclave.texts" (list .) }}
  {{- end }}
spec:
  {{- range $field, $value := omit .Values.service "annotations" }}
  {{- with $value }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "conclave.selector" (list . "server") | nindent 4 }}
    # The hook takes this off the pods that are to go.
    conclave-takes-clients: "true"
  ports:
    - {name: https, port: {{ include "conclave.ownPort" . }}, targetPort: https}
    {{- if (.Values.tls).existingSecret }}
    - {name: https-clients, port: {{ include "conclave.clientPort" . }}, targetPort: https-clients}
    {{- end }}
---
# The nodes' names for each other, which they need in order to become ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.metadata" (list . "internal" "-internal") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "conclave.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: https, port: 8200, targetPort: https}
    - {name: cluster, port: 8201, targetPort: cluster}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "conclave.metadata" (list . "server" "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "conclave.selector" (list . "server") | nindent 6 }}
  # Egress stays open: the nodes call databases, identity providers and a KMS that the chart does not know.
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8201}]
      from:
        - podSelector:
            matchLabels:
              {{- include "conclave.selector" (list . "server") | nindent 14 }}
    - ports: [{port: 8200}{{ if (.Values.tls).existingSecret }}, {port: 8443}{{ end }}]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: {{ omit (include "conclave.selector" (list $ "any") | fromYaml) "app.kubernetes.io/component" | toJson }}
        {{- range . }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
{{- end }}
