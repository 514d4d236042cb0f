"""Migrations of several transactions, with one writer open across them (M-5).

Schema and rows must equal PostgreSQL's with the writer wholly between two of the steps. Once it has been told of a
write, it must come before each later step that stops writers there, and must not fail.
"""

from collections.abc import Iterator
from random import Random

import stepping
from cluster import Database
from faults import Fault
from feature import Feature
from migrations import LEVELS
from shop import expand
from stepping import SUCCESS, Order, Session, Transaction, effective, misfit, reset
from world import World

TABLES = [
    "CREATE TABLE t (id int{| PRIMARY KEY}, a amount, s state DEFAULT 'new')",
    "CREATE TABLE t (id int{| PRIMARY KEY}, a amount, s state DEFAULT 'new') PARTITION BY RANGE (id);"
    "CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (500); CREATE TABLE rest PARTITION OF t DEFAULT",
]
SCHEMA = """CREATE TYPE state AS ENUM ('new');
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
# The writer goes on if a step takes longer than this.
PATIENCE_SECONDS = 0.3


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


def orders(tool: Session, writer: Transaction) -> Iterator[Order]:
    steps = [each.statements[0] for each in tool.transactions if each.statements[0].state == SUCCESS]
    writes = effective(writer) if writer.is_committed else []
    # A write that has found no row on a fixed snapshot is left out, since it follows no order.
    writes = [write for write in writes if not write.answer.endswith(" 0")]
    for place in range(len(steps) + 1):
        stoppers = [step for step in steps[:place] if not step.text.startswith(("INSERT", "UPDATE", "CREATE INDEX"))]
        is_late = bool(writes) and any((writes[0].answered or 0) < step.sent for step in stoppers)
        is_early = bool(writes) and any((step.answered or 0) < writes[0].sent for step in steps[place:])
        if not is_late and not is_early:
            yield [*([step] for step in steps[:place]), writes, *([step] for step in steps[place:])]


def try_recipe(world: World, oracle: Database, random: Random, recipe: str) -> None:
    tables = TABLES["PARTITION" in recipe or random.random() < 0.25]
    schema = expand(random, SCHEMA.replace("TABLES", tables)) + f"; {VIEW}" * ("VIEW" in recipe)
    tool, writer = (Session(world, random.choice(world.cluster.nodes)) for _ in range(2))
    with tool.db, writer.db:
        reset(tool.db, schema)
        play(random, tool, writer, recipe.split(" / "), "v" if "VIEW" in recipe else "t")
    world.note(schema)
    stepping.note_history(world, [tool, writer])
    own, steps = writer.transactions[0], [each.statements[0] for each in tool.transactions]
    was_first = (own.statements[1].answered or 0) < steps[0].sent
    if (was_first and not own.is_committed) or any(step.state != SUCCESS for step in steps):
        raise Fault("recipe fails", recipe)
    if wrong := misfit(world, oracle, schema, orders(tool, own)):
        raise Fault("recipe", f"{recipe}: {wrong}")


def try_all(world: World) -> None:
    """An event comes after them, since no transaction may fail."""
    random = Random(world.random.random())
    with stepping.new_databases(world) as oracle:
        for recipe in RECIPES:
            try_recipe(world, oracle, random, expand(random, recipe))


FEATURE = Feature(excludes=stepping.EXCLUDES, changes=[try_all], gives_cue=True)
