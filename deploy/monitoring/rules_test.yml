# promtool test rules deploy/monitoring/rules_test.yml: each alert with what raises it, and beside it what must not.
rule_files:
  - rules.yml

evaluation_interval: 30s

tests:
  # All is well: nothing fires, whatever the time.
  - name: a healthy cluster raises nothing
    interval: 30s
    input_series:
      - {series: 'up{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'up{job="conclave", instance="n2"}', values: 1x200}
      - {series: 'up{job="other", instance="x"}', values: 0x200}
      - {series: 'conclave_majority{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n2"}', values: 1x200}
      - {series: 'conclave_member_reachable{job="conclave", instance="n2", member="n1"}', values: 1x200}
      - {series: 'conclave_initialized{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_sealed{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_seal_working{job="conclave", instance="n1", seal="removed"}', values: NaN+0x200}
      - {series: 'conclave_cold_start_ready{job="conclave", instance="n1"}', values: NaN+0x200}
      - {series: 'conclave_not_serving{job="conclave", instance="n1", reason="audit_blocked"}', values: 0x200}
      - {series: 'conclave_not_serving{job="conclave", instance="n1", reason="disk_full"}', values: 0x200}
      - {series: 'conclave_disk_free_bytes{job="conclave", instance="n1"}', values: 50x200}
      - {series: 'conclave_disk_size_bytes{job="conclave", instance="n1"}', values: 100x200}
      - {series: 'conclave_certificate_expiry_timestamp_seconds{job="conclave", instance="n1", certificate="node"}', values: 864000x200}
      - {series: 'conclave_certificate_expiry_timestamp_seconds{job="conclave", instance="n1", certificate="authority"}', values: 315000000x200}
      - {series: 'conclave_backup_age_seconds{job="conclave", instance="n1", schedule="daily"}', values: 0+30x200}
      - {series: 'conclave_backup_age_seconds{job="conclave", instance="n1", schedule="weekly"}', values: 500000x200}
      - {series: 'conclave_backup_interval_seconds{job="conclave", instance="n1", schedule="daily"}', values: 86400x200}
      - {series: 'conclave_backup_interval_seconds{job="conclave", instance="n1", schedule="weekly"}', values: 604800x200}
      - {series: 'conclave_clock_ahead_seconds{job="conclave", instance="n1"}', values: -0.2x200}
      - {series: 'conclave_logins_failed_total{job="conclave", instance="n1", method="userpass"}', values: 0+3x200}
      - {series: 'conclave_alerts_total{job="conclave", instance="n1", rule="refusals"}', values: 0x20 3x180}
      - {series: 'conclave_requests_total{job="conclave", instance="n1", operation="secret_read", status="2xx"}', values: 0+1000x200}
      - {series: 'conclave_requests_total{job="conclave", instance="n1", operation="secret_read", status="5xx"}', values: 0+10x200}
      - {series: 'conclave_leases_irrevocable{job="conclave", instance="n1"}', values: 0x100 2x10 0x90}
      - {series: 'conclave_rotations_failing{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_due_late_seconds{job="conclave", instance="n1"}', values: 0.3x200}
      - {series: 'conclave_passwords_failing{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_held{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_audit_devices{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_audit_disk_free_bytes{job="conclave", instance="n1", device="file"}', values: 50x200}
      - {series: 'conclave_audit_disk_size_bytes{job="conclave", instance="n1", device="file"}', values: 100x200}
      # Only one node's configuration file has a schedule.
      - {series: 'conclave_backup_schedules{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_backup_schedules{job="conclave", instance="n2"}', values: 0x200}
      # Load balancers that ask a sealed node are no failing requests.
      - {series: 'conclave_requests_total{job="conclave", instance="n1", operation="status", status="5xx"}', values: 0+900x200}
    alert_rule_test: &silence
      - {eval_time: 1h, alertname: ConclaveDown}
      - {eval_time: 1h, alertname: ConclaveNoMajority}
      - {eval_time: 1h, alertname: ConclaveMemberDown}
      - {eval_time: 1h, alertname: ConclaveForeignPeer}
      - {eval_time: 1h, alertname: ConclaveSealed}
      - {eval_time: 1h, alertname: ConclaveSealFails}
      - {eval_time: 1h, alertname: ConclaveNoColdStart}
      - {eval_time: 1h, alertname: ConclaveAuditBlocked}
      - {eval_time: 1h, alertname: ConclaveNotServing}
      - {eval_time: 1h, alertname: ConclaveDiskNearlyFull}
      - {eval_time: 1h, alertname: ConclaveCertificateExpires}
      - {eval_time: 1h, alertname: ConclaveNoBackup}
      - {eval_time: 1h, alertname: ConclaveClocksApart}
      - {eval_time: 1h, alertname: ConclaveLoginsFail}
      - {eval_time: 1h, alertname: ConclaveUnusualRequests}
      - {eval_time: 1h, alertname: ConclaveHeavyCaller}
      - {eval_time: 1h, alertname: ConclaveErrors}
      - {eval_time: 1h, alertname: ConclaveLeasesIrrevocable}
      - {eval_time: 1h, alertname: ConclaveRotationsFail}
      - {eval_time: 1h, alertname: ConclaveLate}
      - {eval_time: 1h, alertname: ConclavePasswordsFail}
      - {eval_time: 1h, alertname: ConclaveIssuerEnds}
      - {eval_time: 1h, alertname: ConclaveHeld}
      - {eval_time: 90m, alertname: ConclaveNoAuditDevice}
      - {eval_time: 90m, alertname: ConclaveNoBackupSchedule}
      - {eval_time: 1h, alertname: ConclaveAuditDiskNearlyFull}

  - name: nothing fires for a cluster that is not made yet
    interval: 30s
    input_series:
      - {series: 'up{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_initialized{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_sealed{job="conclave", instance="n1"}', values: 1x200}
    alert_rule_test: *silence

  - name: one member of three is dead
    interval: 30s
    input_series:
      - {series: 'up{job="conclave", instance="n1"}', values: 1x20}
      - {series: 'up{job="conclave", instance="n2"}', values: 1x20}
      - {series: 'up{job="conclave", instance="n3"}', values: 1x4 0x15}
      - {series: 'conclave_majority{job="conclave", instance="n1"}', values: 1x20}
      - {series: 'conclave_majority{job="conclave", instance="n2"}', values: 1x20}
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n3"}', values: 1x4 0x15}
      - {series: 'conclave_member_reachable{job="conclave", instance="n2", member="n3"}', values: 1x4 0x15}
      # Only the way from n2 to n1 is broken.
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n1"}', values: 1x20}
      - {series: 'conclave_member_reachable{job="conclave", instance="n2", member="n1"}', values: 0x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: ConclaveMemberDown
      - eval_time: 5m
        alertname: ConclaveMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, member: n3}
            exp_annotations:
              summary: "conclave: n3 is down"
              description: "No other member hears n3. The cluster keeps serving while a majority is up."
              runbook: "Start the node again. If its disk is gone, `conclave join-token --replace NAME` lets an empty node take its place. Do not wait for the\nnext one to fail: of three nodes, two must be up."
      - {eval_time: 5m, alertname: ConclaveNoMajority}
      - {eval_time: 5m, alertname: ConclaveDown}

  - name: the majority of one cluster is lost, and one node of the other is cut off
    interval: 30s
    input_series:
      - {series: 'conclave_majority{job="conclave-a", instance="a1"}', values: 0x20}
      - {series: 'conclave_majority{job="conclave-b", instance="b1"}', values: 0x20}
      - {series: 'conclave_majority{job="conclave-b", instance="b2"}', values: 1x20}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveNoMajority
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave-a}
            exp_annotations:
              summary: "conclave-a: the majority is lost"
              description: "No leader has the support of a majority. Reads and writes are refused until enough nodes are back."
              runbook: "Start the nodes that are missing: `conclave members`, at a node that still runs, names them. No acknowledged write is lost.\nIf most nodes are lost permanently, see\n[Quorum is permanently lost](operating/disaster-recovery.md#quorum-is-permanently-lost)."
      - eval_time: 3m
        alertname: ConclaveCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave-b, instance: b1}
            exp_annotations:
              summary: "conclave-b: b1 is cut off from the leader"
              description: "The cluster goes on without this node, which gets no new writes and serves stale reads at most."
              runbook: "The node runs, and reaches no leader, though the cluster has one. Check the network to the voters' cluster ports. If an entire\n[second site](operating/regions.md) raises this alert, its promotion would lose all that was written since."

  - name: all nodes are gone
    interval: 30s
    input_series:
      - {series: 'up{job="conclave", instance="n1"}', values: 0x20}
      - {series: 'up{job="conclave", instance="n2"}', values: 0x20}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveDown
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave}
            exp_annotations:
              summary: "conclave: no node responds"
              description: "No node gives Prometheus its metrics: all nodes are down, the network to them is, or Prometheus' token has expired."
              runbook: "Prometheus gets metrics from no node. If its page of targets shows `403 Forbidden`, the cluster is up and Prometheus' token has expired\nor was revoked: see [Metrics](operating/monitoring.md#metrics). Otherwise look at the machines and the network first, then at the\nservers' logs. When the nodes are up again, `conclave operator unseal` at one of them; the others follow."

  - name: all pods are gone, with their series
    interval: 30s
    input_series:
      - {series: 'up{job="conclave", instance="n1"}', values: 1x4 stale}
      - {series: 'up{job="conclave", instance="n2"}', values: 1x4 stale}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveDown
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave}
            exp_annotations:
              summary: "conclave: no node responds"
              description: "No node gives Prometheus its metrics: all nodes are down, the network to them is, or Prometheus' token has expired."
              runbook: "Prometheus gets metrics from no node. If its page of targets shows `403 Forbidden`, the cluster is up and Prometheus' token has expired\nor was revoked: see [Metrics](operating/monitoring.md#metrics). Otherwise look at the machines and the network first, then at the\nservers' logs. When the nodes are up again, `conclave operator unseal` at one of them; the others follow."

  - name: a slow disk, a hung disk and a long link
    interval: 30s
    input_series:
      - {series: 'conclave_member_sync_seconds{job="conclave", instance="n1", member="n1"}', values: 0.002x28 1x2}
      - {series: 'conclave_member_sync_seconds{job="conclave", instance="n1", member="n2"}', values: 0.7x30}
      - {series: 'conclave_member_sync_seconds{job="conclave", instance="n1", member="n3"}', values: 0+30x30}
      - {series: 'conclave_member_sync_seconds{job="conclave", instance="n1", member="n4"}', values: NaN+0x30}
      - {series: 'conclave_member_round_trip_seconds{job="conclave", instance="n1", member="n2"}', values: 0.002x30}
      - {series: 'conclave_member_round_trip_seconds{job="conclave", instance="n1", member="n3"}', values: 0.2x30}
      - {series: 'conclave_member_remote{job="conclave", instance="n1", member="n3"}', values: 0x30}
      - {series: 'conclave_member_round_trip_seconds{job="conclave", instance="n1", member="n4"}', values: 0.2x30}
      - {series: 'conclave_member_remote{job="conclave", instance="n1", member="n4"}', values: 1x30}
    alert_rule_test:
      - eval_time: 15m
        alertname: ConclaveDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, member: n2}
            exp_annotations:
              summary: "conclave: the disk of n2 is slow"
              description: "Its syncs take a quarter of a second or more. Each write waits for the disks of a majority."
              runbook: "Give the node's data directory a faster or dedicated volume. On a cloud volume, look for exhausted IOPS credits."
      - eval_time: 15m
        alertname: ConclaveDiskHangs
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, member: n3}
            exp_annotations:
              summary: "conclave: the disk of n3 hangs"
              description: "The node stores nothing, so it does not count for the majority."
              runbook: "Treat the node as down. Look at the kernel's log and the state of the volume. If it does not recover, stop the node and\n[replace it](operating/adding-nodes.md#replace-a-node-whose-disk-is-gone)."
      - eval_time: 15m
        alertname: ConclaveLongLink
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, member: n3}
            exp_annotations:
              summary: "conclave: the link from n1 to n3 is long"
              description: "Its round trips take 50 ms or more. Requests wait for them."
              runbook: "Check the network between the two nodes, and that neither lacks processor time. If the distance is intended, give the nodes\n[zones](operating/regions.md)."

  - name: one member lags for long, one for a moment, and one is down
    interval: 30s
    input_series:
      - {series: 'conclave_member_lag_seconds{job="conclave", instance="n1", member="n2"}', values: 45x10}
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n2"}', values: 1x10}
      - {series: 'conclave_member_lag_seconds{job="conclave", instance="n2", member="n2"}', values: NaN+0x10}
      - {series: 'conclave_member_reachable{job="conclave", instance="n2", member="n2"}', values: 1x10}
      - {series: 'conclave_member_lag_seconds{job="conclave", instance="n1", member="n3"}', values: 0x8 20 20}
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n3"}', values: 1x10}
      - {series: 'conclave_member_lag_seconds{job="conclave", instance="n1", member="n4"}', values: 0+30x10}
      - {series: 'conclave_member_reachable{job="conclave", instance="n1", member="n4"}', values: 0x10}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveMemberLags
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, member: n2}
            exp_annotations:
              summary: "conclave: n2 is 45s behind"
              description: "Reads at this node wait. If its whole site lags, a promotion of that site would lose as much."
              runbook: "The node answers, but does not keep up with the log. That is normal while a new node receives a large state. Otherwise check its disk,\nand the bandwidth from the leader. A node that does not respond raises `ConclaveMemberDown` or `ConclaveCutOff` instead."

  - name: a listed node is of another cluster
    interval: 30s
    input_series:
      - {series: 'conclave_foreign_peers{job="conclave", instance="n1"}', values: 1x20}
      - {series: 'conclave_foreign_peers{job="conclave", instance="n2"}', values: 0x20}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveForeignPeer
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, instance: n1}
            exp_annotations:
              summary: "n1 lists a node of another cluster"
              description: "Clients that use both addresses see two sets of secrets. The node's log names the other one."
              runbook: "An address in this node's `retry_join` answers for another cluster; the node's log names it. The two never exchange data. Take that\nnode out of your load balancer. Then correct the list, or save what you need from that node, stop it and empty its data directory: it\n[joins](operating/adding-nodes.md#automatic-bootstrap) the listed cluster."

  - name: a node is sealed
    interval: 30s
    input_series:
      - {series: 'conclave_initialized{job="conclave", instance="n1"}', values: 1x20}
      - {series: 'conclave_sealed{job="conclave", instance="n1"}', values: 1x20}
      # A restart: its peers unseal it at once.
      - {series: 'conclave_initialized{job="conclave", instance="n2"}', values: 1x20}
      - {series: 'conclave_sealed{job="conclave", instance="n2"}', values: 0x4 1x1 0x14}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveSealed
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, instance: n1}
            exp_annotations:
              summary: "n1 is sealed"
              description: "Peers unseal a restarted node within seconds. This node is still sealed."
              runbook: "Run `conclave operator unseal` at that node. Usually the other nodes [unseal](operating/unsealing.md) a restarted node. So this alert\nmeans that all nodes were restarted, or this one has moved or was sealed by an operator, or `peer_unseal` is off. If it waits for a KMS,\n`conclave status` says why."

  - name: the token of one seal ends, and that of another does not
    interval: 1m
    input_series:
      - {series: 'conclave_seal_token_left_seconds{job="conclave", instance="n1", seal="old"}', values: 86400-60x10}
      - {series: 'conclave_seal_token_left_seconds{job="conclave", instance="n1", seal="periodic"}', values: NaN+0x10}
    alert_rule_test:
      - eval_time: 10m
        alertname: ConclaveSealTokenEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, seal: old}
            exp_annotations:
              summary: "The token of the seal old at n1 may expire within 14 days"
              description: "Once it has expired, that seal unseals no node."
              runbook: "Give the [transit seal](operating/kms.md#transit) an orphan token with a period and no explicit maximum. A `token_file` needs no\nrestart."

  - name: a seal fails at one node, and later at both
    interval: 1m
    input_series:
      - {series: 'conclave_seal_working{job="conclave", instance="n1", seal="transit"}', values: 0x40}
      - {series: 'conclave_cold_start_ready{job="conclave", instance="n1"}', values: 0x40}
      - {series: 'conclave_seal_working{job="conclave", instance="n2", seal="transit"}', values: 1x20 0x19}
      - {series: 'conclave_cold_start_ready{job="conclave", instance="n2"}', values: 1x20 0x19}
    alert_rule_test:
      - {eval_time: 20m, alertname: ConclaveNoColdStart}
      - eval_time: 20m
        alertname: ConclaveSealFails
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, seal: transit}
            exp_annotations:
              summary: "The seal transit does not work at n1"
              description: "It would not unseal this node after a restart. 'conclave operator seals list' says why."
              runbook: "`conclave operator seals list` says why the [seal](operating/unsealing.md#auto-unseal) fails. Usually a token has expired, or a KMS key\nor permission was removed. The node serves meanwhile."
      - eval_time: 30m
        alertname: ConclaveNoColdStart
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave}
            exp_annotations:
              summary: "conclave: no seal works at any node"
              description: "If all nodes stop now, the cluster stays sealed until a seal works or recovery keys are given."
              runbook: "Do not stop all nodes at once. Repair a seal, or [add another](operating/unsealing.md#add-or-remove-a-seal) while the cluster still\nruns, and make sure that you have recovery keys."

  - name: nodes that are up and do not serve
    interval: 30s
    input_series:
      - {series: 'conclave_not_serving{job="conclave", instance="n1", reason="audit_blocked"}', values: 1x20}
      - {series: 'conclave_not_serving{job="conclave", instance="n2", reason="disk_full"}', values: 1x20}
      # Told by ConclaveNoMajority, once for all.
      - {series: 'conclave_not_serving{job="conclave", instance="n3", reason="no_majority"}', values: 1x20}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConclaveAuditBlocked
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, instance: n1, reason: audit_blocked}
            exp_annotations:
              summary: "n1: the audit log is blocked"
              description: "No required audit device of this node accepts records, so the node refuses all requests."
              runbook: "The node's log names the device and its error: a full disk, or a collector that is down. The node serves again two seconds after the\ndevice recovers. If the device is gone permanently, run `conclave audit disable NAME` at a node that serves. If none does, first\nrestart one with `--audit-file=audit.log`."
      - eval_time: 5m
        alertname: ConclaveNotServing
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, instance: n2, reason: disk_full}
            exp_annotations:
              summary: "n2 does not serve: disk_full"
              description: "The node is up and unsealed, but cannot answer requests. sys/health returns the reason."
              runbook: "`sys/health` of the node gives the reason:\n\n- `disk_full`: [free some space](operating/maintenance.md#disk-space).\n- `no_leader`: the node's log says why it does not reach the others. Often a firewall lets packets through in one direction only.\n- `restoring`: if that does not end, run `conclave operator snapshot restore` again."

  - name: disks, certificates, backups and clocks
    interval: 30s
    input_series:
      - {series: 'conclave_disk_free_bytes{job="conclave", instance="n1"}', values: 5x60}
      - {series: 'conclave_disk_size_bytes{job="conclave", instance="n1"}', values: 100x60}
      - {series: 'conclave_certificate_expiry_timestamp_seconds{job="conclave", instance="n1", certificate="api"}', values: 433200x60}
      - {series: 'conclave_certificate_expiry_timestamp_seconds{job="conclave", instance="n1", certificate="authority"}', values: 5185200x60}
      - {series: 'conclave_backup_age_seconds{job="conclave", instance="n1", schedule="daily"}', values: 172800x60}
      - {series: 'conclave_backup_age_seconds{job="conclave", instance="n1", schedule="gone"}', values: NaN+0x60}
      - {series: 'conclave_backup_age_seconds{job="conclave", instance="n1", schedule="hourly"}', values: 60x60}
      - {series: 'conclave_backup_interval_seconds{job="conclave", instance="n1", schedule="daily"}', values: 86400x60}
      - {series: 'conclave_backup_interval_seconds{job="conclave", instance="n1", schedule="hourly"}', values: 3600x60}
      - {series: 'conclave_clock_ahead_seconds{job="conclave", instance="n1"}', values: -60x60}
      - {series: 'conclave_clock_ahead_seconds{job="conclave", instance="n2"}', values: 0.1x60}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConclaveDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1}
            exp_annotations:
              summary: "n1: 5% of the disk is free"
              description: "The cluster refuses writes before its disks are full. conclave doctor names what grows."
              runbook: "[Free some space](operating/maintenance.md#disk-space) or enlarge the disk. Audit logs can be rotated and moved away. So can\n[data that a node has set aside](operating/disaster-recovery.md#data-that-a-node-has-set-aside), once you no longer need it. With the\nlabel `unit=\"inodes\"`, the disk has [too many files](operating/maintenance.md#when-the-inodes-run-out)."
      - eval_time: 20m
        alertname: ConclaveCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, certificate: api}
            exp_annotations:
              summary: "n1: the api certificate expires in 5d 0h 0m 0s"
              description: "The cluster renews its own certificates ten days before they expire. This one was not renewed."
              runbook: "The label `certificate` says which one expires:\n\n- `api`: [replace its files](operating/operating.md#renew-the-certificate).\n- `node`: the leader renews these certificates, and must be unsealed for that. The node's log says what went wrong.\n- `authority`: [give clients the renewed CA](operating/maintenance.md#give-clients-the-renewed-ca), and then silence the alert."
          - exp_labels: {severity: warning, job: conclave, instance: n1, certificate: authority}
            exp_annotations:
              summary: "n1: the authority certificate expires in 60d 0h 0m 0s"
              description: "The cluster renews its own certificates ten days before they expire. This one was not renewed."
              runbook: "The label `certificate` says which one expires:\n\n- `api`: [replace its files](operating/operating.md#renew-the-certificate).\n- `node`: the leader renews these certificates, and must be unsealed for that. The node's log says what went wrong.\n- `authority`: [give clients the renewed CA](operating/maintenance.md#give-clients-the-renewed-ca), and then silence the alert."
      - eval_time: 20m
        alertname: ConclaveNoBackup
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, schedule: daily}
            exp_annotations:
              summary: "conclave: the last successful backup of daily is 2d 0h 0m 0s old"
              description: "No scheduled backup has succeeded since then."
              runbook: "The leader's log says why backups fail. Until they work again, make them with `conclave operator snapshot save FILE`."
      - eval_time: 20m
        alertname: ConclaveClocksApart
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1}
            exp_annotations:
              summary: "n1: the clock is off by 1m 0s"
              description: "This node's clock differs from those of most members."
              runbook: "Synchronise the machine's clock by NTP. The cluster's own time does not follow a single wrong clock, but this node's audit records\ncarry its time."

  - name: requests and logins that fail
    interval: 30s
    input_series:
      - {series: 'conclave_logins_failed_total{job="conclave", instance="n1", method="userpass"}', values: 0+10x40}
      - {series: 'conclave_logins_failed_total{job="conclave", instance="n1", method="approle"}', values: 0+1x40}
      - {series: 'conclave_requests_total{job="conclave", instance="n1", operation="secret_read", status="2xx"}', values: 0+90x40}
      - {series: 'conclave_requests_total{job="conclave", instance="n1", operation="secret_read", status="5xx"}', values: 0+10x40}
    alert_rule_test:
      - eval_time: 15m
        alertname: ConclaveLoginsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, method: userpass}
            exp_annotations:
              summary: "conclave: 100 logins by userpass failed in 5 minutes"
              description: "Possible causes: somebody is guessing passwords, or a program uses an old one."
              runbook: "The audit log shows from which addresses. The usual cause is a program with an old password; `sys/quotas/rate-limit` slows down an\nattacker who guesses passwords."
      - eval_time: 15m
        alertname: ConclaveErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: 10% of the requests fail"
              description: "Nodes respond with a status of 500 or higher."
              runbook: "The nodes' logs name the requests by id. If ConclaveNoMajority or ConclaveSealed is raised too, start with that one."

  - name: clients that do something unusual
    interval: 30s
    input_series:
      - {series: 'conclave_alerts_total{job="conclave", instance="n1", rule="refusals"}', values: 0x10 1x30}
      - {series: 'conclave_alerts_total{job="conclave", instance="n1", rule="root-token"}', values: 0x40}
    alert_rule_test:
      - eval_time: 10m
        alertname: ConclaveUnusualRequests
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, rule: refusals}
            exp_annotations:
              summary: "conclave: unusual requests (refusals)"
              description: "Conclave has raised an alert about a client. `conclave audit alerts` names it."
              runbook: "`conclave audit alerts` names the client and gives examples;\n[Alerts about unusual requests](operating/audit-log.md#alerts-about-unusual-requests) says what each rule means and how to silence what\nis usual for you."

  - name: a client that floods a node, and one with a short burst
    interval: 30s
    input_series:
      - {series: 'conclave_heavy_callers{job="conclave", instance="n1", resource="bodies"}', values: 0x10 1x30}
      - {series: 'conclave_heavy_callers{job="conclave", instance="n1", resource="rsa_keys"}', values: 0x18 1x2 0x20}
    alert_rule_test:
      - eval_time: 10m
        alertname: ConclaveHeavyCaller
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, resource: bodies}
            exp_annotations:
              summary: "conclave: a client saturates a node (bodies)"
              description: "It is throttled, and others are served first. `conclave doctor` names it."
              runbook: "One client keeps a node saturated, and is [throttled](operating/networking.md#fair-queues). `conclave doctor` names it. Make it send\nfewer requests at once."

  - name: an issuer that nothing renews
    interval: 30s
    input_series:
      - {series: 'conclave_pki_failure_timestamp_seconds{job="conclave", instance="n1", path="pki/roles/web"}', values: 864000x60}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConclaveIssuerEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, path: pki/roles/web}
            exp_annotations:
              summary: "conclave: pki/roles/web issues no certificates from 1970-01-11 00:00:00 +0000 UTC"
              description: "Its issuer expires, and nothing renews it in time. `conclave doctor` says why, and has the command for a new one."
              runbook: "Within 30 days, the certificates of a [PKI](guides/pki.md#find-expiring-certificates) role would outlast their issuer, so the role will\nfail; or a mount's default issuer expires. `conclave pki expiring` gives the reason. Have a new intermediate signed and make it the\ndefault, or shorten the role's `ttl`. A new root must reach all verifiers first."

  - name: databases that refuse, and a leader that cannot keep up
    interval: 30s
    input_series:
      # The leader moves from n1 to n2.
      - {series: 'conclave_leases_irrevocable{job="conclave", instance="n1"}', values: 3x20}
      - {series: 'conclave_leases_irrevocable{job="conclave", instance="n2"}', values: _x19 3x40}
      - {series: 'conclave_rotations_failing{job="conclave", instance="n2"}', values: 1x60}
      - {series: 'conclave_passwords_failing{job="conclave", instance="n2"}', values: 2x60}
      - {series: 'conclave_due_late_seconds{job="conclave", instance="n2"}', values: 600x60}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConclavePasswordsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave}
            exp_annotations:
              summary: "conclave: passwords of static roles that the database refuses: 2"
              description: "Callers get a password that does not work: somebody else has changed it. `conclave lease failing` names the roles."
              runbook: "The leader logs in with each static role's password every five minutes. `conclave lease failing` names the roles for which that fails,\nand `conclave write -f MOUNT/rotate-role/NAME` fixes each. Then find out who has changed the password: a person, another server, or an\nactivated copy of this cluster. A user who may not log in from the cluster's nodes needs `verify_password=false`."
      - eval_time: 20m
        alertname: ConclaveLeasesIrrevocable
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: leases that cannot be revoked: 3"
              description: "They have expired or were revoked, but their secrets still work: a database does not drop its users. `conclave lease failing` names them."
              runbook: "`conclave lease failing` names the leases, the oldest first. `sys/leases?type=irrevocable` gives the reasons. Usually the database is\ndown, or the cluster's user there has lost its permissions or its password. Once that is fixed, the users are dropped within ten\nminutes. If a database is gone permanently, `conclave lease revoke -force -prefix PATH` forgets its leases."
      - eval_time: 20m
        alertname: ConclaveRotationsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: rotations that keep failing: 1"
              description: "The old values stay in use until the database or the webhook accepts new ones. `conclave lease failing` names them."
              runbook: "`conclave lease failing` names what is not rotated: static roles (`MOUNT/static-roles/NAME`) and KV secrets (`MOUNT/rotation/PATH`).\n`conclave read` of such a path gives the reason. The causes are the same as for leases, or the webhook refuses. The cluster retries\nafter pauses of one to ten minutes."
      - eval_time: 20m
        alertname: ConclaveLate
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: the leader is 10m 0s late"
              description: "Expired leases are not revoked on time, and passwords are not rotated on time."
              runbook: "Revocations or rotations are overdue. The leader's log names the job that it cannot finish. If it names none, many leases have expired\nat once and their databases are slow: raise `max_open_connections`. `conclave operator step-down` lets another node lead."

  - name: a restored cluster that nobody has set up or activated
    interval: 30s
    input_series:
      - {series: 'conclave_held{job="conclave", instance="n1"}', values: 1x200}
      - {series: 'conclave_audit_devices{job="conclave", instance="n1"}', values: 0x200}
      - {series: 'conclave_backup_schedules{job="conclave", instance="n1"}', values: 0x200}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConclaveHeld
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: the cluster is held"
              description: "After a restore or an import, revocations, rotations and backups wait. `conclave operator activate -dry-run` shows which."
              runbook: "The cluster was started from a copy or from older data, has restored another cluster's backup, or imported database roles. It\n[has paused scheduled rotations and lease revocations](operating/backups.md#rehearsing-a-restore). If the other cluster has stopped\npermanently, run `conclave operator activate`. If this one is a rehearsal or a standby, leave it held."
      - eval_time: 65m
        alertname: ConclaveNoAuditDevice
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: requests are not audited"
              description: "A node cannot open its built-in audit file, and has no other audit device."
              runbook: "Let the server's user write to the node's `audit_dir`, which no other node may use. The node's log names the cause."
      - eval_time: 65m
        alertname: ConclaveNoBackupSchedule
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave}
            exp_annotations:
              summary: "conclave: no backups are scheduled"
              description: "The cluster has no backup schedule. A restore into a new cluster does not bring them back."
              runbook: "[Schedule backups](operating/backups.md). If the cluster was restored from another's backup, its schedules did not come back. If your\nbackups are made from outside, remove this rule."

  - name: the audit log fills a disk of its own
    interval: 30s
    input_series:
      - {series: 'conclave_audit_disk_free_bytes{job="conclave", instance="n1", device="file"}', values: 5x20}
      - {series: 'conclave_audit_disk_size_bytes{job="conclave", instance="n1", device="file"}', values: 100x20}
    alert_rule_test:
      - eval_time: 6m
        alertname: ConclaveAuditDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, device: file}
            exp_annotations:
              summary: "n1: 5% of the disk of audit device file is free"
              description: "A node that cannot write its audit log refuses all requests."
              runbook: "Move old audit files away and [set a rotation](operating/audit-log.md#rotate-the-files), or enlarge the disk of `--audit-dir`. A\nrequest takes about 3 KB there, a scrape too. When the disks of all nodes are full, every request is refused, `conclave audit disable`\ntoo: only free space helps."

  - name: accidents that a node survives
    interval: 30s
    input_series:
      - {series: 'conclave_warning{job="conclave", instance="n1", code="no-space"}', values: 0x4 1x4}
      - {series: 'conclave_warning{job="conclave", instance="n1", code="diverged"}', values: 0x4 1x4}
      - {series: 'conclave_warning{job="conclave", instance="n1", code="connections"}', values: 0x4 1x4}
    alert_rule_test:
      - {eval_time: 1m, alertname: ConclaveWritesRefused}
      - eval_time: 4m
        alertname: ConclaveWritesRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, code: no-space}
            exp_annotations:
              summary: "conclave: writes are refused for lack of disk space"
              description: "Reads, logins and deletions go on. conclave doctor names what grows."
              runbook: "The disks are nearly full. `conclave doctor` names what grows, and [Disk space](operating/maintenance.md#disk-space) says what to do."
      - {eval_time: 1m, alertname: ConclaveDataAtRisk}
      - eval_time: 4m
        alertname: ConclaveDataAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: conclave, code: diverged}
            exp_annotations:
              summary: "conclave: a node's data is at risk (diverged)"
              description: "conclave doctor says what has happened, and what to do."
              runbook: "Files of a data directory were deleted, a copy of a node was started, the states of two nodes differ, the\n[clocks have jumped](operating/maintenance.md#clocks), audit files were\n[deleted early](operating/audit-log.md#when-the-disk-is-too-small), or a restore or a promotion has\n[lost writes](operating/disaster-recovery.md#data-that-a-node-has-set-aside). `conclave doctor` has the remedy."
      - {eval_time: 1m, alertname: ConclaveClientFloods}
      - eval_time: 4m
        alertname: ConclaveClientFloods
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, code: connections}
            exp_annotations:
              summary: "conclave: a client floods a node (connections)"
              description: "conclave doctor names its address."
              runbook: "A client leaks connections, or logs in for each request. `conclave doctor` names its address.\n\nA node accepts 16,384 connections over all its listeners, or fewer if its hard limit of open files is below 20,480: with 1,024 files,\nit accepts 640. At the limit, each new connection replaces the least used connection of the client address that has the most. If that\naddress is actively using its connections, its new connections are refused."

  - name: disks with free bytes that run out of inodes
    interval: 5m
    input_series:
      - {series: 'conclave_disk_free_bytes{job="conclave", instance="n1"}', values: 90x100}
      - {series: 'conclave_disk_size_bytes{job="conclave", instance="n1"}', values: 100x100}
      - {series: 'conclave_disk_free_inodes{job="conclave", instance="n1"}', values: 5x100}
      - {series: 'conclave_disk_size_inodes{job="conclave", instance="n1"}', values: 100x100}
      - {series: 'conclave_disk_free_inodes{job="conclave", instance="n2"}', values: 10000-10x100}
      - {series: 'conclave_audit_disk_free_inodes{job="conclave", instance="n1", device="file"}', values: 5x100}
      - {series: 'conclave_audit_disk_size_inodes{job="conclave", instance="n1", device="file"}', values: 100x100}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConclaveDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, unit: inodes}
            exp_annotations:
              summary: "n1: 5% of the disk is free (inodes)"
              description: "The cluster refuses writes before its disks are full. conclave doctor names what grows."
              runbook: "[Free some space](operating/maintenance.md#disk-space) or enlarge the disk. Audit logs can be rotated and moved away. So can\n[data that a node has set aside](operating/disaster-recovery.md#data-that-a-node-has-set-aside), once you no longer need it. With the\nlabel `unit=\"inodes\"`, the disk has [too many files](operating/maintenance.md#when-the-inodes-run-out)."
      - eval_time: 20m
        alertname: ConclaveAuditDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1, device: file, unit: inodes}
            exp_annotations:
              summary: "n1: 5% of the disk of audit device file is free (inodes)"
              description: "A node that cannot write its audit log refuses all requests."
              runbook: "Move old audit files away and [set a rotation](operating/audit-log.md#rotate-the-files), or enlarge the disk of `--audit-dir`. A\nrequest takes about 3 KB there, a scrape too. When the disks of all nodes are full, every request is refused, `conclave audit disable`\ntoo: only free space helps."
      - eval_time: 7h
        alertname: ConclaveDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n2, unit: inodes}
            exp_annotations:
              summary: "n2: at this rate the disk is full within a week (inodes)"
              description: "conclave doctor names what grows."
              runbook: "At the rate of the last day, the disk is full within a week. `conclave doctor` names what grows."

  - name: a disk that fills slowly
    interval: 5m
    input_series:
      - {series: 'conclave_disk_free_bytes{job="conclave", instance="n1"}', values: 10000-10x100}
      - {series: 'conclave_disk_free_bytes{job="conclave", instance="n2"}', values: 10000-1x100}
    alert_rule_test:
      - {eval_time: 1h, alertname: ConclaveDiskFillsUp}
      - eval_time: 7h
        alertname: ConclaveDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: conclave, instance: n1}
            exp_annotations:
              summary: "n1: at this rate the disk is full within a week"
              description: "conclave doctor names what grows."
              runbook: "At the rate of the last day, the disk is full within a week. `conclave doctor` names what grows."
