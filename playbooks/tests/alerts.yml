# Tests when each alert fires. Run: promtool test rules alerts.yml
rule_files:
  - ../roles/prometheus/files/kvstore.rules.yml

evaluation_interval: 1m

tests:
  # A rolling restart: each node is down for a minute, and no alert fires.
  - interval: 1m
    input_series:
      - {series: 'up{job="kvnode", node="a1"}', values: '1 0 1 1 1 1 1 1 1 1'}
      - {series: 'up{job="kvnode", node="b1"}', values: '1 1 1 0 1 1 1 1 1 1'}
      - {series: 'kvnode_partitions{node="a1", state="quorum"}', values: '0 0 0 256 0 0 0 0 0 0'}
      - {series: 'kvnode_partitions{node="b1", state="quorum"}', values: '0 256 0 0 0 0 0 0 0 0'}
      - {series: 'kvnode_members{node="b1", state="dead", zone="a"}', values: '0 1 0 0 0 0 0 0 0 0'}
      - {series: 'kvnode_ring_epoch{node="a1"}', values: '1x10'}
      - {series: 'kvnode_ring_epoch{node="b1"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 2m, alertname: KvstoreNodeDown, exp_alerts: []}
      - {eval_time: 9m, alertname: KvstoreNodeDown, exp_alerts: []}
      - {eval_time: 9m, alertname: KvstoreCopiesMissing, exp_alerts: []}
      - {eval_time: 9m, alertname: KvstoreMembersAway, exp_alerts: []}
      - {eval_time: 9m, alertname: KvstoreRingsDiffer, exp_alerts: []}

  - name: a total outage is critical, whether the targets fail or disappear
    interval: 1m
    input_series:
      - {series: 'up{job="kvnode", node="a1"}', values: 1 0 0 0 0 0 0 0 0 stale}
      - {series: 'up{job="kvnode", node="b1"}', values: 1 1 1 1 0 0 0 1 1 stale}
      - {series: 'up{job="host", node="a1"}', values: 1x12}
    alert_rule_test:
      - {eval_time: 3m, alertname: KvstoreClusterDown, exp_alerts: []}
      - eval_time: 6m
        alertname: KvstoreClusterDown
        exp_alerts: &cluster_down
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'no node answers Prometheus: the cluster is down, or it is not monitored'
              runbook: docs/runbooks/quorum-lost.md
      - {eval_time: 8m, alertname: KvstoreClusterDown, exp_alerts: []}
      - {eval_time: 11m, alertname: KvstoreClusterDown, exp_alerts: *cluster_down}

  - name: a spare node has no ring, but some node must
    interval: 1m
    input_series:
      - {series: 'kvnode_ring_epoch{node="a1"}', values: 3x4 0x5}
      - {series: 'kvnode_ring_epoch{node="a2"}', values: 0x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: KvstoreNoRing, exp_alerts: []}
      - eval_time: 8m
        alertname: KvstoreNoRing
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'no node has a ring, so every request fails: the data is lost, or the cluster was never formed'
              runbook: docs/runbooks/restore.md

  # A node stays down.
  - interval: 1m
    input_series:
      - {series: 'up{job="kvnode", node="a1"}', values: '1 0x9'}
      - {series: 'kvnode_partitions{node="b1", state="quorum"}', values: '0 256x9'}
      - {series: 'kvnode_partitions{node="b1", state="unavailable"}', values: '0x10'}
      - {series: 'kvnode_members{node="b1", state="dead", zone="a"}', values: '0 1x9'}
      - {series: 'kvnode_peer_connected{node="b1", peer="a1"}', values: '1 0x9'}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvstoreNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: kvnode, node: a1}
            exp_annotations: {summary: a1 does not answer Prometheus, runbook: docs/runbooks/node-down.md}
      - eval_time: 9m
        alertname: KvstoreCopiesMissing
        exp_alerts:
          - exp_labels: {severity: warning, node: b1}
            exp_annotations: {summary: '256 partitions lack a copy, says b1', runbook: docs/runbooks/node-down.md}
      - eval_time: 9m
        alertname: KvstoreMembersAway
        exp_alerts:
          - exp_labels: {severity: warning, state: dead, zone: a}
            exp_annotations: {summary: 1 members of zone a are dead, runbook: docs/runbooks/node-down.md}
      - {eval_time: 9m, alertname: KvstorePartitionsUnavailable, exp_alerts: []}

  - name: failing work and lost files are reported at once, and only while they last
    interval: 1m
    input_series:
      - {series: 'kvnode_work_failing{node="a1", work="commits"}', values: '0 1 0'}
      - {series: 'kvnode_work_failing{node="a1", work="requests"}', values: '0 0 0'}
      - {series: 'kvnode_store_files_lost{node="b1"}', values: '0 1 0'}
    alert_rule_test:
      - eval_time: 1m
        alertname: KvstoreNodeFailing
        exp_alerts:
          - exp_labels: {severity: critical, node: a1, work: commits}
            exp_annotations:
              summary: the commits of a1 keep failing; kvctl cluster status shows the error
              runbook: docs/runbooks/node-failing.md
      - eval_time: 1m
        alertname: KvstoreDataFilesLost
        exp_alerts:
          - exp_labels: {severity: critical, node: b1}
            exp_annotations:
              summary: 'the data files of b1 are gone: take a backup before it stops'
              runbook: docs/runbooks/node-failing.md
      - {eval_time: 2m, alertname: KvstoreNodeFailing, exp_alerts: []}
      - {eval_time: 2m, alertname: KvstoreDataFilesLost, exp_alerts: []}

  # A store that is rebuilt within minutes raises no alert. One that stays quarantined does, and so does a wrong clock.
  - interval: 1m
    input_series:
      - {series: 'kvnode_store_put_aside{node="a1"}', values: '1 1 1 0x7'}
      - {series: 'kvnode_store_put_aside{node="b1"}', values: '1x10'}
      - {series: 'kvnode_clock_wrong{node="a1", peer="c1"}', values: '1x10'}
      - {series: 'kvnode_clock_wrong{node="b1", peer="c1"}', values: '1x10'}
      - {series: 'kvnode_clock_wrong{node="b1", peer="a1"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvstoreStorePutAside
        exp_alerts:
          - exp_labels: {severity: critical, node: b1}
            exp_annotations:
              summary: 'b1 put its store aside and is not rebuilt: copies are missing'
              runbook: docs/runbooks/store-lost.md
      - eval_time: 9m
        alertname: KvstoreClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, peer: c1}
            exp_annotations:
              summary: 'the clock of c1 is wrong: it refuses writes with a ttl'
              runbook: docs/operations/health.md#a-clock-is-wrong

  # Two zones lost.
  - interval: 1m
    input_series:
      - {series: 'kvnode_partitions{node="c1", state="unavailable"}', values: '0 256x5'}
      - {series: 'kvnode_quorum_failures_total{node="c1", op="get", reason="unavailable"}', values: '0 600 1200 1800 2400 3000'}
      - {series: 'kvnode_http_requests_total{node="c1", op="get", code="200"}', values: '0x5'}
      - {series: 'kvnode_http_requests_total{node="c1", op="get", code="503"}', values: '0 600 1200 1800 2400 3000'}
    alert_rule_test:
      - eval_time: 2m
        alertname: KvstorePartitionsUnavailable
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '256 partitions have no quorum: reads and writes fail there'
              runbook: docs/runbooks/quorum-lost.md
      - eval_time: 5m
        alertname: KvstoreQuorumFailures
        exp_alerts:
          - exp_labels: {severity: critical, op: get, reason: unavailable}
            exp_annotations: {summary: 'operations fail: get, unavailable', runbook: docs/runbooks/quorum-lost.md}

  # Hints for a live node raise an alert, unless their number is falling.
  - interval: 1m
    input_series:
      - {series: 'kvnode_hints_pending{node="a1", peer="b1"}', values: '50x30'}
      - {series: 'kvnode_hints_pending{node="a1", peer="c1"}', values: '5000-100x30'}
      - {series: 'kvnode_hints_pending{node="a1", peer="d1"}', values: '50x30'}
      - {series: 'kvnode_peer_connected{node="a1", peer="b1"}', values: '1x30'}
      - {series: 'kvnode_peer_connected{node="a1", peer="c1"}', values: '1x30'}
      - {series: 'kvnode_peer_connected{node="a1", peer="d1"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 30m
        alertname: KvstoreHintsStay
        exp_alerts:
          - exp_labels: {severity: warning, node: a1, peer: b1}
            exp_annotations: {summary: 'a1 keeps writes for b1, which is there and does not get them'}

  # Full disks stall a rebuild and refuse writes. Notices, a short restart and a spare node raise no alert.
  - interval: 1m
    input_series:
      - {series: 'kvnode_health_condition{node="b1", kind="stalled", severity="warning", peer="a1"}', values: '1x10'}
      - {series: 'kvnode_health_condition{node="b1", kind="disk_full", severity="warning", peer="a1"}', values: '1x10'}
      - {series: 'kvnode_health_condition{node="c1", kind="disk_full", severity="warning", peer="a1"}', values: '1x10'}
      - {series: 'kvnode_health_condition{node="b1", kind="not_in_ring", severity="notice", peer="a2"}', values: '1x10'}
      - {series: 'kvnode_health_condition{node="a2", kind="no_ring", severity="warning"}', values: '1x10'}
      - {series: 'kvnode_health_condition{node="b1", kind="node_down", severity="warning", peer="c1"}', values: '1 stale'}
      - {series: 'kvnode_partitions_unwritable{node="b1"}', values: '256x10'}
      - {series: 'kvnode_partitions{node="b1", state="unavailable"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvstoreUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, kind: disk_full, peer: a1}
            exp_annotations:
              summary: 'the cluster is not healthy: disk_full a1; see kvctl cluster status'
              runbook: docs/operations/health.md
      - eval_time: 2m
        alertname: KvstoreStalled
        exp_alerts:
          - exp_labels: {severity: critical, peer: a1}
            exp_annotations:
              summary: 'work on a1 is stalled; kvctl cluster status says what it waits for'
              runbook: docs/operations/health.md
      - eval_time: 2m
        alertname: KvstoreWritesRefused
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '256 partitions refuse new values although they can be read'
              runbook: docs/runbooks/disk-full.md

  - name: a disk fills on a node without the exporter
    interval: 1m
    input_series:
      - {series: 'kvnode_disk_free_bytes{node="a1"}', values: 20x15 10x15}
      - {series: 'kvnode_disk_size_bytes{node="a1"}', values: 100x31}
    alert_rule_test:
      - {eval_time: 15m, alertname: KvstoreDiskFills, exp_alerts: []}
      - eval_time: 30m
        alertname: KvstoreDiskFills
        exp_alerts:
          - exp_labels: {severity: warning, node: a1}
            exp_annotations:
              summary: '10% of a disk of a1 is free'
              runbook: docs/runbooks/disk-full.md

  - name: a backup is overdue only after its own limit
    interval: 1m
    input_series:
      - {series: 'kvnode_last_backup_timestamp_seconds{node="a1"}', values: 0x130}
      - {series: 'kvnode_backup_max_age_seconds{node="a1"}', values: 3600x130}
    alert_rule_test:
      - {eval_time: 59m, alertname: KvstoreBackupOverdue, exp_alerts: []}
      - eval_time: 2h
        alertname: KvstoreBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'the last complete backup is 2h 0m 0s old'
              runbook: docs/operations/backups.md

  - name: expiry is reported, also after scrapes have stopped, unless a short-lived certificate is on time
    interval: 1m
    input_series:
      - {series: 'kvnode_certificate_end_seconds{node="a1"}', values: 1200x20}
      - {series: 'kvnode_credentials_outdated_connections{node="a1"}', values: 0x20}
      - {series: 'kvnode_health_condition{node="a1", kind="certificate_expiry", severity="warning"}', values: 1x20}
      - {series: 'kvnode_certificate_end_seconds{node="short"}', values: 86400x60}
      - {series: 'kvnode_credentials_outdated_connections{node="short"}', values: 0x60}
      - {series: 'kvnode_certificate_end_seconds{node="lasting"}', values: 9000000x60}
    alert_rule_test:
      - {eval_time: 10m, alertname: KvstoreUnhealthy, exp_alerts: []}
      - eval_time: 10m
        alertname: KvstoreCredentialsExpire
        exp_alerts:
          - exp_labels: {severity: warning, kind: certificate_expiry}
            exp_annotations:
              summary: 'a certificate or token expires soon or has expired: certificate_expiry; see kvctl cluster status'
              runbook: docs/operations/certificates.md
      - eval_time: 1h
        alertname: KvstoreCertificateExpiryImminent
        exp_alerts:
          - exp_labels: {severity: critical, node: a1}
            exp_annotations:
              summary: 'the certificate of a1 expires within a week or has expired; see kvctl cluster status'
              runbook: docs/operations/certificates.md
