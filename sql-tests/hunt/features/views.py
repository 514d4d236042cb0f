"""Views that are written through and replaced, and a materialized one."""

from feature import Feature

FEATURE = Feature(
    covers=["View"],
    setup=[
        "CREATE VIEW cheap AS SELECT tenant, id, body FROM notes WHERE tenant < 7 WITH CHECK OPTION",
        "CREATE MATERIALIZED VIEW totals AS SELECT tenant, count(*) FROM orders GROUP BY tenant",
        "CREATE UNIQUE INDEX totals_key ON totals (tenant)",
    ],
    writes=["UPDATE cheap SET {body = 'cheap'|tenant = @neighbour, id = @fresh} WHERE tenant = @tenant AND id = @id"],
    changes=[
        "CREATE OR REPLACE VIEW cheap AS SELECT tenant, id, body FROM {orders|notes}",
        "DROP VIEW cheap; CREATE VIEW cheap AS SELECT tenant, id, body FROM @t",
        "DROP VIEW IF EXISTS summary;"
        " CREATE VIEW summary AS SELECT t.{tenant|id}, count(*) FROM tenants t JOIN orders USING (tenant) GROUP BY 1",
        "REFRESH MATERIALIZED VIEW {|CONCURRENTLY }totals",
    ],
)
