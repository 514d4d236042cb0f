"""One seed of sql-tests/drills/streams. usage: random_streams.py SEED POSTGRES_PORT NODE_PORT VICTIM_PORT VICTIM_PID

    Meridian's source --subscription--> PostgreSQL's copy
    PostgreSQL's source --subscription--> Meridian's copy

The same transactions run on both sources. Then three things must hold:
- both streams have the same changes for each statement, with the same columns and identities;
- both copies are equal;
- under a publication of everything, the copies equal their sources in the columns that no schema change fills.
"""

import io
import itertools
import os
import random
import select
import signal
import sys
import time
from collections.abc import Callable, Iterator

import psycopg2
from psycopg2.extensions import cursor as Cursor
from psycopg2.extras import LogicalReplicationConnection

TRANSACTIONS = 50
PATIENCE = 120
IS_18 = os.environ.get("POSTGRES_VERSION") == "18"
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
    hosts = ",".join("127.0.0.1" for _ in ports)
    return f"host={hosts} port={','.join(map(str, ports))} user=root dbname={database} options=-ctimezone=UTC"


def connect(database: str, port: int) -> Cursor:
    connection = psycopg2.connect(address(database, port))
    connection.autocommit = True
    return connection.cursor()


def attempt(server: Cursor, statements: list[str]) -> psycopg2.Error | None:
    """Returns the error of a transaction, which is repeated while it conflicts."""
    for attempts_left in reversed(range(20)):
        try:
            for statement in statements:
                server.execute(statement)
            break
        except psycopg2.Error as error:
            server.execute("ROLLBACK")
            if error.pgcode != "40001" or not attempts_left:
                return error
    return None


def run_on_both(postgres: Cursor, meridian: Cursor, block: list[str]) -> bool:
    """PostgreSQL commits last, so that a transaction which Meridian refuses as unsupported happens on neither."""
    if attempt(postgres, block[:-1] if len(block) > 1 else ["BEGIN", *block]):
        return False
    error = attempt(meridian, block)
    postgres.execute("ROLLBACK" if error else "COMMIT")
    if error and (error.pgcode != "0A000" or "published" in str(error)):
        sys.exit(f"only Meridian fails: {error.pgcode} {error} in {block}")
    return not error


class Message(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big")

    def name(self) -> str:
        return b"".join(iter(lambda: self.read(1), b"\0")).decode()

    def row(self) -> list[bytes | None]:
        return [None if self.read(1) == b"n" else self.read(self.number(4)) for _ in range(self.number(2))]

    def column(self) -> str:
        """Types of users have other oids on each server."""
        is_key, name, oid, modifier = self.number(1), self.name(), self.number(4), self.read(4)
        return f"{'*' * is_key}{name}:{f'{oid}/{modifier.hex()}' if oid < 10_000 else 'user'}"


def stream(database: str, port: int) -> Iterator[list[str]]:
    """The sorted changes of each statement, up to the mark 0."""
    reader = psycopg2.connect(address(database, port), connection_factory=LogicalReplicationConnection).cursor()
    options = {"proto_version": "1", "publication_names": "p", "messages": "true"}
    reader.start_replication(f"{database}_read", options=options)
    tables: dict[int, str] = {}
    changes: list[str] = []
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        if not (received := reader.read_message()):
            select.select([reader], [], [], 1)
            continue
        m = Message(received.payload)
        kind, is_mark = m.read(1).decode(), False
        if kind == "R":
            oid, _schema, name, _identity = m.number(4), m.name(), m.name(), m.read(1)
            tables[oid] = " ".join([name, *(m.column() for _ in range(m.number(2)))])
        elif kind == "T":
            count, _options = m.number(4), m.read(1)
            changes += [f"T {tables[m.number(4)]}" for _ in range(count)]
        elif kind == "M":
            changes.append(f"M {m.read(9)[0]} {m.read()!r}")
        elif kind in "IUD":
            table, rows = tables[m.number(4)], {part: m.row() for part in iter(lambda: m.read(1), b"")}
            is_mark = table.startswith("marks")
            if is_mark and rows[b"N"] == [b"0"]:
                reader.connection.close()
                return
            changes.append(f"{kind} {table} {rows}")
        if is_mark or kind == "C":
            yield sorted(changes)
            changes = []
    sys.exit(f"the stream at port {port} does not reach its end")


def rows_of(server: Cursor, query: str) -> list[str]:
    server.execute(query)
    return sorted(map(repr, server.fetchall()))


def expect_equal(what: str, expected: list[str], found: list[str]) -> None:
    if expected != found:
        missing = [line[:300] for line in expected if found.count(line) < expected.count(line)]
        extra = [line[:300] for line in found if found.count(line) > expected.count(line)]
        sys.exit("\n  ".join([f"{what} differ; missing:", *missing[:5], "not expected:", *extra[:5]]))


def eventually(holds: Callable[[], object]) -> bool:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def main(seed: int, postgres_port: int, node_port: int, victim_port: int, victim_pid: int) -> None:
    print(f"seed {seed}: ", end="", flush=True)
    r, source, copy = random.Random(seed), f"source{seed}", f"copy{seed}"
    publication = PUBLICATIONS[seed % len(PUBLICATIONS)]
    ports = [postgres_port, node_port]
    for port, database in itertools.product(ports, [source, copy]):
        connect("postgres", port).execute(f"CREATE DATABASE {database}")
    sources, copies = ([connect(database, port) for port in ports] for database in [source, copy])
    for server in sources:
        server.execute(f"{SOURCE} CREATE PUBLICATION p {publication}")
        server.execute(f"SELECT pg_create_logical_replication_slot('{source}_read', 'pgoutput')")
    # PostgreSQL's subscriber begins at the node that will be killed.
    for server, publisher in zip(copies, [address(source, victim_port, node_port), address(source, postgres_port)]):
        server.execute(COPY)
        server.execute(f"CREATE SUBSCRIPTION {copy} CONNECTION '{publisher}' PUBLICATION p WITH (copy_data = false)")

    postgres, meridian = sources
    committed, kill_at = 0, r.randrange(TRANSACTIONS)
    for number, block in enumerate(transactions(r)):
        if number == kill_at:
            os.kill(victim_pid, signal.SIGKILL)
        if r.random() < 0.06:
            attempt(meridian, [f"SELECT meridian.split_at('{r.choice(['parent', 'child'])}', {r.randrange(30)})"])
        committed += run_on_both(postgres, meridian, block)
    run_on_both(postgres, meridian, ["INSERT INTO marks VALUES (0)"])
    assert committed > TRANSACTIONS // 3, f"only {committed} transactions have committed"

    expected, found = (list(stream(source, port)) for port in ports)
    for theirs, ours in itertools.zip_longest(expected, found, fillvalue=["the end"]):
        expect_equal("the streams", theirs, ours)
    if not eventually(lambda: all(rows_of(server, "SELECT 1 FROM marks WHERE id = 0") for server in copies)):
        sys.exit(f"a subscriber is stuck; Meridian's says {rows_of(copies[1], 'SELECT error FROM meridian.subscriptions')}")
    for table in TABLES:
        expect_equal(f"the copies of {table}", *(rows_of(server, f"SELECT * FROM {table}") for server in copies))
        if "ALL TABLES" in publication:
            query = f"SELECT id, n::int, v FROM {table}"
            expect_equal(f"{table} and its copy", rows_of(meridian, query), rows_of(copies[0], query))
    for server in copies:
        server.execute(f"ALTER SUBSCRIPTION {copy} DISABLE")
        eventually(lambda: not attempt(server, [f"DROP SUBSCRIPTION {copy}"]))
    for server in sources:
        eventually(lambda: not attempt(server, [f"SELECT pg_drop_replication_slot('{source}_read')"]))
    print(f"{committed} transactions with {sum(map(len, found))} changes, the same as PostgreSQL's")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
