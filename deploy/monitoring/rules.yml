# Alerts for Conclave, for Prometheus 2.42 and later. What to do about each: node/docs/operating/monitoring.md.
#
# The name of each scrape job must contain "conclave", and each cluster needs a job of its own: see the example prometheus.yml in this
# folder. The thresholds and "for" are defaults that suit most clusters: change them here.
groups:
  - name: conclave
    rules:
      - alert: ConclaveDown
        expr: sum by (job) (up{job=~".*conclave.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no node responds"
          description: "No node gives Prometheus its metrics: all nodes are down, the network to them is, or Prometheus' token has expired."

      - alert: ConclaveNoMajority
        expr: max by (job) (conclave_majority) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the majority is lost"
          description: "No leader has the support of a majority. Reads and writes are refused until enough nodes are back."

      - alert: ConclaveCutOff
        expr: conclave_majority == 0 and on (job) max by (job) (conclave_majority) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is cut off from the leader"
          description: "The cluster goes on without this node, which gets no new writes and serves stale reads at most."

      - alert: ConclaveMemberDown
        expr: max by (job, member) (conclave_member_reachable) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} is down"
          description: "No other member hears {{ $labels.member }}. The cluster keeps serving while a majority is up."

      - alert: ConclaveDiskSlow
        expr: max by (job, member) (conclave_member_sync_seconds) >= 0.25 < 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the disk of {{ $labels.member }} is slow"
          description: "Its syncs take a quarter of a second or more. Each write waits for the disks of a majority."

      - alert: ConclaveDiskHangs
        expr: max by (job, member) (conclave_member_sync_seconds) >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the disk of {{ $labels.member }} hangs"
          description: "The node stores nothing, so it does not count for the majority."

      - alert: ConclaveLongLink
        expr: conclave_member_round_trip_seconds >= 0.05 unless conclave_member_remote == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the link from {{ $labels.instance }} to {{ $labels.member }} is long"
          description: "Its round trips take 50 ms or more. Requests wait for them."

      - alert: ConclaveMemberLags
        expr: max by (job, member) (conclave_member_lag_seconds and conclave_member_reachable == 1) >= 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} is {{ $value | humanizeDuration }} behind"
          description: "Reads at this node wait. If its whole site lags, a promotion of that site would lose as much."

      - alert: ConclaveForeignPeer
        expr: conclave_foreign_peers > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lists a node of another cluster"
          description: "Clients that use both addresses see two sets of secrets. The node's log names the other one."

      - alert: ConclaveSealed
        expr: conclave_sealed == 1 and conclave_initialized == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is sealed"
          description: "Peers unseal a restarted node within seconds. This node is still sealed."

      - alert: ConclaveSealFails
        expr: conclave_seal_working == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The seal {{ $labels.seal }} does not work at {{ $labels.instance }}"
          description: "It would not unseal this node after a restart. 'conclave operator seals list' says why."

      - alert: ConclaveSealTokenEnds
        expr: conclave_seal_token_left_seconds < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The token of the seal {{ $labels.seal }} at {{ $labels.instance }} may expire within 14 days"
          description: "Once it has expired, that seal unseals no node."

      - alert: ConclaveNoColdStart
        expr: max by (job) (conclave_cold_start_ready) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no seal works at any node"
          description: "If all nodes stop now, the cluster stays sealed until a seal works or recovery keys are given."

      - alert: ConclaveAuditBlocked
        expr: conclave_not_serving{reason="audit_blocked"} == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the audit log is blocked"
          description: "No required audit device of this node accepts records, so the node refuses all requests."

      - alert: ConclaveNotServing
        expr: conclave_not_serving{reason!~"no_majority|audit_blocked"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not serve: {{ $labels.reason }}"
          description: "The node is up and unsealed, but cannot answer requests. sys/health returns the reason."

      - alert: ConclaveDiskNearlyFull
        expr: >-
          conclave_disk_free_bytes / conclave_disk_size_bytes < 0.1
          or label_replace(conclave_disk_free_inodes / conclave_disk_size_inodes < 0.1, "unit", "inodes", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk is free{{ if $labels.unit }} (inodes){{ end }}"
          description: "The cluster refuses writes before its disks are full. conclave doctor names what grows."

      - alert: ConclaveDiskFillsUp
        expr: >-
          predict_linear(conclave_disk_free_bytes[1d], 7 * 86400) < 0
          or label_replace(predict_linear(conclave_disk_free_inodes[1d], 7 * 86400) < 0, "unit", "inodes", "", "")
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: at this rate the disk is full within a week{{ if $labels.unit }} (inodes){{ end }}"
          description: "conclave doctor names what grows."

      - alert: ConclaveWritesRefused
        expr: max by (job, code) (conclave_warning{code="no-space"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: writes are refused for lack of disk space"
          description: "Reads, logins and deletions go on. conclave doctor names what grows."

      - alert: ConclaveDataAtRisk
        expr: max by (job, code) (conclave_warning{code=~"audit-dropped|diverged|files-deleted|node-copy|clock-jump|lost-writes"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a node's data is at risk ({{ $labels.code }})"
          description: "conclave doctor says what has happened, and what to do."

      - alert: ConclaveClientFloods
        expr: max by (job, code) (conclave_warning{code=~"connections|login-flood"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a client floods a node ({{ $labels.code }})"
          description: "conclave doctor names its address."

      - alert: ConclaveAuditDiskNearlyFull
        expr: >-
          conclave_audit_disk_free_bytes / conclave_audit_disk_size_bytes < 0.1
          or label_replace(conclave_audit_disk_free_inodes / conclave_audit_disk_size_inodes < 0.1, "unit", "inodes", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk of audit device {{ $labels.device }} is free{{ if $labels.unit }} (inodes){{ end }}"
          description: "A node that cannot write its audit log refuses all requests."

      - alert: ConclaveNoAuditDevice
        expr: min by (job) (conclave_audit_devices) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: requests are not audited"
          description: "A node has no audit device. A restore into a new cluster does not bring them back."

      - alert: ConclaveCertificateExpires
        expr: |
          conclave_certificate_expiry_timestamp_seconds{certificate!="authority"} - time() < 7 * 86400
            or conclave_certificate_expiry_timestamp_seconds{certificate="authority"} - time() < 90 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.certificate }} certificate expires in {{ $value | humanizeDuration }}"
          description: "The cluster renews its own certificates ten days before they expire. This one was not renewed."

      - alert: ConclaveNoBackup
        expr: min by (job) (conclave_backup_age_seconds) > 36 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the last successful backup is {{ $value | humanizeDuration }} old"
          description: "No scheduled backup has succeeded since then."

      - alert: ConclaveNoBackupSchedule
        expr: max by (job) (conclave_backup_schedules) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no backups are scheduled"
          description: "The cluster has no backup schedule. A restore into a new cluster does not bring them back."

      - alert: ConclaveHeld
        expr: max by (job) (conclave_held) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster is held"
          description: "After a restore or an import, revocations, rotations and backups wait. `conclave operator activate -dry-run` shows which."

      - alert: ConclaveClocksApart
        expr: abs(conclave_clock_ahead_seconds) > 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the clock is off by {{ $value | humanizeDuration }}"
          description: "This node's clock differs from those of most members."

      - alert: ConclaveLoginsFail
        expr: sum by (job, method) (increase(conclave_logins_failed_total[5m])) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize }} logins by {{ $labels.method }} failed in 5 minutes"
          description: "Possible causes: somebody is guessing passwords, or a program uses an old one."

      - alert: ConclaveUnusualRequests
        expr: sum by (job, rule) (increase(conclave_alerts_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: unusual requests ({{ $labels.rule }})"
          description: "Conclave has raised an alert about a client. `conclave audit alerts` names it."

      - alert: ConclaveHeavyCaller
        expr: max by (job, resource) (conclave_heavy_callers) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a client saturates a node ({{ $labels.resource }})"
          description: "It is throttled, and others are served first. `conclave doctor` names it."

      - alert: ConclaveErrors
        expr: |
          sum by (job) (rate(conclave_requests_total{status="5xx", operation!="status"}[5m]))
            / sum by (job) (rate(conclave_requests_total{operation!="status"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the requests fail"
          description: "Nodes respond with a status of 500 or higher."

      - alert: ConclaveLeasesIrrevocable
        expr: max by (job) (conclave_leases_irrevocable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: leases that cannot be revoked: {{ $value }}"
          description: "They have expired or were revoked, but their secrets still work: a database does not drop its users. `conclave lease failing` names them."

      - alert: ConclaveRotationsFail
        expr: max by (job) (conclave_rotations_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: rotations that keep failing: {{ $value }}"
          description: "The old values stay in use until the database or the webhook accepts new ones. `conclave lease failing` names them."

      - alert: ConclavePasswordsFail
        expr: max by (job) (conclave_passwords_failing) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: passwords of static roles that the database refuses: {{ $value }}"
          description: "Callers get a password that does not work: somebody else has changed it. `conclave lease failing` names the roles."

      - alert: ConclaveIssuerEnds
        expr: min by (job, path) (conclave_pki_failure_timestamp_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.path }} issues no certificates from {{ $value | humanizeTimestamp }}"
          description: "Its issuer expires, and nothing renews it in time. `conclave doctor` says why, and has the command for a new one."

      - alert: ConclaveLate
        expr: max by (job) (conclave_due_late_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader is {{ $value | humanizeDuration }} late"
          description: "Expired leases are not revoked on time, and passwords are not rotated on time."
