"""Tables that are dropped and brought back. PostgreSQL hides them under another name meanwhile."""

from feature import Feature, Sql
from shop import TABLES
from world import World


def undrop(world: World) -> None:
    table = world.random.choice(TABLES)
    world.replaced.add(table)
    hide = "ALTER TABLE @t RENAME TO hidden"
    if world.do(Sql("DROP TABLE IF EXISTS @t", hide, refusals=("2BP01",), insists=True), table):
        # A member of a family comes back apart from it.
        back = "ALTER TABLE hidden RENAME TO @t; COMMENT ON TABLE @t IS NULL"
        world.do(Sql("UNDROP TABLE @t", back, as_root=True, insists=True, if_repeated="42P07"), table)


def undrop_a_parent(world: World) -> None:
    """The foreign key that went with the parent comes back by a job of its own."""
    world.do(Sql("DROP TABLE IF EXISTS plans CASCADE", "", insists=True))
    world.do(Sql("UNDROP TABLE plans", "", as_root=True, insists=True, if_repeated="42P07"))


FEATURE = Feature(
    covers=["undrop"],
    # PostgreSQL's hidden table would still take part in cascades, and in the changes of rivals.
    excludes=["references", "rival"],
    setup=[
        "CREATE TABLE plans (id int PRIMARY KEY)",
        "CREATE TABLE contracts (id int PRIMARY KEY, plan int REFERENCES plans)",
        "INSERT INTO plans VALUES (1); INSERT INTO contracts VALUES (1, 1)",
    ],
    changes=[undrop, undrop, undrop_a_parent],
)
