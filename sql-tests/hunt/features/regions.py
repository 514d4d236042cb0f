"""Tables that are at home in a region, in each row's region, or everywhere. PostgreSQL has no such thing."""

from cluster import DATABASE
from feature import Feature, Sql

HOME = "CASE tenant % 2 WHEN 0 THEN 'us' ELSE 'asia' END"

FEATURE = Feature(
    covers=["flag parents", "sweep claims"],
    needs_regions=True,
    setup=[
        Sql(f"ALTER DATABASE {DATABASE} SET PRIMARY REGION us", "", as_root=True),
        Sql(f"ALTER DATABASE {DATABASE} ADD REGION asia", "", as_root=True),
        Sql("SET CLUSTER SETTING claims.sweep_every = '20s'", "", as_root=True),
        *(f"ALTER TABLE {t} ADD home text NOT NULL GENERATED ALWAYS AS ({HOME}) STORED" for t in ("orders", "notes")),
        Sql("ALTER TABLE notes SET LOCALITY REGIONAL BY ROW AS home", ""),
    ],
    changes=[
        Sql("ALTER TABLE orders SET LOCALITY REGIONAL BY ROW{| AS home| AS home}", "", refusals=("42703", "42P16")),
        Sql("ALTER TABLE @t SET LOCALITY {GLOBAL|REGIONAL BY TABLE IN asia|REGIONAL BY TABLE IN us}", ""),
        Sql("ALTER TABLE orders SET LOCALITY REGIONAL BY ROW AS home"
            " / ALTER TABLE orders ADD CONSTRAINT own FOREIGN KEY (tenant, id) REFERENCES orders",
            " / ALTER TABLE orders ADD CONSTRAINT own FOREIGN KEY (tenant, id) REFERENCES orders"),
    ],
)
