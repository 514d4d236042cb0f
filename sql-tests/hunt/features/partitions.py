"""A partitioned table, whose rows move between its partitions."""

from feature import Feature

FEATURE = Feature(
    layout="PARTITION BY RANGE (tenant)",
    setup=[
        "CREATE TABLE items_low PARTITION OF items FOR VALUES FROM (0) TO (4)",
        "CREATE TABLE items_high PARTITION OF items FOR VALUES FROM (4) TO (9)",
    ],
    changes=[
        "CREATE TABLE items_rest PARTITION OF items DEFAULT",
        "CREATE INDEX items_by_w ON items (w)",
        "ALTER TABLE items DETACH PARTITION items_low;"
        " ALTER TABLE items ATTACH PARTITION items_low FOR VALUES FROM (0) TO (4)",
        "TRUNCATE items_high",
    ],
)
