# Prometheus alerting rules. They expect one scrape job per cluster.
#
# Each selector has job!="", which matches any job. The chart puts its own job there. Do the same if
# these rules are to cover only some of your jobs.
#
# Every alert keeps the labels job and namespace, by which Alertmanager routes. An alert about a node
# ends with that node, and NodeDown or NodeUnreachable follows. Any other alert must outlast the node
# that reports it: it has no label instance, and looks back far enough for another node to take over.
groups:
  - name: bailiwick-availability
    rules:
      - alert: BailiwickClusterDown
        expr: |
          (group by (job, namespace) (
            last_over_time(bailiwick_ready{job!=""}[1d])
            or (up{job!=""} and on (job, namespace) last_over_time(ALERTS{job!="", alertname="BailiwickClusterDown"}[1h]))
          ) unless on (job, namespace) bailiwick_ready{job!=""})
          or (absent(bailiwick_ready{job!=""}) unless on () last_over_time(bailiwick_ready{job!=""}[1d])
            unless on () (up{job!=""} and on (job, namespace) last_over_time(ALERTS{job!="", alertname="BailiwickClusterDown"}[1h])))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            No node of {{ or $labels.job "Bailiwick" }} can be scraped. Start the nodes, or check the scraper's password.
      - alert: BailiwickNodeDown
        expr: up{job!=""} == 0 and on (job, namespace) bailiwick_ready{job!=""}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} cannot be scraped. Start it, or check its network.
      - alert: BailiwickNodeUnreachable
        expr: max by (job, namespace, peer) (bailiwick_link_up{job!=""}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            No other node reaches node {{ $labels.peer }}. Start it, or check its network.
      - alert: BailiwickNodeNotReady
        expr: bailiwick_ready{job!=""} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} is not ready. bailiwick status shows why.
      - alert: BailiwickGroupWithoutLeader
        expr: max by (job, namespace, group) (bailiwick_group_has_leader{job!=""} or 1 - bailiwick_group_unreachable{job!=""}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Group {{ $labels.group }} has no leader, so its keys are unavailable. Bring back a majority of its members.
      - alert: BailiwickMemberUnreachable
        expr: |
          max by (job, namespace, group) (bailiwick_group_members{job!=""} - bailiwick_group_members_connected{job!=""}) > 0
          or (group by (job, namespace, group) (bailiwick_group_unreachable{job!=""})
            unless on (job, namespace, group) bailiwick_group_members{job!=""})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Group {{ $labels.group }} tolerates fewer failures, because a member is unreachable. Restart or replace it.
      - alert: BailiwickTransactionsInDoubt
        expr: max by (job, namespace, group) (bailiwick_group_transactions_in_doubt{job!=""}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Keys of group {{ $labels.group }} stay locked until another group recovers. See CLUSTER TRANSACTIONS.
      - alert: BailiwickCertificateExpiring
        expr: bailiwick_certificate_needs_renewal{job!=""} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate that {{ $labels.audience }} get from {{ $labels.instance }} expires soon, or has expired. Replace it.
      - alert: BailiwickTaskFailing
        expr: bailiwick_task_failing{job!=""} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Task {{ $labels.task }} of {{ $labels.instance }} keeps failing. bailiwick status shows the error.
  - name: bailiwick-placement
    rules:
      - alert: BailiwickRuleUnmet
        expr: max by (job, namespace) (max_over_time(bailiwick_planner_unmet{job!=""}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            A placement rule cannot be satisfied, or a node cannot be drained. See CLUSTER PLAN.
      - alert: BailiwickResidencyBreached
        expr: max by (job, namespace) (max_over_time(bailiwick_residency_breaches{job!=""}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            A WITHIN rule is violated, or blocks a move. See bailiwick status.
      - alert: BailiwickPlannerHalted
        expr: max by (job, namespace) (max_over_time(bailiwick_planner_halted{job!=""}[2m])) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Lost members are not replaced, because many nodes are down or versions differ. See CLUSTER PLAN.
      - alert: BailiwickPlannerPaused
        expr: max by (job, namespace) (max_over_time(bailiwick_planner_paused{job!=""}[2m])) == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: >-
            Lost members are not replaced while the planner is paused. Run CLUSTER PLAN RESUME.
      - alert: BailiwickPlannerStuck
        expr: |
          max by (job, namespace) (max_over_time(bailiwick_planner_steps{job!=""}[2m])) > 0
          and sum by (job, namespace) (increase(bailiwick_planner_steps_done_total{job!=""}[15m])) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: >-
            The planner has completed no step for hours. See CLUSTER PLAN.
  - name: bailiwick-memory
    rules:
      - alert: BailiwickMemoryNearlyFull
        expr: |
          redis_memory_used_bytes{job!=""} / (redis_memory_max_bytes{job!=""} > 0) > 0.9
          and on (job, namespace, instance) bailiwick_memory_refuses_at_limit{job!=""} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory, and refuses writes at that limit. Raise it, or delete data.
      - alert: BailiwickQuotaFull
        expr: max by (job, namespace, prefix) (bailiwick_limit_full{job!=""}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Prefix {{ $labels.prefix }} has reached its quota, and refuses writes. Raise the quota, or delete data.
      - alert: BailiwickRateLimitRefusing
        expr: sum by (job, namespace, prefix) (rate(bailiwick_limit_refused_requests_total{job!=""}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            MAXOPS keeps refusing requests for prefix {{ $labels.prefix }}. Raise it, or slow down the client.
  - name: bailiwick-disk
    rules:
      - alert: BailiwickDiskFull
        expr: bailiwick_log_refusing_writes{job!=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} is full. Make room; no restart is needed.
      - alert: BailiwickDiskNearlyFull
        expr: bailiwick_disk_free_bytes{job!=""} / bailiwick_disk_size_bytes{job!=""} < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free. Enlarge it, or remove other files.
      - alert: BailiwickDiskStalled
        expr: bailiwick_log_stalled{job!=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} does not complete writes. Check the device.
      - alert: BailiwickDiskSlow
        expr: histogram_quantile(0.99, rate(bailiwick_log_sync_duration_seconds_bucket{job!=""}[5m])) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile. Use a faster disk.
      - alert: BailiwickCheckpointFailed
        expr: bailiwick_checkpoint_failed{job!=""} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            A checkpoint of {{ $labels.instance }} has failed, so its write-ahead log grows. Its log output shows why.
      - alert: BailiwickTierFailing
        expr: bailiwick_tier_failing{job!=""} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} cannot move values to disk, so its memory fills up. See bailiwick status.
      - alert: BailiwickTierCorrupt
        expr: increase(bailiwick_tier_damaged_reads_total{job!=""}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} has found a corrupt value on its disk. Check the device.
  - name: bailiwick-backup
    rules:
      - alert: BailiwickBackupMissing
        expr: max by (job, namespace) (bailiwick_backup_configured{job!=""}) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.job }} has no backup. Set backup-to.
      - alert: BailiwickGroupNotBackedUp
        expr: |
          (group by (job, namespace, stream) (label_replace(bailiwick_group_members{job!=""}, "stream", "group $1", "group", "(.*)"))
            unless on (job, namespace, stream) bailiwick_backup_age_seconds{job!=""})
          and on (job, namespace) bailiwick_backup_configured{job!=""} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            No node backs up {{ $labels.stream }}. Set backup-to on its members.
      - alert: BailiwickBackupLate
        expr: |
          min by (job, namespace, stream) (bailiwick_backup_age_seconds{job!=""}) > 300
          or (group by (job, namespace, stream) (label_replace(bailiwick_group_unreachable{job!=""}, "stream", "group $1", "group", "(.*)"))
            unless on (job, namespace, stream) bailiwick_backup_age_seconds{job!=""}
            and on (job, namespace) bailiwick_backup_configured{job!=""} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            The backup of {{ $labels.stream }} {{ if gt $value 1.0 }}is {{ $value | humanizeDuration }} old{{ else }}has stopped with its members{{ end }}.
            See bailiwick status.
      - alert: BailiwickBackupFailing
        expr: max by (job, namespace, stream) (last_over_time(bailiwick_backup_failing{job!=""}[5m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The backup of {{ $labels.stream }} cannot be uploaded or restored. bailiwick status shows the error.
      - alert: BailiwickBackupDamaged
        expr: max by (job, namespace, stream) (last_over_time(bailiwick_backup_damaged{job!=""}[5m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The backup of {{ $labels.stream }} has lost an object. Run bailiwick backup verify.
      - alert: BailiwickBackupForked
        expr: max by (job, namespace) (last_over_time(bailiwick_backup_forked{job!=""}[5m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            A copy of a node has written a second history into the backup. See bailiwick backup list.
