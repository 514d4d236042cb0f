"""Several actions in one statement, new primary keys, and changes that fail for exactly one reason."""

from feature import Feature, Sql
from pairs.pair import until
from world import World

NEW_KEY = "ALTER TABLE notes DROP CONSTRAINT notes_pkey, ADD PRIMARY KEY"
FAILING = [
    "CREATE UNIQUE INDEX failing ON notes (tenant)",
    "CREATE INDEX failing ON notes ((1 / (tenant - tenant)))",
    "ALTER TABLE notes ADD CONSTRAINT failing CHECK (tenant < 2)",
    "ALTER TABLE notes ALTER blank SET NOT NULL",
    "ALTER TABLE notes ALTER d TYPE {int USING ('c' || d)::int|smallint USING 100000 + tenant}",
    f"{NEW_KEY} (blank, tenant, id)",
]
# The definitions in full, and how many rows share a value that should be their own.
FACTS = """SELECT indexdef FROM pg_indexes WHERE schemaname = 'public'
           UNION ALL SELECT conname || pg_get_constraintdef(oid) FROM pg_constraint
            WHERE connamespace = 'public'::regnamespace AND contype IN ('c', 'p', 'u')
           UNION ALL SELECT (count(drawn) - count(DISTINCT drawn))::text
             FROM (SELECT to_jsonb(r) ->> 'drawn' AS drawn FROM items r) r"""


def check_that_nothing_is_left(world: World) -> None:
    open_jobs = "SELECT FROM meridian.jobs WHERE finished IS NULL AND kind <> 'schedule'"
    until("the cleanups end", lambda: not world.ask(open_jobs))


FEATURE = Feature(
    # A table in a family or in several regions cannot take any primary key, and a dropped one is cleaned up late.
    excludes=["families", "regions", "drops"],
    setup=["ALTER TABLE notes ADD blank int, ADD d int", "CREATE UNIQUE INDEX spare ON orders (id, v, tenant)"],
    prepared=["PREPARE touch AS UPDATE notes SET v = $1 WHERE tenant = $2 AND id = $3"],
    writes=["UPDATE notes SET d = '@v' WHERE tenant = @tenant AND id = @id", "EXECUTE touch (@v, @tenant, @id)"],
    changes=[
        f"{NEW_KEY} ({{id, tenant|tenant, id}})",
        "ALTER TABLE notes ALTER d TYPE {bigint USING d::bigint|numeric USING d::numeric|text}",
        "ALTER TABLE items ADD drawn text {|NOT NULL }DEFAULT gen_random_uuid()::text",
        "ALTER TABLE @t ADD e int, ADD CONSTRAINT @t_e CHECK (v >= -1), ADD UNIQUE (tenant, id, e) INCLUDE (w)",
        "ALTER TABLE @t ADD f int DEFAULT 7; ALTER TABLE @t ADD CHECK (f > 0); CREATE INDEX ON @t (f, v)",
        "ALTER TABLE notes ADD blank text, DROP blank",
        "ALTER TABLE @t DROP CONSTRAINT IF EXISTS @t_e, ADD CONSTRAINT @t_e CHECK (tenant >= 0), ALTER w DROP DEFAULT",
        "ALTER TABLE orders ADD CONSTRAINT adopted UNIQUE USING INDEX spare",
        "CREATE TABLE scratch AS SELECT tenant, id FROM @t WHERE tenant % 3 = 2 / DROP TABLE scratch",
        *(Sql(text, is_exact=True) for text in FAILING),
    ],
    last_checks=[check_that_nothing_is_left],
    facts=FACTS,
)
