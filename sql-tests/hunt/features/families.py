"""Tables join and leave a family, which must change no answer and no other member (N-1, N-2).

On PostgreSQL a comment marks the members.
"""

from feature import Feature, Sql
from shop import CREATE, INDEX, ROOT, TABLES
from world import World

MEMBERS = "SELECT DISTINCT table_name FROM meridian.families"
MARK = "COMMENT ON TABLE @t IS 'member'"


def joining(table: str, neighbour: str) -> Sql:
    return Sql(f"ALTER TABLE {table} SET INTERLEAVE IN {neighbour}", MARK.replace("@t", table))


def members(world: World) -> list[str]:
    names = sorted(name for (name,) in world.ask(MEMBERS))
    return world.random.sample(names, len(names))


def leave_or_join(world: World) -> None:
    inside = members(world)
    if outside := [table for table in TABLES if table not in inside]:
        world.do(joining(outside[0], inside[0]) if inside else joining(ROOT, ROOT))
    else:
        world.do(Sql("ALTER TABLE @t SET NO INTERLEAVE", "COMMENT ON TABLE @t IS NULL"), inside[0])


def create_again(world: World) -> None:
    if len(inside := members(world)) > 1:
        table, neighbour = inside[:2]
        world.replaced.add(table)
        ours, theirs = f"{CREATE} INTERLEAVE IN {neighbour}; {INDEX}", f"{CREATE}; {INDEX}; {MARK}"
        world.do(Sql(f"DROP TABLE @t CASCADE; {ours}", f"DROP TABLE @t CASCADE; {theirs}"), table)


FEATURE = Feature(
    excludes=["partitions", "regions"],
    setup=[joining(table, ROOT) for table in TABLES],
    changes=[
        leave_or_join,
        create_again,
        "DROP INDEX IF EXISTS @t_by_v / CREATE INDEX @t_by_v ON @t (tenant, v DESC)",
        leave_or_join,
    ],
    facts=Sql(MEMBERS, "SELECT relname FROM pg_class WHERE obj_description(oid, 'pg_class') = 'member'"),
)
