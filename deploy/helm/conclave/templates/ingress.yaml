{{- if (.Values.ingress).enabled -}}
{{- $ingress := .Values.ingress -}}
{{- if not $ingress.hosts }}
{{- fail "ingress.enabled needs at least one name in ingress.hosts" }}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "conclave.metadata" (list . "api" "") | nindent 2 }}
  annotations: {{ include "conclave.texts" (list (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") $ingress.annotations) }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  # Also without a Secret: tokens must not travel in clear.
  tls:
    - hosts: {{ toJson $ingress.hosts }}
      {{- with $ingress.tlsSecret }}
      secretName: {{ . | quote }}
      {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "conclave.name" $ }}
                port: {number: {{ include "conclave.clientPort" $ }}}
    {{- end }}
{{- end }}
