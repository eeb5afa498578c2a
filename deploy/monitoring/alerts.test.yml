# Unit tests of the alert rules: `promtool test rules alerts.test.yml`.
# Each test has series that fire the alert after its delay, and series that must not fire it.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: EvenkeelClusterDown
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'up{job="evenkeel", instance="b"}', values: 1x60}
      - {series: 'up{job="evenkeel-down", instance="c"}', values: 1 0x59}
      - {series: 'up{job="evenkeel-gone", instance="d"}', values: 1 stale}
      - {series: 'up{job="other", instance="e"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelClusterDown, eval_time: 2m, exp_alerts: []}
      - alertname: EvenkeelClusterDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel-down}
            exp_annotations: &cluster-down
              summary: Prometheus cannot scrape any node of the cluster.
              runbook_url: docs/operations/runbook.md#evenkeelclusterdown
          - exp_labels: {severity: critical, job: evenkeel-gone}
            exp_annotations: *cluster-down

  - name: EvenkeelClusterDown without any target
    interval: 1m
    alert_rule_test:
      - alertname: EvenkeelClusterDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: *cluster-down

  - name: EvenkeelNodeDown
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'up{job="evenkeel", instance="b"}', values: 1 0 1x58}
      - {series: 'up{job="other", instance="c"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelNodeDown, eval_time: 1m, exp_alerts: []}
      - alertname: EvenkeelNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: Prometheus cannot scrape a.
              runbook_url: docs/operations/runbook.md#evenkeelnodedown

  - name: EvenkeelMemberNotScraped
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel", instance="a"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n2"}', values: 1x60}
      - {series: 'up{job="evenkeel-2", instance="b"}', values: 1x60}
      - {series: 'up{job="evenkeel-2", instance="c"}', values: 0x60}
      - {series: 'evenkeel_member_up{job="evenkeel-2", instance="b", member="n1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel-2", instance="b", member="n1~1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel-2", instance="b", member="n2"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel-2", instance="b", member="n2~1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel-2", instance="b", member="n3"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelMemberNotScraped, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelMemberNotScraped
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel}
            exp_annotations:
              summary: The cluster has more running members than Prometheus has targets.
              runbook_url: docs/operations/runbook.md#evenkeelmembernotscraped

  - name: EvenkeelMemberUnreachable
    interval: 1m
    input_series:
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n3"}', values: 0x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="b", member="n3"}', values: 0x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n2"}', values: 1 0 1x58}
    alert_rule_test:
      - {alertname: EvenkeelMemberUnreachable, eval_time: 1m, exp_alerts: []}
      - alertname: EvenkeelMemberUnreachable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, member: n3}
            exp_annotations:
              summary: At least one node cannot reach the member n3.
              runbook_url: docs/operations/runbook.md#evenkeelmemberunreachable

  - name: EvenkeelMemberUnreachable fires for a relayed link
    interval: 1m
    input_series:
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n2"}', values: 1x60}
      - {series: 'evenkeel_members_relayed{job="evenkeel", instance="a"}', values: 1x60}
      - {series: 'evenkeel_members_relayed{job="evenkeel", instance="b"}', values: 0 1 0x58}
    alert_rule_test:
      - alertname: EvenkeelMemberUnreachable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a reaches a member only through a third node.
              runbook_url: docs/operations/runbook.md#evenkeelmemberunreachable

  - name: EvenkeelNoQuorum
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="no_quorum"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="no_quorum"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelNoQuorum, eval_time: 0m, exp_alerts: []}
      - alertname: EvenkeelNoQuorum
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a, kind: no_quorum}
            exp_annotations:
              summary: a cannot reach a majority of the placement voters.
              runbook_url: docs/operations/runbook.md#evenkeelnoquorum

  - name: EvenkeelShardWithoutLeader
    interval: 1m
    input_series:
      - {series: 'evenkeel_keyspace_shards_leaderless{job="evenkeel", instance="a", keyspace="default"}', values: 2x60}
      - {series: 'evenkeel_keyspace_shards_leaderless{job="evenkeel", instance="b", keyspace="default"}', values: 2x60}
      - {series: 'evenkeel_keyspace_shards_leaderless{job="evenkeel", instance="a", keyspace="shared"}', values: 32x60}
      - {series: 'evenkeel_keyspace_shards_leaderless{job="evenkeel", instance="b", keyspace="shared"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelShardWithoutLeader, eval_time: 0m, exp_alerts: []}
      - alertname: EvenkeelShardWithoutLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, keyspace: default}
            exp_annotations:
              summary: Shards of the keyspace default have no leader.
              runbook_url: docs/operations/runbook.md#evenkeelshardwithoutleader

  - name: EvenkeelNodeNotReady
    interval: 1m
    input_series:
      - {series: 'evenkeel_ready{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_ready{job="evenkeel", instance="b"}', values: 0x5 1x54}
    alert_rule_test:
      - {alertname: EvenkeelNodeNotReady, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelNodeNotReady
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a has not been ready for 10 minutes.
              runbook_url: docs/operations/runbook.md#evenkeelnodenotready

  - name: EvenkeelNodeRestarting
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="evenkeel", instance="a"}', values: 1x4 2x4 3x4 4x45}
      - {series: 'process_start_time_seconds{job="evenkeel", instance="b"}', values: 1x4 2x55}
      - {series: 'process_start_time_seconds{job="evenkeel", instance="other-program"}', values: 1+1x60}
      - {series: 'evenkeel_build_info{job="evenkeel", instance="a"}', values: 1x60}
      - {series: 'evenkeel_build_info{job="evenkeel", instance="b"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelNodeRestarting, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelNodeRestarting
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a has restarted more than twice in 30 minutes.
              runbook_url: docs/operations/runbook.md#evenkeelnoderestarting

  - name: EvenkeelHighErrorRate
    interval: 1m
    input_series:
      - {series: 'evenkeel_requests_total{job="evenkeel", instance="a", class="write"}', values: 0+600x60}
      - {series: 'evenkeel_request_errors_total{job="evenkeel", instance="a", class="write", code="unavailable"}', values: 0+60x60}
      - {series: 'evenkeel_requests_total{job="evenkeel", instance="b", class="write"}', values: 0+600x60}
      - {series: 'evenkeel_request_errors_total{job="evenkeel", instance="b", class="write", code="unavailable"}', values: 0+6x60}
      - {series: 'evenkeel_request_errors_total{job="evenkeel", instance="b", class="write", code="invalid_argument"}', values: 0+300x60}
    alert_rule_test:
      - {alertname: EvenkeelHighErrorRate, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelHighErrorRate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a}
            exp_annotations:
              summary: More than 5 % of the requests to a fail because of the cluster.
              runbook_url: docs/operations/runbook.md#evenkeelhigherrorrate

  - name: EvenkeelHighLatency
    interval: 1m
    input_series:
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="a", class="write", le="0.5"}', values: 0+90x60}
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="a", class="write", le="1"}', values: 0+100x60}
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="a", class="write", le="+Inf"}', values: 0+100x60}
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="b", class="write", le="0.5"}', values: 0+999x60}
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="b", class="write", le="1"}', values: 0+1000x60}
      - {series: 'evenkeel_request_duration_seconds_bucket{job="evenkeel", instance="b", class="write", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - {alertname: EvenkeelHighLatency, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelHighLatency
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, class: write}
            exp_annotations:
              summary: The 99th percentile of the write latency on a is above 500 ms.
              runbook_url: docs/operations/runbook.md#evenkeelhighlatency

  - name: EvenkeelConnectionsNearLimit
    interval: 1m
    input_series:
      - {series: 'evenkeel_connections{job="evenkeel", instance="a"}', values: 95x60}
      - {series: 'evenkeel_connections{job="evenkeel", instance="b"}', values: 85x60}
      - {series: 'evenkeel_connections_limit{job="evenkeel", instance="a"}', values: 100x60}
      - {series: 'evenkeel_connections_limit{job="evenkeel", instance="b"}', values: 100x60}
    alert_rule_test:
      - {alertname: EvenkeelConnectionsNearLimit, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelConnectionsNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a uses more than 90 % of its client connections.
              runbook_url: docs/operations/runbook.md#evenkeelconnectionsnearlimit

  - name: EvenkeelFrequentElections
    interval: 1m
    input_series:
      - {series: 'evenkeel_elections_won_total{job="evenkeel", instance="a"}', values: 0+2x60}
      - {series: 'evenkeel_elections_won_total{job="evenkeel", instance="b"}', values: 0x4 64x55}
    alert_rule_test:
      - {alertname: EvenkeelFrequentElections, eval_time: 12m, exp_alerts: []}
      - alertname: EvenkeelFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a keeps winning elections, so leaders are not stable.
              runbook_url: docs/operations/runbook.md#evenkeelfrequentelections

  - name: EvenkeelReplicationLag
    interval: 1m
    input_series:
      - {series: 'evenkeel_replication_lag_entries{job="evenkeel", instance="a"}', values: 20000x60}
      - {series: 'evenkeel_members_connected{job="evenkeel", instance="a"}', values: 3x60}
      - {series: 'evenkeel_members{job="evenkeel", instance="a"}', values: 3x60}
      - {series: 'evenkeel_replication_lag_entries{job="evenkeel", instance="b"}', values: 500x60}
      - {series: 'evenkeel_members_connected{job="evenkeel", instance="b"}', values: 3x60}
      - {series: 'evenkeel_members{job="evenkeel", instance="b"}', values: 3x60}
      - {series: 'evenkeel_replication_lag_entries{job="evenkeel", instance="c"}', values: 20000x60}
      - {series: 'evenkeel_members_connected{job="evenkeel", instance="c"}', values: 2x60}
      - {series: 'evenkeel_members{job="evenkeel", instance="c"}', values: 3x60}
    alert_rule_test:
      - {alertname: EvenkeelReplicationLag, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelReplicationLag
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: A follower of a is more than 10,000 entries behind.
              runbook_url: docs/operations/runbook.md#evenkeelreplicationlag

  - name: EvenkeelRebalancerBlocked
    interval: 1m
    input_series:
      - {series: 'evenkeel_rebalancer_state{job="evenkeel", instance="a", state="blocked"}', values: 1x60}
      - {series: 'evenkeel_rebalancer_state{job="evenkeel", instance="b", state="blocked"}', values: 1x60}
      - {series: 'evenkeel_rebalancer_state{job="evenkeel", instance="c", state="blocked"}', values: 0x60}
      - {series: 'evenkeel_rebalancer_state{job="evenkeel-2", instance="d", state="blocked"}', values: 1x9 0 1x49}
      - {series: 'evenkeel_rebalancer_state{job="evenkeel-3", instance="e", state="moving"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelRebalancerBlocked, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelRebalancerBlocked
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel}
            exp_annotations:
              summary: The rebalancer has been blocked for 15 minutes.
              runbook_url: docs/operations/runbook.md#evenkeelrebalancerblocked

  - name: EvenkeelHintsDropped
    interval: 1m
    input_series:
      - {series: 'evenkeel_multi_master_hints_dropped_total{job="evenkeel", instance="a"}', values: 0+10x60}
      - {series: 'evenkeel_multi_master_hints_dropped_total{job="evenkeel", instance="b"}', values: 0 0 50x58}
    alert_rule_test:
      - {alertname: EvenkeelHintsDropped, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelHintsDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a is dropping hints for a multi-master replica.
              runbook_url: docs/operations/runbook.md#evenkeelhintsdropped

  - name: EvenkeelClockSkew
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="clock_skew"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="clock_skew"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
      - {series: 'evenkeel_clock_alarms_total{job="evenkeel", instance="b"}', values: 3x60}
      - {series: 'evenkeel_clock_alarms_total{job="evenkeel", instance="c"}', values: 0 1x59}
    alert_rule_test:
      - {alertname: EvenkeelClockSkew, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelClockSkew
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The clock of a disagrees with that of a member.
              runbook_url: docs/operations/runbook.md#evenkeelclockskew
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: The clock of c disagrees with that of a member.
              runbook_url: docs/operations/runbook.md#evenkeelclockskew

  - name: EvenkeelMembershipOrSettings
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="settings_differ"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="settings_differ"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelMembershipOrSettings, eval_time: 29m, exp_alerts: []}
      - alertname: EvenkeelMembershipOrSettings
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, kind: settings_differ}
            exp_annotations:
              summary: a has had the condition settings_differ for 30 minutes.
              runbook_url: docs/operations/runbook.md#evenkeelmembershiporsettings

  - name: EvenkeelDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 90x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 10x60}
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 40x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 90x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 10x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 1m, exp_alerts: []}
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  # The sizes in this test and the next are in MiB, and approximate those of real nodes.
  - name: EvenkeelDiskNearlyFull fires before writes are refused
    interval: 1m
    input_series:
      # A limit of 64 MiB, with refusals from 45.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 35x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 64x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 16x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 23x60}
      # A limit of 256 MiB, with refusals from 228.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 198x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 232x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 58x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 47x60}
      # A limit of 2 GiB, with refusals from 1,990.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 1644x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 1752x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 219x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="c"}', values: 342x60}
      # Values of 24 bytes under a limit of 96 MiB, with refusals from 71.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 62x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 84x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 21x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="d"}', values: 33x60}
      # Values of 1 MiB leave a quarter of each segment unused. A limit of 512 MiB, with refusals from 372.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="e"}', values: 332x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="e"}', values: 512x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="e"}', values: 128x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="e"}', values: 5x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="e"}', values: 21x60}
      # A store grows beside a cache on disk under a limit of 256 MiB, with refusals from 233.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="f"}', values: 222x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="f"}', values: 256x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="f"}', values: 64x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="f"}', values: 3x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="f"}', values: 17x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="f", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="f", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="f", keyspace="pages"}', values: 9x60}
    alert_rule_test:
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: b}
            exp_annotations:
              summary: The log of b is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: The log of c is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: d}
            exp_annotations:
              summary: The log of d is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: e}
            exp_annotations:
              summary: The log of e is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: f}
            exp_annotations:
              summary: The log of f is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  - name: EvenkeelDiskNearlyFull is quiet while the log has space
    interval: 1m
    input_series:
      # An empty log with a limit of 64 MiB.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 4x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 1x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 64x60}
      # Overwrites have made the files as large as the limit of 256 MiB.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 151x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 252x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 63x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 12x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 55x60}
      # A cache on disk has just reached its size under a limit of 64 MiB.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 27x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 40x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 10x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="c"}', values: 36x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", keyspace="pages"}', values: 9x60}
      # The same under 256 MiB, with a store in half of the space.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 202x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 256x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 64x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 4x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="d"}', values: 18x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="d", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="d", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="d", keyspace="pages"}', values: 9x60}
      # No limit is known.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="e"}', values: 500x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="e"}', values: 560x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="e"}', values: 140x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="e"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 3m, exp_alerts: []}
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 30m, exp_alerts: []}

  - name: EvenkeelDiskNearlyFull fires early in a fast fill
    interval: 1m
    input_series:
      # The log would be full after 25 minutes.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 0+400x24}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 400+400x24}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 10+10x24}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 10000-400x24}
      # The log would be full after four hours.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 0+40x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 400+40x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 10+1x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 10000-40x60}
      # A cache on disk fills as fast as the first, and will stop by itself.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 0+400x18}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 400+400x18}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 10+10x18}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="c"}', values: 10000-400x18}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", keyspace="pages"}', values: 9x60}
      # A node restarts and loads its shards.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 6000x2 0 1000 3000 6000x30}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 7000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 175x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="d"}', values: 3400x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  - name: EvenkeelDiskNearlyFull is quiet while a cache on disk makes room
    interval: 1m
    input_series:
      # The cache shares the log with a store. The refusals are old.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 90x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_disk_full_refusals_total{job="evenkeel", instance="a"}', values: 7x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="a", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="default"}', values: 0x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="a", keyspace="default"}', values: 9x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="a", keyspace="pages", eviction="s3-fifo"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="a", keyspace="pages"}', values: 9x60}
      - {series: 'evenkeel_keyspace_expiring_keys{job="evenkeel", instance="a", keyspace="pages"}', values: 0x60}
      # The cache evicts only keys with a TTL, and has some.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 90x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", keyspace="default", eviction="volatile-lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", keyspace="default"}', values: 9x60}
      - {series: 'evenkeel_keyspace_expiring_keys{job="evenkeel", instance="b", keyspace="default"}', values: 5x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 30m, exp_alerts: []}

  - name: EvenkeelDiskNearlyFull fires if a cache on disk cannot make room
    interval: 1m
    input_series:
      # The cache is empty, and a store holds the space.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="a", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="default"}', values: 0x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="a", keyspace="default"}', values: 9x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="a", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="a", keyspace="pages"}', values: 0x60}
      # The cache has keys, but other data holds most of the space.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 96x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", keyspace="pages"}', values: 9x60}
      # The policy deletes no key.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", keyspace="default", eviction="none"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", keyspace="default"}', values: 9x60}
      - {series: 'evenkeel_keyspace_expiring_keys{job="evenkeel", instance="c", keyspace="default"}', values: 9x60}
      # The policy deletes only keys with a TTL, and there are none.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="d", keyspace="default", eviction="volatile-ttl"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="d", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="d", keyspace="default"}', values: 9x60}
      - {series: 'evenkeel_keyspace_expiring_keys{job="evenkeel", instance="d", keyspace="default"}', values: 0x60}
      # Writes are refused.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="e"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="e"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="e"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="e"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="e"}', values: 0x60}
      - {series: 'evenkeel_disk_full_refusals_total{job="evenkeel", instance="e"}', values: 0+1x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="e", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="e", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="e", keyspace="default"}', values: 9x60}
      # A working cache on another node changes nothing.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="f"}', values: 85x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="f"}', values: 100x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="f"}', values: 1000x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="f"}', values: 0x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="f"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="f", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="f", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="f", keyspace="default"}', values: 9x60}
    alert_rule_test:
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: b}
            exp_annotations:
              summary: The log of b is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: The log of c is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: d}
            exp_annotations:
              summary: The log of d is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: e}
            exp_annotations:
              summary: The log of e is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  # The nodes in the next three tests report their capacity and their cached bytes. Those in the
  # other tests do not, like releases before 0.5.0.
  - name: EvenkeelDiskNearlyFull watches the device
    interval: 1m
    input_series:
      # There is no limit.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 8100x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 8800x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 220x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="a"}', values: 10000x60}
      # The device is smaller than the limit.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 8100x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 8800x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 220x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="b"}', values: 10000x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 90000x60}
      # Values of 1 MiB leave a quarter of each segment unused.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 570x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 760x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 190x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="c"}', values: 800x60}
      # There is no limit, and half of the device is free.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 4000x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 5000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 125x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="d"}', values: 10000x60}
      # The files are as large as the limit, but many are free.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="e"}', values: 151x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="e"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="e"}', values: 252x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="e"}', values: 63x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="e"}', values: 12x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="e"}', values: 256x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="e"}', values: 55x60}
      # The files take most of the device for four minutes.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="f"}', values: 6000x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="f"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="f"}', values: 8000x4 9600x3 8000x50}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="f"}', values: 200x4 240x3 200x50}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="f"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="f"}', values: 10000x60}
      # The log is empty, with a limit of 64 MiB.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="g"}', values: 0x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="g"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="g"}', values: 20x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="g"}', values: 5x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="g"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="g"}', values: 64x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="g"}', values: 64x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 1m, exp_alerts: []}
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: b}
            exp_annotations:
              summary: The log of b is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: The log of c is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: b}
            exp_annotations:
              summary: The log of b is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: The log of c is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  - name: EvenkeelDiskNearlyFull predicts growth on a device and beside a cache
    interval: 1m
    input_series:
      # There is no limit, and the device would be full after 25 minutes.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 0+400x24}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 400+400x24}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 10+10x24}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="a"}', values: 10000x60}
      # A store grows as fast, and the cache shrinks.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 7290+100x20}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="b"}', values: 7290-300x20}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 10000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 250x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 10x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="b"}', values: 10000x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 400x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", keyspace="pages"}', values: 9x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelDiskNearlyFull
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The log of a is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull
          - exp_labels: {severity: warning, job: evenkeel, instance: b}
            exp_annotations:
              summary: The log of b is nearly full, or will be soon.
              runbook_url: docs/operations/runbook.md#evenkeeldisknearlyfull

  - name: EvenkeelDiskNearlyFull ignores the data of a cache on disk
    interval: 1m
    input_series:
      # The cache fills a device without a limit.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a"}', values: 0+400x18 7290x40}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="a"}', values: 0+400x18 7290x40}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a"}', values: 400+400x24 10000x35}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a"}', values: 10+10x24 250x35}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="a"}', values: 10000x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="a", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="a", keyspace="pages"}', values: 9x60}
      # A store beside the cache would fill the log after four hours.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b"}', values: 7290+10x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="b"}', values: 7290-30x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b"}', values: 10000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b"}', values: 250x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="b"}', values: 10x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="b"}', values: 10000x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="b"}', values: 400x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", keyspace="pages"}', values: 9x60}
      # A node with a store and a cache restarts and loads its shards.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c"}', values: 8500x9 0 2000 5000 8500x40}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="c"}', values: 3500x9 0 1000 2000 3500x40}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c"}', values: 10000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c"}', values: 250x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="c"}', values: 10x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="c"}', values: 10000x60}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="c"}', values: 400x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", keyspace="pages"}', values: 9x60}
      # The node is upgraded.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="d"}', values: 8500x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="d"}', values: _x10 3500x50}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="d"}', values: 10000x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="d"}', values: 250x60}
      - {series: 'evenkeel_log_segments_free{job="evenkeel", instance="d"}', values: 10x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="d"}', values: _x10 10000x50}
      - {series: 'evenkeel_log_free_bytes{job="evenkeel", instance="d"}', values: 400x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="d", keyspace="pages", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="d", keyspace="pages"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="d", keyspace="pages"}', values: 9x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 8m, exp_alerts: []}
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 14m, exp_alerts: []}
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 17m, exp_alerts: []}
      - {alertname: EvenkeelDiskNearlyFull, eval_time: 30m, exp_alerts: []}

  - name: EvenkeelDiskFull
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="disk_full"}', values: 1x60}
      # Refused writes are critical in a cache on disk too.
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="a", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="disk_full"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskFull, eval_time: 0m, exp_alerts: []}
      - alertname: EvenkeelDiskFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a, kind: disk_full}
            exp_annotations:
              summary: The disk of a is full and writes are refused.
              runbook_url: docs/operations/runbook.md#evenkeeldiskfull

  - name: EvenkeelDiskStalled
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="disk_stalled"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="disk_stalled"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelDiskStalled, eval_time: 0m, exp_alerts: []}
      - alertname: EvenkeelDiskStalled
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a, kind: disk_stalled}
            exp_annotations:
              summary: The disk of a does not complete writes.
              runbook_url: docs/operations/runbook.md#evenkeeldiskstalled

  - name: EvenkeelSlowFsync
    interval: 1m
    input_series:
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", le="0.1"}', values: 0+90x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", le="0.25"}', values: 0+100x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", le="+Inf"}', values: 0+100x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="b", le="0.1"}', values: 0+999x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="b", le="0.25"}', values: 0+1000x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="b", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - {alertname: EvenkeelSlowFsync, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelSlowFsync
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The 99th percentile of the fsync latency on a is above 100 ms.
              runbook_url: docs/operations/runbook.md#evenkeelslowfsync

  - name: EvenkeelMemoryFull
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="memory_full"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="memory_full"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelMemoryFull, eval_time: 0m, exp_alerts: []}
      - alertname: EvenkeelMemoryFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a, kind: memory_full}
            exp_annotations:
              summary: A keyspace on a exceeds its memory budget and writes are refused.
              runbook_url: docs/operations/runbook.md#evenkeelmemoryfull

  - name: EvenkeelProcessMemoryHigh
    interval: 1m
    input_series:
      - {series: 'process_resident_memory_bytes{job="evenkeel", instance="a"}', values: 97x60}
      - {series: 'evenkeel_system_memory_bytes{job="evenkeel", instance="a"}', values: 100x60}
      - {series: 'process_resident_memory_bytes{job="evenkeel", instance="b"}', values: 80x60}
      - {series: 'evenkeel_system_memory_bytes{job="evenkeel", instance="b"}', values: 100x60}
      - {series: 'process_resident_memory_bytes{job="evenkeel", instance="c"}', values: 80x60}
      - {series: 'evenkeel_system_memory_bytes{job="evenkeel", instance="c"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelProcessMemoryHigh, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelProcessMemoryHigh
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a uses more than 95 % of the memory of its machine or cgroup.
              runbook_url: docs/operations/runbook.md#evenkeelprocessmemoryhigh

  - name: EvenkeelCorruptionFound
    interval: 1m
    input_series:
      - {series: 'evenkeel_corrupt_reads_total{job="evenkeel", instance="a"}', values: 0x4 1x55}
      - {series: 'evenkeel_scrub_corrupt_values_total{job="evenkeel", instance="c"}', values: 0x4 1x55}
      - {series: 'evenkeel_cache_disk_corrupt_reads_total{job="evenkeel", instance="d"}', values: 0x4 1x55}
      - {series: 'evenkeel_corrupt_reads_total{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_scrub_corrupt_values_total{job="evenkeel", instance="b"}', values: 0x60}
      - {series: 'evenkeel_cache_disk_corrupt_reads_total{job="evenkeel", instance="b"}', values: 0x60}
    alert_rule_test:
      - {alertname: EvenkeelCorruptionFound, eval_time: 4m, exp_alerts: []}
      - alertname: EvenkeelCorruptionFound
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: a has found corrupt data on its disk.
              runbook_url: docs/operations/runbook.md#evenkeelcorruptionfound
          - exp_labels: {severity: warning, job: evenkeel, instance: c}
            exp_annotations:
              summary: c has found corrupt data on its disk.
              runbook_url: docs/operations/runbook.md#evenkeelcorruptionfound
          - exp_labels: {severity: warning, job: evenkeel, instance: d}
            exp_annotations:
              summary: d has found corrupt data on its disk.
              runbook_url: docs/operations/runbook.md#evenkeelcorruptionfound

  - name: EvenkeelDataNotRepaired
    interval: 1m
    input_series:
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="data_damaged"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="data_damaged"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="peer_down"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelDataNotRepaired, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelDataNotRepaired
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a, kind: data_damaged}
            exp_annotations:
              summary: a has been waiting for intact copies of its data for 15 minutes.
              runbook_url: docs/operations/runbook.md#evenkeeldatanotrepaired

  - name: EvenkeelCacheDiskDisabled
    interval: 1m
    input_series:
      - {series: 'evenkeel_cache_disk_enabled{job="evenkeel", instance="a"}', values: 0x60}
      - {series: 'evenkeel_cache_disk_enabled{job="evenkeel", instance="b"}', values: 0x3 1x56}
    alert_rule_test:
      - {alertname: EvenkeelCacheDiskDisabled, eval_time: 14m, exp_alerts: []}
      - alertname: EvenkeelCacheDiskDisabled
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations:
              summary: The cache disk tier of a is not in use.
              runbook_url: docs/operations/runbook.md#evenkeelcachediskdisabled

  - name: EvenkeelCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'evenkeel_certificate_expiry_timestamp_seconds{job="evenkeel", instance="a", certificate="node"}', values: 1000000x60}
      - {series: 'evenkeel_certificate_expiry_timestamp_seconds{job="evenkeel", instance="b", certificate="node"}', values: 2000000x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", kind="certificate_expiring"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="b", kind="certificate_expiring"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="c", kind="certificate_expiring"}', values: 1x60}
    alert_rule_test:
      - {alertname: EvenkeelCertificateExpiring, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, certificate: node}
            exp_annotations:
              summary: A certificate that a uses expires soon.
              runbook_url: docs/operations/runbook.md#evenkeelcertificateexpiring
          - exp_labels: {severity: warning, job: evenkeel, instance: c, kind: certificate_expiring}
            exp_annotations:
              summary: A certificate that c uses expires soon.
              runbook_url: docs/operations/runbook.md#evenkeelcertificateexpiring

  - name: EvenkeelLoginFailures
    interval: 1m
    input_series:
      - {series: 'evenkeel_denials_total{job="evenkeel", instance="a", reason="login_failed"}', values: 0+20x60}
      - {series: 'evenkeel_denials_total{job="evenkeel", instance="b", reason="login_failed"}', values: 0+1x60}
      - {series: 'evenkeel_denials_total{job="evenkeel", instance="b", reason="forbidden"}', values: 0+100x60}
    alert_rule_test:
      - {alertname: EvenkeelLoginFailures, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelLoginFailures
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, reason: login_failed}
            exp_annotations:
              summary: a refuses more than six logins a minute.
              runbook_url: docs/operations/runbook.md#evenkeelloginfailures

  - name: EvenkeelLogLinesDropped
    interval: 1m
    input_series:
      - {series: 'evenkeel_logging_dropped_lines_total{job="evenkeel", instance="a", sink="syslog"}', values: 0+10x60}
      - {series: 'evenkeel_logging_dropped_lines_total{job="evenkeel", instance="b", sink="syslog"}', values: 0 0 50x58}
    alert_rule_test:
      - {alertname: EvenkeelLogLinesDropped, eval_time: 9m, exp_alerts: []}
      - alertname: EvenkeelLogLinesDropped
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, sink: syslog}
            exp_annotations:
              summary: a is dropping log lines for the sink syslog.
              runbook_url: docs/operations/runbook.md#evenkeelloglinesdropped

  - name: A node with two members raises each alert once
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel", instance="a"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n1~1"}', values: 1x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n2"}', values: 0x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n2~1"}', values: 0x60}
      - {series: 'evenkeel_member_up{job="evenkeel", instance="a", member="n3"}', values: 0x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="no_quorum"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="no_quorum"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="settings_differ"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="settings_differ"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="disk_full"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="disk_full"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="disk_stalled"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="disk_stalled"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="memory_full"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="memory_full"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="data_damaged"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="data_damaged"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="certificate_expiring"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="certificate_expiring"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="0", kind="clock_skew"}', values: 1x60}
      - {series: 'evenkeel_conditions{job="evenkeel", instance="a", member="1", kind="clock_skew"}', values: 1x60}
      - {series: 'evenkeel_members_relayed{job="evenkeel", instance="a", member="0"}', values: 1x60}
      - {series: 'evenkeel_members_relayed{job="evenkeel", instance="a", member="1"}', values: 1x60}
      - {series: 'evenkeel_ready{job="evenkeel", instance="a", member="0"}', values: 1x60}
      - {series: 'evenkeel_ready{job="evenkeel", instance="a", member="1"}', values: 0x60}
      - {series: 'evenkeel_build_info{job="evenkeel", instance="a", member="0"}', values: 1x60}
      - {series: 'evenkeel_build_info{job="evenkeel", instance="a", member="1"}', values: 1x60}
      - {series: 'process_start_time_seconds{job="evenkeel", instance="a", member="0"}', values: 0+60x60}
      - {series: 'evenkeel_connections{job="evenkeel", instance="a", member="0"}', values: 95x60}
      - {series: 'evenkeel_connections{job="evenkeel", instance="a", member="1"}', values: 10x60}
      - {series: 'evenkeel_connections_limit{job="evenkeel", instance="a", member="0"}', values: 100x60}
      - {series: 'evenkeel_connections_limit{job="evenkeel", instance="a", member="1"}', values: 100x60}
      - {series: 'evenkeel_elections_won_total{job="evenkeel", instance="a", member="0"}', values: 0+1x60}
      - {series: 'evenkeel_elections_won_total{job="evenkeel", instance="a", member="1"}', values: 0+1x60}
      - {series: 'evenkeel_replication_lag_entries{job="evenkeel", instance="a", member="0"}', values: 20000x60}
      - {series: 'evenkeel_replication_lag_entries{job="evenkeel", instance="a", member="1"}', values: 30000x60}
      - {series: 'evenkeel_members{job="evenkeel", instance="a", member="0"}', values: 5x60}
      - {series: 'evenkeel_members{job="evenkeel", instance="a", member="1"}', values: 5x60}
      - {series: 'evenkeel_members_connected{job="evenkeel", instance="a", member="0"}', values: 5x60}
      - {series: 'evenkeel_members_connected{job="evenkeel", instance="a", member="1"}', values: 5x60}
      - {series: 'evenkeel_multi_master_hints_dropped_total{job="evenkeel", instance="a", member="0"}', values: 0+1x60}
      - {series: 'evenkeel_multi_master_hints_dropped_total{job="evenkeel", instance="a", member="1"}', values: 0+1x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="0", le="0.1"}', values: 0x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="1", le="0.1"}', values: 0x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="0", le="1"}', values: 0+10x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="1", le="1"}', values: 0+10x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="0", le="+Inf"}', values: 0+10x60}
      - {series: 'evenkeel_fsync_duration_seconds_bucket{job="evenkeel", instance="a", member="1", le="+Inf"}', values: 0+10x60}
      - {series: 'process_resident_memory_bytes{job="evenkeel", instance="a", member="0"}', values: 960x60}
      - {series: 'evenkeel_system_memory_bytes{job="evenkeel", instance="a", member="0"}', values: 1000x60}
      - {series: 'evenkeel_system_memory_bytes{job="evenkeel", instance="a", member="1"}', values: 1000x60}
      - {series: 'evenkeel_corrupt_reads_total{job="evenkeel", instance="a", member="0"}', values: 0+1x60}
      - {series: 'evenkeel_corrupt_reads_total{job="evenkeel", instance="a", member="1"}', values: 0+1x60}
      - {series: 'evenkeel_cache_disk_enabled{job="evenkeel", instance="a", member="0"}', values: 0x60}
      # Only the sum exceeds six a minute.
      - {series: 'evenkeel_denials_total{job="evenkeel", instance="a", member="0", reason="login_failed"}', values: 0+4x60}
      - {series: 'evenkeel_denials_total{job="evenkeel", instance="a", member="1", reason="login_failed"}', values: 0+4x60}
      - {series: 'evenkeel_logging_dropped_lines_total{job="evenkeel", instance="a", member="0"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (alertname, instance, member) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="EvenkeelMemberUnreachable", member="n2"}', value: 1}
          - {labels: '{alertname="EvenkeelMemberUnreachable", member="n3"}', value: 1}
          - {labels: '{alertname="EvenkeelMemberUnreachable", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelNoQuorum", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelNodeNotReady", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelNodeRestarting", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelConnectionsNearLimit", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelFrequentElections", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelReplicationLag", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelHintsDropped", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelClockSkew", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelMembershipOrSettings", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelDiskFull", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelDiskStalled", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelSlowFsync", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelMemoryFull", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelProcessMemoryHigh", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelCorruptionFound", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelDataNotRepaired", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelCacheDiskDisabled", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelCertificateExpiring", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelLoginFailures", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelLogLinesDropped", instance="a"}', value: 1}

  - name: EvenkeelDiskNearlyFull judges the log of each member
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel", instance="a"}', values: 1x60}
      # Both members are nearly full.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a", member="0"}', values: 850x60}
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="a", member="1"}', values: 850x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="a", member="0"}', values: 0x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="a", member="1"}', values: 0x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="a", member="0"}', values: 1000x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="a", member="1"}', values: 1000x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="a", member="1"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="a", member="1"}', values: 900x60}
      # Only member 0 has keys that it may evict.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b", member="0"}', values: 850x60}
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="b", member="1"}', values: 850x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="b", member="0"}', values: 700x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="b", member="1"}', values: 700x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="b", member="0"}', values: 1000x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="b", member="1"}', values: 1000x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="b", member="1"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="b", member="1"}', values: 900x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", member="0", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="b", member="1", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", member="0", keyspace="default"}', values: 5x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="b", member="1", keyspace="default"}', values: 0x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", member="0", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="b", member="1", keyspace="default", eviction="lru"}', values: 1x60}
      # Both members evict.
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c", member="0"}', values: 850x60}
      - {series: 'evenkeel_log_live_bytes{job="evenkeel", instance="c", member="1"}', values: 850x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="c", member="0"}', values: 700x60}
      - {series: 'evenkeel_log_cached_bytes{job="evenkeel", instance="c", member="1"}', values: 700x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="c", member="0"}', values: 1000x60}
      - {series: 'evenkeel_log_capacity_bytes{job="evenkeel", instance="c", member="1"}', values: 1000x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_size_bytes{job="evenkeel", instance="c", member="1"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c", member="0"}', values: 900x60}
      - {series: 'evenkeel_log_segments{job="evenkeel", instance="c", member="1"}', values: 900x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", member="0", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_evicts_when_full{job="evenkeel", instance="c", member="1", keyspace="default"}', values: 1x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", member="0", keyspace="default"}', values: 5x60}
      - {series: 'evenkeel_keyspace_keys{job="evenkeel", instance="c", member="1", keyspace="default"}', values: 5x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", member="0", keyspace="default", eviction="lru"}', values: 1x60}
      - {series: 'evenkeel_keyspace_info{job="evenkeel", instance="c", member="1", keyspace="default", eviction="lru"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, instance, member) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EvenkeelDiskNearlyFull", instance="a"}', value: 1}
          - {labels: '{alertname="EvenkeelDiskNearlyFull", instance="b"}', value: 1}
