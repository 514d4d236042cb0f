"""Grants, and policies that bind the tables' owner too."""

from feature import Feature, Sql

FEATURE = Feature(
    setup=["GRANT SELECT ON orders TO clerk"],
    changes=[
        "GRANT {SELECT|INSERT, UPDATE|ALL} ON @t TO clerk",
        Sql("CREATE ROLE intern / GRANT SELECT, INSERT ON @t TO intern / DROP OWNED BY intern; DROP ROLE intern",
            as_root=True),
        "REVOKE ALL ON @t FROM clerk",
        "CREATE POLICY open ON @t USING (true) WITH CHECK (tenant <> 4);"
        " ALTER TABLE @t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        "DROP POLICY open ON @t; ALTER TABLE @t DISABLE ROW LEVEL SECURITY",
    ],
)
