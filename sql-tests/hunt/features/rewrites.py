"""Changes that give a table new storage."""

from feature import Feature

FEATURE = Feature(
    covers=["rewrite"],
    changes=[
        "ALTER TABLE @t ALTER v TYPE {int|bigint|numeric} USING v + 0",
        # The last tenant's rows do not convert, so the job is undone.
        "ALTER TABLE @t ALTER w TYPE bigint USING w % (tenant - 8)",
        "TRUNCATE @t CASCADE",
        "ALTER TABLE @t ALTER w TYPE bigint USING w + tenant",
    ],
)
