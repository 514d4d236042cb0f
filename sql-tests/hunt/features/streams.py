"""Random writes and schema changes on Meridian and on a PostgreSQL, each of which subscribes to the other.

    Meridian's source --subscription--> PostgreSQL's copy
    PostgreSQL's source --subscription--> Meridian's copy

The replay commits a round at once, so it has no stream to compare with. These transactions therefore run in step, in
databases of their own. Then three things must hold:
- both streams have the same changes for each statement, with the same columns and identities;
- both copies are equal;
- under a publication of everything, the copies equal their sources in the columns that no schema change fills.
"""

import itertools
import random
import select
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial

import psycopg
from cluster import PATIENCE_SECONDS, Database, connect
from copies import lines
from faults import UNSUPPORTED, Fault, described, expect_equal
from feature import Feature
from pairs.pair import until
from servers.meridian import SQL
from stepping import EXCLUDES
from stream import Message
from world import VERSION, World

TRANSACTIONS = 50
IS_18 = VERSION == 18
TABLES = ["parent", "child", "heap", "parted"]
SPARE = ["x0", "x1", "x2"]
PARTITIONS = """
    CREATE TABLE low PARTITION OF parted FOR VALUES FROM (MINVALUE) TO (15);
    CREATE TABLE high PARTITION OF parted FOR VALUES FROM (15) TO (MAXVALUE);
    CREATE TABLE marks (id int PRIMARY KEY);
    ALTER TABLE heap REPLICA IDENTITY FULL;
"""
SOURCE = f"""
    CREATE TYPE mood AS ENUM ('m0'); CREATE TYPE pair AS (m mood, d date); CREATE DOMAIN price AS numeric(8, 2);
    CREATE TABLE child (id int PRIMARY KEY, n int, v text);
    CREATE TABLE parent (id int PRIMARY KEY, n int NOT NULL UNIQUE, v text);
    ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES parent ON UPDATE CASCADE ON DELETE CASCADE;
    CREATE TABLE heap (id int, n int, v text);
    CREATE TABLE parted (id int PRIMARY KEY, n int, v text) PARTITION BY RANGE (id);
    {PARTITIONS}
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO heap (id, n, v) VALUES (OLD.id, 0, TG_OP);
        BEGIN INSERT INTO heap (id) VALUES (-1); RAISE 'undone'; EXCEPTION WHEN raise_exception THEN NULL; END;
        RETURN NULL;
    END $$;
    CREATE TRIGGER audit AFTER UPDATE OR DELETE ON child FOR EACH ROW EXECUTE FUNCTION audit();
"""
# A subscriber is not sent schema changes, so it has every column that a source may get.
SPARE_COLUMNS = ", ".join(f"{name} text" for name in SPARE)
COPY = f"""
    CREATE TABLE parent (id int PRIMARY KEY, n int UNIQUE, v text, {SPARE_COLUMNS});
    CREATE TABLE child (id int PRIMARY KEY, n int, v text, {SPARE_COLUMNS});
    CREATE TABLE heap (id int, n int, v text);
    CREATE TABLE parted (id int PRIMARY KEY, n int, v text, {SPARE_COLUMNS}) PARTITION BY RANGE (id);
    {PARTITIONS}
"""
PUBLICATIONS = [
    "FOR ALL TABLES",
    "FOR ALL TABLES WITH (publish_via_partition_root)",
    "FOR TABLE marks, heap WHERE (n % 2 = 0), parent (id, n) WHERE (id < 20), child WHERE (id % 3 > 0), high",
]
if IS_18:
    PUBLICATIONS.append("FOR ALL TABLES WITH (publish_generated_columns = stored)")
# Types of spare columns, each with a value that depends on the row.
TYPES = {
    "mood": "enum_last(NULL::mood)",
    "mood[]": "enum_range(NULL::mood)",
    "pair": "ROW(enum_first(NULL::mood), date '2020-02-27' + id)::pair",
    "price": "id / 8.0",
    "float8": "id / 7::float8",
    "char(9)": "id::text",
    "jsonb": "jsonb_build_object('k', ARRAY[id, NULL])",
    "timestamptz": "to_timestamp(id * 99999.5)",
    "interval": "id * interval '1 month 3 hours'",
    "int4range": "int4range(id, id + 2)",
    "varchar(9)[]": "ARRAY['a b', id::text]",
    "bytea": "decode(md5(id::text), 'hex')",
    "inet": "inet '10.0.0.0' + id",
}
if IS_18:
    TYPES["xml"] = "XMLELEMENT(NAME p, XMLATTRIBUTES(id), '<&>')"
    TYPES["interval[]"] = "ARRAY[interval 'infinity', id * interval '1 day']"
    TYPES["json"] = "JSON_OBJECT('k': id, 'l': JSON_ARRAY(id, NULL NULL ON NULL))"


def write(r: random.Random, unused: Iterator[int]) -> list[str]:
    table, keyed, n = r.choice(TABLES), r.choice(["parent", "parted"]), next(unused) * 10_000
    low = r.randrange(30)
    some = r.choice([f"id = {low}", f"id BETWEEN {low} AND {low + 8}", f"id % 4 = {low % 4}"])
    rows = f"SELECT g AS id, {n} + g AS n, 'v{n}' AS v FROM generate_series({low}, {low + r.randrange(12)}) g"
    upsert = [f"INSERT INTO {keyed} (id, n, v) {rows} ON CONFLICT (id) DO UPDATE SET v = excluded.v"]
    of_18 = [
        [
            f"MERGE INTO {keyed} t USING ({rows}) s ON t.id = s.id "
            "WHEN NOT MATCHED BY SOURCE AND t.id % 5 = 0 THEN DELETE "
            "WHEN NOT MATCHED BY SOURCE AND t.id % 5 = 1 THEN UPDATE SET v = NULL RETURNING merge_action(), old.id"
        ],
        [
            f"WITH changed AS (UPDATE {keyed} SET v = 'v{n}' WHERE {some} RETURNING new.id, new.n, old.v) "
            "INSERT INTO heap SELECT * FROM changed"
        ],
    ]
    return r.choice([
        *(of_18 if IS_18 else []),
        upsert,
        upsert,
        upsert,
        [f"INSERT INTO heap {rows}"],
        [f"INSERT INTO {table} (id, n) VALUES ({low}, {n})"],
        [f"INSERT INTO child (id, n) SELECT id, {n} FROM parent ON CONFLICT DO NOTHING"],
        [f"UPDATE {table} SET v = {r.choice(['NULL', 'v', 'md5(id::text)'])} WHERE {some}"],
        [f"UPDATE {table} SET id = {r.randrange(40)} WHERE id = (SELECT min(id) FROM {table} WHERE id > {low})"],
        ["UPDATE parent SET n = -n", "UPDATE parent SET n = 1 - n"],
        [f"DELETE FROM {table} WHERE {some}"],
        [f"INSERT INTO heap VALUES ({n}, {n})", f"DELETE FROM heap WHERE id = {n}"],
        [f"WITH gone AS (DELETE FROM {keyed} WHERE {some} RETURNING id, n, v) INSERT INTO heap SELECT * FROM gone"],
        [
            f"MERGE INTO {keyed} t USING ({rows}) s ON t.id = s.id WHEN MATCHED AND t.id % 3 = 0 THEN DELETE "
            "WHEN MATCHED THEN UPDATE SET v = s.v WHEN NOT MATCHED THEN INSERT (id, n) VALUES (s.id, s.n)"
        ],
        [f"TRUNCATE {table} CASCADE"] if r.random() < 0.3 else upsert,
        [f"SELECT pg_logical_emit_message(true, 'note', repeat('{n}', {r.choice([1, 9000])}))"],
        [
            f"INSERT INTO parted (id, v) SELECT g, repeat('w', 600) FROM generate_series({n}, {n} + 60) g",
            f"DELETE FROM parted WHERE id >= {n}",
        ],
    ])


def migration(r: random.Random, unused: Iterator[int]) -> list[str]:
    table, column = r.choice(["parent", "child", "parted"]), r.choice(SPARE)
    kind, value = r.choice(list(TYPES.items()))
    alter, fill = f"ALTER TABLE {table}", f"UPDATE {table} SET {column} = {value} WHERE id % 3 > 0"
    drop = f"{alter} DROP IF EXISTS {column}"
    generated = f"{alter} ADD {column} int GENERATED ALWAYS AS (id * 2)"
    of_18 = [
        [drop, f"{generated} VIRTUAL NOT NULL"],
        [drop, f"{generated} STORED", f"{alter} ALTER {column} SET EXPRESSION AS (id + 1)"],
    ]
    return r.choice([
        *(of_18 if IS_18 else []),
        [drop, f"{alter} ADD {column} {kind}", fill],
        [drop, f"{alter} ADD {column} {kind}", fill],
        [drop, f"{alter} ADD {column} {kind}", fill, f"{alter} ALTER {column} TYPE text"],
        [drop, f"{alter} ADD {column} int DEFAULT {r.choice(['7', 'floor(random())'])}"],
        [drop, f"{generated} STORED"],
        [drop, f"{alter} RENAME {r.choice(SPARE)} TO {column}"],
        [f"{alter} ALTER n TYPE {r.choice(['int', 'bigint', 'numeric'])}"],
        [f"ALTER TABLE child REPLICA IDENTITY {r.choice(['FULL', 'DEFAULT', 'NOTHING', 'USING INDEX child_pkey'])}"],
        [f"CREATE INDEX ON {table} (n, id)"],
        [f"ALTER TYPE mood RENAME VALUE 'm{r.randrange(2)}' TO 'm{r.randrange(2)}'"],
        [f"ALTER TYPE mood ADD VALUE 'new{next(unused)}'"],
    ])


def transactions(r: random.Random) -> Iterator[list[str]]:
    """A row of `marks` follows each statement, since the order of rows within one is up to the plan."""
    unused = itertools.count(1)
    for _ in range(TRANSACTIONS):
        if r.random() < 0.1:
            yield from ([statement] for statement in migration(r, unused))
            continue
        block = ["BEGIN"]
        for _ in range(r.randint(1, 5)):
            statements = (migration if r.random() < 0.15 else write)(r, unused)
            if r.random() < 0.1:
                statements = ["SAVEPOINT s", *statements, "ROLLBACK TO s"]
            for statement in statements:
                block += [statement, f"INSERT INTO marks VALUES ({next(unused)})"]
        yield [*block, "COMMIT"]


def address(database: str, *ports: int) -> str:
    hosts = f"host={','.join('127.0.0.1' for _ in ports)} port={','.join(map(str, ports))}"
    return f"{hosts} user=root dbname={database} options=-ctimezone=UTC connect_timeout=10"


def attempt(server: Database, statements: list[str]) -> psycopg.Error | None:
    """Returns the error of a transaction, which is repeated while it conflicts."""
    for attempts_left in reversed(range(20)):
        try:
            for statement in statements:
                server.execute(statement)
            break
        except psycopg.Error as error:
            server.execute("ROLLBACK")
            if error.sqlstate != "40001" or not attempts_left:
                return error
    return None


def run_on_both(postgres: Database, meridian: Database, block: list[str]) -> bool:
    """PostgreSQL commits last, so that a transaction which Meridian refuses as unsupported happens on neither."""
    if attempt(postgres, block[:-1] if len(block) > 1 else ["BEGIN", *block]):
        return False
    error = attempt(meridian, block)
    postgres.execute("ROLLBACK" if error else "COMMIT")
    if error and (error.sqlstate != UNSUPPORTED or "published" in str(error)):
        raise Fault("only Meridian fails", f"{described(error)} in {block}")
    return not error


def messages(database: str, port: int) -> Iterator[Message]:
    """They come by the protocol of replication, for which psycopg has only libpq's calls."""
    with closing(psycopg.connect(f"{address(database, port)} replication=database")) as db:
        options = "proto_version '1', publication_names 'p', messages 'true'"
        answer = db.pgconn.exec_(f"START_REPLICATION SLOT {database} LOGICAL 0/0 ({options})".encode())
        end = time.monotonic() + PATIENCE_SECONDS
        while not answer.error_message and time.monotonic() < end:
            size, data = db.pgconn.get_copy_data(1)
            if size <= 0:
                select.select([db], [], [], 1)
                db.pgconn.consume_input()
            elif data[:1] == b"w":
                # Two positions and a time come first.
                yield Message(data[25:])
        raise Fault("stream", f"at port {port} it does not reach its end: {answer.error_message!r}")


def changes_by_statement(database: str, port: int) -> Iterator[Counter[str]]:
    """They end at the mark 0."""
    tables: dict[int, str] = {}
    changes: list[str] = []
    for m in messages(database, port):
        kind, is_mark = m.read(1).decode(), False
        if kind == "R":
            oid, name, columns = m.relation()
            tables[oid] = f"{name} {columns}"
        elif kind == "T":
            changes += [f"T {tables[oid]}" for oid in m.truncated()]
        elif kind == "M":
            changes.append(f"M {m.read(9)[0]} {m.read()!r}")
        elif kind in "IUD":
            table, rows = tables[m.number(4)], m.rows()
            is_mark = table.startswith("marks")
            if is_mark and rows[b"N"] == ["0"]:
                return
            changes.append(f"{kind} {rows} {table}")
        if is_mark or kind == "C":
            yield Counter(changes)
            changes = []


def compare_copies(source: Database, copies: list[Database], publication: str) -> None:
    try:
        until("the copies catch up", lambda: all(lines(db, "SELECT 1 FROM marks WHERE id = 0") for db in copies))
    except TimeoutError:
        raise Fault("stuck subscriber", lines(copies[1], "SELECT error FROM meridian.subscriptions")) from None
    for table in TABLES:
        theirs, ours = ({table: lines(server, f"SELECT r::text FROM {table} r")} for server in copies)
        expect_equal("subscribers", theirs, ours)
        if "ALL TABLES" in publication:
            query = f"SELECT (id, n::int, v)::text FROM {table}"
            expect_equal("source and copy", {table: lines(source, query)}, {table: lines(copies[0], query)})


def run_in_step(publication: str, world: World) -> None:
    r, cluster = random.Random(world.random.random()), world.cluster
    source, copy = (f"{name}{len(world.log)}" for name in ("source", "copy"))
    # The client's node is spared, so no event excuses an error. PostgreSQL's subscriber begins at the victim.
    victim, spared = (cluster.port + SQL + node % len(cluster.nodes) for node in (world.victim, world.victim + 1))
    with ExitStack() as stack:
        ports = [stack.enter_context(world.second_postgres()), spared]
        for port, database in itertools.product(ports, [source, copy]):
            with connect(port, database="postgres") as db:
                db.execute(f"CREATE DATABASE {database}")
                db.execute(f"ALTER DATABASE {database} SET meridian.postgres_version = {VERSION}")
        sources, copies = ([stack.enter_context(connect(p, database=name)) for p in ports] for name in (source, copy))
        for db in sources:
            db.execute(f"{SOURCE} CREATE PUBLICATION p {publication}")
            db.execute(f"SELECT pg_create_logical_replication_slot('{source}', 'pgoutput')")
        for db, publisher in zip(copies, [address(source, victim, spared), address(source, ports[0])], strict=True):
            db.execute(COPY)
            db.execute(f"CREATE SUBSCRIPTION {copy} CONNECTION '{publisher}' PUBLICATION p WITH (copy_data = false)")

        postgres, meridian = sources
        committed, cue_at = 0, r.randrange(TRANSACTIONS)
        for number, block in enumerate(transactions(r)):
            world.is_cued |= number == cue_at
            if r.random() < 0.06:
                attempt(meridian, [f"SELECT meridian.split_at('{r.choice(['parent', 'child'])}', {r.randrange(30)})"])
            world.note(f"  in step: {block}")
            committed += run_on_both(postgres, meridian, block)
        run_on_both(postgres, meridian, ["INSERT INTO marks VALUES (0)"])
        if committed <= TRANSACTIONS // 3:
            raise Fault("few commits", committed)

        expected, found = (list(changes_by_statement(source, port)) for port in ports)
        for theirs, ours in itertools.zip_longest(expected, found, fillvalue=Counter(["the end"])):
            expect_equal("streams", {"a statement": theirs}, {"a statement": ours})
        compare_copies(meridian, copies, publication)
        for db in copies:
            db.execute(f"ALTER SUBSCRIPTION {copy} DISABLE")
            until("the subscription is dropped", partial(db.execute, f"DROP SUBSCRIPTION {copy}"))
        until("the slot is dropped", partial(meridian.execute, f"SELECT pg_drop_replication_slot('{source}')"))


FEATURE = Feature(
    excludes=EXCLUDES,
    changes=[partial(run_in_step, publication) for publication in PUBLICATIONS],
    gives_cue=True,
    checks=[lambda world: world.note(world.cluster.command("upgrade", "check"))],
)
