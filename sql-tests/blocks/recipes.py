"""Migrations of several transactions, with one writer open across them (M-5).

Schema and rows must equal PostgreSQL's with the writer wholly between two of the steps. Once it has been told of a
write, it must come before each later step that stops writers there, and must not fail.
"""

import argparse
import sys
from collections.abc import Iterator
from random import Random

import psycopg
from replay import Database, effective, schema_of
from servers.meridian import Meridian
from servers.postgres import Postgres
from sessions import SUCCESS, Session, Transaction
from statements import LEVELS, expand

TABLES = [
    "CREATE TABLE t (id int{| PRIMARY KEY}, a amount, s state DEFAULT 'new')",
    "CREATE TABLE t (id int{| PRIMARY KEY}, a amount, s state DEFAULT 'new') PARTITION BY RANGE (id);"
    "CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (500); CREATE TABLE rest PARTITION OF t DEFAULT",
]
SCHEMA = """DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE TYPE state AS ENUM ('new');
    CREATE DOMAIN amount AS int; TABLES; INSERT INTO t (id, a) SELECT n, n FROM generate_series(1, {20|300}) n;
    CREATE TABLE copy (id int, a int);
    CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER f AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"""
VIEW = "ALTER TABLE copy ALTER a TYPE amount; CREATE VIEW v AS SELECT id, a FROM t"
MIRROR = "RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO copy VALUES (NEW.id, NEW.a); RETURN NULL; END'"
COPY = "INSERT INTO copy SELECT id, a FROM t"
# A slash parts transactions. The writer of a recipe with a view writes through that.
RECIPES = [
    "ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING DEFAULTS){;| /} INSERT INTO t TABLE old",
    "ALTER TABLE t RENAME a TO b; ALTER TABLE t ADD a int{;| /} UPDATE t SET a = b{;| /} ALTER TABLE t DROP b",
    "ALTER TABLE t ADD b int{| DEFAULT 0}{;| /} UPDATE t SET b = a{;| /} ALTER TABLE t DROP a",
    "ALTER TABLE t ALTER a TYPE {int|bigint|numeric} USING a * 100{;| /} CREATE INDEX ON t (a)",
    f"LOCK t IN {{SHARE|SHARE ROW EXCLUSIVE|EXCLUSIVE}} MODE; {{|CREATE OR REPLACE FUNCTION f() {MIRROR};}} {COPY}",
    f"CREATE FUNCTION g() {MIRROR}; CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION g()"
    f"{{;| /}} {COPY}",
    "ALTER TYPE state RENAME VALUE 'new' TO 'open'; ALTER TABLE t ALTER s DROP DEFAULT, ALTER s TYPE text{;| /} "
    "CREATE INDEX ON t (s)",
    "ALTER TABLE t ALTER a TYPE int USING -a; DROP DOMAIN amount",
    "ALTER TABLE t ALTER s DROP DEFAULT{;| /} UPDATE t SET s = NULL",
    "TRUNCATE t",
    f"CREATE OR REPLACE VIEW v AS TABLE copy{{;| /}} {COPY}",
    f"DROP VIEW v; CREATE VIEW v AS TABLE copy{{;| /}} {COPY}",
    "CREATE TABLE high PARTITION OF t FOR VALUES FROM (5000) TO (6000)",
    "ALTER TABLE t DETACH PARTITION rest{;| /} INSERT INTO copy SELECT id, a FROM rest",
]
WRITES = [
    "INSERT INTO # (id, a) VALUES ({4|9}0@, 7)",
    "INSERT INTO # (id, a) VALUES ({4|9}1@, 7) RETURNING a",
    "UPDATE # SET a = a + 1 WHERE id = 1@",
    "DELETE FROM # WHERE id = 1@",
]
NAMES = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'"
# The writer goes on if a step takes longer than this.
PATIENCE_SECONDS = 0.3


def state_of(db: Database) -> list[str]:
    queries = [f"SELECT '{table} ' || r::text FROM {table} r" for (table,) in db.execute(NAMES)]
    return sorted([*schema_of(db), *(line for (line,) in db.execute(" UNION ALL ".join(queries)))])


def play(random: Random, tool: Session, writer: Session, steps: list[str], target: str) -> None:
    def advance(most: int) -> None:
        for step in steps[len(tool.transactions) :][:most]:
            if not tool.is_busy():
                tool.transactions.append(Transaction("step"))
                tool.send(step)
                tool.is_busy(PATIENCE_SECONDS)

    writes = [expand(random, random.choice(WRITES)).replace("@", str(n)) for n in range(random.randint(1, 3))]
    writer.transactions.append(Transaction("writer"))
    begin = f"BEGIN ISOLATION LEVEL {random.choice(LEVELS)}; SELECT FROM copy WHERE id = 0"
    for text in [begin, *(write.replace("#", target) for write in writes), "COMMIT"]:
        writer.send(text)
        writer.is_busy(100)
        advance(random.choice([0, 0, 1] if text == begin else [1, 3]))
    for _ in steps:
        tool.is_busy(100)
        advance(1)
    tool.is_busy(100)


def orders(tool: Session, writer: Transaction) -> Iterator[list[str]]:
    steps = [each.statements[0] for each in tool.transactions if each.statements[0].state == SUCCESS]
    writes = effective(writer) if writer.is_committed else []
    # A write that has found no row on a fixed snapshot is left out, since it follows no order.
    writes = [write for write in writes if not write.answer.endswith(" 0")]
    for place in range(len(steps) + 1):
        stoppers = [step for step in steps[:place] if not step.text.startswith(("INSERT", "UPDATE", "CREATE INDEX"))]
        is_late = bool(writes) and any((writes[0].answered or 0) < step.sent for step in stoppers)
        is_early = bool(writes) and any((step.answered or 0) < writes[0].sent for step in steps[place:])
        if not is_late and not is_early:
            texts = [step.text for step in steps]
            yield [*texts[:place], ";".join(write.text for write in writes), *texts[place:]]


def fits(oracle: Database, order: list[str], state: list[str]) -> bool:
    try:
        for text in order:
            oracle.execute(text)
    except psycopg.Error:
        return False
    return state_of(oracle) == state


def try_seed(seed: int, urls: list[str], oracle: Database) -> bool:
    random = Random(seed)
    recipe = expand(random, RECIPES[seed % len(RECIPES)])
    tables = TABLES["PARTITION" in recipe or random.random() < 0.25]
    schema = expand(random, SCHEMA.replace("TABLES", tables)) + f"; {VIEW}" * ("VIEW" in recipe)
    tool, writer = Session(urls[0]), Session(random.choice(urls))
    with tool.db, writer.db:
        tool.db.execute(schema)
        play(random, tool, writer, recipe.split(" / "), "v" if "VIEW" in recipe else "t")
        tool.db.execute(f"SELECT meridian.check_table(relname::text) FROM ({NAMES}) tables")
        state = state_of(tool.db)
    own, steps = writer.transactions[0], [each.statements[0] for each in tool.transactions]
    was_first = (own.statements[1].answered or 0) < steps[0].sent
    has_failed = (was_first and not own.is_committed) or any(step.state != SUCCESS for step in steps)
    if not has_failed and any(fits(oracle, [schema, *order], state) for order in orders(tool, own)):
        return True
    print(f"seed {seed}:", "a transaction has failed" if has_failed else "no order on PostgreSQL ends like this")
    for each in sorted([*own.statements, *steps], key=lambda statement: statement.sent):
        print(f"    {each.sent}..{each.answered} {each.text} -> {each.answer}", flush=True)
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=1)
    parser.add_argument("seeds", type=int, nargs="?", default=56)
    parser.add_argument("--port", type=int, default=16500, help="the first of 50 ports")
    options = parser.parse_args()
    with Postgres() as postgres, Meridian(options.port) as meridian:
        meridian.start(3)
        url = postgres.start(options.port + 40, "fsync=off")
        with psycopg.connect(url, autocommit=True, prepare_threshold=None) as oracle:
            seeds = range(options.seed, options.seed + options.seeds)
            faults = sum(not try_seed(seed, meridian.urls, oracle) for seed in seeds)
    print(f"recipes: {faults} faults in {options.seeds} seeds")
    return int(faults > 0)


if __name__ == "__main__":
    sys.exit(main())
