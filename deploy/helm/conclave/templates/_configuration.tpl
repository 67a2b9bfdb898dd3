{{/* The servers restart when this changes. */}}
{{- define "conclave.serverConfig" -}}
ui        = true
log_level = {{ .Values.logLevel | quote }}

# Without files, the cluster issues the certificate. [::] takes IPv4 too, also on a machine without IPv6.
listener "tcp" {
  address         = "[::]:8200"
  cluster_address = "[::]:8201"
  {{- if .Values.monitoring.unauthenticatedMetrics }}
  telemetry {
    unauthenticated_metrics_access = true
  }
  {{- end }}
}
{{- if (.Values.tls).existingSecret }}

# On a port of its own, this certificate needs no names of pods, and its end does not part the nodes.
listener "tcp" {
  address       = "[::]:8443"
  tls_cert_file = "/conclave/certificate/tls.crt"
  tls_key_file  = "/conclave/certificate/tls.key"
}
{{- end }}
{{- if .Values.audit.enabled }}

audit "file" "file" {
  options {
    file_path        = "/conclave/data/audit/audit.log"
    rotate_bytes     = 100000000
    rotate_max_files = 9
  }
}
{{- end }}
{{ .Values.seal.kms }}
{{ .Values.extraConfig }}
{{- end }}

{{/* Only a new node needs this, so a change restarts nothing: the others admit it by the pattern. */}}
{{- define "conclave.formationConfig" -}}
{{- $name := include "conclave.name" . -}}
{{- $domain := include "conclave.domain" . -}}
storage "raft" {
  path = "/conclave/data/node"
  {{- range until (int .Values.replicas) }}
  retry_join {
    leader_api_addr = "https://{{ $name }}-{{ . }}.{{ $domain }}:8200"
  }
  {{- end }}
  {{- /* After the loss of the first site, these are the only members that an empty pod can find. */}}
  {{- range until (int (.Values.nonVoters).replicas) }}
  retry_join {
    leader_api_addr = "https://{{ $name }}-non-voter-{{ . }}.{{ $domain }}:8200"
  }
  {{- end }}
}

founding {
  kubernetes_config_map = "{{ $name }}-cluster"
  admit_api_addrs       = ["https://{{ $name }}-*.{{ $domain }}:8200", "https://{{ $name }}-non-voter-*.{{ $domain }}:8200"]
}

initialize "chart" {
  {{- $own := (include "conclave.firstRequests" . | fromYaml).requests }}
  {{- /* The server remembers by name what is done. So a name must stay when another request is put before it. */}}
  {{- $seen := dict }}
  {{- range $request := concat $own (.Values.initialize | default list) }}
  {{- $hash := list $request.operation $request.path | toJson | sha256sum | trunc 8 }}
  {{- $_ := set $seen $hash (add1 (get $seen $hash | default 0)) }}
  request "request_{{ $hash }}_{{ get $seen $hash }}" {
    operation = {{ $request.operation | default "update" | quote }}
    path      = {{ toRawJson $request.path }}
    {{- with $request.data }}
    data      = {{ include "conclave.hcl" . }}
    {{- end }}
  }
  {{- end }}
}
{{- end }}

{{/* A value in HCL, on one line. */}}
{{- define "conclave.hcl" -}}
{{- if kindIs "map" . -}}
{ {{ range $key, $value := . }}{{ toRawJson $key }} = {{ include "conclave.hcl" $value }}, {{ end }}}
{{- else if kindIs "slice" . -}}
[{{ range . }}{{ include "conclave.hcl" . }}, {{ end }}]
{{- else -}}
{{ toRawJson . }}
{{- end -}}
{{- end }}

{{- define "conclave.firstRequests" -}}
requests:
  - path: sys/auth/kubernetes
    data: {type: kubernetes}
  - path: auth/kubernetes/config
    data: {kubernetes_host: "https://kubernetes.default.svc"}
  - path: sys/policies/acl/admin
    data:
      policy: |
        path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }
  - path: sys/policies/acl/scale-down
    data:
      policy: |
        path "sys/storage/raft/remove-peer"   { capabilities = ["update", "sudo"] }
        path "sys/storage/raft/configuration" { capabilities = ["read", "sudo"] }
  # It reads nothing until its owner says what. The role is there from the start, so that the option can be switched on later.
  - path: sys/policies/acl/sync
    data:
      policy: |
        path "sys/events/subscribe/*" { capabilities = ["read"] }
  {{- range $role, $account := dict "admin" "admin" "scale-down" "hook" "sync" "sync" }}
  - path: auth/kubernetes/role/{{ $role }}
    data:
      bound_service_account_names: {{ include "conclave.name" $ }}-{{ $account }}
      bound_service_account_namespaces: {{ $.Release.Namespace | quote }}
      audience: conclave
      token_policies: {{ $role }}
      token_ttl: {{ eq $role "scale-down" | ternary "10m" "1h" }}
  {{- end }}
  - path: sys/mounts/secret
    data: {type: kv, options: {version: "2"}}
{{- end }}
