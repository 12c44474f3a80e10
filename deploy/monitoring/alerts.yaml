# Prometheus rules. Scrape every node, with one job for each cluster, whose name begins with `sihai`.
groups:
  - name: sihai
    rules:
      - alert: SihaiNodeDown
        expr: up{job=~"sihai.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't be scraped."
      - alert: SihaiNoNodeUp
        expr: max by (job) (up{job=~"sihai.*"}) == 0 or absent(up{job=~"sihai.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node can be scraped."
      - alert: SihaiNoNodeServes
        expr: max by (job) (sihai_serving) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} serves consistent databases. Bring back a majority."
      - alert: SihaiNodeNotServing
        expr: sihai_serving == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} doesn't serve. Its /servez gives the reason."
      - alert: SihaiNodeNotReady
        expr: sihai_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} isn't ready. Its /readyz gives the reason."
      - alert: SihaiNodeUnreachable
        expr: min by (job, node) (sihai_node_linked) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A peer can't reach node {{ $labels.node }}. One more failure may stop shards."
      - alert: SihaiSeveralClusters
        expr: count by (job) (count by (job, cluster) (sihai_info{cluster!=""} and on (job, instance) sihai_loading == 0)) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of {{ $labels.job }} belong to different clusters."
      - alert: SihaiWritesOnOneDisk
        expr: max by (job) (sihai_acknowledged_on_disks) < 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One disk failure can lose acknowledged writes. Run three nodes."
      - alert: SihaiZoneHoldsMajority
        expr: max by (job, zone) (sihai_zone_may_be_lost) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Losing zone {{ $labels.zone }} would stop shards."
      - alert: SihaiDiskLow
        expr: sihai_disk_free_bytes < sihai_keyspace_bytes + 2 ^ 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less free disk space than its data and 1 GiB."
      - alert: SihaiDiskFull
        expr: max by (job, node) (sihai_node_disk_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of node {{ $labels.node }} is full."
      - alert: SihaiNodeFault
        expr: max by (job, node, kind) (sihai_node_fault) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} has the fault {{ $labels.kind }}. 'sihai status' says what to do."
      - alert: SihaiReplicasDiffer
        expr: max by (job) (sihai_comparison_differences) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Replicas of {{ $labels.job }} differ. 'sihai status' names them."
      - alert: SihaiOverloaded
        expr: sihai_admission_wait_seconds > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} wait for admission."
      - alert: SihaiMirrorFailed
        expr: sihai_mirrors_degraded > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A data directory of {{ $labels.instance }} has failed."
      - alert: SihaiMemoryLow
        expr: (sihai_value_cache_fixed_bytes + sihai_value_cache_bytes or sihai_keyspace_bytes) / (sihai_memory_limit_bytes > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of the memory that its cap leaves for data."
      - alert: SihaiMemoryFull
        expr: max by (job, node) (sihai_node_memory_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} is out of memory, so writes that add data get OOM."
      - alert: SihaiWritesRefused
        # A store that is full refuses writes only between two deletions.
        expr: max by (job, node) (max_over_time(sihai_node_refusing_writes[2m])) == 1 unless on (job, node) sihai_node_memory_full == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} is at maxmemory with nothing to evict, so writes that add data get OOM."
      - alert: SihaiClockSkew
        expr: max by (job) (abs(sihai_node_clock_ahead_seconds)) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clocks differ by over 0.25 s. At 0.5 s a node gives up its leaderships."
      - alert: SihaiCommandsFail
        expr: sum by (job) (rate(sihai_errors_total{code=~"NOQUORUM|UNKNOWN|OOM"}[2m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Clients keep getting NOQUORUM, UNKNOWN or OOM."
      - alert: SihaiLeadersUnstable
        expr: sum by (job) (increase(sihai_elections_won_total[5m])) > 3
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Leaders keep changing. Look for overload, a slow disk or an unstable network."
      - alert: SihaiReplicaLags
        expr: max by (job, node) (sihai_copy_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica on node {{ $labels.node }} is far behind its leader."
      - alert: SihaiCertificateExpires
        expr: sihai_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has less than 14 days left."
      - alert: SihaiBackupBehind
        expr: min by (job) (sihai_backup_behind) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup is behind. Run 'sihai status' for the cause."
      - alert: SihaiNoBackup
        expr: max by (job) (sihai_backup_running) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No continuous backup is running. Start one, or remove this rule."
      - alert: SihaiBackupHasProblems
        expr: max by (job) (sihai_backup_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Retention, full backups or a node's access fail. Run 'sihai backup status' for the cause."
      - alert: SihaiBackupLostObjects
        expr: time() - max by (job) (sihai_backup_loss_timestamp_seconds > 0) < 3600
        labels: {severity: critical}
        annotations:
          summary: "Stored objects have gone, so earlier moments can't be restored. Is the location still mounted?"
