# Alerts on the metrics in docs/reference/metrics.md. `critical` means that requests fail or replicas are being lost,
# and needs attention now. `warning` means that nothing fails yet. tests/alerts.yml shows when each alert fires.
groups:
  - name: kvstore
    rules:
      # The rules below need a node that reports. A deleted pod is no target, so it lacks even `up`.
      - alert: KvstoreClusterDown
        expr: absent(up{job="kvnode"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no node answers Prometheus: the cluster is down, or it is not monitored"
          runbook: docs/runbooks/quorum-lost.md

      # Nodes that all came back empty have no partitions to report as unavailable.
      - alert: KvstoreNoRing
        expr: max(kvnode_ring_epoch) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "no node has a ring, so every request fails: the data is lost, or the cluster was never formed"
          runbook: docs/runbooks/restore.md

      - alert: KvstorePartitionsUnavailable
        expr: max(kvnode_partitions{state="unavailable"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no quorum: reads and writes fail there"
          runbook: docs/runbooks/quorum-lost.md

      # The next three repeat the nodes' own verdict, the one that `kvctl cluster status` shows.
      - alert: KvstoreWritesRefused
        expr: max(kvnode_partitions_unwritable - ignoring (state) kvnode_partitions{state="unavailable"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse new values although they can be read"
          runbook: docs/runbooks/disk-full.md

      - alert: KvstoreStalled
        expr: max by (peer) (kvnode_health_condition{kind="stalled"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "work on {{ $labels.peer }} is stalled; kvctl cluster status says what it waits for"
          runbook: docs/operations/health.md

      # A node without a ring is a spare one, or is reported by the others.
      - alert: KvstoreUnhealthy
        expr: max by (kind, peer) (kvnode_health_condition{severity="warning", kind!~"stalled|no_ring|.*_expiry"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the cluster is not healthy: {{ $labels.kind }} {{ $labels.peer }}; see kvctl cluster status"
          runbook: docs/operations/health.md

      - alert: KvstoreCredentialsExpire
        expr: max by (kind) (kvnode_health_condition{kind=~".*_expiry"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a certificate or token expires soon or has expired: {{ $labels.kind }}; see kvctl cluster status"
          runbook: docs/operations/certificates.md

      # It keeps firing after the expiry, when Prometheus can no longer scrape the node. The node must
      # also have reported the condition, which leaves out short-lived certificates that are renewed on time.
      - alert: KvstoreCertificateExpiryImminent
        expr: >-
          max by (node) (last_over_time(kvnode_certificate_end_seconds[1d])) - time() < 7 * 86400
          and on (node) last_over_time(kvnode_health_condition{kind="certificate_expiry"}[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the certificate of {{ $labels.node }} expires within a week or has expired; see kvctl cluster status"
          runbook: docs/operations/certificates.md

      - alert: KvstoreQuorumFailures
        expr: sum by (op, reason) (rate(kvnode_quorum_failures_total[5m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "operations fail: {{ $labels.op }}, {{ $labels.reason }}"
          runbook: docs/runbooks/quorum-lost.md

      - alert: KvstoreServerErrors
        expr: >-
          sum(rate(kvnode_http_requests_total{code=~"5.."}[5m])) / sum(rate(kvnode_http_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all requests are answered with an error of the server"

      - alert: KvstoreDamagedReads
        expr: increase(kvnode_store_damaged_reads_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "a checksum failed on {{ $labels.node }}: its disk is going"

      # These two have no `for`, because the node has already waited until it is sure.
      - alert: KvstoreDataFilesLost
        expr: kvnode_store_files_lost == 1
        labels: {severity: critical}
        annotations:
          summary: "the data files of {{ $labels.node }} are gone: take a backup before it stops"
          runbook: docs/runbooks/node-failing.md

      - alert: KvstoreNodeFailing
        expr: kvnode_work_failing == 1
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.work }} of {{ $labels.node }} keep failing; kvctl cluster status shows the error"
          runbook: docs/runbooks/node-failing.md

      - alert: KvstoreStorePutAside
        expr: kvnode_store_put_aside == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} put its store aside and is not rebuilt: copies are missing"
          runbook: docs/runbooks/store-lost.md

      - alert: KvstoreDiskFull
        expr: increase(kvnode_store_refused_disk_full_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} refuses writes: its disk is full"
          runbook: docs/runbooks/disk-full.md

      - alert: KvstoreCopiesMissing
        expr: sum by (node) (kvnode_partitions{state=~"quorum|degraded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a copy, says {{ $labels.node }}"
          runbook: docs/runbooks/node-down.md

      - alert: KvstoreNodeDown
        expr: up{job="kvnode"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not answer Prometheus"
          runbook: docs/runbooks/node-down.md

      - alert: KvstoreMembersAway
        expr: max by (state, zone) (kvnode_members{state=~"dead|suspect"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members of zone {{ $labels.zone }} are {{ $labels.state }}"
          runbook: docs/runbooks/node-down.md

      - alert: KvstorePeerNotConnected
        expr: kvnode_peer_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has no connection to {{ $labels.peer }}: certificates, or a firewall, if that is alive"

      - alert: KvstoreHintsStay
        expr: >-
          min_over_time(kvnode_hints_pending[15m]) > 0 and delta(kvnode_hints_pending[15m]) >= 0
          and on (node, peer) kvnode_peer_connected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps writes for {{ $labels.peer }}, which is there and does not get them"

      - alert: KvstoreRingsDiffer
        expr: max(kvnode_ring_epoch) != min(kvnode_ring_epoch)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "not all nodes have the same ring"

      - alert: KvstoreClockWrong
        expr: max by (peer) (kvnode_clock_wrong) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.peer }} is wrong: it refuses writes with a ttl"
          runbook: docs/operations/health.md#a-clock-is-wrong

      - alert: KvstoreSlowDisk
        expr: rate(kvnode_log_sync_seconds_total[5m]) / rate(kvnode_log_syncs_total[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a sync takes {{ $value | humanizeDuration }} on {{ $labels.node }}: the disk is slow"

      - alert: KvstoreAtLimit
        expr: >-
          sum by (node) (rate(kvnode_shed_requests_total[5m])) > 0
          or sum by (node) (rate(kvnode_store_refused_overloaded_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} refuses work: it is at a limit"

      - alert: KvstoreNodeStarved
        expr: kvnode_gossip_health_score > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not get to run, or its network is bad"

      - alert: KvstoreStrangersGossip
        expr: sum by (node, reason) (rate(kvnode_gossip_packets_dropped_total{reason=~"unknown_key|forged"}[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} gets gossip that is not sealed with its keys: another keyring, or unauthenticated senders"

      - alert: KvstoreDrainForgotten
        expr: kvnode_draining == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has been asking for no work for half an hour"

      # The metrics appear with the first backup; `kvctl backup --warn-after` sets the limit.
      - alert: KvstoreBackupOverdue
        expr: max(time() - kvnode_last_backup_timestamp_seconds > kvnode_backup_max_age_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          runbook: docs/operations/backups.md

  # This rule needs the node exporter.
  - name: kvstore-hosts
    rules:
      # The node reports its data disk itself, so this rule also works without the exporter.
      - alert: KvstoreDiskFills
        expr: >-
          min by (node) (node_filesystem_avail_bytes{job="host", mountpoint=~"/|/var|/var/lib|/var/lib/kvnode"}
          / node_filesystem_size_bytes or kvnode_disk_free_bytes / kvnode_disk_size_bytes) < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of a disk of {{ $labels.node }} is free"
          runbook: docs/runbooks/disk-full.md

      - alert: KvstoreClockNotSet
        expr: node_timex_sync_status{job="host"} == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "nobody sets the clock of {{ $labels.node }}: install chrony"
