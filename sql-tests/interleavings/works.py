"""The tables, the work that transactions do on them, and what must hold after any interleaving.

A work yields statements, and is sent the rows of each. It avoids the differences that docs/develop/isolation.md lists.
In particular, no condition of a write can become true while it waits, so a restart equals PostgreSQL's recheck.
"""

from collections.abc import Callable, Generator
from random import Random
from typing import Any

Rows = list[tuple[Any, ...]]
Work = Generator[str, Rows, None]
ACCOUNTS, BALANCE = 3, 1000

SCHEMA = """
CREATE TABLE account (id int PRIMARY KEY, code int, balance int, version int DEFAULT 0);
CREATE TABLE entry (account int, amount int);
CREATE TABLE invoice (id serial PRIMARY KEY, account int REFERENCES account, name text);
CREATE TABLE line (invoice int REFERENCES invoice ON DELETE CASCADE, name text);
CREATE INDEX ON line (invoice);
CREATE TABLE note (id int PRIMARY KEY, invoice int REFERENCES invoice ON DELETE SET NULL, hits int);
CREATE INDEX ON note (invoice);
CREATE TABLE tag (name text);
CREATE TABLE label (name text, id uuid PRIMARY KEY DEFAULT gen_random_uuid());
CREATE TABLE stock (item int UNIQUE, amount int);
CREATE TABLE counter (id int PRIMARY KEY, value int);
CREATE TABLE log (name text, what text);
CREATE TABLE turnstile (id int PRIMARY KEY);
INSERT INTO turnstile VALUES (1);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.version := OLD.version + 1; RETURN NEW; END';
CREATE TRIGGER stamp BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO entry VALUES (NEW.id, NEW.balance - OLD.balance); RETURN NULL; END';
CREATE TRIGGER book AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION book();
CREATE FUNCTION bill() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO log VALUES (NEW.name, ''billed''); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER bill AFTER INSERT ON invoice INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id > 0)
    EXECUTE FUNCTION bill();
CREATE FUNCTION pay(who text, payer int, payee int, amount int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
    PERFORM set_config('app.payments', current_setting('app.payments') || who, false);
    INSERT INTO log VALUES (who, 'paid');
    UPDATE account SET balance = balance - amount WHERE code = payer;
    UPDATE account SET balance = balance + amount WHERE code = payee;
END $$;
CREATE FUNCTION enter(key int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(key); END'
"""

RESET = f"""
DELETE FROM note; DELETE FROM invoice; DELETE FROM account; DELETE FROM entry; DELETE FROM tag; DELETE FROM stock;
DELETE FROM label; DELETE FROM counter; DELETE FROM log;
INSERT INTO account SELECT n, n, {BALANCE} FROM generate_series(1, {ACCOUNTS}) n;
INSERT INTO invoice VALUES (-1, 1, 'old'), (-2, 2, 'old');
INSERT INTO note VALUES (1, -1, 0), (2, -2, 0);
INSERT INTO counter VALUES (1, 0)
"""

# All rows, without the values of sequences, which a retry may change.
ROWS = """SELECT 'account', a::text FROM account a UNION ALL SELECT 'entry', e::text FROM entry e
UNION ALL SELECT 'invoice', (least(id, 0), account, name)::text FROM invoice
UNION ALL SELECT 'line', (least(invoice, 0), name)::text FROM line UNION ALL SELECT 'note', n::text FROM note n
UNION ALL SELECT 'tag', name FROM tag UNION ALL SELECT 'label', name FROM label
UNION ALL SELECT 'stock', s::text FROM stock s
UNION ALL SELECT 'counter', c::text FROM counter c UNION ALL SELECT 'log', l::text FROM log l"""

SESSION_STATE = """SELECT current_setting('app.payments'),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())"""

COMMITTED = "SELECT name FROM log WHERE what = 'done'"

INVARIANTS = {
    "money is neither made nor lost": f"SELECT sum(balance) = {ACCOUNTS * BALANCE} FROM account",
    "each change of an account has one entry": f"""SELECT bool_and((balance - {BALANCE}, version) =
        (SELECT coalesce(sum(amount), 0), count(*) FROM entry WHERE account = id)) FROM account""",
    "only committed transactions have logged, and each thing once": f"""SELECT count(*) = count(DISTINCT log)
        AND coalesce(bool_and(name IN ({COMMITTED}) AND what <> 'undone'), true) FROM log""",
    "each new invoice has its own line, and was billed": """SELECT NOT EXISTS (SELECT FROM invoice i WHERE id > 0
        AND NOT (ARRAY[name] = ARRAY(SELECT name FROM line WHERE invoice = id)
            AND (name, 'billed') IN (SELECT * FROM log)))""",
    "no row lacks its parent": """SELECT NOT EXISTS
        (SELECT invoice FROM line UNION SELECT invoice FROM note WHERE invoice < 0 EXCEPT SELECT id FROM invoice)""",
    "no hit is lost": "SELECT (SELECT sum(hits) FROM note) = count(*) FROM log WHERE what = 'hit'",
    "no count is lost": "SELECT (SELECT value FROM counter) = count(*) FROM log WHERE what = 'counted'",
    "no delivery is lost": """SELECT (SELECT coalesce(sum(amount), 0) FROM stock) = count(*)
        FROM log WHERE what = 'delivered'""",
}


def two_accounts(random: Random) -> list[int]:
    return random.sample(range(1, ACCOUNTS + 1), 2)


def transfer_by_client(random: Random, name: str) -> Work:
    """The client computes a balance from a read that only the row's lock protects."""
    payer, payee = two_accounts(random)
    yield f"SELECT 1 FROM account WHERE id = {payer} FOR UPDATE"
    [(balance,)] = yield f"SELECT balance FROM account WHERE id = {payer}"
    yield f"UPDATE account SET balance = balance + 7 WHERE id = {payee}"
    yield f"UPDATE account SET balance = {balance - 7} WHERE id = {payer}"


def transfer_by_function(random: Random, name: str) -> Work:
    """The statement has written before it meets a newer row."""
    payer, payee = two_accounts(random)
    yield f"SELECT pay('{name}', {payer}, {payee}, 11)"


def transfer_beside_with(random: Random, name: str) -> Work:
    payer, payee = two_accounts(random)
    yield f"""WITH noted AS (INSERT INTO log VALUES ('{name}', 'moved') RETURNING 13 AS amount)
        UPDATE account SET balance = balance + amount * CASE code WHEN {payee} THEN 1 ELSE -1 END FROM noted
        WHERE code IN ({payer}, {payee}) RETURNING id, balance"""


def look(random: Random, name: str) -> Work:
    """No replay can repeat this answer after another transaction's transfer."""
    yield f"INSERT INTO log VALUES ('{name}', 'looked')"
    yield "SELECT id, balance FROM account"


def lock_row(random: Random, name: str) -> Work:
    mode = random.choice(["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"])
    wait = random.choice(["", "", "NOWAIT", "SKIP LOCKED"])
    yield f"SELECT id FROM account WHERE id = {random.randint(1, ACCOUNTS)} FOR {mode} {wait}"


def write_invoice(random: Random, name: str) -> Work:
    yield f"INSERT INTO invoice (account, name) VALUES ({random.randint(1, ACCOUNTS)}, '{name}')"
    yield f"INSERT INTO line VALUES (currval('invoice_id_seq'), '{name}')"


def extend_invoice(random: Random, name: str) -> Work:
    yield f"INSERT INTO line VALUES ({-random.randint(1, 2)}, '{name}')"


def cancel_invoice(random: Random, name: str) -> Work:
    yield f"DELETE FROM invoice WHERE id + 0 = {-random.randint(1, 2)} RETURNING name"


def hit_note(random: Random, name: str) -> Work:
    yield f"UPDATE note SET hits = hits + 1 WHERE id + 0 = {random.randint(1, 2)} RETURNING hits, invoice"
    yield f"INSERT INTO log VALUES ('{name}', 'hit')"


def add_first_row(random: Random, table: str) -> Work:
    if random.random() < 0.5:
        yield f"LOCK TABLE {table} IN {random.choice(['SHARE', 'SHARE ROW EXCLUSIVE', 'EXCLUSIVE'])} MODE"
    yield f"INSERT INTO {table} SELECT 'red' WHERE NOT EXISTS (SELECT FROM {table}) RETURNING name"


def add_tag(random: Random, name: str) -> Work:
    """A new row of a table without a key has no lock of its own."""
    return add_first_row(random, "tag")


def add_label(random: Random, name: str) -> Work:
    """A new row with a key meets the table's locks at that key too, after its statement has read."""
    return add_first_row(random, "label")


def deliver(random: Random, name: str) -> Work:
    yield f"""INSERT INTO stock VALUES ({random.randint(1, 2)}, 1)
        ON CONFLICT (item) DO UPDATE SET amount = stock.amount + 1 RETURNING amount"""
    yield f"INSERT INTO log VALUES ('{name}', 'delivered')"


def count(random: Random, name: str) -> Work:
    """Only an advisory lock protects the read. The session releases its own locks after the transaction."""
    yield random.choice(["SELECT pg_advisory_xact_lock(1)", "SELECT enter(1)"])
    [(value,)] = yield "SELECT value FROM counter"
    yield f"UPDATE counter SET value = {value + 1} WHERE id = 1"
    yield f"INSERT INTO log VALUES ('{name}', 'counted')"


def change_mind(random: Random, name: str) -> Work:
    yield "SAVEPOINT before"
    yield f"INSERT INTO log VALUES ('{name}', 'undone')"
    yield "ROLLBACK TO before"


# A round draws from one or two groups, so that its sessions meet.
GROUPS: list[list[Callable[[Random, str], Work]]] = [
    [transfer_by_client, transfer_beside_with, look],
    [transfer_by_function, look],
    [transfer_by_client, lock_row, write_invoice],
    [extend_invoice, cancel_invoice, hit_note],
    [add_tag, change_mind],
    [add_label, change_mind],
    [deliver, count, write_invoice],
]


def transaction(random: Random, name: str, works: list[Callable[[Random, str], Work]]) -> Work:
    if random.random() < 0.7:
        yield "BEGIN ISOLATION LEVEL READ COMMITTED"
    else:
        yield "BEGIN ISOLATION LEVEL REPEATABLE READ"
        # Fixes the snapshot at once, and keeps a retry from hiding a conflict that PostgreSQL reports.
        yield ROWS
    for work in random.sample(works, random.randint(1, min(3, len(works)))):
        yield from work(random, name)
    yield f"INSERT INTO log VALUES ('{name}', 'done')"
    yield "COMMIT" if random.random() < 0.9 else "ROLLBACK"
