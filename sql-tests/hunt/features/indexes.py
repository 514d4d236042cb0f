"""Indexes of each shape, built alone, concurrently and in a block. Some builds fail on the rows."""

from feature import Feature, Sql

FOUND, RANGE = "SELECT count(*) FROM @t WHERE tenant % 3 = @tenant % 3 AND", "BETWEEN @v % 500 AND @v"

FEATURE = Feature(
    covers=["add index", "scaffold", "clean", "Statistics"],
    # An index must find the rows that a scan finds, at each step of its job.
    writes=[
        f"SAVEPOINT r; SELECT ({FOUND} {key} {RANGE}) = ({FOUND} 0 + {key} {RANGE})" for key in ("v", "v + 1", "w")
    ],
    changes=[
        "CREATE INDEX {i|j} ON @t ({v|w|tenant, w DESC|(v + 1)|md5(body)}){| INCLUDE (w)}{| WHERE v > 300}",
        Sql("CREATE INDEX CONCURRENTLY {i|j} ON @t (v, w)", postgres="CREATE INDEX {i|j} ON @t (v, w)"),
        "CREATE UNIQUE INDEX {i|j} ON @t ({id, tenant, v|tenant, w})",
        "CREATE INDEX i ON @t (w); CREATE INDEX j ON @t ((v % 7))",
        "CREATE INDEX k ON @t ((1 % (tenant - 8)))",
        "DROP INDEX {i|j|@t_by_v}",
        "ALTER INDEX {i RENAME TO j|j RENAME TO i}",
        "CREATE STATISTICS @t_pairs ON v, w FROM @t / ANALYZE @t",
    ],
    facts="SELECT stxname FROM pg_statistic_ext",
)
