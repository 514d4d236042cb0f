"""Collations and text search, with their indexes."""

from feature import Feature

WORDS = "to_tsvector('plain', left(body, 9))"

FEATURE = Feature(
    covers=["Collation", "TextSearch"],
    setup=[
        "CREATE COLLATION numbers (provider = icu, locale = 'en-u-kn')",
        "CREATE TEXT SEARCH CONFIGURATION plain (COPY = simple)",
    ],
    writes=[
        f"UPDATE @t SET w = 3 WHERE tenant = @tenant AND ts_match_vq({WORDS}, to_tsquery('plain', '@v'))",
        "UPDATE @t SET w = 4 WHERE tenant = @tenant AND left(body, 9) COLLATE numbers BETWEEN '90' AND '@v'",
    ],
    changes=[
        f"CREATE INDEX @t_words ON @t USING gin ({WORDS})",
        "CREATE INDEX @t_sorted ON @t (tenant, left(body, 9) COLLATE numbers)",
        "ALTER TABLE @t ALTER body TYPE text COLLATE numbers",
    ],
)
