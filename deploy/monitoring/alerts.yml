# Prometheus alert rules. docs/operations/runbook.md has an entry for each alert.
#
# A node with several members reports its series with the label `member`. The rules aggregate over it,
# so that a node raises an alert once.
groups:
  - name: evenkeel-availability
    rules:
      # A target that leaves service discovery has no `up` series, not one with the value 0.
      - alert: EvenkeelClusterDown
        expr: |-
          (group by (job) (last_over_time(up{job=~"evenkeel.*"}[1d])) or absent_over_time(up{job=~"evenkeel.*"}[1d]))
          unless on (job) up{job=~"evenkeel.*"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any node of the cluster."
          runbook_url: docs/operations/runbook.md#evenkeelclusterdown
      - alert: EvenkeelNodeDown
        expr: up{job=~"evenkeel.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook_url: docs/operations/runbook.md#evenkeelnodedown
      # A further member, NAME~NUMBER, is scraped with its node.
      - alert: EvenkeelMemberNotScraped
        expr: |-
          sum by (job) (max by (job, member) (evenkeel_member_up{member!~".+~[0-9]+"}))
          > count by (job) (up{job=~"evenkeel.*"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has more running members than Prometheus has targets."
          runbook_url: docs/operations/runbook.md#evenkeelmembernotscraped
      # A member counts as up while a third node relays its link. In this metric, `member` is the name of
      # the peer. A further member is reported under the name of its node, and `peer` keeps the series
      # distinct until they are aggregated.
      - alert: EvenkeelMemberUnreachable
        expr: |-
          min by (job, member) (
            label_replace(label_replace(evenkeel_member_up, "peer", "$1", "member", "(.+)"), "member", "$1", "member", "(.+)~[0-9]+")
          ) == 0
          or max without (member) (evenkeel_members_relayed) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if $labels.member }}At least one node cannot reach the member {{ $labels.member }}.
            {{- else }}{{ $labels.instance }} reaches a member only through a third node.{{ end }}
          runbook_url: docs/operations/runbook.md#evenkeelmemberunreachable
      - alert: EvenkeelNoQuorum
        expr: max without (member) (evenkeel_conditions{kind="no_quorum"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of the placement voters."
          runbook_url: docs/operations/runbook.md#evenkeelnoquorum
      - alert: EvenkeelShardWithoutLeader
        expr: min by (job, keyspace) (evenkeel_keyspace_shards_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shards of the keyspace {{ $labels.keyspace }} have no leader."
          runbook_url: docs/operations/runbook.md#evenkeelshardwithoutleader
      - alert: EvenkeelNodeNotReady
        expr: min without (member) (evenkeel_ready) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not been ready for 10 minutes."
          runbook_url: docs/operations/runbook.md#evenkeelnodenotready
      - alert: EvenkeelNodeRestarting
        expr: max without (member) (changes(process_start_time_seconds[30m])) > 2 and on (job, instance) evenkeel_build_info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted more than twice in 30 minutes."
          runbook_url: docs/operations/runbook.md#evenkeelnoderestarting

  - name: evenkeel-requests
    rules:
      - alert: EvenkeelHighErrorRate
        expr: |-
          sum by (job, instance) (rate(evenkeel_request_errors_total{class=~"read|write|scan", code=~"unavailable|outcome_unknown|out_of_capacity|internal"}[5m]))
          / sum by (job, instance) (rate(evenkeel_requests_total{class=~"read|write|scan"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail because of the cluster."
          runbook_url: docs/operations/runbook.md#evenkeelhigherrorrate
      - alert: EvenkeelHighLatency
        expr: histogram_quantile(0.99, sum by (job, instance, class, le) (rate(evenkeel_request_duration_seconds_bucket{class=~"read|write"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of the {{ $labels.class }} latency on {{ $labels.instance }} is above 500 ms."
          runbook_url: docs/operations/runbook.md#evenkeelhighlatency
      # Each member has its own part of the limit.
      - alert: EvenkeelConnectionsNearLimit
        expr: max without (member) (evenkeel_connections / evenkeel_connections_limit) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90 % of its client connections."
          runbook_url: docs/operations/runbook.md#evenkeelconnectionsnearlimit

  - name: evenkeel-replication
    rules:
      - alert: EvenkeelFrequentElections
        expr: max without (member) (changes(evenkeel_elections_won_total[15m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps winning elections, so leaders are not stable."
          runbook_url: docs/operations/runbook.md#evenkeelfrequentelections
      - alert: EvenkeelReplicationLag
        expr: max without (member) (evenkeel_replication_lag_entries > 10000 and evenkeel_members_connected == evenkeel_members)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A follower of {{ $labels.instance }} is more than 10,000 entries behind."
          runbook_url: docs/operations/runbook.md#evenkeelreplicationlag
      - alert: EvenkeelRebalancerBlocked
        expr: max by (job) (evenkeel_rebalancer_state{state="blocked"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The rebalancer has been blocked for 15 minutes."
          runbook_url: docs/operations/runbook.md#evenkeelrebalancerblocked
      - alert: EvenkeelHintsDropped
        expr: sum without (member) (rate(evenkeel_multi_master_hints_dropped_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping hints for a multi-master replica."
          runbook_url: docs/operations/runbook.md#evenkeelhintsdropped
      - alert: EvenkeelClockSkew
        expr: |-
          sum by (job, instance) (evenkeel_conditions{kind="clock_skew"}) > 0
          or sum by (job, instance) (increase(evenkeel_clock_alarms_total[15m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} disagrees with that of a member."
          runbook_url: docs/operations/runbook.md#evenkeelclockskew
      - alert: EvenkeelMembershipOrSettings
        expr: max without (member) (evenkeel_conditions{kind=~"settings_differ|peer_refused|waiting_for_member|join_blocked"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had the condition {{ $labels.kind }} for 30 minutes."
          runbook_url: docs/operations/runbook.md#evenkeelmembershiporsettings

  - name: evenkeel-storage
    rules:
      # The usable space is the capacity less seven segments, which are open or reserved for compaction.
      # Size divided by segments is the size of one. Releases before 0.5.0 report no capacity. Their
      # limit is the log's size plus the free bytes outside its files, which include the free segments,
      # or about four preallocated ones.
      #
      # The rule fires in these cases, in the order of the expression:
      # 1. Live data exceeds 95 % of the usable space. A cache on disk fills three quarters of what
      #    other data leaves, so the other data alone then exceeds 80 %.
      # 2. Live data outside the caches on disk exceeds 80 %, or will reach 100 % in 30 minutes. Growth
      #    counts from the earlier maximum, because the gauge also rises while a restarted node loads
      #    its shards.
      # 3. The same holds for all live data.
      # 4. Compaction cannot keep five segments and a tenth of the log free. The unused ends of
      #    segments are neither live nor free.
      # 5. The log's files leave less than a tenth of their size to grow into. The free bytes of case 4
      #    ignore the device until it is full.
      # The last three do not apply while a cache on disk has keys to evict and no write is refused.
      #
      # Each member has its own log and is judged by its own share of the limit.
      - alert: EvenkeelDiskNearlyFull
        expr: |-
          max without (member) (
            evenkeel_log_live_bytes / 0.95 > (
              evenkeel_log_capacity_bytes
              or evenkeel_log_size_bytes
              + clamp_min(evenkeel_log_free_bytes - clamp_min(evenkeel_log_segments_free, 4) * evenkeel_log_size_bytes / evenkeel_log_segments, 0)
            ) - 7 * evenkeel_log_size_bytes / evenkeel_log_segments
            or (
              7 * (evenkeel_log_live_bytes - evenkeel_log_cached_bytes)
              - 6 * max_over_time((evenkeel_log_live_bytes - evenkeel_log_cached_bytes)[1h:15s] offset 5m)
              > (evenkeel_log_live_bytes - evenkeel_log_cached_bytes) / 0.8
              or (evenkeel_log_live_bytes - evenkeel_log_cached_bytes) / 0.8
            ) > evenkeel_log_capacity_bytes - 7 * evenkeel_log_size_bytes / evenkeel_log_segments
            or (
              (
                (
                  7 * evenkeel_log_live_bytes - 6 * max_over_time(evenkeel_log_live_bytes[1h] offset 5m)
                  > evenkeel_log_live_bytes / 0.8
                  or evenkeel_log_live_bytes / 0.8
                ) > (
                  evenkeel_log_capacity_bytes
                  or evenkeel_log_size_bytes
                  + clamp_min(evenkeel_log_free_bytes - clamp_min(evenkeel_log_segments_free, 4) * evenkeel_log_size_bytes / evenkeel_log_segments, 0)
                ) - 7 * evenkeel_log_size_bytes / evenkeel_log_segments
                or max_over_time(evenkeel_log_free_bytes[5m]) < 5 * evenkeel_log_size_bytes / evenkeel_log_segments + 0.1 * evenkeel_log_size_bytes
                or max_over_time(
                  (evenkeel_log_capacity_bytes - evenkeel_log_size_bytes * (1 - evenkeel_log_segments_free / evenkeel_log_segments))[5m:15s]
                ) < 0.1 * evenkeel_log_size_bytes
              )
              unless on (job, instance, member) (
                evenkeel_keyspace_evicts_when_full == 1
                and on (job, instance, member, keyspace) (
                  evenkeel_keyspace_keys > 0 and on (job, instance, member, keyspace) evenkeel_keyspace_info{eviction!~"none|volatile-.*"}
                  or evenkeel_keyspace_expiring_keys > 0 and on (job, instance, member, keyspace) evenkeel_keyspace_info{eviction=~"volatile-.*"}
                )
                unless on (job, instance, member) increase(evenkeel_disk_full_refusals_total[10m]) > 0
              )
            )
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} is nearly full, or will be soon."
          runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
      # A node does not report this condition while eviction can make room.
      - alert: EvenkeelDiskFull
        expr: max without (member) (evenkeel_conditions{kind="disk_full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full and writes are refused."
          runbook_url: docs/operations/runbook.md#evenkeeldiskfull
      - alert: EvenkeelDiskStalled
        expr: max without (member) (evenkeel_conditions{kind="disk_stalled"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not complete writes."
          runbook_url: docs/operations/runbook.md#evenkeeldiskstalled
      - alert: EvenkeelSlowFsync
        expr: histogram_quantile(0.99, sum without (member) (rate(evenkeel_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of the fsync latency on {{ $labels.instance }} is above 100 ms."
          runbook_url: docs/operations/runbook.md#evenkeelslowfsync
      - alert: EvenkeelMemoryFull
        expr: max without (member) (evenkeel_conditions{kind="memory_full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A keyspace on {{ $labels.instance }} exceeds its memory budget and writes are refused."
          runbook_url: docs/operations/runbook.md#evenkeelmemoryfull
      - alert: EvenkeelProcessMemoryHigh
        expr: max without (member) (process_resident_memory_bytes) / max without (member) (evenkeel_system_memory_bytes > 0) > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 95 % of the memory of its machine or cgroup."
          runbook_url: docs/operations/runbook.md#evenkeelprocessmemoryhigh
      - alert: EvenkeelCorruptionFound
        expr: |-
          sum without (member) (
            increase(evenkeel_corrupt_reads_total[1h]) > 0
            or increase(evenkeel_scrub_corrupt_values_total[1h]) > 0
            or increase(evenkeel_cache_disk_corrupt_reads_total[1h]) > 0
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data on its disk."
          runbook_url: docs/operations/runbook.md#evenkeelcorruptionfound
      - alert: EvenkeelDataNotRepaired
        expr: max without (member) (evenkeel_conditions{kind="data_damaged"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has been waiting for intact copies of its data for 15 minutes."
          runbook_url: docs/operations/runbook.md#evenkeeldatanotrepaired
      - alert: EvenkeelCacheDiskDisabled
        expr: max without (member) (evenkeel_cache_disk_enabled) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cache disk tier of {{ $labels.instance }} is not in use."
          runbook_url: docs/operations/runbook.md#evenkeelcachediskdisabled

  - name: evenkeel-security
    rules:
      - alert: EvenkeelCertificateExpiring
        expr: |-
          min without (member) (evenkeel_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          or on (job, instance) max without (member) (evenkeel_conditions{kind="certificate_expiring"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate that {{ $labels.instance }} uses expires soon."
          runbook_url: docs/operations/runbook.md#evenkeelcertificateexpiring
      - alert: EvenkeelLoginFailures
        expr: sum without (member) (rate(evenkeel_denials_total{reason="login_failed"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses more than six logins a minute."
          runbook_url: docs/operations/runbook.md#evenkeelloginfailures
      - alert: EvenkeelLogLinesDropped
        expr: sum without (member) (rate(evenkeel_logging_dropped_lines_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines for the sink {{ $labels.sink }}."
          runbook_url: docs/operations/runbook.md#evenkeelloglinesdropped
