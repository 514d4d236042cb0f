"""The tables that all features share, and the words of templates."""

import re
from dataclasses import replace
from random import Random

from feature import Sql

ROOT = "tenants"
TABLES = [ROOT, "orders", "items", "notes"]
# The root has one row for each tenant, which is too few for most jobs.
TABLE_WEIGHTS = [1, 3, 3, 3]
TENANTS = 9
# Writer n owns the tenants whose number is n modulo OWNERS. The last of them belong to the changes.
WRITERS, OWNERS = 2, 3
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
# The types of `id`, each with the key that the number # stands for.
KEYS = {
    "int": "#",
    "bigint": "# * 10000000000",
    "numeric": "# / 4.0",
    "text": "'key ' || #",
    "uuid": "md5(#::text)::uuid",
    "timestamptz": "to_timestamp(# * 3600)",
}
# `v` changes only by writes, so a stream has all its values. Schema changes may convert `w`.
COLUMNS = "tenant int DEFAULT 0, id @type NOT NULL, v int, w int DEFAULT 1, body text, PRIMARY KEY (@key)"
CREATE = f"CREATE TABLE @t ({COLUMNS}, UNIQUE (id, tenant))"
INDEX = "CREATE INDEX @t_by_v ON @t (tenant, v)"
# One value in fifty is large enough to lie apart from its row.
BODY = "repeat(#::text, CASE WHEN # % 50 = 0 THEN 3000 ELSE 1 END)"
INSERT = "INSERT INTO @t (tenant, id, v, body)"
UPSERT = "ON CONFLICT (@key) DO UPDATE SET v = excluded.v, body = excluded.body"
WRITES = [
    f"{INSERT} VALUES (@tenant, @id, @v, @body) {UPSERT}",
    f"{INSERT} VALUES (@tenant, @id, @v, @body), (@neighbour, @id, @v + 1, NULL) {UPSERT}",
    "UPDATE @t SET v = v + 1, w = w + 1 WHERE tenant = @tenant AND id = @id RETURNING v, w",
    "UPDATE @t SET body = @body WHERE tenant = @tenant AND v BETWEEN @v AND @v + 90 RETURNING v",
    "UPDATE @t SET tenant = @neighbour, id = @fresh WHERE tenant = @tenant AND id = @id",
    "DELETE FROM @t WHERE tenant = @tenant AND id = @id RETURNING v",
    # This range spans the keys of other owners, and in a family those of other tables.
    "DELETE FROM @t WHERE tenant BETWEEN @tenant AND @neighbour AND tenant % 3 = @tenant % 3 AND v % 40 = @v % 40",
    f"SAVEPOINT s; {INSERT} VALUES (@tenant, @id, -1, NULL) {UPSERT}; ROLLBACK TO s",
]
ACCOUNTS = 3
BOOKS = [
    "CREATE SCHEMA books",
    "CREATE TABLE books.ledger (name text PRIMARY KEY, has_committed bool)",
    "CREATE TABLE books.accounts (id int PRIMARY KEY, balance int)",
    f"INSERT INTO books.accounts SELECT generate_series(1, {ACCOUNTS}), 1000",
]
# A query of what `ballast` makes.
CONTENTS = """SELECT concat_ws(' ', count(*), sum(id), sum(hashtext(filler))) FROM ballast
              UNION ALL SELECT encode(lo_get(oid), 'escape') FROM pg_largeobject_metadata"""
OURS = "relnamespace = 'public'::regnamespace"
RELATIONS = f"(SELECT oid FROM pg_class WHERE {OURS} AND relkind IN ('r', 'p', 'v', 'm'))"
SCHEMA = f"""
    SELECT concat_ws(' ', attrelid::regclass, rank() OVER (PARTITION BY attrelid ORDER BY attnum), attname,
                     format_type(atttypid, atttypmod), attnotnull, atthasdef, attgenerated)
      FROM pg_attribute
     WHERE attrelid IN {RELATIONS} AND attnum > 0 AND NOT attisdropped AND attname <> 'meridian_region'
    UNION ALL SELECT concat_ws(' ', conrelid::regclass, conname, contype, condeferrable, convalidated)
      FROM pg_constraint WHERE conrelid IN {RELATIONS} AND conparentid = 0
    UNION ALL SELECT concat_ws(' ', indrelid::regclass, indexrelid::regclass, indisunique, indisvalid, indnatts)
      FROM pg_index WHERE indrelid IN {RELATIONS}
    UNION ALL SELECT concat_ws(' ', tgrelid::regclass, tgname) FROM pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT proname::text FROM pg_proc WHERE pronamespace = 'public'::regnamespace
    UNION ALL SELECT concat_ws(' ', relname, relkind) FROM pg_class WHERE {OURS}"""


def expand(random: Random, template: str) -> str:
    """`{a|b}` is one of a and b."""
    return re.sub(r"\{([^}]*)}", lambda choices: random.choice(choices[1].split("|")), template)


class Shop:
    def __init__(self, key_type: str, ids: int) -> None:
        self.key_type, self.ids = key_type, ids

    def key(self, number: str) -> str:
        return f"({KEYS[self.key_type].replace('#', number)})"

    def fill(self, table: str) -> Sql:
        last = 0 if table == ROOT else self.ids - 1
        rows = f"generate_series(0, {TENANTS - 1}) t, generate_series(0, {last}) n, abs((t * 131 + n * 37) % 1000) v"
        body = f"CASE WHEN n < 30 THEN {BODY.replace('#', 'v')} END"
        text = f"{INSERT} SELECT t, {self.key('n')}, v, {body} FROM {rows} ON CONFLICT DO NOTHING"
        return self.spell(text, Random(0), table)

    def spell(self, template: str | Sql, random: Random, table: str = "", owner: int = WRITERS) -> Sql:
        """Expands the template. The words below begin with @, and keep their values throughout a template."""
        table = table or random.choices(TABLES, TABLE_WEIGHTS)[0]
        tenant, value = random.randrange(owner, TENANTS, OWNERS), str(random.randrange(1000))
        words = {
            "t": table,
            "key": "tenant" if table == ROOT else "tenant, id",
            "type": self.key_type,
            "tenant": str(tenant),
            "neighbour": str((tenant + OWNERS) % TENANTS),
            "id": self.key(str(random.randrange(self.ids + 5))),
            "fresh": self.key(str(random.randrange(1000, 9000))),
            "v": value,
            "body": BODY.replace("#", value),
        }
        sql, choices = Sql.of(template), random.random()

        def fill_in(text: str) -> str:
            # Both spellings draw the same sequence, so their choices correspond.
            return re.sub(r"@([a-z]+)", lambda found: words[found[1]], expand(Random(choices), text))

        return replace(sql, text=fill_in(sql.text), postgres=fill_in(sql.for_postgres))


def ballast(variants: str) -> list[str]:
    """Fills a database whose backup and restore last long enough for an event.

    Under `small` a step is two or three rows and not thousands, so far fewer rows make a job of hundreds of steps.
    """
    rows = 2_000 if variants else 20_000
    return [
        "CREATE TABLE ballast (id int PRIMARY KEY, turn int, filler text)",
        f"INSERT INTO ballast SELECT g, 0, repeat(md5(g::text), 5) FROM generate_series(1, {rows}) g",
        "CREATE TABLE receipts (id bigint PRIMARY KEY)",
        "SELECT lo_from_bytea(0, 'large')",
    ]
