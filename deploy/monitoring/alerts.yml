# What an operator has to know before clients do. Prometheus reads it by `rule_files`; the job is named `meridian`, as in
# prometheus.yml. Each alert says what to do.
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
        expr: meridian_disk_failed > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't write its log, and ends"
          action: Replace the disk and start the node with an empty folder.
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
      - alert: MeridianDiskFills
        expr: meridian_disk_used_bytes / meridian_disk_total_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk is used"
          action: Add a node, or drop what is not needed.
      - alert: MeridianDiskShort
        expr: meridian_disk_short > 0 or meridian_disk_used_bytes / meridian_disk_total_bytes > 0.9
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is about to refuse writes, since its disk is nearly full"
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
          action: Look at chrony, or at the time masters. `meridian.clock` has the reason.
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
      - alert: MeridianClockImprecise
        expr: meridian_clock_epsilon_seconds > 0.01
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: every commit waits for a clock that may be {{ $value | humanizeDuration }} off"
          action: Look at chrony, or at the way to the time masters.
      - alert: MeridianTimeMasterRejected
        expr: meridian_clock_master_accepted == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the time master {{ $labels.master }} is silent or disagrees with the others"
          action: Mend it before a second one fails.
      - alert: MeridianCertificateEnds
        expr: meridian_certificate_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the certificate ends in {{ $value | humanizeDuration }}"
          action: Put a new one into the folder of --certs, and reload the node.
      - alert: MeridianPreparedTransactionForgotten
        expr: meridian_prepared_xacts_oldest_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a prepared transaction has held its locks for {{ $value | humanizeDuration }}"
          action: Find it in pg_prepared_xacts, and have its transaction manager commit it or roll it back.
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
        expr: meridian_standby_lag_seconds > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the standby is behind or has no copy yet, and would not take over by itself"
          action: See that the standby runs and reaches the primary. `meridian standby status` says what it waits for.
      - alert: MeridianStandbyBypassed
        expr: meridian_standby_bypassed > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: synchronous commits are answered without the standby"
          action: Bring the standby back. Until then, the loss of this site loses commits.
      - alert: MeridianRegionAlone
        expr: meridian_region_alone > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: its region is cut off, and serves its own rows until its autonomy ends"
          action: Restore the region's links. `meridian status` at this node says until when it goes on.
      - alert: MeridianRetentionLags
        expr: meridian_trusted_time_lag_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: expiry and garbage collection are {{ $value | humanizeDuration }} behind the clock"
          action: Check the time. If it is right, run `meridian clock accept`; if not, see docs/wrong-time.md.
      - alert: MeridianHistoryForked
        expr: meridian_forked > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a {{ $labels.follower }} has met another history"
          action: "`meridian status` says where to look, and docs/forks.md what to do."
      - alert: MeridianScheduleFails
        expr: max by (job, kind, id) (meridian_schedule_failed) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last run of {{ $labels.kind }} schedule {{ $labels.id }} has failed"
          action: SHOW SCHEDULES has the error, and meridian.jobs the schedule's number.
      - alert: MeridianScheduleIsLate
        expr: max by (job, kind, id) (meridian_schedule_overdue_seconds) > 600
        labels: {severity: warning}
        annotations:
          summary: "A run of {{ $labels.kind }} schedule {{ $labels.id }} holds up the next one"
          action: meridian.jobs and pg_stat_activity show what the run waits for.
      - alert: MeridianViewLeaseEnds
        expr: meridian_site_lease_seconds < 4
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the primary can't renew its view lease, and stops at its end"
          action: Bring the view service back, or remove it with `meridian standby arbiter --none`.
      - alert: MeridianSiteClosed
        expr: meridian_site_closed > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the other site has taken over, and has no standby"
          action: Run `meridian standby rejoin` here.
      - alert: MeridianSiteClocksContradict
        expr: increase(meridian_standby_clock_contradictions_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the sites' clocks contradict each other, and following has stopped"
          action: Compare the time masters of all sites. Promote nothing until they agree.
