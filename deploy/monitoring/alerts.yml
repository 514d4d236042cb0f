# The faults that an operator has to learn of before clients do. docs/operate/troubleshooting.md explains each alert.
#
# Prometheus reads this file by `rule_files`. The job is named `meridian`, as in prometheus.yml. All nodes report the
# facts of their cluster, so those rules aggregate, and page once. With several clusters or sites, give the targets of
# each a label `cluster`.
groups:
  - name: meridian
    rules:
      - alert: MeridianShardWithoutLeader
        expr: meridian_replicas_without_leader > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} shards have no leader, and their rows can't be read or written"
          action: Start the nodes that are down. `meridian status` names the shards.
      - alert: MeridianShardWithoutReplica
        expr: meridian_shards_without_replica > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have no replica on a node that answers"
          action: Start the nodes that had them; `meridian status` names both. Remove no data directory.
      - alert: MeridianShardUnserved
        expr: meridian_shards_unserved > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: calls to {{ $value }} shards fail through this node"
          action: "`meridian status` names the shards and the cause. If they have leaders, look at this node's links."
      - alert: MeridianSystemShardNeedsRegion
        expr: meridian_system_shard_needs_region > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one region would stop the system shard, and with it all regions"
          action: See that `placement.automatic` is on, and that three regions have a node with room.
      - alert: MeridianPortFull
        expr: increase(meridian_connections_evicted_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a port is full, and closes connections that have not logged in"
          action: Find the program that opens them, or raise the node's limit on open files.
      - alert: MeridianShardShortOfVoters
        expr: meridian_shards_short_of_voters > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} shards have fewer than three voters, and stop with the loss of one node"
          action: Stop no node. See that a third node is up and has room, and that `placement.automatic` is on.
      - alert: MeridianShardMisplaced
        expr: meridian_shards_misplaced > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} shards are not where their home or survival goal wants them"
          action: Give each region three nodes with room, and see that `placement.automatic` is on.
      - alert: MeridianRisingKeys
        expr: max by (job, cluster) (avg_over_time(meridian_rising_key_writes[10m])) > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One shard takes {{ $value | humanize }} rows a second with rising keys, and no split can share them out"
          action: meridian.hot_ranges names the index, and has the statement that gives it hash buckets.
      - alert: MeridianNodeDown
        expr: up{job="meridian"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: Start it. If it is lost for good, start another one, or take it out with `meridian node decommission`.
      - alert: MeridianLinkLosesPackets
        expr: meridian_links_lossy > 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} links of {{ $labels.instance }} lose packets"
          action: >-
            meridian status names the links and their directions. Look at the MTU, the interface and the cable of the
            node that they share. If all links lose packets, nothing moves, and the cause is in the network between them.
      - alert: MeridianLinkBypassed
        expr: meridian_links_bypassed > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $value }} nodes only by way of a third"
          action: meridian status names the links. Look at the routes and firewalls between their nodes.
      - alert: MeridianDiskFailed
        # The node exits after one scrape with this value.
        expr: last_over_time(meridian_disk_failed[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't write its log, and ends"
          action: Replace the disk and start the node with an empty directory.
      - alert: MeridianDiskLate
        expr: meridian_disk_late > 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs or crawls"
          action: >-
            Look at the volume and its limits. If only this node is late, the others lead for it, and you can replace
            it. If all are late, nothing moves, and the cause is in the storage that they share.
      - alert: MeridianDataDamaged
        expr: meridian_damaged_ranges + meridian_damaged_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged data that no other replica has repaired"
          action: >-
            Start the nodes that are down. If none is, drop and restore the tables whose reads fail with XX001, or give
            the damaged rows up with `meridian salvage`.
      - alert: MeridianBadBlocks
        expr: increase(meridian_blocks_removed_total[1h]) + increase(meridian_blocks_restored_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has returned bad blocks"
          action: The node mends them by itself. Replace the disk if more follow.
      - alert: MeridianOddRows
        expr: meridian_odd_copies > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica on {{ $labels.instance }} has differed from the others, and its rows are kept"
          action: >-
            The majority may be wrong. Once the replica is rebuilt, stop the node, compare the output of
            `meridian salvage --odd-rows print` with the tables, and end with `--odd-rows drop`.
      - alert: MeridianDiskFills
        expr: meridian_disk_used_bytes / meridian_disk_total_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk is used"
          action: Add a node, or drop what is not needed.
      - alert: MeridianDiskShort
        expr: >-
          meridian_disk_short > 0 or meridian_disk_used_bytes / meridian_disk_total_bytes > 0.9
          or meridian_replicas_without_room > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is about to refuse writes, or has no room for a replica to catch up"
          action: Make room now. The node gives its leaderships away by itself.
      - alert: MeridianWritesStopped
        expr: avg_over_time(meridian_writes_stopped[5m]) > 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stops its writes, since flushes or compactions are behind"
          action: Pause loads and index builds. If it comes again, give the node a faster disk or more cores.
      - alert: MeridianMemoryShort
        expr: meridian_memory_resident_bytes / meridian_memory_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is short of memory, and refuses large statements"
          action: End sessions with open cursors or large temporary tables, or give the node more memory.
      - alert: MeridianClockUnsure
        expr: meridian_clock_sure == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not know its clock's error, and serves nothing"
          action: Look at the keepers of time, chrony or the time masters. `meridian.clock` has the reason.
      - alert: MeridianClockJumped
        expr: meridian_clock_refused_jump_seconds != 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the time source has jumped by {{ $value | humanizeDuration }}"
          action: Correct the source. If the new time is the right one, run `meridian clock accept`.
      - alert: MeridianClocksDiffer
        expr: meridian_clock_contradictions > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: other nodes contradict its time source"
          action: "`meridian status` says by how much, and which nodes. Correct the wrong source."
      - alert: MeridianClockAhead
        expr: max by (cluster) (meridian_clock_lead_seconds) > 2
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "The cluster's own time is {{ $value | humanizeDuration }} ahead of most keepers' system clocks"
          action: Correct those clocks. If they are right, wait an hour for each second, or run `meridian clock shift-back`.
      - alert: MeridianClockImprecise
        expr: meridian_clock_epsilon_seconds > 0.01
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: every commit waits for a clock that may be {{ $value | humanizeDuration }} off"
          action: Look at chrony, or at the way to the time masters or keepers.
      - alert: MeridianTimeMasterRejected
        expr: meridian_clock_master_accepted == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the source of time {{ $labels.master }} is silent or disagrees with the others"
          action: Mend it before a second one fails.
      - alert: MeridianCopyCutOff
        expr: meridian_available_base_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: this copy of available tables sees no commits"
          action: Restore its links. It refuses statements after available.max_age.
      - alert: MeridianWritesStayTentative
        expr: meridian_available_write_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: tentative writes wait for their commit"
          action: See that a copy reaches a majority, and look for the committer's errors in the logs.
      - alert: MeridianTentativeLogFull
        expr: meridian_available_log_fullness > 0.8
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: this copy will soon refuse available writes"
          action: Restore its links, or send its clients to another copy.
      - alert: MeridianWritesRejected
        expr: increase(meridian_available_rejected_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: answered writes to available tables were rejected"
          action: Read meridian.conflicts, which has their rows and the reasons.
      - alert: MeridianStandbyBehind
        expr: max by (job, cluster) (meridian_standby_lag_seconds) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The standby is behind or has no copy yet, and would not take over by itself"
          action: See that the standby runs and reaches the primary. `meridian standby status` says what it waits for.
      - alert: MeridianStandbyBypassed
        expr: max by (job, cluster) (meridian_standby_bypassed) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Synchronous commits are answered without the standby"
          action: Bring the standby back. Until then, the loss of this site loses commits.
      - alert: MeridianRegionAlone
        expr: meridian_region_alone > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: its region is cut off, and serves its own rows until its autonomy ends"
          action: Restore the region's links. `meridian status` at this node says until when it goes on.
      - alert: MeridianRetentionLags
        expr: max by (job, cluster) (meridian_trusted_time_lag_seconds) > 600
        labels: {severity: warning}
        annotations:
          summary: "Expiry and garbage collection are {{ $value | humanizeDuration }} behind the clock"
          action: Check the time. If it is right, run `meridian clock accept`; if not, see docs/operate/clock-recovery.md.
      - alert: MeridianHistoryForked
        expr: max by (job, cluster, follower) (meridian_forked) > 0
        labels: {severity: critical}
        annotations:
          summary: "A {{ $labels.follower }} has met another history"
          action: "`meridian status` says where to look, and docs/operate/diverged-history.md what to do."
      - alert: MeridianViewLeaseEnds
        expr: min by (job, cluster) (meridian_site_lease_seconds) < 4
        labels: {severity: critical}
        annotations:
          summary: "The primary can't renew its view lease, and stops at its end"
          action: Bring the view service back, or remove it with `meridian standby arbiter --none`.
      - alert: MeridianSiteClosed
        expr: max by (job, cluster) (meridian_site_closed) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The other site has taken over, and has no standby"
          action: Run `meridian standby rejoin` at the closed site.
      - alert: MeridianSiteClocksContradict
        expr: increase(meridian_standby_clock_contradictions_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the sites' clocks contradict each other, and following has stopped"
          action: Compare the time masters of all sites. Promote nothing until they agree.
  - name: meridian-background
    rules:
      - alert: MeridianBackupFails
        expr: max by (job, cluster, id) (meridian_schedule_failed{kind="backup"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The last backup of schedule {{ $labels.id }} has failed"
          action: SHOW SCHEDULES has the error. Mend the location or the key, and see that the next run succeeds.
      - alert: MeridianBackupIsLate
        expr: max by (job, cluster, id) (meridian_schedule_overdue_seconds{kind="backup"}) > 600
        labels: {severity: critical}
        annotations:
          summary: "A backup of schedule {{ $labels.id }} has held up the next one for {{ $value | humanizeDuration }}"
          action: meridian.jobs shows its progress. Raise backups.bytes_per_second, or back up less often.
      - alert: MeridianBackupPaused
        expr: max by (job, cluster, id) (meridian_schedule_paused_seconds{kind="backup"}) > 3600
        labels: {severity: critical}
        annotations:
          summary: >-
            Backup schedule {{ $labels.id }} is paused, and a backup has been due for {{ $value | humanizeDuration }}
          action: "RESUME JOB {{ $labels.id }}, or drop the schedule."
      - alert: MeridianBackupNeverSucceeded
        expr: max by (job, cluster, id) (meridian_schedule_never_succeeded_seconds{kind="backup"}) > 3600
        labels: {severity: warning}
        annotations:
          summary: "Backup schedule {{ $labels.id }} is {{ $value | humanizeDuration }} old, and has made no backup"
          action: SHOW SCHEDULES has the error, and meridian.jobs the progress of a first backup that still runs.
      - alert: MeridianBackupLacksKey
        expr: max by (job, cluster) (meridian_backups_lacking_keys) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the newest backups lack a key that was out of reach"
          action: SHOW BACKUP names the missing key. Bring it back, and add it again with ALTER BACKUP.
      - alert: MeridianBackupKeepsVersions
        expr: max by (job, cluster) (meridian_backup_pins_overdue) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} backups or schedules keep old versions far beyond gc.ttl"
          action: meridian.jobs shows them. Resume, speed up or cancel each, before backups.pin_max ends its chain.
      - alert: MeridianScheduleFails
        expr: max by (job, cluster, kind, id) (meridian_schedule_failed{kind!="backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last run of {{ $labels.kind }} schedule {{ $labels.id }} has failed"
          action: SHOW SCHEDULES has the error, and meridian.jobs the schedule's number.
      - alert: MeridianScheduleIsLate
        expr: max by (job, cluster, kind, id) (meridian_schedule_overdue_seconds{kind!="backup"}) > 600
        labels: {severity: warning}
        annotations:
          summary: "A run of {{ $labels.kind }} schedule {{ $labels.id }} holds up the next one"
          action: meridian.jobs and pg_stat_activity show what the run waits for.
      - alert: MeridianSchedulePaused
        expr: max by (job, cluster, kind, id) (meridian_schedule_paused_seconds{kind!="backup"}) > 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.kind }} schedule {{ $labels.id }} is paused, and a run has been due for {{ $value |
            humanizeDuration }}
          action: "RESUME JOB {{ $labels.id }}, or end the row TTL or the cron job."
      - alert: MeridianJobFailed
        expr: max by (job, cluster, kind) (meridian_jobs_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs of the kind '{{ $labels.kind }}' have failed in the last hour"
          action: meridian.jobs has the error. Mend its cause, and run the statement again.
      - alert: MeridianJobStuck
        expr: max by (job, cluster, kind) (meridian_jobs_stalled_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "A job of the kind '{{ $labels.kind }}' has made no progress for {{ $value | humanizeDuration }}"
          action: Find it in meridian.jobs. End the transaction that it waits for, or CANCEL JOB.
      - alert: MeridianJobPaused
        expr: max by (job, cluster, kind) (meridian_jobs_paused_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "A job of the kind '{{ $labels.kind }}' has been paused for {{ $value | humanizeDuration }}"
          action: Find it in meridian.jobs, and RESUME JOB or CANCEL JOB. Other changes of its table wait for it.
      - alert: MeridianSlotLags
        expr: >-
          max by (job, cluster, slot)
          (meridian_slot_lag_seconds and meridian_slot_active == 1 unless meridian_slot_lost == 1) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The reader of slot {{ $labels.slot }} is {{ $value | humanizeDuration }} behind"
          action: See what the subscriber waits for, and that it confirms its place also without changes.
      - alert: MeridianSlotInactive
        expr: >-
          max by (job, cluster, slot)
          (meridian_slot_lag_seconds and meridian_slot_active == 0 unless meridian_slot_lost == 1) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Slot {{ $labels.slot }} has no reader, and is {{ $value | humanizeDuration }} behind"
          action: Start its subscriber, or drop it with pg_drop_replication_slot.
      - alert: MeridianSlotNearlyLost
        expr: max by (job, cluster, slot) (meridian_slot_retention_used unless meridian_slot_lost == 1) > 0.5
        labels: {severity: critical}
        annotations:
          summary: "Slot {{ $labels.slot }} is {{ $value | humanizePercentage }} of gc.ttl behind, and will be lost"
          action: Raise gc.ttl now, and then let the subscriber catch up.
      - alert: MeridianSlotLost
        expr: max by (job, cluster, slot) (meridian_slot_lost) > 0
        labels: {severity: critical}
        annotations:
          summary: "Slot {{ $labels.slot }} is lost, and its subscriber lacks changes"
          action: Drop the slot, make it anew, and copy the tables again.
      - alert: MeridianSubscriptionFails
        expr: max by (job, cluster, id) (meridian_subscription_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The subscription with oid {{ $labels.id }} fails again and again"
          action: meridian.subscriptions has the error. It goes on by itself once the cause is gone.
      - alert: MeridianSubscriptionStopped
        expr: max by (job, cluster, id) (meridian_subscription_stopped) > 0
        labels: {severity: critical}
        annotations:
          summary: "An error has disabled the subscription with oid {{ $labels.id }}"
          action: meridian.subscriptions has the error. Mend its cause, and ALTER SUBSCRIPTION ... ENABLE.
      - alert: MeridianSubscriptionLags
        expr: max by (job, cluster, id) (meridian_subscription_lag_seconds) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The subscription with oid {{ $labels.id }} is {{ $value | humanizeDuration }} behind its publisher"
          action: Look for its error in meridian.subscriptions, and for locks that it waits for in pg_stat_activity.
      - alert: MeridianPreparedTransactionForgotten
        expr: max by (job, cluster) (meridian_prepared_xacts_oldest_seconds) > 600
        labels: {severity: warning}
        annotations:
          summary: "A prepared transaction has held its locks for {{ $value | humanizeDuration }}"
          action: Find it in pg_prepared_xacts, and have its transaction manager commit it or roll it back.
      - alert: MeridianBackgroundUnread
        expr: min by (job, cluster) (meridian_background_age_seconds) > 60
        labels: {severity: warning}
        annotations:
          summary: >-
            No node has read the state of backups, jobs, slots and subscriptions for {{ $value | humanizeDuration }}
          action: Their alerts are blind meanwhile. `meridian status` says why the system shard does not serve.
  - name: meridian-access
    rules:
      - alert: MeridianCertificateEnds
        expr: meridian_certificate_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the certificate ends in {{ $value | humanizeDuration }}"
          action: Put a new one into the folder of --certs, and reload the node.
      - alert: MeridianAuthorityEnds
        expr: min by (job, cluster) (meridian_ca_certificate_seconds) < 60 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A trusted certificate authority ends in {{ $value | humanizeDuration }}"
          action: Add a new one to ca.crt everywhere, sign all certificates anew, and then remove the old one.
      - alert: MeridianRevocationListEnds
        expr: min by (job, cluster) (meridian_revocation_list_seconds) < 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A revocation list in ca.crl must be renewed within {{ $value | humanizeDuration }}"
          action: Renew it with `meridian cert revoke`, and copy it to all nodes.
      - alert: MeridianCertificatesInvalid
        expr: meridian_certificates_stale > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }}: the new certificates or ca.crl are invalid, and would fail after a restart
          action: The node's log names the file. Until it is corrected, the earlier certificates and revocations apply.
      - alert: MeridianMasterKeyFails
        expr: meridian_encryption_master_key_fails > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the master key does not open the data, so the node would not start again"
          action: Do not stop the node. Mend the error in its log, or run `meridian key rotate --new-key URL`.
      - alert: MeridianDataKeyOld
        expr: meridian_encryption_key_age_seconds > 8 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }}: the data key is {{ $value | humanizeDuration }} old, although a new one is due
            each week
          action: The node's log says why it can't write the file `keys`. Mend that, and run `meridian key rotate`.
      - alert: MeridianLoginsRefused
        expr: sum by (job, cluster) (increase(meridian_logins_refused_total[5m])) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} logins were refused in five minutes"
          action: The nodes' logs name the users and addresses. Mend the client's password, or block a guesser.
      - alert: MeridianLoginServiceSilent
        expr: max by (job, cluster) (meridian_login_services_silent) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A directory or an issuer of tokens does not answer, and its users are refused"
          action: The nodes' logs name it. Restore the service, or the way to it.
      - alert: MeridianLoginRulesInvalid
        expr: meridian_login_rules_stale > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }}: the new rules for clients are invalid, and the node would not start with them
          action: The node's log names the line of --hba or --ident. Correct it.
      - alert: MeridianAuditLogStalled
        expr: meridian_audit_log_delay_seconds > 4
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the audit log can't be written, so audited statements and logins fail"
          action: Mend the collector or the disk that takes the node's standard error.
      - alert: MeridianOverloaded
        expr: avg_over_time(meridian_overloaded[5m]) > 0.2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node is overloaded, and refuses statements"
          action: meridian.role_usage names the busy roles. Lower their priority or limits, or add a node.
