# Alerts for Conclave, for Prometheus 2.42 and later.
#
# The name of each scrape job must contain "conclave", and each cluster needs a job of its own: see the example prometheus.yml in this
# folder. The thresholds and "for" are defaults that suit most clusters: change them here.
#
# The annotation "runbook" says what to do, in Markdown, with links that start at node/docs. After a change, run
# node/tests/manual/reference.py --write, which updates the manual, rules_test.yml and the chart's copy of this file.
groups:
  - name: conclave
    rules:
      - alert: ConclaveDown
        # Pods that are gone leave no series at all.
        expr: >-
          sum by (job) (up{job=~".*conclave.*"}) == 0
          or (count by (job) (present_over_time(up{job=~".*conclave.*"}[1d])) unless count by (job) (up))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no node responds"
          description: "No node gives Prometheus its metrics: all nodes are down, the network to them is, or Prometheus' token has expired."
          runbook: |-
            Prometheus gets metrics from no node. If its page of targets shows `403 Forbidden`, the cluster is up and Prometheus' token has expired
            or was revoked: see [Metrics](operating/monitoring.md#metrics). Otherwise look at the machines and the network first, then at the
            servers' logs. When the nodes are up again, `conclave operator unseal` at one of them; the others follow.

      - alert: ConclaveNoMajority
        expr: max by (job) (conclave_majority) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the majority is lost"
          description: "No leader has the support of a majority. Reads and writes are refused until enough nodes are back."
          runbook: |-
            Start the nodes that are missing: `conclave members`, at a node that still runs, names them. No acknowledged write is lost.
            If most nodes are lost permanently, see
            [Quorum is permanently lost](operating/disaster-recovery.md#quorum-is-permanently-lost).

      - alert: ConclaveCutOff
        expr: conclave_majority == 0 and on (job) max by (job) (conclave_majority) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is cut off from the leader"
          description: "The cluster goes on without this node, which gets no new writes and serves stale reads at most."
          runbook: |-
            The node runs, and reaches no leader, though the cluster has one. Check the network to the voters' cluster ports. If an entire
            [second site](operating/regions.md) raises this alert, its promotion would lose all that was written since.

      - alert: ConclaveMemberDown
        expr: max by (job, member) (conclave_member_reachable) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} is down"
          description: "No other member hears {{ $labels.member }}. The cluster keeps serving while a majority is up."
          runbook: |-
            Start the node again. If its disk is gone, `conclave join-token --replace NAME` lets an empty node take its place. Do not wait for the
            next one to fail: of three nodes, two must be up.

      - alert: ConclaveDiskSlow
        expr: max by (job, member) (conclave_member_sync_seconds) >= 0.25 < 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the disk of {{ $labels.member }} is slow"
          description: "Its syncs take a quarter of a second or more. Each write waits for the disks of a majority."
          runbook: |-
            Give the node's data directory a faster or dedicated volume. On a cloud volume, look for exhausted IOPS credits.

      - alert: ConclaveDiskHangs
        expr: max by (job, member) (conclave_member_sync_seconds) >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the disk of {{ $labels.member }} hangs"
          description: "The node stores nothing, so it does not count for the majority."
          runbook: |-
            Treat the node as down. Look at the kernel's log and the state of the volume. If it does not recover, stop the node and
            [replace it](operating/adding-nodes.md#replace-a-node-whose-disk-is-gone).

      - alert: ConclaveLongLink
        expr: conclave_member_round_trip_seconds >= 0.05 unless conclave_member_remote == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the link from {{ $labels.instance }} to {{ $labels.member }} is long"
          description: "Its round trips take 50 ms or more. Requests wait for them."
          runbook: |-
            Check the network between the two nodes, and that neither lacks processor time. If the distance is intended, give the nodes
            [zones](operating/regions.md).

      - alert: ConclaveMemberLags
        expr: max by (job, member) (conclave_member_lag_seconds and conclave_member_reachable == 1) >= 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} is {{ $value | humanizeDuration }} behind"
          description: "Reads at this node wait. If its whole site lags, a promotion of that site would lose as much."
          runbook: |-
            The node answers, but does not keep up with the log. That is normal while a new node receives a large state. Otherwise check its disk,
            and the bandwidth from the leader. A node that does not respond raises `ConclaveMemberDown` or `ConclaveCutOff` instead.

      - alert: ConclaveForeignPeer
        expr: conclave_foreign_peers > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lists a node of another cluster"
          description: "Clients that use both addresses see two sets of secrets. The node's log names the other one."
          runbook: |-
            An address in this node's `retry_join` answers for another cluster; the node's log names it. The two never exchange data. Take that
            node out of your load balancer. Then correct the list, or save what you need from that node, stop it and empty its data directory: it
            [joins](operating/adding-nodes.md#automatic-bootstrap) the listed cluster.

      - alert: ConclaveSealed
        expr: conclave_sealed == 1 and conclave_initialized == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is sealed"
          description: "Peers unseal a restarted node within seconds. This node is still sealed."
          runbook: |-
            Run `conclave operator unseal` at that node. Usually the other nodes [unseal](operating/unsealing.md) a restarted node. So this alert
            means that all nodes were restarted, or this one has moved or was sealed by an operator, or `peer_unseal` is off. If it waits for a KMS,
            `conclave status` says why.

      - alert: ConclaveSealFails
        expr: conclave_seal_working == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The seal {{ $labels.seal }} does not work at {{ $labels.instance }}"
          description: "It would not unseal this node after a restart. 'conclave operator seals list' says why."
          runbook: |-
            `conclave operator seals list` says why the [seal](operating/unsealing.md#auto-unseal) fails. Usually a token has expired, or a KMS key
            or permission was removed. The node serves meanwhile.

      - alert: ConclaveSealTokenEnds
        expr: conclave_seal_token_left_seconds < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The token of the seal {{ $labels.seal }} at {{ $labels.instance }} may expire within 14 days"
          description: "Once it has expired, that seal unseals no node."
          runbook: |-
            Give the [transit seal](operating/kms.md#transit) an orphan token with a period and no explicit maximum. A `token_file` needs no
            restart.

      - alert: ConclaveNoColdStart
        expr: max by (job) (conclave_cold_start_ready) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no seal works at any node"
          description: "If all nodes stop now, the cluster stays sealed until a seal works or recovery keys are given."
          runbook: |-
            Do not stop all nodes at once. Repair a seal, or [add another](operating/unsealing.md#add-or-remove-a-seal) while the cluster still
            runs, and make sure that you have recovery keys.

      - alert: ConclaveAuditBlocked
        expr: conclave_not_serving{reason="audit_blocked"} == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the audit log is blocked"
          description: "No required audit device of this node accepts records, so the node refuses all requests."
          runbook: |-
            The node's log names the device and its error: a full disk, or a collector that is down. The node serves again two seconds after the
            device recovers. If the device is gone permanently, run `conclave audit disable NAME` at a node that serves. If none does, first
            restart one with `--audit-file=audit.log`.

      - alert: ConclaveNotServing
        expr: conclave_not_serving{reason!~"no_majority|audit_blocked"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not serve: {{ $labels.reason }}"
          description: "The node is up and unsealed, but cannot answer requests. sys/health returns the reason."
          runbook: |-
            `sys/health` of the node gives the reason:

            - `disk_full`: [free some space](operating/maintenance.md#disk-space).
            - `no_leader`: the node's log says why it does not reach the others. Often a firewall lets packets through in one direction only.
            - `restoring`: if that does not end, run `conclave operator snapshot restore` again.

      - alert: ConclaveDiskNearlyFull
        expr: >-
          conclave_disk_free_bytes / conclave_disk_size_bytes < 0.1
          or label_replace(conclave_disk_free_inodes / conclave_disk_size_inodes < 0.1, "unit", "inodes", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk is free{{ if $labels.unit }} (inodes){{ end }}"
          description: "The cluster refuses writes before its disks are full. conclave doctor names what grows."
          runbook: |-
            [Free some space](operating/maintenance.md#disk-space) or enlarge the disk. Audit logs can be rotated and moved away. So can
            [data that a node has set aside](operating/disaster-recovery.md#data-that-a-node-has-set-aside), once you no longer need it. With the
            label `unit="inodes"`, the disk has [too many files](operating/maintenance.md#when-the-inodes-run-out).

      - alert: ConclaveDiskFillsUp
        expr: >-
          predict_linear(conclave_disk_free_bytes[1d], 7 * 86400) < 0
          or label_replace(predict_linear(conclave_disk_free_inodes[1d], 7 * 86400) < 0, "unit", "inodes", "", "")
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: at this rate the disk is full within a week{{ if $labels.unit }} (inodes){{ end }}"
          description: "conclave doctor names what grows."
          runbook: |-
            At the rate of the last day, the disk is full within a week. `conclave doctor` names what grows.

      - alert: ConclaveWritesRefused
        expr: max by (job, code) (conclave_warning{code="no-space"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: writes are refused for lack of disk space"
          description: "Reads, logins and deletions go on. conclave doctor names what grows."
          runbook: |-
            The disks are nearly full. `conclave doctor` names what grows, and [Disk space](operating/maintenance.md#disk-space) says what to do.

      - alert: ConclaveDataAtRisk
        expr: max by (job, code) (conclave_warning{code=~"audit-dropped|diverged|files-deleted|node-copy|clock-jump|lost-writes"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a node's data is at risk ({{ $labels.code }})"
          description: "conclave doctor says what has happened, and what to do."
          runbook: |-
            Files of a data directory were deleted, a copy of a node was started, the states of two nodes differ, the
            [clocks have jumped](operating/maintenance.md#clocks), audit files were
            [deleted early](operating/audit-log.md#when-the-disk-is-too-small), or a restore or a promotion has
            [lost writes](operating/disaster-recovery.md#data-that-a-node-has-set-aside). `conclave doctor` has the remedy.

      - alert: ConclaveClientFloods
        expr: max by (job, code) (conclave_warning{code=~"connections|login-flood"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a client floods a node ({{ $labels.code }})"
          description: "conclave doctor names its address."
          runbook: |-
            A client leaks connections, or logs in for each request. `conclave doctor` names its address.

            A node accepts 16,384 connections over all its listeners, or fewer if its hard limit of open files is below 20,480: with 1,024 files,
            it accepts 640. At the limit, each new connection replaces the least used connection of the client address that has the most. If that
            address is actively using its connections, its new connections are refused.

      - alert: ConclaveAuditDiskNearlyFull
        expr: >-
          conclave_audit_disk_free_bytes / conclave_audit_disk_size_bytes < 0.1
          or label_replace(conclave_audit_disk_free_inodes / conclave_audit_disk_size_inodes < 0.1, "unit", "inodes", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk of audit device {{ $labels.device }} is free{{ if $labels.unit }} (inodes){{ end }}"
          description: "A node that cannot write its audit log refuses all requests."
          runbook: |-
            Move old audit files away and [set a rotation](operating/audit-log.md#rotate-the-files), or enlarge the disk of `--audit-dir`. A
            request takes about 3 KB there, a scrape too. When the disks of all nodes are full, every request is refused, `conclave audit disable`
            too: only free space helps.

      - alert: ConclaveNoAuditDevice
        expr: min by (job) (conclave_audit_devices) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: requests are not audited"
          description: "A node cannot open its built-in audit file, and has no other audit device."
          runbook: |-
            Let the server's user write to the node's `audit_dir`, which no other node may use. The node's log names the cause.

      - alert: ConclaveCertificateExpires
        expr: |
          conclave_certificate_expiry_timestamp_seconds{certificate!="authority"} - time() < 7 * 86400
            or conclave_certificate_expiry_timestamp_seconds{certificate="authority"} - time() < 90 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.certificate }} certificate expires in {{ $value | humanizeDuration }}"
          description: "The cluster renews its own certificates ten days before they expire. This one was not renewed."
          runbook: |-
            The label `certificate` says which one expires:

            - `api`: [replace its files](operating/operating.md#renew-the-certificate).
            - `node`: the leader renews these certificates, and must be unsealed for that. The node's log says what went wrong.
            - `authority`: [give clients the renewed CA](operating/maintenance.md#give-clients-the-renewed-ca), and then silence the alert.

      - alert: ConclaveNoBackup
        expr: max by (job, schedule) (conclave_backup_age_seconds) > 1.5 * max by (job, schedule) (conclave_backup_interval_seconds) + 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the last successful backup of {{ $labels.schedule }} is {{ $value | humanizeDuration }} old"
          description: "No scheduled backup has succeeded since then."
          runbook: |-
            The leader's log says why backups fail. Until they work again, make them with `conclave operator snapshot save FILE`.

      - alert: ConclaveNoBackupSchedule
        expr: max by (job) (conclave_backup_schedules) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no backups are scheduled"
          description: "The cluster has no backup schedule. A restore into a new cluster does not bring them back."
          runbook: |-
            [Schedule backups](operating/backups.md). If the cluster was restored from another's backup, its schedules did not come back. If your
            backups are made from outside, remove this rule.

      - alert: ConclaveHeld
        expr: max by (job) (conclave_held) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster is held"
          description: "After a restore or an import, revocations, rotations and backups wait. `conclave operator activate -dry-run` shows which."
          runbook: |-
            The cluster was started from a copy or from older data, has restored another cluster's backup, or imported database roles. It
            [has paused scheduled rotations and lease revocations](operating/backups.md#rehearsing-a-restore). If the other cluster has stopped
            permanently, run `conclave operator activate`. If this one is a rehearsal or a standby, leave it held.

      - alert: ConclaveClocksApart
        expr: abs(conclave_clock_ahead_seconds) > 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the clock is off by {{ $value | humanizeDuration }}"
          description: "This node's clock differs from those of most members."
          runbook: |-
            Synchronise the machine's clock by NTP. The cluster's own time does not follow a single wrong clock, but this node's audit records
            carry its time.

      - alert: ConclaveLoginsFail
        expr: sum by (job, method) (increase(conclave_logins_failed_total[5m])) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize }} logins by {{ $labels.method }} failed in 5 minutes"
          description: "Possible causes: somebody is guessing passwords, or a program uses an old one."
          runbook: |-
            The audit log shows from which addresses. The usual cause is a program with an old password; `sys/quotas/rate-limit` slows down an
            attacker who guesses passwords.

      - alert: ConclaveUnusualRequests
        expr: sum by (job, rule) (increase(conclave_alerts_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: unusual requests ({{ $labels.rule }})"
          description: "Conclave has raised an alert about a client. `conclave audit alerts` names it."
          runbook: |-
            `conclave audit alerts` names the client and gives examples;
            [Alerts about unusual requests](operating/audit-log.md#alerts-about-unusual-requests) says what each rule means and how to silence what
            is usual for you.

      - alert: ConclaveHeavyCaller
        expr: max by (job, resource) (conclave_heavy_callers) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a client saturates a node ({{ $labels.resource }})"
          description: "It is throttled, and others are served first. `conclave doctor` names it."
          runbook: |-
            One client keeps a node saturated, and is [throttled](operating/networking.md#fair-queues). `conclave doctor` names it. Make it send
            fewer requests at once.

      - alert: ConclaveErrors
        expr: |
          sum by (job) (rate(conclave_requests_total{status="5xx", operation!="status"}[5m]))
            / sum by (job) (rate(conclave_requests_total{operation!="status"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the requests fail"
          description: "Nodes respond with a status of 500 or higher."
          runbook: |-
            The nodes' logs name the requests by id. If ConclaveNoMajority or ConclaveSealed is raised too, start with that one.

      - alert: ConclaveLeasesIrrevocable
        expr: max by (job) (conclave_leases_irrevocable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: leases that cannot be revoked: {{ $value }}"
          description: "They have expired or were revoked, but their secrets still work: a database does not drop its users. `conclave lease failing` names them."
          runbook: |-
            `conclave lease failing` names the leases, the oldest first. `sys/leases?type=irrevocable` gives the reasons. Usually the database is
            down, or the cluster's user there has lost its permissions or its password. Once that is fixed, the users are dropped within ten
            minutes. If a database is gone permanently, `conclave lease revoke -force -prefix PATH` forgets its leases.

      - alert: ConclaveRotationsFail
        expr: max by (job) (conclave_rotations_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: rotations that keep failing: {{ $value }}"
          description: "The old values stay in use until the database or the webhook accepts new ones. `conclave lease failing` names them."
          runbook: |-
            `conclave lease failing` names what is not rotated: static roles (`MOUNT/static-roles/NAME`) and KV secrets (`MOUNT/rotation/PATH`).
            `conclave read` of such a path gives the reason. The causes are the same as for leases, or the webhook refuses. The cluster retries
            after pauses of one to ten minutes.

      - alert: ConclavePasswordsFail
        expr: max by (job) (conclave_passwords_failing) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: passwords of static roles that the database refuses: {{ $value }}"
          description: "Callers get a password that does not work: somebody else has changed it. `conclave lease failing` names the roles."
          runbook: |-
            The leader logs in with each static role's password every five minutes. `conclave lease failing` names the roles for which that fails,
            and `conclave write -f MOUNT/rotate-role/NAME` fixes each. Then find out who has changed the password: a person, another server, or an
            activated copy of this cluster. A user who may not log in from the cluster's nodes needs `verify_password=false`.

      - alert: ConclaveIssuerEnds
        expr: min by (job, path) (conclave_pki_failure_timestamp_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.path }} issues no certificates from {{ $value | humanizeTimestamp }}"
          description: "Its issuer expires, and nothing renews it in time. `conclave doctor` says why, and has the command for a new one."
          runbook: |-
            Within 30 days, the certificates of a [PKI](guides/pki.md#find-expiring-certificates) role would outlast their issuer, so the role will
            fail; or a mount's default issuer expires. `conclave pki expiring` gives the reason. Have a new intermediate signed and make it the
            default, or shorten the role's `ttl`. A new root must reach all verifiers first.

      - alert: ConclaveLate
        expr: max by (job) (conclave_due_late_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader is {{ $value | humanizeDuration }} late"
          description: "Expired leases are not revoked on time, and passwords are not rotated on time."
          runbook: |-
            Revocations or rotations are overdue. The leader's log names the job that it cannot finish. If it names none, many leases have expired
            at once and their databases are slow: raise `max_open_connections`. `conclave operator step-down` lets another node lead.
