"""Constraints that come and go, beside writes that may break them."""

from feature import Feature

FEATURE = Feature(
    covers=["alter table"],
    writes=["UPDATE @t SET w = {NULL|-1|2|3} WHERE tenant = @tenant AND id = @id"],
    changes=[
        "ALTER TABLE @t ADD CONSTRAINT @t_{m|n} CHECK ({w > 0|v < 5000|tenant < 8})",
        "ALTER TABLE @t ADD CONSTRAINT @t_m CHECK (w > 0) NOT VALID / ALTER TABLE @t VALIDATE CONSTRAINT @t_m",
        "ALTER TABLE @t ADD CONSTRAINT @t_{m|n} UNIQUE ({tenant, id, v|tenant, w})",
        "ALTER TABLE @t ALTER {v|w} SET NOT NULL; ALTER TABLE @t ADD CONSTRAINT @t_n CHECK (v >= -1)",
        "ALTER TABLE @t ALTER w {SET|DROP} NOT NULL",
        "ALTER TABLE @t DROP CONSTRAINT @t_{m|n}",
    ],
)
