# Alert rules for Dolomedes. Each scrape job is one cluster.
groups:
  - name: dolomedes
    rules:
      - alert: DolomedesSuccessRateLow
        expr: |
          sum by (job, crawl_job) (rate(crawler_request_total{kind="page", status!~"[23]..|cancelled"}[5m]))
            / sum by (job, crawl_job) (rate(crawler_request_total{kind="page", status!="cancelled"}[5m])) > 0.005
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Fewer than 99.5% of the requests of job {{ $labels.crawl_job }} succeed
          description: See crawler_errors_total for the causes.

      - alert: DolomedesLatencyHigh
        expr: |
          histogram_quantile(0.95,
            sum by (job, crawl_job, le) (rate(crawler_request_duration_seconds_bucket{kind="page"}[5m]))) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The P95 request time of job {{ $labels.crawl_job }} is above 2 seconds
          description: Look for slow hosts on the dashboard, and check the network of the nodes.

      - alert: DolomedesBacklogHigh
        expr: sum by (job, queue) (crawler_task_queue_length) / sum by (job, queue) (crawler_task_queue_capacity) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Queue {{ $labels.queue }} is more than 80% full
          description: Add consumers or raise the capacity. A full queue rejects messages.

      # A job's dead letters are failed URLs, which its verdict reports.
      - alert: DolomedesDeadLetters
        expr: sum by (job, queue) (crawler_task_queue_dead_letters{queue!~"crawl|job/.*|[(]other[)]"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Queue {{ $labels.queue }} has {{ $value }} dead letters
          description: '`dolomedes queue dead NAME` lists them with their reasons. Redrive or purge them.'

      - alert: DolomedesSinkFailing
        expr: crawler_sink_blocked_records > 0 or crawler_sink_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Job {{ $labels.crawl_job }} waits for its {{ $labels.sink }} sink on {{ $labels.instance }}
          description: Records wait in the spool, and fetching pauses when it is full. `dolomedes job show` has the error.

      - alert: DolomedesNoLeader
        expr: max by (job, group) (crawler_raft_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Raft group {{ $labels.group }} has no leader with a quorum
          description: The group accepts no writes. `dolomedes cluster health` names the nodes to bring back.

      - alert: DolomedesNodeDown
        # A node is any target that had the metric in the last day, or has Dolomedes in its `job` or `app` label.
        expr: |
          up == 0 and on (job, instance)
            (last_over_time(crawler_ready[1d]) or up{job=~".*dolomedes.*"} or up{app="dolomedes"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} does not answer scrapes
          description: Restart it, or remove it with `dolomedes cluster remove`.

      - alert: DolomedesPeerDown
        expr: min by (job, peer) (crawler_peer_up) == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Another member cannot reach node {{ $labels.peer }}
          description: If the node is running, check the network between the nodes.

      - alert: DolomedesNodeWeightLow
        expr: crawler_node_weight < 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} takes less than half its share of job {{ $labels.crawl_job }}
          description: Several hosts reject or ignore it. Check its network and whether its address is blocked.

      - alert: DolomedesDiskLow
        expr: crawler_disk_available_bytes / crawler_disk_size_bytes < 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Less than 10% of the disk of {{ $labels.instance }} is free
          description: Free space or enlarge the disk. A node exits when it cannot write.

      - alert: DolomedesDiskStalled
        expr: crawler_disk_stalled == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} does not respond
          description: The node refuses calls until it does. Check the device.

      - alert: DolomedesSnapshotFailing
        expr: max by (job) (crawler_snapshot_failing) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Scheduled snapshots fail
          description: '`dolomedes cluster health` has the error.'

      - alert: DolomedesSnapshotOld
        expr: min by (job) (crawler_snapshot_age_seconds) > 2 * max by (job) (crawler_snapshot_interval_seconds)
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: The newest snapshot is older than two intervals
          description: See `dolomedes cluster health`, and check that every voter has --snapshots.

      - alert: DolomedesResultsAtRisk
        expr: max by (job) (crawler_parts_at_risk) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Results are damaged or have too few copies
          description: '`dolomedes cluster health` names the jobs, and `dolomedes job copies NAME` the cause.'

      - alert: DolomedesRoundIncomplete
        expr: max by (job, crawl_job) (crawler_round_incomplete) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The last round of job {{ $labels.crawl_job }} is incomplete
          description: '`dolomedes job show NAME` says what it lacks, and what to do.'

      - alert: DolomedesSiteHeld
        expr: max by (job, crawl_job) (crawler_site_held_seconds) > 36 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A site of job {{ $labels.crawl_job }} has been held for over 36 hours, so its rows are old
          description: '`dolomedes job sites NAME` says why. Repair the rules, or accept the round.'

      - alert: DolomedesRoundLate
        expr: max by (job, crawl_job) (crawler_round_late) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A scheduled round of job {{ $labels.crawl_job }} has not started
          description: The round before it may still be running. `dolomedes cluster health` has the cause.

      - alert: DolomedesRoundStuck
        expr: max by (job, crawl_job) (crawler_round_stalled_seconds) > 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Job {{ $labels.crawl_job }} has finished no URL for over an hour
          description: '`dolomedes job show NAME` says what it waits for.'
