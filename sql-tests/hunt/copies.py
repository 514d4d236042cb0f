"""Reads the state of a database, in each way in which Meridian keeps a copy of it."""

import subprocess
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from time import monotonic, sleep

import psycopg
from cluster import DATABASE, PATIENCE_SECONDS, Database, connect
from faults import Fault, State, described, expect_equal
from feature import Sql
from pairs.pair import until
from shop import OURS, RELATIONS, SCHEMA, TABLES, TENANTS
from world import Moment, World

RIGHTS = f"""
    SELECT concat_ws(' ', relname, relowner::regrole, relacl, relrowsecurity) FROM pg_class WHERE {OURS}
    UNION ALL SELECT concat_ws(' ', polrelid::regclass, polname) FROM pg_policy"""
LEDGER = "SELECT name FROM books.ledger WHERE has_committed"
MONEY = "SELECT sum(balance)::text FROM books.accounts"
QUERIES = {"schema": SCHEMA, "rights": RIGHTS, "ledger": LEDGER, "money": MONEY}


def lines(db: Database, query: str) -> Counter[str]:
    return Counter(str(line) for (line,) in db.execute(query))


def rows(db: Database, table: str) -> Counter[str]:
    """The servers draw serial numbers in different orders, so the column `drawn` is left out."""
    return lines(db, f"SELECT (to_jsonb(r) - 'drawn' - 'meridian_region')::text FROM {table} r")


def check_indexes(db: Database, tables: Sequence[str] = TABLES) -> None:
    for table in tables:
        db.execute(f"SELECT meridian.check_table('{table}')")


def read(world: World, db: Database, is_postgres: bool = False) -> State:
    state = {name: lines(db, query) for name, query in QUERIES.items()}
    for table in lines(db, f"SELECT relname FROM pg_class WHERE oid IN {RELATIONS}"):
        state[table] = rows(db, table)
        if table in TABLES:
            backwards = f"SELECT tenant || ' ' || v FROM {table} WHERE tenant < {TENANTS} ORDER BY tenant DESC, v DESC"
            state[f"{table} by index"] = lines(db, backwards)
    for name, feature in world.features.items():
        if feature.facts:
            facts = Sql.of(feature.facts)
            state[f"facts of {name}"] = lines(db, facts.for_postgres if is_postgres else facts.text)
    return state


def snapshot(world: World, db: Database, time: str | None = None) -> State:
    db.execute(f"BEGIN AS OF SYSTEM TIME '{time}'" if time else "BEGIN READ ONLY")
    return read(world, db)


def check_past(world: World, moment: Moment) -> None:
    """The past is read with today's rights."""
    found = world.patiently("past", lambda db: snapshot(world, db, moment.time))
    expect_equal("past", moment.state, found, but=["rights"])


def back_up(world: World) -> None:
    # A backup would keep the versions that a short `gc.ttl` is meant to remove.
    if not world.ttl:
        world.ask(f"BACKUP DATABASE {DATABASE} INTO {world.backups}")


def check_restored_database(world: World, moment: Moment) -> None:
    """An event may make the restore fail, and then there must be no database."""
    source = f"{world.backups} AS OF SYSTEM TIME '{moment.time}'"
    restore = Sql(f"RESTORE DATABASE {DATABASE} FROM {source} INTO restored", "", as_root=True)
    is_done = world.do(restore)
    if is_done or world.ask("SELECT FROM pg_database WHERE datname = 'restored'"):
        found = world.patiently("restored database", lambda db: snapshot(world, db), "restored")
        expect_equal("restored database", moment.state, found)
        world.patiently("restored indexes", check_indexes, "restored")
        world.ask("DROP DATABASE IF EXISTS restored WITH (FORCE)")
    elif not world.errors:
        raise Fault("restore fails", world.log[-1])


def check_restored_table(world: World, moment: Moment, table: str, source: str) -> None:
    restore = f"RESTORE TABLE {table} FROM {source} AS OF SYSTEM TIME '{moment.time}' INTO saved"
    sql = Sql(restore, "", as_root=True, needs_its_moment=source == "SYSTEM")
    if world.do(sql) or world.ask("SELECT FROM pg_class WHERE relname = 'saved'"):
        found = world.patiently("restored table", lambda db: rows(db, "saved"))
        expect_equal("restored table", {table: moment.state[table]}, {table: found})
        world.patiently("restored indexes", lambda db: check_indexes(db, ["saved"]))
        world.ask("DROP TABLE IF EXISTS saved CASCADE")


def load_dump(world: World, target: Database) -> None:
    with world.cluster.connect() as source:
        dump = subprocess.run(["pg_dump", source.info.dsn], capture_output=True)
    psql = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", target.info.dsn]
    # PostgreSQL can't refresh a materialized view of a table that forces its policies, unless they may apply.
    script = dump.stdout.replace(b"\nSET row_security = off;", b"\nSET row_security = on;", 1)
    load = subprocess.run(psql, input=script, capture_output=True)
    if dump.returncode or load.returncode:
        raise Fault("dump fails", (dump.stderr + load.stderr).decode())


def check_by_definitions(world: World, check: str, target: Database) -> None:
    """A copy that is made of SQL lacks the facts that only Meridian has, and refreshes materialized views."""
    own = [f"facts of {name}" for name, feature in world.features.items() if isinstance(feature.facts, Sql)]
    own += lines(target, "SELECT matviewname FROM pg_matviews")
    states = [dict(world.moments[-1].state), dict(read(world, target, is_postgres=True))]
    for state in states:
        # A dump leaves out privileges that are the default again.
        state["rights"] = Counter(line.replace(" {owner=arwdDxt/owner}", "") for line in state["rights"].elements())
    expect_equal(check, states[0], states[1], but=own)


def check_dump(world: World) -> None:
    """PostgreSQL loads the dump."""
    world.oracle.execute("CREATE DATABASE dumped")
    with connect(world.oracle.info.port, database="dumped") as target:
        load_dump(world, target)
        check_by_definitions(world, "dump", target)


def await_frontier(world: World) -> None:
    """Waits until the standby has reached the present, or says that it has stopped. Its frontier must keep moving.

    Under `small`, each round after a load scans whole shards in pages of a few rows, so catching up may take minutes.
    """
    if not (standby := world.standby):
        return
    is_over = f"frontier >= '{world.now()}' OR state IN ('forked', 'lost')"
    query = f"SELECT {is_over}, frontier, concat_ws(', ', state, 'lag ' || lag, held_by) FROM meridian.standby"
    reached, moved, status = None, monotonic(), ""
    while monotonic() < moved + PATIENCE_SECONDS:
        try:
            with standby.connect(database="defaultdb") as db:
                [(is_done, frontier, status)] = db.execute(query)
            if is_done:
                return
            if frontier != reached:
                reached, moved = frontier, monotonic()
        except psycopg.Error as error:
            status = described(error)
        sleep(0.2)
    raise Fault("standby", f"its frontier has stood at {reached} for {PATIENCE_SECONDS} s: {status}")


def check_standby(world: World) -> None:
    if not (standby := world.standby):
        return
    await_frontier(world)
    expected, found = world.moments[-1].state, list[State]([{}])

    def has_caught_up() -> bool:
        with standby.connect() as db:
            # This comes first since it is cheap, and each round adds to the ledger.
            if lines(db, LEDGER) == expected["ledger"]:
                found.append(snapshot(world, db))
        return found[-1] == expected

    with suppress(TimeoutError):
        until("the standby catches up", has_caught_up)
    expect_equal("standby", expected, found[-1])
    with standby.connect() as db:
        check_indexes(db)
