"""The tables of the feature `blocks`, the statements of its migrations, and those of its writers."""

import re
from random import Random

from shop import expand
from world import VERSION

# Each table and partition has over 100 rows, from which on a change that locks it sends a notice.
ROWS = 260
# The block's session is the last of these. Each owns the rows whose key is its number, modulo this.
OWNERS = 4
LEVELS = ["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]


def schema(random: Random) -> str:
    is_partitioned = random.random() < 0.15
    return ";".join([
        "CREATE TABLE p (id int PRIMARY KEY, v int)",
        "CREATE TABLE t (id int PRIMARY KEY, a int, b varchar(20), u int, p int, old int DEFAULT 1)"
        + " PARTITION BY RANGE (id)" * is_partitioned,
        *["CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (130)", "CREATE TABLE t2 PARTITION OF t DEFAULT"]
        * is_partitioned,
        "CREATE TABLE c (id int PRIMARY KEY, t int CONSTRAINT old_key REFERENCES t ON DELETE CASCADE)",
        "CREATE TABLE done (name text PRIMARY KEY)",
        "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := 5; RETURN NEW; END'",
        "INSERT INTO p SELECT n, 0 FROM generate_series(0, 11) n",
        f"INSERT INTO t (id, a, b, u, p) SELECT n, n % 7, n % 5, n, n % 8 FROM generate_series(1, {ROWS}) n",
        "INSERT INTO c SELECT n, n % 20 + 1 FROM generate_series(1, 200) n",
        "CREATE INDEX old_index ON t (b)",
        "ALTER TABLE t ADD CONSTRAINT old_check CHECK (a < 1000) NOT VALID",
    ])


# `{x|y}` is one of x and y. A recipe has several statements. A statement that reads a table follows one that guards it.
CHANGES = [
    "CREATE INDEX {i|j} ON t ({a|b|u|p|x|a, b|(a + 1)}){| WHERE a > 2}",
    "CREATE UNIQUE INDEX {i|j} ON t ({u|u|u, id|a|x})",
    "CREATE INDEX k ON c (t)",
    "DROP INDEX {i|j|old_index}",
    "ALTER TABLE t ADD CONSTRAINT {m|n} CHECK ({a >= 0|a >= 0|a > 0|x > 0|id < 5000}){|| NOT VALID}",
    "ALTER TABLE t ADD CONSTRAINT {m|n} UNIQUE ({u|u, id|x}){|| DEFERRABLE INITIALLY DEFERRED}",
    "ALTER TABLE t ADD CONSTRAINT {m|n} EXCLUDE (u WITH =)",
    "ALTER TABLE t ADD CONSTRAINT {m|n} FOREIGN KEY ({p|p|x}) REFERENCES p"
    "{| ON DELETE CASCADE| ON DELETE SET NULL}{|| NOT VALID}",
    "ALTER TABLE t VALIDATE CONSTRAINT {m|n|old_check}",
    "ALTER TABLE t DROP CONSTRAINT {m|n|old_check}",
    "ALTER TABLE t ALTER {a|u|x} {SET|SET|DROP} NOT NULL",
    "ALTER TABLE t ADD {x|y} int{| DEFAULT 7| NOT NULL DEFAULT 7| REFERENCES p| CHECK (a >= 0)}",
    "ALTER TABLE t ADD {x|y} int {DEFAULT 3 + (0 * random())::int|GENERATED ALWAYS AS (u * 2) STORED}",
    "ALTER TABLE t ADD drawn {serial|bigserial|int GENERATED ALWAYS AS IDENTITY}{| UNIQUE| CHECK (drawn > 0)}",
    "ALTER TABLE c DROP CONSTRAINT c_pkey, ADD drawn serial PRIMARY KEY, ADD UNIQUE (id)",
    "ALTER TABLE t ALTER {x|old} SET DEFAULT 9",
    "ALTER TABLE t DROP {x|y|old}",
    "ALTER TABLE t RENAME {x TO y|old TO x}",
    "ALTER TABLE t ALTER {a|u|id|p|x} TYPE {bigint|bigint|numeric}",
    "ALTER TABLE t ALTER b TYPE {text|varchar(40)|varchar(3)|int USING b::int}",
    "ALTER TABLE t ALTER old TYPE bigint USING old + id",
    "ALTER TABLE c DROP CONSTRAINT c_pkey, ADD PRIMARY KEY (id, t)",
    "CREATE TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION stamp()",
    "ALTER TABLE c DROP CONSTRAINT old_key; ALTER TABLE t ALTER id TYPE bigint; ALTER TABLE c ALTER t TYPE bigint;"
    "ALTER TABLE c ADD CONSTRAINT old_key FOREIGN KEY (t) REFERENCES t ON DELETE CASCADE",
    "ALTER TABLE t ADD x int; UPDATE t SET x = coalesce(a, 0) + 1; ALTER TABLE t ALTER x SET DEFAULT 1",
    "ALTER TABLE t ADD y bigint; UPDATE t SET y = u; ALTER TABLE t DROP u; ALTER TABLE t RENAME y TO u",
    "ALTER TABLE c RENAME TO c0; CREATE TABLE c (id int CONSTRAINT new_key PRIMARY KEY, t int);"
    "INSERT INTO c SELECT id, t FROM c0; DROP TABLE c0",
    "UPDATE t SET a = 4 WHERE id = {3|7}",
    "INSERT INTO t (id, a, b, u, p) VALUES ({903|907}, 1, '1', {903|907}, 1)",
]
if VERSION == 18:
    CHANGES += [
        "ALTER TABLE t ADD {x|y} int GENERATED ALWAYS AS (u * 2){| NOT NULL| CHECK (a >= 0)}",
        "ALTER TABLE t ADD x int GENERATED ALWAYS AS (u) STORED; ALTER TABLE t ALTER x SET EXPRESSION AS (a + 1)",
        "ALTER TABLE t ALTER {x|y} SET EXPRESSION AS (id + 1)",
        "ALTER TABLE t ADD CONSTRAINT {m|n} NOT NULL {a|u|x}{| NOT VALID}",
        "ALTER TABLE t ADD CONSTRAINT {m|n} {CHECK (a > 3)|FOREIGN KEY (p) REFERENCES p} NOT ENFORCED",
        "ALTER TABLE t ALTER CONSTRAINT {m|n} {|NOT }ENFORCED",
    ]
# Only a migration can make a write break one of these.
NEW_CONSTRAINTS = {"i", "j", "m", "n"}
# Marks the writes that may not fit the constraints that migrations add.
ODD = "/* odd */"


def change(random: Random, tables: str) -> list[str]:
    # Under version 15, Meridian adds no sequence to a table with partitions.
    refuses_sequences = VERSION != 18 and "PARTITION BY" in tables
    recipes = [recipe for recipe in CHANGES if not (refuses_sequences and "t ADD drawn" in recipe)]
    return [statement.strip() for statement in expand(random, random.choice(recipes)).split(";")]


def request(random: Random, owner: int) -> str:
    """A statement about one row of the owner's."""

    def key(low: int, high: int) -> int:
        return random.randrange(low // OWNERS, high // OWNERS) * OWNERS + owner

    old, new = key(4, 32), key(1000, 5000)
    is_odd = random.random() < 0.12
    a, u, p = random.randrange(1, 7), new, random.randrange(8)
    odd_values = f"{{-1, {u}, {p}|NULL, {u}, {p}|{a}, 100, {p}|{a}, {u}, 77}} {ODD}"
    values = expand(random, odd_values) if is_odd else f"{a}, {u}, {p}"
    return random.choice(
        [
            *[f"INSERT INTO t (id, a, u, p, b) VALUES ({new}, {values}, '2')"] * 2,
            f"INSERT INTO t (id, a, u, p) VALUES ({old}, {values}) ON CONFLICT (id) DO UPDATE SET b = '3'",
            f"UPDATE t SET (a, u, p) = ({values}) WHERE id = {old}",
            f"UPDATE t SET a = a + 1, b = '4' WHERE id = {old}",
            f"UPDATE t SET id = {new} WHERE id = {key(40, 100)}",
            f"DELETE FROM t WHERE id = {old}",
            f"INSERT INTO c (id, t) VALUES ({new}, {key(104, ROWS)})",
            f"DELETE FROM p WHERE id = {key(4, 12)} {ODD}" if is_odd else f"UPDATE p SET v = 1 WHERE id = {key(0, 12)}",
            f"SELECT * FROM t WHERE id = {old}",
            expand(random, f"SELECT id FROM t WHERE id = {old} FOR {{UPDATE|SHARE|KEY SHARE}}"),
        ]
    )


def sequel(random: Random, last: str) -> str | None:
    """A statement that deletes the row which the last one has inserted, or changes its key."""
    inserted = re.match(r"INSERT INTO t \(id, a, u, p, b\) VALUES \((\d+)", last)
    if not inserted:
        return None
    return expand(random, f"{{DELETE FROM t|UPDATE t SET id = id + {OWNERS}}} WHERE id = {inserted[1]}")
