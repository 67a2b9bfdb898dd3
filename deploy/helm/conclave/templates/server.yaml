{{- $name := include "conclave.name" . -}}
{{- $domain := include "conclave.domain" . -}}
{{- $host := include "conclave.host" . -}}
{{- $sealSecret := include "conclave.sealSecret" . -}}
{{- $backup := .Values.backup -}}
{{- $certificate := (.Values.tls).existingSecret -}}
{{- $nonVoters := int (.Values.nonVoters).replicas -}}
{{- $sets := list (dict "suffix" "" "replicas" .Values.replicas "zones" .Values.zones "labels" dict) -}}
{{- if $nonVoters }}
{{- if gt (len $name) 42 }}
{{- fail (printf "nonVoters needs a name of at most 42 characters, and %s has %d" $name (len $name)) }}
{{- end }}
{{- $sets = append $sets (dict "suffix" "-non-voter" "replicas" $nonVoters "zones" .Values.nonVoters.zones "labels" (dict "conclave-non-voter" "true")) }}
{{- end }}
{{- include "conclave.refuseNewName" . }}
{{- if and $backup.existingClaim $backup.s3.bucket }}
{{- fail "set only one of backup.existingClaim and backup.s3.bucket" }}
{{- end }}
{{- if and $backup.s3.bucket (not $backup.s3.region) }}
{{- fail "backup.s3.bucket needs backup.s3.region" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "conclave.metadata" (list . "server" "-config") | nindent 2 }}
data:
  server.hcl: |
    {{- include "conclave.serverConfig" . | trim | nindent 4 }}
  formation.hcl: |
    {{- include "conclave.formationConfig" . | nindent 4 }}
{{- range $set := $sets }}
{{- with $ }}
{{- $setName := print $name $set.suffix }}
{{- $zones := $set.zones | default list | toStrings }}
{{- $isSpread := gt (len $zones) 1 }}
{{- if and $isSpread (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "a list of several zones needs Kubernetes 1.35, which tells a pod its zone. Name one zone, or none: the pods then spread over all" }}
{{- end }}
{{- range ((lookup "apps/v1" "StatefulSet" .Release.Namespace $setName).spec).volumeClaimTemplates }}
{{- $size := .spec.resources.requests.storage }}
{{- if and (eq .metadata.name "data") (ne (include "conclave.bytes" $size) (include "conclave.bytes" $.Values.storage.size)) }}
{{- fail (printf "storage.size is %s, and Kubernetes lets no upgrade change that. Enlarge the claims data-%s-*, run `kubectl -n %s delete statefulset %s --cascade=orphan`, which leaves the pods running, and upgrade again with the same replicas" $size $setName $.Release.Namespace $setName) }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "conclave.metadata" (list . "server" $set.suffix) | nindent 2 }}
spec:
  replicas: {{ $set.replicas }}
  serviceName: {{ $name }}-internal
  # Founding needs all pods, and after a full stop none is ready without the others.
  podManagementPolicy: Parallel
  # A restarted node has caught up before the next one goes.
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "conclave.selector" (list . "server") | nindent 6 }}
      {{- with $set.labels }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  template:
    metadata:
      {{- $checksum := dict "checksum/config" (include "conclave.serverConfig" . | sha256sum) }}
      {{- include "conclave.podMetadata" (list . "server" (merge (dict "conclave-takes-clients" "true") $set.labels) $checksum) | nindent 6 }}
    spec:
      {{- include "conclave.unprivilegedPod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- if or .Values.affinity $zones }}
      affinity: {{ include "conclave.affinity" (list .Values.affinity $zones) }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- else }}
      # Unlike anti-affinity, this also fits a Kubernetes with fewer machines than pods.
      topologySpreadConstraints:
        {{- range $key, $otherwise := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" ($isSpread | ternary "DoNotSchedule" "ScheduleAnyway") }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $otherwise }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "conclave.selector" (list $ "server") | nindent 14 }}
            matchExpressions: [{key: conclave-non-voter, operator: {{ empty $set.suffix | ternary "DoesNotExist" "Exists" }}}]
        {{- end }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
        - name: conclave
          {{- include "conclave.container" . | nindent 10 }}
          args: [conclave, server, -config=/conclave/config]
          env:
            - name: CONCLAVE_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: CONCLAVE_API_ADDR, value: "https://$(CONCLAVE_NODE_NAME).{{ $domain }}:8200"}
            - {name: CONCLAVE_CLUSTER_ADDR, value: "$(CONCLAVE_NODE_NAME).{{ $domain }}:8201"}
            {{- if $isSpread }}
            - name: CONCLAVE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- else if $zones }}
            - {name: CONCLAVE_ZONE, value: {{ first $zones | quote }}}
            {{- end }}
            {{- if $set.suffix }}
            - {name: CONCLAVE_NON_VOTER, value: "true"}
            {{- end }}
            {{- $names := list $name (printf "%s.%s" $name .Release.Namespace) $host (printf "%s.%s" $host .Values.clusterDomain) "localhost" "127.0.0.1" }}
            {{- if (.Values.ingress).enabled }}
            {{- $names = concat $names (.Values.ingress.hosts | default list) }}
            {{- end }}
            - {name: CONCLAVE_TLS_NAMES, value: {{ concat $names (.Values.tlsNames | default list) | join "," | quote }}}
            {{- with .Values.trustedProxies }}
            - {name: CONCLAVE_TRUSTED_PROXIES, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: CONCLAVE_AUDIT_DIR, value: /conclave/data/audit}
            {{- if $sealSecret }}
            - {name: CONCLAVE_SEAL_KEY_FILE, value: /conclave/seal/key}
            {{- end }}
            {{- if $backup.enabled }}
            - {name: CONCLAVE_BACKUP_INTERVAL, value: {{ $backup.interval | quote }}}
            - {name: CONCLAVE_BACKUP_RETAIN, value: {{ $backup.retain | quote }}}
            {{- if $backup.s3.bucket }}
            - {name: CONCLAVE_BACKUP_STORAGE_TYPE, value: aws-s3}
            - {name: CONCLAVE_BACKUP_AWS_S3_BUCKET, value: {{ include "conclave.text" $backup.s3.bucket | quote }}}
            - {name: CONCLAVE_BACKUP_AWS_S3_REGION, value: {{ $backup.s3.region | quote }}}
            {{- with $backup.s3.prefix }}
            - {name: CONCLAVE_BACKUP_PATH_PREFIX, value: {{ include "conclave.text" . | quote }}}
            {{- end }}
            {{- with $backup.s3.endpoint }}
            - {name: CONCLAVE_BACKUP_AWS_S3_ENDPOINT, value: {{ . | quote }}}
            - {name: CONCLAVE_BACKUP_AWS_S3_FORCE_PATH_STYLE, value: "true"}
            {{- end }}
            {{- else }}
            - {name: CONCLAVE_BACKUP_STORAGE_TYPE, value: local}
            - {name: CONCLAVE_BACKUP_PATH_PREFIX, value: {{ $backup.existingClaim | empty | ternary "/conclave/data/backups" "/conclave/backups" }}}
            {{- end }}
            {{- end }}
            # For commands by `kubectl exec`.
            - {name: CONCLAVE_CACERT, value: /conclave/data/node/tls/ca.pem}
            - {name: HOME, value: /tmp}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: https, containerPort: 8200}
            - {name: cluster, containerPort: 8201}
            {{- if $certificate }}
            - {name: https-clients, containerPort: 8443}
            {{- end }}
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: "/v1/sys/health?standbyok=true"}
            periodSeconds: 2
            timeoutSeconds: 3
          {{- /* A restart gives a node neither a majority nor its seal, so every answer counts as alive. */}}
          {{- $alive := "/v1/sys/health?standbyok=true&sealedcode=200&uninitcode=200&haunhealthycode=200&removedcode=200" }}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: {{ $alive | quote }}}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 900
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: {{ $alive | quote }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # The node serves until no machine sends it new connections.
            preStop: {exec: {command: [sleep, "3"]}}
          resources: {{ .Values.resources | default dict | toJson }}
          volumeMounts:
            - {name: data, mountPath: /conclave/data}
            - {name: config, mountPath: /conclave/config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $sealSecret }}
            - {name: seal, mountPath: /conclave/seal, readOnly: true}
            {{- end }}
            {{- if $certificate }}
            - {name: certificate, mountPath: /conclave/certificate, readOnly: true}
            {{- end }}
            {{- if $backup.existingClaim }}
            - {name: backups, mountPath: /conclave/backups}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-config}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        {{- if $sealSecret }}
        - name: seal
          secret: {secretName: {{ $sealSecret | quote }}, defaultMode: 288}  # 0440
        {{- end }}
        {{- with $certificate }}
        - name: certificate
          secret: {secretName: {{ . | quote }}, defaultMode: 288}
        {{- end }}
        {{- with $backup.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ . | quote }}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
{{- end }}
{{- end }}
{{- if gt (add .Values.replicas $nonVoters) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "conclave.metadata" (list . "server" "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "conclave.selector" (list . "server") | nindent 6 }}
{{- end }}
