"""Columns that are added, filled, renamed and dropped."""

from feature import Feature

FEATURE = Feature(
    setup=["ALTER TABLE orders ADD x int"],
    writes=["UPDATE orders SET x = @v WHERE tenant = @tenant AND id = @id"],
    changes=[
        "ALTER TABLE @t ADD {x|y} int{| DEFAULT 7| NOT NULL DEFAULT 7| DEFAULT 3 + (0 * random())::int}",
        "ALTER TABLE @t ADD y int GENERATED ALWAYS AS (tenant * 2) STORED",
        "ALTER TABLE @t ADD x int; UPDATE @t SET x = v + 1; ALTER TABLE @t ALTER x SET DEFAULT 1",
        "ALTER TABLE @t ADD z bigint; UPDATE @t SET z = w; ALTER TABLE @t DROP w; ALTER TABLE @t RENAME z TO w",
        "ALTER TABLE @t ALTER {x|w} SET DEFAULT 9",
        "ALTER TABLE @t RENAME x TO y",
        "ALTER TABLE @t DROP {x|y}",
    ],
)
