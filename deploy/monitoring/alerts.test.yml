# `promtool test rules alerts.test.yml`: each alert comes when it should, and none for a node that is well.
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - interval: 10s
    input_series:
      - {series: 'meridian_schedule_failed{kind="cron", id="1"}', values: 0 1 1 0x60}
      - {series: 'meridian_schedule_overdue_seconds{kind="cron", id="1"}', values: 30x60}
      - {series: 'meridian_schedule_failed{kind="backup", id="2"}', values: 1x60}
      - {series: 'meridian_schedule_overdue_seconds{kind="backup", id="2"}', values: 900x60}
    promql_expr_test:
      - expr: count by (kind) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{kind="backup"}', value: 2}]
  - interval: 10s
    input_series:
      - {series: 'meridian_clock_refused_jump_seconds{instance="well"}', values: 0x6}
      - {series: 'meridian_clock_contradictions{instance="well"}', values: 0 1 0x4}
      - {series: 'meridian_clock_refused_jump_seconds{instance="ill"}', values: 0 -3600x5}
      - {series: 'meridian_clock_contradictions{instance="ill"}', values: 1x6}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 20s
        exp_samples: [{labels: '{instance="ill"}', value: 2}]
  - interval: 10s
    input_series:
      - {series: 'meridian_trusted_time_lag_seconds{instance="restarted"}', values: 300-90x3}
      - {series: 'meridian_trusted_time_lag_seconds{instance="ahead"}', values: 3600-90x3}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 10s
        exp_samples: [{labels: '{instance="ahead"}', value: 1}]
  - interval: 10s
    input_series:
      - {series: 'meridian_shards_without_replica{instance="well"}', values: 0 1 0x90}
      - {series: 'meridian_shards_unserved{instance="well"}', values: 0x90}
      - {series: 'meridian_system_shard_needs_region{instance="well"}', values: 0x60 1x30}
      - {series: 'meridian_connections_evicted_total{instance="well"}', values: 7x90}
      - {series: 'meridian_shards_without_replica{instance="ill"}', values: 1x90}
      - {series: 'meridian_shards_unserved{instance="ill"}', values: 2x90}
      - {series: 'meridian_system_shard_needs_region{instance="ill"}', values: 1x90}
      - {series: 'meridian_connections_evicted_total{instance="ill"}', values: 0+1x90}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: [{labels: '{instance="ill"}', value: 4}]
  - interval: 10s
    input_series:
      - {series: 'meridian_links_lossy{instance="well"}', values: 0 1 0x60}
      - {series: 'meridian_links_bypassed{instance="well"}', values: 0 1 1 0x60}
      - {series: 'meridian_links_lossy{instance="ill"}', values: 1x60}
      - {series: 'meridian_links_bypassed{instance="ill"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (last_over_time(ALERTS{alertstate="firing"}[9m]))
        eval_time: 9m
        exp_samples: [{labels: '{instance="ill"}', value: 2}]
  - interval: 10s
    input_series:
      - {series: 'up{job="meridian", instance="well"}', values: 1x60}
      - {series: 'meridian_replicas_without_leader{instance="well"}', values: 0 3 0x60}
      - {series: 'meridian_shards_short_of_voters{instance="well"}', values: 0 1 1 0x60}
      - {series: 'meridian_shards_misplaced{instance="well"}', values: 0 4 4 0x60}
      - {series: 'meridian_disk_failed{instance="well"}', values: 0x60}
      - {series: 'meridian_disk_late{instance="well"}', values: 0 2 0x60}
      - {series: 'meridian_disk_used_bytes{instance="well"}', values: 70x60}
      - {series: 'meridian_disk_total_bytes{instance="well"}', values: 100x60}
      - {series: 'meridian_disk_short{instance="well"}', values: 0x60}
      - {series: 'meridian_writes_stopped{instance="well"}', values: 0x60}
      - {series: 'meridian_memory_resident_bytes{instance="well"}', values: 60x60}
      - {series: 'meridian_memory_limit_bytes{instance="well"}', values: 100x60}
      - {series: 'meridian_clock_sure{instance="well"}', values: 1x60}
      - {series: 'meridian_clock_epsilon_seconds{instance="well"}', values: 0.001x60}
      - {series: 'meridian_clock_master_accepted{instance="well", master="m"}', values: 1x60}
      - {series: 'meridian_certificate_seconds{instance="well"}', values: 9000000x60}
      - {series: 'meridian_prepared_xacts_oldest_seconds{instance="well"}', values: 0 5 0x60}
      - {series: 'meridian_available_base_age_seconds{instance="well"}', values: 1x60}
      - {series: 'meridian_available_write_age_seconds{instance="well"}', values: 1x60}
      - {series: 'meridian_available_log_fullness{instance="well"}', values: 0x60}
      - {series: 'meridian_available_rejected_total{instance="well"}', values: 0x60}
      - {series: 'meridian_standby_lag_seconds{instance="well"}', values: 0.2 9 0.2x60}
      - {series: 'meridian_standby_bypassed{instance="well"}', values: 0 1 0x60}
      - {series: 'meridian_forked{instance="well", follower="slot"}', values: 0x60}
      - {series: 'meridian_site_lease_seconds{instance="well"}', values: 11x60}
      - {series: 'meridian_site_closed{instance="well"}', values: 1 0x60}
      - {series: 'meridian_standby_clock_contradictions_total{instance="well"}', values: 0x60}
      - {series: 'up{job="meridian", instance="ill"}', values: 0x60}
      - {series: 'meridian_replicas_without_leader{instance="ill"}', values: 3x60}
      - {series: 'meridian_shards_short_of_voters{instance="ill"}', values: 1x60}
      - {series: 'meridian_shards_misplaced{instance="ill"}', values: 4x60}
      - {series: 'meridian_disk_failed{instance="ill"}', values: 1x60}
      - {series: 'meridian_disk_late{instance="ill"}', values: 2x60}
      - {series: 'meridian_disk_used_bytes{instance="ill"}', values: 91x60}
      - {series: 'meridian_disk_total_bytes{instance="ill"}', values: 100x60}
      - {series: 'meridian_disk_short{instance="ill"}', values: 0x60}
      - {series: 'meridian_writes_stopped{instance="ill"}', values: 1x60}
      - {series: 'meridian_memory_resident_bytes{instance="ill"}', values: 90x60}
      - {series: 'meridian_memory_limit_bytes{instance="ill"}', values: 100x60}
      - {series: 'meridian_clock_sure{instance="ill"}', values: 0x60}
      - {series: 'meridian_clock_epsilon_seconds{instance="ill"}', values: 0.02x60}
      - {series: 'meridian_clock_master_accepted{instance="ill", master="m"}', values: 0x60}
      - {series: 'meridian_certificate_seconds{instance="ill"}', values: 86400x60}
      - {series: 'meridian_prepared_xacts_oldest_seconds{instance="ill"}', values: 900x60}
      - {series: 'meridian_available_base_age_seconds{instance="ill"}', values: 90x60}
      - {series: 'meridian_available_write_age_seconds{instance="ill"}', values: 90x60}
      - {series: 'meridian_available_log_fullness{instance="ill"}', values: 0.9x60}
      - {series: 'meridian_available_rejected_total{instance="ill"}', values: 0+1x60}
      - {series: 'meridian_standby_lag_seconds{instance="ill"}', values: 90x60}
      - {series: 'meridian_standby_bypassed{instance="ill"}', values: 1x60}
      - {series: 'meridian_forked{instance="ill", follower="slot"}', values: 1x60}
      - {series: 'meridian_site_lease_seconds{instance="ill"}', values: 0x60}
      - {series: 'meridian_site_closed{instance="ill"}', values: 1x60}
      - {series: 'meridian_standby_clock_contradictions_total{instance="ill"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{instance="ill"}', value: 25}]
  - interval: 10s
    input_series:
      - {series: 'meridian_damaged_ranges{instance="repaired"}', values: 0 3 0x60}
      - {series: 'meridian_damaged_replicas{instance="repaired"}', values: 0x62}
      - {series: 'meridian_blocks_removed_total{instance="repaired"}', values: 0 3x60}
      - {series: 'meridian_blocks_restored_total{instance="repaired"}', values: 0x62}
      - {series: 'meridian_damaged_ranges{instance="lost"}', values: 1x60}
      - {series: 'meridian_damaged_replicas{instance="lost"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="MeridianBadBlocks", instance="repaired"}', value: 1}
          - {labels: '{alertname="MeridianDataDamaged", instance="lost"}', value: 1}
