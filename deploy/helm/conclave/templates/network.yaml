# For clients. Every node that is ready takes reads and writes.
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.metadata" (list . "api" "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "conclave.selector" (list . "server") | nindent 4 }}
    # The hook takes this off the pods that are to go.
    conclave-takes-clients: "true"
  ports:
    - {name: https, port: 8200, targetPort: https}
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
    - ports: [{port: 8200}]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: conclave, app.kubernetes.io/instance: {{ $.Release.Name | quote }}}
        {{- range . }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
{{- end }}
