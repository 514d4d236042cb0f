"""Faults of work that has no client: backups, schedules, jobs, slots, subscriptions and prepared transactions."""

import shutil

from nodes import Cluster, Node
from scenario import Run, provokes
from waiting import await_that


def await_value(node: Node, query: str) -> str:
    """The first row of a query, once it has one."""
    rows: list[str] = []

    def has_row() -> bool:
        rows.extend(node.sql(query))
        return bool(rows)

    await_that(query, has_row)
    return rows[0]


def job_id(node: Node, kind: str, word: str) -> str:
    return await_value(node, f"SELECT job_id FROM meridian.jobs WHERE kind = '{kind}' AND description LIKE '%{word}%'")


def await_series(drill: Run, cluster: Cluster, metric: str, condition: str, count: int) -> None:
    """Waits until so many schedules, slots or subscriptions meet the condition."""
    query = f'count(max by (id, slot) (meridian_{metric}{{cluster="{cluster.name}"}}) {condition}) == {count}'
    await_that(query, lambda: drill.site.prometheus.query(query))


def pass_two_hours(cluster: Cluster) -> None:
    """`meridian status` has the limits of the shipped rules, so its alerts need their full time."""
    for node in cluster.nodes:
        node.process.kill()
    cluster.masters[0].restart(offset="7200s")
    for node in cluster.nodes:
        node.process.start()
    for node in cluster.nodes:
        node.await_ready()


@provokes("BackupFails BackupKeepsVersions BackupPaused JobFailed PreparedTransactionForgotten")
def backups(drill: Run) -> None:
    """Three nodes report each fault. It pages once, and outlasts the loss of the system shard's leader."""
    cluster = drill.cluster(3)
    node = cluster.nodes[0]
    node.sql("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t SELECT g, 1 FROM generate_series(1, 200) g")
    for name in ("unmounted", "forgotten"):
        (cluster.folder / name).mkdir()
        node.sql(f"CREATE SCHEDULE {name} FOR BACKUP TABLE t INTO 'file://{cluster.folder / name}' EVERY '10 seconds'")
    await_series(drill, cluster, "schedule_last_success_timestamp_seconds", "> 0", 2)
    alerts = ("BackupFails", "BackupKeepsVersions", "BackupPaused", "JobFailed", "PreparedTransactionForgotten")
    with drill.provoking(cluster, *alerts):
        node.set("gc.ttl", "10s")
        (cluster.folder / "unmounted").rename(cluster.folder / "elsewhere")
        node.sql(f"PAUSE JOB {job_id(node, 'schedule', 'forgotten')}")
        node.sql("SET schema_change_mode = 'async'", "CREATE UNIQUE INDEX ON t (n)")
        node.sql("CREATE TABLE paid (id int)", "BEGIN", "INSERT INTO paid VALUES (1)", "PREPARE TRANSACTION 'lost'")
    leader = await_value(node, "SELECT leader FROM meridian.shards WHERE shard = 1 AND leader IS NOT NULL")
    next(node for node in cluster.nodes if node.id() == int(leader)).process.kill()
    drill.await_evaluation(cluster)
    drill.pages_once(cluster, *alerts)
    await_series(drill, cluster, "schedule_last_failure_timestamp_seconds", "> 0", 1)
    drill.status_says(cluster, "the last run of a backup schedule has failed;", "a job has failed")


@provokes("BackupIsLate BackupNeverSucceeded ScheduleFails ScheduleIsLate SchedulePaused JobStuck JobPaused")
def schedules(drill: Run) -> None:
    """The alerts outlast a restart, and end with their causes."""
    cluster = drill.cluster()
    node = cluster.nodes[0]
    node.sql(
        "CREATE EXTENSION pg_cron",
        "CREATE TABLE knob (id int PRIMARY KEY, divisor int, pause int); INSERT INTO knob VALUES (1, 1, 0)",
        "SELECT cron.schedule('divides', '2 seconds', 'SELECT 1 / divisor FROM knob')",
        "SELECT cron.schedule('sleeps', '2 seconds', 'SELECT pg_sleep(pause) FROM knob')",
        "SELECT cron.schedule('rests', '2 seconds', 'SELECT 1 AS rests')",
        "CREATE TABLE large AS SELECT g AS id, repeat(md5(g::text), 30) AS body FROM generate_series(1, 5000) g",
        "CREATE TABLE held (id int PRIMARY KEY, n int); INSERT INTO held VALUES (1, 0)",
    )
    await_series(drill, cluster, "schedule_last_success_timestamp_seconds", "> 0", 3)
    rests = job_id(node, "schedule", "rests")
    location = cluster.folder / "slow"
    location.mkdir()
    lasting = ("BackupNeverSucceeded", "ScheduleFails", "SchedulePaused", "JobStuck", "JobPaused")
    with drill.provoking(cluster, "BackupIsLate", "ScheduleIsLate", *lasting):
        node.sql("UPDATE knob SET divisor = 0, pause = 3600", f"PAUSE JOB {rests}")
        # These settings leave the time to pause the first backup.
        node.set("backups.bytes_per_second", "1MB")
        node.set("schema_changes.rest", "5s")
        node.sql(f"CREATE SCHEDULE slow FOR BACKUP TABLE large INTO 'file://{location}' EVERY '10 seconds'")
        backup = job_id(node, "backup", "large")
        node.sql(f"PAUSE JOB {backup}")
        await_value(node, f"SELECT 1 FROM meridian.jobs WHERE job_id = {backup} AND state = 'paused'")
        node.set("backups.bytes_per_second", "32MB")
        node.set("schema_changes.rest", "0s")
        node.sql("BEGIN", "UPDATE held SET n = 1", "PREPARE TRANSACTION 'holds'")
        drill.keep_running(node, "SET autocommit_dml_mode = 'partitioned_non_atomic'", "UPDATE held SET n = 2")
    node.sql("UPDATE knob SET pause = 0")
    pass_two_hours(cluster)
    drill.status_says(
        cluster,
        "a backup holds up the next one",
        "a backup schedule has never succeeded",
        "a row TTL or a cron job has failed",
        "a paused row TTL or cron job has missed its time",
        "a job has been paused",
        "a prepared transaction has held its locks",
    )
    drill.await_evaluation(cluster)
    drill.await_firing(cluster, *lasting)
    node.sql("UPDATE knob SET divisor = 1", "ROLLBACK PREPARED 'holds'")
    node.sql(f"RESUME JOB {rests}", f"RESUME JOB {backup}")
    drill.await_silence(cluster, *lasting)


@provokes(
    "SlotLags SlotInactive SlotNearlyLost SlotLost SubscriptionFails SubscriptionStopped SubscriptionLags HistoryForked"
)
def streams(drill: Run) -> None:
    """A cluster follows three tables of another. Two meet a conflicting row, and the third meets a lock."""
    source, target = drill.cluster(name="source"), drill.cluster(name="target")
    publisher, subscriber = source.nodes[0], target.nodes[0]
    connection = f"host=127.0.0.1 port={publisher.sql_port} user=root dbname=defaultdb"
    tables = {"fails": "", "stops": "WITH (disable_on_error = true)", "waits": ""}
    for table, options in tables.items():
        create = f"CREATE TABLE {table} (id int PRIMARY KEY, n int)"
        publisher.sql(create, f"INSERT INTO {table} VALUES (1, 0)", f"CREATE PUBLICATION {table} FOR TABLE {table}")
        subscriber.sql(create, f"CREATE SUBSCRIPTION {table} CONNECTION '{connection}' PUBLICATION {table} {options}")
    # Without changes a subscription must not seem to lag.
    await_series(drill, source, "slot_active", "== 1", 3)
    await_that("15 s without changes", lambda: subscriber.metric("uptime_seconds") > 15)
    with (
        drill.provoking(source, "SlotLags", "SlotInactive"),
        drill.provoking(target, "SubscriptionFails", "SubscriptionStopped", "SubscriptionLags"),
    ):
        subscriber.sql("INSERT INTO fails VALUES (2, 0); INSERT INTO stops VALUES (2, 0)")
        subscriber.sql("BEGIN", "UPDATE waits SET n = 1", "PREPARE TRANSACTION 'holds'")
        publisher.sql("INSERT INTO fails VALUES (2, 0); INSERT INTO stops VALUES (2, 0); UPDATE waits SET n = 2")
    await_series(drill, target, "subscription_lag_seconds", "> 10", 2)
    drill.status_says(target, "a subscription fails", "an error has disabled a subscription")
    subscriber.sql("DELETE FROM fails WHERE id = 2", "ROLLBACK PREPARED 'holds'")
    drill.await_silence(target, "SubscriptionFails", "SubscriptionLags")

    with drill.provoking(source, "SlotNearlyLost"):
        ((_, lag),) = drill.site.prometheus.query(f'meridian_slot_lag_seconds{{cluster="{source.name}",slot="stops"}}')
        publisher.set("gc.ttl", f"{2 * lag:.0f}s")
    with drill.provoking(source, "SlotLost"):
        publisher.set("gc.ttl", "20s")
    assert publisher.sql("SELECT slot_name FROM pg_replication_slots WHERE wal_status = 'lost'") == ["stops"]
    drill.pages_once(source, "SlotLost")
    drill.status_says(source, "a replication slot is lost")

    with drill.provoking(target, "HistoryForked"):
        publisher.process.kill()
        shutil.rmtree(publisher.data)
        source.initialise()
