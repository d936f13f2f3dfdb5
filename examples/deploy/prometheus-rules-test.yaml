# promtool test rules prometheus-rules-test.yaml
rule_files: [prometheus-rules.yaml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster is quiet
    interval: 15s
    input_series:
      - { series: 'ringdove_dead_partitions{instance="a"}', values: "0x40" }
      - { series: 'ringdove_has_majority{instance="a"}', values: "1x40" }
      - { series: 'ringdove_cluster_info{instance="a",incarnation="1"}', values: "1x40" }
      - { series: 'ringdove_cluster_info{instance="b",incarnation="1"}', values: "1x40" }
      - { series: 'ringdove_memory_bytes{instance="a"}', values: "100x40" }
      - { series: 'ringdove_memory_writable_bytes{instance="a"}', values: "0x40" }
      - { series: 'ringdove_journal_faulty{instance="a"}', values: "0x40" }
      - { series: 'ringdove_journal_unsynced_seconds{instance="a"}', values: "0.9x40" }
      - { series: 'ringdove_journal_unsynced_seconds{instance="b"}', values: "0+15x40" }
      - { series: 'ringdove_journal_info{instance="a",sync="everysec"}', values: "1x40" }
      - { series: 'ringdove_journal_info{instance="b",sync="no"}', values: "1x40" }
      - { series: 'ringdove_disk_bytes{instance="a"}', values: "1000x40" }
      - { series: 'ringdove_disk_free_bytes{instance="a"}', values: "900-5x40" }
    alert_rule_test:
      - { eval_time: 10m, alertname: RingdovePartitionsLost }
      - { eval_time: 10m, alertname: RingdoveNoMajority }
      - { eval_time: 10m, alertname: RingdoveTwoClusters }
      - { eval_time: 10m, alertname: RingdoveAllNodesDown }
      - { eval_time: 10m, alertname: RingdoveMemoryFull }
      - { eval_time: 10m, alertname: RingdoveDataFolderFaulty }
      - { eval_time: 10m, alertname: RingdoveDiskSlow }
      - { eval_time: 10m, alertname: RingdoveDiskFillsUp }
  - name: each fault raises its alert
    interval: 15s
    input_series:
      - { series: 'ringdove_dead_partitions{instance="a"}', values: "0 0 12x40" }
      - { series: 'ringdove_cluster_info{instance="a",incarnation="1"}', values: "1x40" }
      - { series: 'ringdove_cluster_info{instance="b",incarnation="2"}', values: "1x40" }
      - { series: 'ringdove_memory_bytes{instance="a"}', values: "90x40" }
      - { series: 'ringdove_memory_writable_bytes{instance="a"}', values: "100x40" }
      - { series: 'ringdove_journal_faulty{instance="a"}', values: "0 1x40" }
      - { series: 'ringdove_journal_unsynced_seconds{instance="a"}', values: "5x40" }
      - { series: 'ringdove_journal_info{instance="a",sync="everysec"}', values: "1x40" }
      - { series: 'ringdove_disk_bytes{instance="a"}', values: "1000x40" }
      - { series: 'ringdove_disk_free_bytes{instance="a"}', values: "99x40" }
      - { series: 'ringdove_disk_bytes{instance="b"}', values: "1000x40" }
      - { series: 'ringdove_disk_free_bytes{instance="b"}', values: "390-1x40" }
      - { series: 'ringdove_events_total{instance="a",kind="invariant_alarms"}', values: "0x10 1x30" }
    promql_expr_test:
      - expr: sort_desc(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="RingdoveDiskFillsUp"}', value: 2 }
          - { labels: '{alertname="RingdoveDataFolderFaulty"}', value: 1 }
          - { labels: '{alertname="RingdoveDiskSlow"}', value: 1 }
          - { labels: '{alertname="RingdoveInvariantBroken"}', value: 1 }
          - { labels: '{alertname="RingdoveMemoryFull"}', value: 1 }
          - { labels: '{alertname="RingdovePartitionsLost"}', value: 1 }
          - { labels: '{alertname="RingdoveTwoClusters"}', value: 1 }
  - name: a replay and a large journal raise alerts only if they last
    interval: 1m
    input_series:
      - { series: 'ringdove_cluster_info{instance="healthy",incarnation="1"}', values: "1x40" }
      - { series: 'ringdove_journal_replay_seconds{instance="reading"}', values: "0+60x40" }
      - { series: 'ringdove_journal_replay_left_bytes{instance="reading"}', values: "1000x40" }
      - { series: 'ringdove_journal_bytes{instance="reading"}', values: "9e9+0x40" }
      - { series: 'ringdove_memory_bytes{instance="reading"}', values: "0x40" }
      - { series: 'ringdove_journal_replay_seconds{instance="healthy"}', values: "400x40" }
      - { series: 'ringdove_journal_replay_left_bytes{instance="healthy"}', values: "0x40" }
      - { series: 'ringdove_journal_bytes{instance="healthy"}', values: "2e9+0x40" }
      - { series: 'ringdove_memory_bytes{instance="healthy"}', values: "1e9+0x40" }
      - { series: 'ringdove_journal_replay_seconds{instance="behind"}', values: "400x40" }
      - { series: 'ringdove_journal_replay_left_bytes{instance="behind"}', values: "0x40" }
      - { series: 'ringdove_journal_bytes{instance="behind"}', values: "5e9+0x40" }
      - { series: 'ringdove_memory_bytes{instance="behind"}', values: "1e9+0x40" }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingdoveReplaySlow }
      - { eval_time: 25m, alertname: RingdoveCompactionBehind }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="RingdoveCompactionBehind",instance="behind"}', value: 1 }
          - { labels: '{alertname="RingdoveReplaySlow",instance="reading"}', value: 1 }
  - name: a node that is in no cluster yet is not a second cluster
    interval: 15s
    input_series:
      - { series: 'ringdove_cluster_info{instance="a",incarnation="4f75362e00000000"}', values: "1x40" }
      - { series: 'ringdove_cluster_info{instance="starting",incarnation="0000000000000000"}', values: "1x40" }
      - { series: 'ringdove_cluster_info{instance="late",incarnation="4f75362e0001a3b0"}', values: "_x20 1x20" }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingdoveTwoClusters }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="RingdoveTwoClusters"}', value: 1 }
  - name: an alert fires when the last node stops answering
    interval: 15s
    input_series:
      - { series: 'ringdove_cluster_info{instance="a",incarnation="1"}', values: "1x4 stale" }
      - { series: 'ringdove_cluster_info{instance="b",incarnation="1"}', values: "1x20 stale" }
    alert_rule_test:
      - { eval_time: 5m, alertname: RingdoveAllNodesDown }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="RingdoveAllNodesDown",severity="page"}', value: 1 }
  - name: an alert fires when no node could be spared for a while
    interval: 1m
    input_series:
      - { series: 'ringdove_safe_to_stop{instance="a"}', values: "0x20" }
      - { series: 'ringdove_members{instance="a",status="up"}', values: "3x20" }
      - { series: 'ringdove_members{instance="a",status="down"}', values: "2x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: RingdoveNoNodeToSpare }
    promql_expr_test:
      - expr: count(ALERTS{alertname="RingdoveNoNodeToSpare",alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - { labels: "{}", value: 1 }
  - name: a cluster that can spare a node again is quiet
    interval: 1m
    input_series:
      - { series: 'ringdove_safe_to_stop{instance="a"}', values: "0x5 1x15" }
      - { series: 'ringdove_members{instance="a",status="up"}', values: "3x20" }
      - { series: 'ringdove_members{instance="a",status="down"}', values: "0x20" }
    alert_rule_test:
      - { eval_time: 18m, alertname: RingdoveNoNodeToSpare }
  - name: a cluster of two nodes is not expected to spare one
    interval: 1m
    input_series:
      - { series: 'ringdove_safe_to_stop{instance="a"}', values: "0x20" }
      - { series: 'ringdove_members{instance="a",status="up"}', values: "2x20" }
      - { series: 'ringdove_members{instance="a",status="down"}', values: "0x20" }
    alert_rule_test:
      - { eval_time: 18m, alertname: RingdoveNoNodeToSpare }
  - name: an alert fires when a zone has been needed for a while
    interval: 1m
    input_series:
      - { series: 'ringdove_critical_zones{instance="a"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: RingdoveZoneNeeded }
    promql_expr_test:
      - expr: count(ALERTS{alertname="RingdoveZoneNeeded",alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - { labels: "{}", value: 1 }
  - name: an alert fires for a complete standby that is not found equal
    interval: 1m
    input_series:
      - { series: 'ringdove_standby_equal_age_seconds{instance="never"}', values: "-1x30" }
      - { series: 'ringdove_standby_lag_seconds{instance="never"}', values: "1x30" }
      - { series: 'ringdove_standby_equal_age_seconds{instance="long ago"}', values: "0+60x30" }
      - { series: 'ringdove_standby_lag_seconds{instance="long ago"}', values: "1x30" }
      - { series: 'ringdove_standby_equal_age_seconds{instance="copying"}', values: "-1x30" }
      - { series: 'ringdove_standby_lag_seconds{instance="copying"}', values: "-1x30" }
      - { series: 'ringdove_standby_equal_age_seconds{instance="open"}', values: "0x30" }
      - { series: 'ringdove_standby_lag_seconds{instance="open"}', values: "0x30" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="RingdoveStandbyUnverified",alertstate="firing"})
        eval_time: 28m
        exp_samples:
          - { labels: '{instance="never"}', value: 1 }
          - { labels: '{instance="long ago"}', value: 1 }
  - name: an alert fires for a lasting slowdown, and not for a short peak
    interval: 1m
    input_series:
      - { series: 'ringdove_slowed_seconds_total{instance="lasting"}', values: "0+30x20" }
      - { series: 'ringdove_slowed_seconds_total{instance="peak"}', values: "0x14 60+60x5" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="RingdoveClientsSlowed",alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - { labels: '{instance="lasting"}', value: 1 }
