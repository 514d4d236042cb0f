"""Publications and replica identities that change beside the seed's stream."""

from feature import Feature

FEATURE = Feature(
    covers=["Publication"],
    setup=["CREATE PUBLICATION few FOR TABLE orders"],
    changes=[
        "ALTER PUBLICATION few ADD TABLE @t{| WHERE (tenant > 3)}",
        "ALTER PUBLICATION few DROP TABLE @t",
        "ALTER TABLE @t REPLICA IDENTITY {FULL|DEFAULT}",
    ],
    facts="SELECT tablename FROM pg_publication_tables WHERE pubname = 'few'",
)
