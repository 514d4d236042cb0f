"""Random migrations in blocks, with three sessions' writes between all their steps (M-2 to M-5).

No session may see a part of a block, or fail because of one without need.
"""

import itertools
import time
from collections.abc import Iterator
from contextlib import closing
from random import Random

import migrations
import psycopg
import stepping
from cluster import Database
from faults import OF_OUTAGES, UNSUPPORTED, Fault
from feature import Feature
from pairs.pair import until
from stepping import LOST, STEPS, SUCCESS, Order, Session, Statement, Transaction, effective, reset, schema_of
from world import World

MIGRATIONS = 5
OPEN_CHANGES = "SELECT FROM meridian.schema_changes WHERE state !~ 'succeeded|failed|cancelled'"
# The other sessions go on if a statement takes longer than this.
PATIENCE_SECONDS = 0.04
ENDINGS = ["commit"] * 7 + ["rollback", "cancel", "terminate"]
DEADLOCK, SERIALIZATION = "40P01", "40001"


def migration(random: Random, oracle: Database, schema: str) -> list[str]:
    """Statements that PostgreSQL runs one after the other without an error."""
    reset(oracle, schema)
    chosen: list[str] = []
    wanted = random.randint(1, 5)
    with oracle.transaction(force_rollback=True):
        while wanted:
            recipe = migrations.change(random, schema)
            if random.random() < 0.12:
                recipe = ["SAVEPOINT s", *recipe, "ROLLBACK TO s"]
            try:
                with oracle.transaction():
                    oracle.execute(";".join(recipe))
            except psycopg.Error:
                continue
            chosen += recipe
            wanted -= 1
    return chosen


def interleave(db: Database, random: Random, schema: str) -> list[str]:
    """Puts the tables into a family. May return a first statement for the migration, which adds or removes one."""
    tables = ["p", "c"] if "PARTITION BY" in schema else ["p", "c", "t"]
    last, clause = tables[-1], random.choice(["", "", "INTERLEAVE IN p", "NO INTERLEAVE"])
    if clause.startswith("INTERLEAVE"):
        tables.pop()
    for table in tables:
        db.execute(f"ALTER TABLE {table} SET INTERLEAVE IN p")
    assert {name for (name,) in db.execute("SELECT table_name FROM meridian.families")} == set(tables)
    return [f"ALTER TABLE {last} SET {clause}"] if clause else []


class Play:
    """The migration runs at the node that an event strikes, and the other sessions are spared."""

    def __init__(self, world: World, random: Random) -> None:
        self.world, self.random = world, random
        self.ending = "event" if world.is_watched else random.choice(ENDINGS)
        self.has_outage = bool(set(world.errors) & set(OF_OUTAGES))
        spared = [node for node in world.cluster.nodes if node != world.victim]
        self.observer = world.cluster.connect(database=STEPS, node=spared[0])
        self.old_schema = schema_of(self.observer)
        self.tool = Session(world, world.victim)
        nodes = spared if self.has_outage else world.cluster.nodes
        self.writers = [Session(world, random.choice(nodes)) for _ in range(migrations.OWNERS - 1)]
        self.levels = [random.choice(migrations.LEVELS) for _ in self.writers]
        for writer, level in zip(self.writers, self.levels, strict=True):
            writer.db.execute(f"SET default_transaction_isolation = '{level}'")
        self.block = Transaction("migration")
        self.tool.transactions.append(self.block)
        self.faults: list[str] = []

    def step_of_a_writer(self, owner: int, may_begin: bool = True) -> None:
        writer = self.writers[owner]
        if writer.is_busy():
            return
        if writer.has_failed():
            writer.send("ROLLBACK")
        elif writer.is_in_block():
            sent = [statement.text for statement in writer.transactions[-1].statements]
            if sent[-1].startswith("INSERT INTO done"):
                writer.send("COMMIT")
            elif len(sent) > 4 or not may_begin or self.random.random() < 0.2:
                # Every transaction that commits writes, and so has a timestamp.
                writer.send(f"INSERT INTO done VALUES ('{writer.transactions[-1].name}')")
            elif self.random.random() < 0.15:
                writer.send("ROLLBACK TO s" if "SAVEPOINT s" in sent else "SAVEPOINT s")
            elif self.random.random() < 0.4 and (sequel := migrations.sequel(self.random, sent[-1])):
                writer.send(sequel)
            else:
                writer.send(migrations.request(self.random, owner))
        elif may_begin:
            writer.transactions.append(Transaction(f"writer {owner}.{len(writer.transactions)}"))
            writer.send("BEGIN" if self.random.random() < 0.6 else migrations.request(self.random, owner))
        writer.is_busy(PATIENCE_SECONDS)

    def others_write(self, most: int = 4) -> None:
        for _ in range(self.random.randint(0, most)):
            self.step_of_a_writer(self.random.randrange(len(self.writers)))

    def await_tool(self) -> None:
        """Writers go on, and end their transactions if the tool waits for long."""
        steps = 0
        while self.tool.is_busy(PATIENCE_SECONDS):
            steps += 1
            self.step_of_a_writer(self.random.randrange(len(self.writers)), may_begin=steps < 12)

    def interrupt(self, process: int) -> None:
        time.sleep(self.random.random() ** 2 * 0.3)
        if self.ending == "event":
            self.world.is_cued = True
            # The event looks for its cue ten times a second.
            time.sleep(0.2)
        else:
            self.observer.execute(f"SELECT pg_{self.ending}_backend({process})")

    def run(self, changes: list[str]) -> None:
        process = self.tool.db.execute("SELECT pg_backend_pid()").fetchall()[0][0]
        begin = f"BEGIN ISOLATION LEVEL {self.random.choice(migrations.LEVELS)}"
        steps = [begin, *changes, "INSERT INTO done VALUES ('migration')"]
        steps.append("ROLLBACK" if self.ending == "rollback" else "COMMIT")
        interrupted = self.random.randrange(1, len(steps)) if self.ending not in ("commit", "rollback") else None
        self.others_write(8)
        for number, text in enumerate(steps):
            if self.tool.db.broken:
                break
            if (seen := schema_of(self.observer)) != self.old_schema:
                self.faults.append(f"M-3: before {text}, others see {set(seen) ^ set(self.old_schema)}")
            has_failed = self.tool.has_failed()
            if text == "COMMIT" and not self.may_lock():
                self.check_that_writers_go_on()
            self.tool.send("ROLLBACK" if has_failed else text)
            if number == interrupted:
                self.interrupt(process)
            self.await_tool()
            if has_failed:
                break
            self.others_write()
        self.others_write(8)
        while any(writer.is_busy() or writer.is_in_block() for writer in self.writers):
            self.step_of_a_writer(self.random.randrange(len(self.writers)), may_begin=False)
        self.block.is_committed = bool(self.observer.execute("SELECT FROM done WHERE name = 'migration'").fetchall())

    def close(self) -> None:
        for session in (self.tool, *self.writers):
            session.db.close()
        self.observer.close()

    def committed_writers(self) -> list[Transaction]:
        return [each for writer in self.writers for each in writer.transactions if each.is_committed]

    def wrong_errors(self) -> Iterator[str]:
        for statement in self.block.statements:
            allowed = [SUCCESS, DEADLOCK, *{"cancel": ["57014"], "terminate": ["57P01", LOST]}.get(self.ending, [])]
            # The manual lists this limit.
            allowed += [UNSUPPORTED] * ("TYPE numeric" in statement.text and "of a foreign key" in statement.answer)
            # Writers may have added rows that the change can't take.
            if not self.has_outage and statement.state not in allowed and not statement.state.startswith("23"):
                yield f"the migration gets {statement.state} at {statement.text}"
        for writer, level in zip(self.writers, self.levels, strict=True):
            for transaction in writer.transactions:
                for statement in transaction.statements:
                    if rule := self.rule_against(statement, transaction, level):
                        yield f"{rule}: a writer at {level} gets {statement.state} at {statement.text}"
        # A reader must not write values from before a conversion. A retry would show it others, so it has to fail.
        # The converted values may not outlast the block, and then they mislead nobody.
        if any(words in each.text for each in effective(self.block) for words in ("DROP old", "RENAME old")):
            return
        for transaction in self.committed_writers():
            is_later = self.block.timestamp and (transaction.timestamp or "") > self.block.timestamp
            if is_later and self.has_read_before(("USING old",), transaction, surely=True):
                yield f"M-5: {transaction.name} commits after a conversion of a row that it had read"

    def rule_against(self, statement: Statement, transaction: Transaction, level: str) -> str | None:
        is_after_commit = self.block.is_committed and (statement.answered or 0) > self.block.statements[-1].sent
        if statement.state.startswith("23"):
            is_new = statement.constraint in migrations.NEW_CONSTRAINTS or statement.state == "23502"
            return "M-3" if is_new and not is_after_commit else None
        if statement.state == SERIALIZATION:
            may_not_fit = any(migrations.ODD in each.text for each in transaction.statements)
            is_misled = is_after_commit and self.has_read_before(("USING old", "RENAME y TO u"), transaction)
            is_excused = self.has_outage or may_not_fit or is_misled or self.may_lock()
            return "M-2" if level == "READ COMMITTED" and not is_excused else None
        return None if statement.state in (SUCCESS, DEADLOCK) else "M-2"

    def has_read_before(self, changes: tuple[str, ...], transaction: Transaction, surely: bool = False) -> bool:
        """`True` if the block has committed one of `changes`, and the transaction may have read `t` before that."""
        commit, reads = self.block.statements[-1], [s for s in transaction.statements if s.text.startswith("SELECT *")]
        if not (self.block.is_committed and any(word in s.text for s in effective(self.block) for word in changes)):
            return False
        if surely:
            return any(read.answer == "SELECT 1" and (read.answered or 0) < commit.sent for read in reads)
        return any(read.sent < (commit.answered or 0) for read in reads)

    def may_lock(self) -> bool:
        """Whether the block has copied rows, or has been told that writers will wait."""
        copies = ("UPDATE t SET x", "UPDATE t SET y", "INSERT INTO c")
        has_copied = any(each.text.startswith(copies) for each in self.block.statements)
        return has_copied or any("wait" in notice for notice in self.tool.notices)

    def check_that_writers_go_on(self) -> None:
        """The locks of a block stay until its end, so this does not depend on the speed of the machine."""
        try:
            with self.observer.transaction(force_rollback=True):
                self.observer.execute("SET LOCAL lock_timeout = '10s'")
                self.observer.execute(f"UPDATE t SET b = b WHERE id = {migrations.ROWS}")
        except psycopg.errors.LockNotAvailable:
            self.faults.append("the block stops writers, and has not said so")

    def orders(self) -> Iterator[Order]:
        """Commit order. A transaction that was open at the block's commit may have any first part before the block."""
        writers = sorted(self.committed_writers(), key=lambda writer: writer.timestamp or "")
        if not self.block.is_committed:
            yield [effective(writer) for writer in writers]
            return
        commit = self.block.statements[-1]
        places = range(sum((w.statements[-1].answered or 0) < commit.sent for w in writers), len(writers) + 1)
        timestamp = self.block.timestamp
        for place in [sum((w.timestamp or "") < timestamp for w in writers)] if timestamp else places:
            before, after = ([effective(writer) for writer in part] for part in (writers[:place], writers[place:]))
            early = [sum(statement.sent < (commit.answered or 0) for statement in each) for each in after]
            for cuts in itertools.product(*(range(count, -1, -1) for count in early)):
                parts = [(each[:cut], each[cut:]) for each, cut in zip(after, cuts, strict=True)]
                yield [*before, *(head for head, _ in parts), effective(self.block), *(tail for _, tail in parts)]


def try_block(world: World, oracle: Database, random: Random) -> None:
    is_in_family = random.random() < 0.3
    schema = migrations.schema(random) + "; CREATE INDEX in_family ON t (id, a)" * is_in_family
    changes = migration(random, oracle, schema)
    with world.cluster.connect(database=STEPS) as db:
        reset(db, schema)
        changes = (interleave(db, random, schema) if is_in_family else []) + changes
    with closing(Play(world, random)) as play:
        world.note(f"{play.ending}, with writers at {play.levels}: {schema}")
        try:
            play.run(changes)
        finally:
            stepping.note_history(world, [play.tool, *play.writers])
    if faults := [*play.faults, *play.wrong_errors()]:
        raise Fault("block's rules", faults)
    until("M-4: the migration's jobs end", lambda: not world.ask(OPEN_CHANGES, database=STEPS), 60)
    if wrong := stepping.misfit(world, oracle, schema, play.orders()):
        raise Fault("block", wrong)


def try_blocks(world: World) -> None:
    random = Random(world.random.random())
    with stepping.new_databases(world) as oracle:
        for _ in range(1 if world.is_watched else MIGRATIONS):
            try_block(world, oracle, random)


FEATURE = Feature(excludes=stepping.EXCLUDES, changes=[try_blocks], gives_cue=True)
