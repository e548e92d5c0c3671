# Alerts for Prometheus; monitoring.md says how to use them.
groups:
  - name: kalamdb
    rules:
      - alert: KalamDBDown
        expr: up{job="kalamdb"} == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} does not answer. Look at `journalctl -u kalamdb -n 20`." }
      - alert: KalamDBProblem
        expr: kalamdb_problems{severity="critical"} > 0
        for: 1m
        annotations: { summary: "{{ $labels.problem }}: `SELECT * FROM system.problems` says what to do." }
      - alert: KalamDBWarning
        expr: kalamdb_problems{severity="warning"} > 0
        for: 1h
        annotations: { summary: "{{ $labels.problem }}: `SELECT * FROM system.problems` says what to do." }
      - alert: KalamDBOverloaded
        expr: rate(kalamdb_errors_total{code="OVERLOADED"}[5m]) > 0
        for: 5m
        annotations: { summary: "Requests are refused. Look at the queues and at what runs: `system.queries`." }
      - alert: KalamDBSlow
        expr: histogram_quantile(0.99, rate(kalamdb_http_request_duration_seconds_bucket[5m])) > 1
        for: 10m
        annotations: { summary: "One request in a hundred takes more than a second. The log names slow statements." }
      - alert: KalamDBNoLeader
        expr: sum by (job) (kalamdb_cluster_is_leader) == 0
        for: 10s
        annotations: { summary: "The cluster has no leader, so nothing is written. Which servers are away?" }
      - alert: KalamDBMemberAway
        expr: max by (peer) (kalamdb_cluster_peer_up) == 0
        for: 5m
        annotations: { summary: "Server {{ $labels.peer }} of the cluster is away. One more, and nothing is written." }
      - alert: KalamDBMemberBehind
        expr: kalamdb_cluster_peer_lag_entries > 10000
        for: 1m
        annotations: { summary: "Server {{ $labels.peer }} falls behind: its disk or its network is slow." }
      - alert: KalamDBFilesMissing
        expr: kalamdb_cluster_files_missing > 0
        for: 1h
        annotations: { summary: "{{ $labels.instance }} lacks files and does not get them. Its log says why." }
      - alert: KalamDBElections
        expr: increase(kalamdb_cluster_elections_total[10m]) >= 3
        annotations: { summary: "The leader changes again and again. Look at the processor, disk and network." }
      - alert: KalamDBClock
        expr: abs(kalamdb_cluster_clock_offset_seconds) > 0.25
        for: 5m
        annotations: { summary: "The clock of server {{ $labels.peer }} differs from that of {{ $labels.instance }}." }
      - alert: KalamDBWorkersBehind
        expr: kalamdb_topic_lag_messages > 10000 and delta(kalamdb_topic_lag_messages[10m]) > 0
        for: 10m
        annotations: { summary: "Group {{ $labels.group }} falls behind on {{ $labels.topic }}." }
