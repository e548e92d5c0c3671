# Alert rules for Prometheus. monitoring.md explains how to install them, and troubleshooting.md how to respond.
groups:
  - name: kalamdb
    rules:
      - alert: KalamDBDown
        expr: up{job="kalamdb"} == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} is not responding. Check `journalctl -u kalamdb -n 20`." }
      - alert: KalamDBRestarts
        expr: resets(kalamdb_uptime_seconds[15m]) >= 3
        annotations: { summary: "{{ $labels.instance }} keeps restarting. Check `journalctl -u kalamdb -n 20`." }
      - alert: KalamDBCertificateExpires
        expr: kalamdb_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        annotations: { summary: "The certificate of {{ $labels.instance }} expires within two weeks. Renew it." }
      - alert: KalamDBCertificateRejected
        expr: kalamdb_tls_certificate_rejected == 1
        for: 5m
        annotations: { summary: "{{ $labels.instance }} cannot load its renewed certificate. Its log has the cause." }
      - alert: KalamDBProblem
        expr: kalamdb_problems{severity="critical"} > 0
        for: 1m
        annotations: { summary: "{{ $labels.problem }}: see `SELECT * FROM system.problems` for advice." }
      - alert: KalamDBWarning
        expr: kalamdb_problems{severity="warning"} > 0
        for: 1h
        annotations: { summary: "{{ $labels.problem }}: see `SELECT * FROM system.problems` for advice." }
      - alert: KalamDBOverloaded
        expr: rate(kalamdb_errors_total{code="OVERLOADED"}[5m]) > 0
        for: 5m
        annotations: { summary: "Requests are being rejected. Check the queue lengths and `system.queries`." }
      - alert: KalamDBSlow
        expr: histogram_quantile(0.99, rate(kalamdb_http_request_duration_seconds_bucket[5m])) > 1
        for: 10m
        annotations: { summary: "The p99 request latency exceeds one second. Check the log for slow statements." }
      - alert: KalamDBTableLocked
        expr: kalamdb_table_lock_wait_seconds > 5
        for: 30s
        annotations: { summary: "Statements on {{ $labels.instance }} wait for a table lock. See `system.lock_waits`." }
      - alert: KalamDBNoLeader
        expr: max by (job, group) (kalamdb_cluster_has_leader) == 0
        for: 10s
        annotations: { summary: "Group {{ $labels.group }} has no leader, so writes fail. Check which servers are away." }
      - alert: KalamDBMemberAway
        expr: max by (peer) (kalamdb_cluster_peer_up) == 0
        for: 5m
        annotations: { summary: "Server {{ $labels.peer }} is unreachable. Another failure can stop all writes." }
      - alert: KalamDBMemberBehind
        expr: kalamdb_cluster_peer_lag_entries > 10000
        for: 1m
        annotations: { summary: "Server {{ $labels.peer }} is lagging. Its disk or its network is slow." }
      - alert: KalamDBFeedBehind
        expr: kalamdb_cluster_feed_lag_seconds > 5
        for: 30s
        annotations: { summary: "{{ $labels.instance }} is behind group 0, so it cannot serve SHARED tables." }
      - alert: KalamDBFilesMissing
        expr: kalamdb_cluster_files_missing > 0
        for: 1h
        annotations: { summary: "{{ $labels.instance }} cannot fetch its missing files. Check its log for the cause." }
      - alert: KalamDBElections
        # Each restart may cause one change of the leader.
        expr: >-
          max by (job) (changes(kalamdb_cluster_elections_total[10m]))
          - sum by (job) (resets(kalamdb_uptime_seconds[10m])) >= 3
        annotations: { summary: "The leader changes frequently. Check the CPU, disk and network." }
      - alert: KalamDBClock
        expr: abs(kalamdb_cluster_clock_offset_seconds) > 0.25
        for: 5m
        annotations: { summary: "The clock of server {{ $labels.peer }} differs from that of {{ $labels.instance }}." }
      - alert: KalamDBWorkersBehind
        expr: kalamdb_topic_lag_messages > 10000 and delta(kalamdb_topic_lag_messages[10m]) > 0
        for: 10m
        annotations: { summary: "Consumer group {{ $labels.group }} is lagging on {{ $labels.topic }}." }
