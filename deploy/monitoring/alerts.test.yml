# `promtool test rules alerts.test.yml`: each alert comes when it should, and none for a node that is well.
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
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
      - {series: 'meridian_clock_lead_seconds{cluster="leap second"}', values: 1x3}
      - {series: 'meridian_clock_lead_seconds{cluster="ahead"}', values: 30x3}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertstate="firing"})
        eval_time: 20s
        exp_samples: [{labels: '{cluster="ahead"}', value: 1}]
  - interval: 10s
    input_series:
      - {series: 'meridian_trusted_time_lag_seconds{cluster="restarted"}', values: 300-90x3}
      - {series: 'meridian_trusted_time_lag_seconds{cluster="ahead"}', values: 3600-90x3}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertstate="firing"})
        eval_time: 10s
        exp_samples: [{labels: '{cluster="ahead"}', value: 1}]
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
      - {series: 'up{job="meridian", cluster="well"}', values: 1x60}
      - {series: 'meridian_replicas_without_leader{cluster="well"}', values: 0 3 0x60}
      - {series: 'meridian_shards_short_of_voters{cluster="well"}', values: 0 1 1 0x60}
      - {series: 'meridian_shards_misplaced{cluster="well"}', values: 0 4 4 0x60}
      - {series: 'meridian_disk_failed{cluster="well"}', values: 0x60}
      - {series: 'meridian_disk_late{cluster="well"}', values: 0 2 0x60}
      - {series: 'meridian_disk_used_bytes{cluster="well"}', values: 70x60}
      - {series: 'meridian_disk_total_bytes{cluster="well"}', values: 100x60}
      - {series: 'meridian_disk_short{cluster="well"}', values: 0x60}
      - {series: 'meridian_writes_stopped{cluster="well"}', values: 0x60}
      - {series: 'meridian_memory_resident_bytes{cluster="well"}', values: 60x60}
      - {series: 'meridian_memory_limit_bytes{cluster="well"}', values: 100x60}
      - {series: 'meridian_clock_sure{cluster="well"}', values: 1x60}
      - {series: 'meridian_clock_epsilon_seconds{cluster="well"}', values: 0.001x60}
      - {series: 'meridian_clock_master_accepted{cluster="well", master="m"}', values: 1x60}
      - {series: 'meridian_certificate_seconds{cluster="well"}', values: 9000000x60}
      - {series: 'meridian_prepared_xacts_oldest_seconds{cluster="well"}', values: 0 5 0x60}
      - {series: 'meridian_available_base_age_seconds{cluster="well"}', values: 1x60}
      - {series: 'meridian_available_write_age_seconds{cluster="well"}', values: 1x60}
      - {series: 'meridian_available_log_fullness{cluster="well"}', values: 0x60}
      - {series: 'meridian_available_rejected_total{cluster="well"}', values: 0x60}
      - {series: 'meridian_standby_lag_seconds{cluster="well"}', values: 0.2 9 0.2x60}
      - {series: 'meridian_standby_bypassed{cluster="well"}', values: 0 1 0x60}
      - {series: 'meridian_forked{cluster="well", follower="slot"}', values: 0x60}
      - {series: 'meridian_site_lease_seconds{cluster="well"}', values: 11x60}
      - {series: 'meridian_site_closed{cluster="well"}', values: 1 0x60}
      - {series: 'meridian_standby_clock_contradictions_total{cluster="well"}', values: 0x60}
      - {series: 'up{job="meridian", cluster="ill"}', values: 0x60}
      - {series: 'meridian_replicas_without_leader{cluster="ill"}', values: 3x60}
      - {series: 'meridian_shards_short_of_voters{cluster="ill"}', values: 1x60}
      - {series: 'meridian_shards_misplaced{cluster="ill"}', values: 4x60}
      - {series: 'meridian_disk_failed{cluster="ill"}', values: 1x60}
      - {series: 'meridian_disk_late{cluster="ill"}', values: 2x60}
      - {series: 'meridian_disk_used_bytes{cluster="ill"}', values: 91x60}
      - {series: 'meridian_disk_total_bytes{cluster="ill"}', values: 100x60}
      - {series: 'meridian_disk_short{cluster="ill"}', values: 0x60}
      - {series: 'meridian_writes_stopped{cluster="ill"}', values: 1x60}
      - {series: 'meridian_memory_resident_bytes{cluster="ill"}', values: 90x60}
      - {series: 'meridian_memory_limit_bytes{cluster="ill"}', values: 100x60}
      - {series: 'meridian_clock_sure{cluster="ill"}', values: 0x60}
      - {series: 'meridian_clock_epsilon_seconds{cluster="ill"}', values: 0.02x60}
      - {series: 'meridian_clock_master_accepted{cluster="ill", master="m"}', values: 0x60}
      - {series: 'meridian_certificate_seconds{cluster="ill"}', values: 86400x60}
      - {series: 'meridian_prepared_xacts_oldest_seconds{cluster="ill"}', values: 900x60}
      - {series: 'meridian_available_base_age_seconds{cluster="ill"}', values: 90x60}
      - {series: 'meridian_available_write_age_seconds{cluster="ill"}', values: 90x60}
      - {series: 'meridian_available_log_fullness{cluster="ill"}', values: 0.9x60}
      - {series: 'meridian_available_rejected_total{cluster="ill"}', values: 0+1x60}
      - {series: 'meridian_standby_lag_seconds{cluster="ill"}', values: 90x60}
      - {series: 'meridian_standby_bypassed{cluster="ill"}', values: 1x60}
      - {series: 'meridian_forked{cluster="ill", follower="slot"}', values: 1x60}
      - {series: 'meridian_site_lease_seconds{cluster="ill"}', values: 0x60}
      - {series: 'meridian_site_closed{cluster="ill"}', values: 1x60}
      - {series: 'meridian_standby_clock_contradictions_total{cluster="ill"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{cluster="ill"}', value: 25}]
  - interval: 10s
    input_series:
      - {series: 'meridian_damaged_ranges{instance="repaired"}', values: 0 3 0x60}
      - {series: 'meridian_damaged_replicas{instance="repaired"}', values: 0x62}
      - {series: 'meridian_blocks_removed_total{instance="repaired"}', values: 0 3x60}
      - {series: 'meridian_blocks_restored_total{instance="repaired"}', values: 0x62}
      - {series: 'meridian_damaged_ranges{instance="lost"}', values: 1x60}
      - {series: 'meridian_damaged_replicas{instance="lost"}', values: 0x60}
      - {series: 'meridian_odd_copies{instance="repaired"}', values: 0x60}
      - {series: 'meridian_odd_copies{instance="odd"}', values: 0 1x60}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="MeridianBadBlocks", instance="repaired"}', value: 1}
          - {labels: '{alertname="MeridianDataDamaged", instance="lost"}', value: 1}
          - {labels: '{alertname="MeridianOddRows", instance="odd"}', value: 1}
  # Two nodes report each fault of the cluster, and it pages once.
  - interval: 1m
    input_series:
      - {series: 'meridian_schedule_failed{cluster="well", instance="a", kind="backup", id="1"}', values: 0x7 1 1 1}
      - {series: 'meridian_schedule_failed{cluster="ill", instance="a", kind="backup", id="1"}', values: 1x10}
      - {series: 'meridian_schedule_failed{cluster="ill", instance="b", kind="backup", id="1"}', values: 1x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="well", instance="a", kind="backup", id="1"}', values: 30x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="ill", instance="a", kind="backup", id="1"}', values: 900x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="ill", instance="b", kind="backup", id="1"}', values: 900x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="well", instance="a", kind="backup", id="1"}', values: 600x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="ill", instance="a", kind="backup", id="1"}', values: 7200x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="ill", instance="b", kind="backup", id="1"}', values: 7200x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="well", instance="a", kind="backup", id="1"}', values: 600x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="ill", instance="a", kind="backup", id="1"}', values: 7200x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="ill", instance="b", kind="backup", id="1"}', values: 7200x10}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MeridianBackupFails", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianBackupIsLate", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianBackupPaused", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianBackupNeverSucceeded", cluster="ill"}', value: 1}
  # A cron job may be due only once a year, so it need not have succeeded.
  - interval: 1m
    input_series:
      - {series: 'meridian_schedule_failed{cluster="well", instance="a", kind="cron", id="2"}', values: 0x7 1 1 1}
      - {series: 'meridian_schedule_failed{cluster="ill", instance="a", kind="cron", id="2"}', values: 1x10}
      - {series: 'meridian_schedule_failed{cluster="ill", instance="b", kind="cron", id="2"}', values: 1x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="well", instance="a", kind="cron", id="2"}', values: 30x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="ill", instance="a", kind="cron", id="2"}', values: 900x10}
      - {series: 'meridian_schedule_overdue_seconds{cluster="ill", instance="b", kind="cron", id="2"}', values: 900x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="well", instance="a", kind="cron", id="2"}', values: 600x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="ill", instance="a", kind="cron", id="2"}', values: 7200x10}
      - {series: 'meridian_schedule_paused_seconds{cluster="ill", instance="b", kind="cron", id="2"}', values: 7200x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="well", instance="a", kind="cron", id="2"}', values: 600x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="ill", instance="a", kind="cron", id="2"}', values: 7200x10}
      - {series: 'meridian_schedule_never_succeeded_seconds{cluster="ill", instance="b", kind="cron", id="2"}', values: 7200x10}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MeridianScheduleFails", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianScheduleIsLate", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSchedulePaused", cluster="ill"}', value: 1}
  # Jobs and subscriptions.
  - interval: 1m
    input_series:
      - {series: 'meridian_jobs_failed{cluster="well", instance="a", kind="backup"}', values: 0x10}
      - {series: 'meridian_jobs_failed{cluster="ill", instance="a", kind="backup"}', values: 2x10}
      - {series: 'meridian_jobs_failed{cluster="ill", instance="b", kind="backup"}', values: 2x10}
      - {series: 'meridian_jobs_stalled_seconds{cluster="well", instance="a", kind="clean"}', values: 60x10}
      - {series: 'meridian_jobs_stalled_seconds{cluster="ill", instance="a", kind="clean"}', values: 2000x10}
      - {series: 'meridian_jobs_stalled_seconds{cluster="ill", instance="b", kind="clean"}', values: 2000x10}
      - {series: 'meridian_jobs_paused_seconds{cluster="well", instance="a", kind="clean"}', values: 60x10}
      - {series: 'meridian_jobs_paused_seconds{cluster="ill", instance="a", kind="clean"}', values: 4000x10}
      - {series: 'meridian_jobs_paused_seconds{cluster="ill", instance="b", kind="clean"}', values: 4000x10}
      - {series: 'meridian_subscription_failing{cluster="well", instance="a", id="7"}', values: 0x8 1 1}
      - {series: 'meridian_subscription_failing{cluster="ill", instance="a", id="7"}', values: 1x10}
      - {series: 'meridian_subscription_failing{cluster="ill", instance="b", id="7"}', values: 1x10}
      - {series: 'meridian_subscription_stopped{cluster="well", instance="a", id="8"}', values: 0x10}
      - {series: 'meridian_subscription_stopped{cluster="ill", instance="a", id="8"}', values: 1x10}
      - {series: 'meridian_subscription_stopped{cluster="ill", instance="b", id="8"}', values: 1x10}
      - {series: 'meridian_subscription_lag_seconds{cluster="well", instance="a", id="7"}', values: 30x10}
      - {series: 'meridian_subscription_lag_seconds{cluster="ill", instance="a", id="7"}', values: 1000x10}
      - {series: 'meridian_subscription_lag_seconds{cluster="ill", instance="b", id="7"}', values: 1000x10}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MeridianJobFailed", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianJobStuck", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianJobPaused", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSubscriptionFails", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSubscriptionStopped", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSubscriptionLags", cluster="ill"}', value: 1}
  # A slot that is polled has no reader in between. A lost one has no other alert.
  - interval: 1m
    input_series:
      - {series: 'meridian_slot_active{cluster="well", slot="polled"}', values: 0x5}
      - {series: 'meridian_slot_lag_seconds{cluster="well", slot="polled"}', values: 60x5}
      - {series: 'meridian_slot_retention_used{cluster="well", slot="polled"}', values: 0.001x5}
      - {series: 'meridian_slot_lost{cluster="well", slot="polled"}', values: 0x5}
      - {series: 'meridian_slot_active{cluster="ill", slot="slow"}', values: 1x5}
      - {series: 'meridian_slot_lag_seconds{cluster="ill", slot="slow"}', values: 1000x5}
      - {series: 'meridian_slot_retention_used{cluster="ill", slot="slow"}', values: 0.01x5}
      - {series: 'meridian_slot_lost{cluster="ill", slot="slow"}', values: 0x5}
      - {series: 'meridian_slot_active{cluster="ill", slot="left"}', values: 0x5}
      - {series: 'meridian_slot_lag_seconds{cluster="ill", slot="left"}', values: 50000x5}
      - {series: 'meridian_slot_retention_used{cluster="ill", slot="left"}', values: 0.6x5}
      - {series: 'meridian_slot_lost{cluster="ill", slot="left"}', values: 0x5}
      - {series: 'meridian_slot_active{cluster="ill", slot="lost"}', values: 0x5}
      - {series: 'meridian_slot_lag_seconds{cluster="ill", slot="lost"}', values: 99000x5}
      - {series: 'meridian_slot_retention_used{cluster="ill", slot="lost"}', values: 1.1x5}
      - {series: 'meridian_slot_lost{cluster="ill", slot="lost"}', values: 1x5}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MeridianSlotLags", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSlotInactive", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSlotNearlyLost", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianSlotLost", cluster="ill"}', value: 1}
  # One node that reads the records is enough, and one that cannot hides nothing.
  - interval: 1m
    input_series:
      - {series: 'meridian_background_age_seconds{cluster="well", instance="a"}', values: 2x5}
      - {series: 'meridian_background_age_seconds{cluster="well", instance="b"}', values: 300x5}
      - {series: 'meridian_background_age_seconds{cluster="ill", instance="a"}', values: 300x5}
      - {series: 'meridian_background_age_seconds{cluster="ill", instance="b"}', values: 300x5}
      - {series: 'meridian_prepared_xacts_oldest_seconds{cluster="ill", instance="a"}', values: NaN NaN NaN NaN NaN NaN}
      - {series: 'meridian_prepared_xacts_oldest_seconds{cluster="ill", instance="b"}', values: 900x5}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MeridianBackgroundUnread", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianPreparedTransactionForgotten", cluster="ill"}', value: 1}
  # Access and load. A few wrong passwords, and a burst of writes or of statements, are no fault.
  - interval: 1m
    input_series:
      - {series: 'meridian_ca_certificate_seconds{cluster="well", instance="a"}', values: 9000000x20}
      - {series: 'meridian_ca_certificate_seconds{cluster="ill", instance="a"}', values: 4000000x20}
      - {series: 'meridian_ca_certificate_seconds{cluster="ill", instance="b"}', values: 4000000x20}
      - {series: 'meridian_revocation_list_seconds{cluster="well", instance="a"}', values: 400000x20}
      - {series: 'meridian_revocation_list_seconds{cluster="ill", instance="a"}', values: 0x20}
      - {series: 'meridian_revocation_list_seconds{cluster="ill", instance="b"}', values: 0x20}
      - {series: 'meridian_logins_refused_total{cluster="well", instance="a"}', values: 0+3x20}
      - {series: 'meridian_logins_refused_total{cluster="ill", instance="a"}', values: 0+10x20}
      - {series: 'meridian_logins_refused_total{cluster="ill", instance="b"}', values: 0+10x20}
      - {series: 'meridian_login_services_silent{cluster="well", instance="a"}', values: 0x19 1}
      - {series: 'meridian_login_services_silent{cluster="ill", instance="a"}', values: 1x20}
      - {series: 'meridian_login_services_silent{cluster="ill", instance="b"}', values: 1x20}
      - {series: 'meridian_backup_pins_overdue{cluster="well"}', values: 0x20}
      - {series: 'meridian_backup_pins_overdue{cluster="ill"}', values: 1x20}
      - {series: 'meridian_backups_lacking_keys{cluster="well"}', values: 0x20}
      - {series: 'meridian_backups_lacking_keys{cluster="ill"}', values: 1x20}
      - {series: 'meridian_certificates_stale{cluster="well"}', values: 0x19 1}
      - {series: 'meridian_certificates_stale{cluster="ill"}', values: 1x20}
      - {series: 'meridian_encryption_master_key_fails{cluster="well"}', values: 0x19 1}
      - {series: 'meridian_encryption_master_key_fails{cluster="ill"}', values: 1x20}
      - {series: 'meridian_login_rules_stale{cluster="well"}', values: 0x20}
      - {series: 'meridian_login_rules_stale{cluster="ill"}', values: 1x20}
      - {series: 'meridian_audit_log_delay_seconds{cluster="well"}', values: 1x20}
      - {series: 'meridian_audit_log_delay_seconds{cluster="ill"}', values: 30x20}
      - {series: 'meridian_encryption_key_age_seconds{cluster="well"}', values: 600000x20}
      - {series: 'meridian_encryption_key_age_seconds{cluster="ill"}', values: 800000x20}
      - {series: 'meridian_overloaded{cluster="well"}', values: 0x19 1}
      - {series: 'meridian_overloaded{cluster="ill"}', values: 1x20}
      - {series: 'meridian_rising_key_writes{cluster="well"}', values: 100x10 9000x3 100x6}
      - {series: 'meridian_rising_key_writes{cluster="ill"}', values: 9000x20}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="MeridianAuthorityEnds", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianRevocationListEnds", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianLoginsRefused", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianLoginServiceSilent", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianLoginRulesInvalid", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianAuditLogStalled", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianBackupKeepsVersions", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianBackupLacksKey", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianCertificatesInvalid", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianMasterKeyFails", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianDataKeyOld", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianOverloaded", cluster="ill"}', value: 1}
          - {labels: '{alertname="MeridianRisingKeys", cluster="ill"}', value: 1}
  # A node whose disk has failed exits after one scrape.
  - interval: 1m
    input_series:
      - {series: 'meridian_disk_failed{cluster="well"}', values: 0 1 stale 0x7}
      - {series: 'meridian_disk_failed{cluster="ill"}', values: 0 1 stale}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MeridianDiskFailed", cluster="ill"}', value: 1}
  - interval: 10s
    input_series:
      - {series: 'meridian_replicas_without_room{instance="well"}', values: 0 1 0x12}
      - {series: 'meridian_replicas_without_room{instance="ill"}', values: 1x12}
    promql_expr_test:
      - expr: count by (alertname, instance) (last_over_time(ALERTS{alertstate="firing"}[2m]))
        eval_time: 2m
        exp_samples: [{labels: '{alertname="MeridianDiskShort", instance="ill"}', value: 1}]
