# promtool test rules alerts_test.yaml
# In each test the fault begins at minute 30: the alert is silent until then, and fires later.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="sihai",instance="a"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNodeDown, eval_time: 30m}
      - alertname: SihaiNodeDown
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "a can't be scraped."}
  - interval: 1m
    input_series:
      - {series: 'up{job="sihai",instance="a"}', values: 1x29 0x40}
      - {series: 'up{job="sihai",instance="b"}', values: 0x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNoNodeUp, eval_time: 30m}
      - alertname: SihaiNoNodeUp
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai}
            exp_annotations: {summary: "No node can be scraped."}
  - interval: 1m
    input_series:
      - {series: 'sihai_serving{job="sihai",instance="a"}', values: 1x29 0x40}
      - {series: 'sihai_serving{job="sihai",instance="b"}', values: 0x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNoNodeServes, eval_time: 30m}
      - alertname: SihaiNoNodeServes
        eval_time: 33m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai}
            exp_annotations: {summary: "No node of sihai serves consistent databases. Bring back a majority."}
  - interval: 1m
    input_series:
      - {series: 'sihai_serving{job="sihai",instance="a"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNodeNotServing, eval_time: 30m}
      - alertname: SihaiNodeNotServing
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "a doesn't serve. Its /servez gives the reason."}
  - interval: 1m
    input_series:
      - {series: 'sihai_ready{job="sihai",instance="a"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNodeNotReady, eval_time: 30m}
      - alertname: SihaiNodeNotReady
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "a isn't ready. Its /readyz gives the reason."}
  - interval: 1m
    input_series:
      - {series: 'sihai_node_linked{job="sihai",instance="a",node="2"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiNodeUnreachable, eval_time: 30m}
      - alertname: SihaiNodeUnreachable
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, node: "2"}
            exp_annotations: {summary: "A peer can't reach node 2. One more failure may stop shards."}
  - interval: 1m
    input_series:
      - {series: 'sihai_info{job="sihai",instance="a",cluster="x"}', values: 1x29 1x40}
      - {series: 'sihai_info{job="sihai",instance="b",cluster="y"}', values: 1x29 1x40}
      - {series: 'sihai_loading{job="sihai",instance="a"}', values: 0x29 0x40}
      - {series: 'sihai_loading{job="sihai",instance="b"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiSeveralClusters, eval_time: 30m}
      - alertname: SihaiSeveralClusters
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai}
            exp_annotations: {summary: "The nodes of sihai belong to different clusters."}
  - interval: 1m
    input_series:
      - {series: 'sihai_acknowledged_on_disks{job="sihai",instance="a"}', values: 2x29 1x40}
    alert_rule_test:
      - {alertname: SihaiWritesOnOneDisk, eval_time: 30m}
      - alertname: SihaiWritesOnOneDisk
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "One disk failure can lose acknowledged writes. Run three nodes."}
  - interval: 1m
    input_series:
      - {series: 'sihai_zone_may_be_lost{job="sihai",instance="a",zone="east"}', values: 1x29 0x40}
    alert_rule_test:
      - {alertname: SihaiZoneHoldsMajority, eval_time: 30m}
      - alertname: SihaiZoneHoldsMajority
        eval_time: 48m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, zone: east}
            exp_annotations: {summary: "Losing zone east would stop shards."}
  - interval: 1m
    input_series:
      - {series: 'sihai_disk_free_bytes{job="sihai",instance="a"}', values: 3000000000x29 1500000000x40}
      - {series: 'sihai_keyspace_bytes{job="sihai",instance="a"}', values: 1000000000x29 1000000000x40}
    alert_rule_test:
      - {alertname: SihaiDiskLow, eval_time: 30m}
      - alertname: SihaiDiskLow
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "a has less free disk space than its data and 1 GiB."}
  - interval: 1m
    input_series:
      - {series: 'sihai_node_disk_full{job="sihai",instance="a",node="2"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiDiskFull, eval_time: 30m}
      - alertname: SihaiDiskFull
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai, node: "2"}
            exp_annotations: {summary: "The disk of node 2 is full."}
  - interval: 1m
    input_series:
      - {series: 'sihai_mirrors_degraded{job="sihai",instance="a"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiMirrorFailed, eval_time: 30m}
      - alertname: SihaiMirrorFailed
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "A data directory of a has failed."}
  - interval: 1m
    input_series:
      - {series: 'sihai_keyspace_bytes{job="sihai",instance="a"}', values: 80x29 95x40}
      - {series: 'sihai_memory_limit_bytes{job="sihai",instance="a"}', values: 100x29 100x40}
      - {series: 'sihai_keyspace_bytes{job="sihai",instance="b"}', values: 80x29 95x40}
      - {series: 'sihai_memory_limit_bytes{job="sihai",instance="b"}', values: 0x29 0x40}
      - {series: 'sihai_keyspace_bytes{job="sihai",instance="c"}', values: 900x70}
      - {series: 'sihai_value_cache_fixed_bytes{job="sihai",instance="c"}', values: 30x70}
      - {series: 'sihai_value_cache_bytes{job="sihai",instance="c"}', values: 50x70}
      - {series: 'sihai_memory_limit_bytes{job="sihai",instance="c"}', values: 100x70}
    alert_rule_test:
      - {alertname: SihaiMemoryLow, eval_time: 30m}
      - alertname: SihaiMemoryLow
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "a uses over 90% of the memory that its cap leaves for data."}
  - interval: 1m
    input_series:
      - {series: 'sihai_node_memory_full{job="sihai",instance="a",node="2"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiMemoryFull, eval_time: 30m}
      - alertname: SihaiMemoryFull
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai, node: "2"}
            exp_annotations: {summary: "Node 2 is out of memory, so writes that add data get OOM."}
  - interval: 1m
    input_series:
      - {series: 'sihai_node_refusing_writes{job="sihai",instance="a",node="2"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiWritesRefused, eval_time: 30m}
      - alertname: SihaiWritesRefused
        eval_time: 34m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai, node: "2"}
            exp_annotations: {summary: "Node 2 is at maxmemory with nothing to evict, so writes that add data get OOM."}
  - interval: 1m
    input_series:
      - {series: 'sihai_node_clock_ahead_seconds{job="sihai",instance="a",node="2"}', values: 0.1x29 -0.3x40}
    alert_rule_test:
      - {alertname: SihaiClockSkew, eval_time: 30m}
      - alertname: SihaiClockSkew
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "Clocks differ by over 0.25 s. At 0.5 s a node gives up its leaderships."}
  - interval: 1m
    input_series:
      - {series: 'sihai_errors_total{job="sihai",instance="a",code="UNKNOWN"}', values: 0+0x29 0+5x40}
      - {series: 'sihai_errors_total{job="sihai",instance="a",code="WRONGTYPE"}', values: 0+5x29 150+5x40}
    alert_rule_test:
      - {alertname: SihaiCommandsFail, eval_time: 30m}
      - alertname: SihaiCommandsFail
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "Clients keep getting NOQUORUM, UNKNOWN or OOM."}
  - interval: 1m
    input_series:
      - {series: 'sihai_elections_won_total{job="sihai",instance="a"}', values: 0x4 50x24 50+2x40}
    alert_rule_test:
      - {alertname: SihaiLeadersUnstable, eval_time: 30m}
      - alertname: SihaiLeadersUnstable
        eval_time: 53m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "Leaders keep changing. Look for overload, a slow disk or an unstable network."}
  - interval: 1m
    input_series:
      - {series: 'sihai_copy_lag_entries{job="sihai",instance="a",node="2",group="1"}', values: 50x29 20000x40}
    alert_rule_test:
      - {alertname: SihaiReplicaLags, eval_time: 30m}
      - alertname: SihaiReplicaLags
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, node: "2"}
            exp_annotations: {summary: "A replica on node 2 is far behind its leader."}
  - interval: 1m
    input_series:
      - {series: 'sihai_tls_certificate_expiry_timestamp_seconds{job="sihai",instance="a"}', values: 1211400x70}
    alert_rule_test:
      - {alertname: SihaiCertificateExpires, eval_time: 30m}
      - alertname: SihaiCertificateExpires
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "The certificate of a has less than 14 days left."}
  - interval: 1m
    input_series:
      - {series: 'sihai_backup_behind{job="sihai",instance="a"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiBackupBehind, eval_time: 30m}
      - alertname: SihaiBackupBehind
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "The continuous backup is behind. Run 'sihai status' for the cause."}
  - interval: 1m
    input_series:
      - {series: 'sihai_backup_running{job="sihai",instance="a"}', values: 1x29 0x60}
      - {series: 'sihai_backup_problems{job="sihai",instance="a"}', values: 0x29 1x60}
      - {series: 'sihai_backup_loss_timestamp_seconds{job="sihai",instance="a"}', values: 0x29 1800x90}
    alert_rule_test:
      - {alertname: SihaiNoBackup, eval_time: 30m}
      - alertname: SihaiNoBackup
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations: {summary: "No continuous backup is running. Start one, or remove this rule."}
      - {alertname: SihaiBackupHasProblems, eval_time: 30m}
      - alertname: SihaiBackupHasProblems
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai}
            exp_annotations:
              summary: "Retention, full backups or a node's access fail. Run 'sihai backup status' for the cause."
      - {alertname: SihaiBackupLostObjects, eval_time: 29m}
      - {alertname: SihaiBackupLostObjects, eval_time: 100m}
      - alertname: SihaiBackupLostObjects
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai}
            exp_annotations:
              summary: "Stored objects have gone, so earlier moments can't be restored. Is the location still mounted?"
  - interval: 1m
    input_series:
      - {series: 'sihai_node_fault{job="sihai",instance="a",node="2",kind="slow"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiNodeFault, eval_time: 30m}
      - alertname: SihaiNodeFault
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai, node: "2", kind: slow}
            exp_annotations: {summary: "Node 2 has the fault slow. 'sihai status' says what to do."}
  - interval: 1m
    input_series:
      - {series: 'sihai_comparison_differences{job="sihai",instance="a"}', values: 0x29 1x40}
    alert_rule_test:
      - {alertname: SihaiReplicasDiffer, eval_time: 30m}
      - alertname: SihaiReplicasDiffer
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: critical, job: sihai}
            exp_annotations: {summary: "Replicas of sihai differ. 'sihai status' names them."}
  - interval: 1m
    input_series:
      - {series: 'sihai_admission_wait_seconds{job="sihai",instance="a"}', values: 0x29 3x40}
    alert_rule_test:
      - {alertname: SihaiOverloaded, eval_time: 30m}
      - alertname: SihaiOverloaded
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, job: sihai, instance: a}
            exp_annotations: {summary: "Clients of a wait for admission."}
