# promtool test rules alerts.test.yml
rule_files:
  - alerts.yml

tests:
  - name: nothing fires within the thresholds
    interval: 1m
    input_series:
      - {series: 'crawler_request_total{kind="page", status="200"}', values: 0+1000x20}
      - {series: 'crawler_request_total{kind="page", status="dns"}', values: 0+4x20}
      - {series: 'crawler_request_total{kind="robots", status="404"}', values: 0+100x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="2"}', values: 0+96x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="5"}', values: 0+100x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="+Inf"}', values: 0+100x20}
      - {series: 'crawler_task_queue_length', values: 79+0x20}
      - {series: 'crawler_task_queue_dead_letters{queue="job/a"}', values: 1+0x20}
      - {series: 'crawler_task_queue_dead_letters{queue="mail"}', values: 0+0x20}
      - {series: 'crawler_task_queue_capacity', values: 100+0x20}
      - {series: 'crawler_sink_failing', values: 0+0x20}
      - {series: 'crawler_parts_at_risk', values: 0+0x20}
      - {series: 'crawler_round_incomplete', values: 0+0x17 1 1 1}
      - {series: 'crawler_site_held_seconds', values: 128400+60x20}
      - {series: 'crawler_round_late', values: 0+0x17 1 1 1}
      - {series: 'crawler_round_stalled_seconds', values: 0+60x20}
      - {series: 'crawler_raft_leader{instance="a"}', values: 1+0x20}
      - {series: 'crawler_raft_leader{instance="b"}', values: 0+0x20}
      - {series: 'up{job="dolomedes"}', values: 1+0x20}
      - {series: 'crawler_peer_up', values: 1+0x20}
      - {series: 'crawler_node_weight', values: 0.5+0x20}
      - {series: 'crawler_disk_available_bytes', values: 11+0x20}
      - {series: 'crawler_disk_size_bytes', values: 100+0x20}
      - {series: 'crawler_disk_stalled', values: 0+0x20}
      - {series: 'up{job="kubernetes-pods", instance="another-program"}', values: 0+0x20}
      - {series: 'crawler_snapshot_failing', values: 0+0x20}
      - {series: 'crawler_snapshot_age_seconds{instance="a"}', values: 200+0x20}
      - {series: 'crawler_snapshot_age_seconds{instance="b"}', values: 900+0x20}
      - {series: 'crawler_snapshot_interval_seconds', values: 100+0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: everything fires beyond them
    interval: 1m
    input_series:
      - {series: 'crawler_request_total{kind="page", status="200"}', values: 0+1000x20}
      - {series: 'crawler_request_total{kind="page", status="dns"}', values: 0+6x20}
      - {series: 'crawler_request_total{kind="robots", status="404"}', values: 0+100x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="2"}', values: 0+94x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="5"}', values: 0+100x20}
      - {series: 'crawler_request_duration_seconds_bucket{kind="page", le="+Inf"}', values: 0+100x20}
      - {series: 'crawler_task_queue_length', values: 81+0x20}
      - {series: 'crawler_task_queue_dead_letters{queue="mail"}', values: 1+0x20}
      - {series: 'crawler_task_queue_capacity', values: 100+0x20}
      - {series: 'crawler_sink_failing', values: 1+0x20}
      - {series: 'crawler_raft_leader{instance="a"}', values: 0+0x20}
      - {series: 'crawler_raft_leader{instance="b"}', values: 0+0x20}
      - {series: 'up{job="dolomedes"}', values: 0+0x20}
      - {series: 'crawler_peer_up', values: 0+0x20}
      - {series: 'crawler_node_weight', values: 0.1+0x20}
      - {series: 'crawler_disk_available_bytes', values: 9+0x20}
      - {series: 'crawler_disk_size_bytes', values: 100+0x20}
      - {series: 'crawler_disk_stalled', values: 1+0x20}
      - {series: 'up{job="kubernetes-pods", instance="a"}', values: 1 1 0+0x18}
      - {series: 'crawler_ready{job="kubernetes-pods", instance="a"}', values: 1 1}
      - {series: 'crawler_sink_blocked_records{crawl_job="paused"}', values: 5+0x20}
      - {series: 'crawler_snapshot_failing', values: 1+0x20}
      - {series: 'crawler_parts_at_risk', values: 1+0x20}
      - {series: 'crawler_round_incomplete{crawl_job="a"}', values: 1+0x20}
      - {series: 'crawler_site_held_seconds{crawl_job="a"}', values: 129600+60x20}
      - {series: 'crawler_round_late{crawl_job="a"}', values: 1+0x20}
      - {series: 'crawler_round_stalled_seconds{crawl_job="a"}', values: 3600+60x20}
      - {series: 'crawler_snapshot_age_seconds', values: 201+0x20}
      - {series: 'crawler_snapshot_interval_seconds', values: 100+0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="DolomedesSuccessRateLow"}', value: 1}
          - {labels: '{alertname="DolomedesLatencyHigh"}', value: 1}
          - {labels: '{alertname="DolomedesBacklogHigh"}', value: 1}
          - {labels: '{alertname="DolomedesDeadLetters"}', value: 1}
          - {labels: '{alertname="DolomedesSinkFailing"}', value: 2}
          - {labels: '{alertname="DolomedesNoLeader"}', value: 1}
          - {labels: '{alertname="DolomedesNodeDown"}', value: 2}
          - {labels: '{alertname="DolomedesPeerDown"}', value: 1}
          - {labels: '{alertname="DolomedesNodeWeightLow"}', value: 1}
          - {labels: '{alertname="DolomedesDiskLow"}', value: 1}
          - {labels: '{alertname="DolomedesDiskStalled"}', value: 1}
          - {labels: '{alertname="DolomedesSnapshotFailing"}', value: 1}
          - {labels: '{alertname="DolomedesSnapshotOld"}', value: 1}
          - {labels: '{alertname="DolomedesResultsAtRisk"}', value: 1}
          - {labels: '{alertname="DolomedesRoundIncomplete"}', value: 1}
          - {labels: '{alertname="DolomedesSiteHeld"}', value: 1}
          - {labels: '{alertname="DolomedesRoundLate"}', value: 1}
          - {labels: '{alertname="DolomedesRoundStuck"}', value: 1}
