"""Work that no client waits for, or that is not atomic. It touches only rows that no writer owns."""

from feature import Feature, Sql
from pairs.pair import until
from world import ASYNCHRONOUSLY, World

IN_BATCHES = "SET autocommit_dml_mode = 'partitioned_non_atomic'"
EXPIRY = "ttl_expiration_expression = 'expires', ttl_job_cron = '1 seconds'"


def expire(world: World) -> None:
    world.do(Sql("INSERT INTO visits SELECT generate_series(101, 400), 'epoch' ON CONFLICT DO NOTHING", insists=True))
    world.do(Sql(f"ALTER TABLE visits SET ({EXPIRY})", "DELETE FROM visits WHERE expires < now()", insists=True))
    until("the rows expire", lambda: not world.ask("SELECT FROM visits WHERE id > 100 LIMIT 1"))
    world.do(Sql("ALTER TABLE visits RESET (ttl_expiration_expression, ttl_job_cron)", "", insists=True))


FEATURE = Feature(
    covers=["statement", "partitioned dml", "expiry", "schedule"],
    # A rival's TRUNCATE or rewrite stops partitioned DML halfway, which no replay can follow.
    excludes=["rival"],
    setup=[
        "CREATE TABLE visits (id int PRIMARY KEY, expires timestamptz)",
        "INSERT INTO visits SELECT generate_series(1, 100), 'infinity'",
    ],
    changes=[
        expire,
        # An interrupted run leaves a part of its work, so these can be repeated.
        Sql("UPDATE @t SET body = 'batch @v' WHERE tenant % 3 = 2 AND body <> 'batch @v'", setting=IN_BATCHES,
            insists=True),
        Sql("DELETE FROM @t WHERE tenant = 5 AND v < @v", setting=IN_BATCHES, insists=True),
        Sql("CREATE INDEX @t_later ON @t (w, v)", setting=ASYNCHRONOUSLY),
        Sql("ALTER TABLE @t ADD later int DEFAULT 3 + (0 * random())::int", setting=ASYNCHRONOUSLY),
    ],
)
