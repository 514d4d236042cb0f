#!/bin/bash
# Ibis (Python) reflects tables and queries, analyses them, and stores a result.
. "$(dirname "$0")/../common.sh"
from_pypi 'ibis-framework[postgres]==12.0.0' 'psycopg[binary]' packaging 'sqlglot<29'
new_harbour
watch_errors
cat >analyse.py <<'END'
import os, ibis
db = ibis.connect(os.environ["DATABASE_URL"])
ship, visit = db.table("ship"), db.table("visit")
by_berth = visit.join(ship, visit.ship_id == ship.id).group_by("number").agg(tons=ship.tons.sum(), middle=ship.tons.median())
ranked = by_berth.mutate(place=ibis.rank().over(order_by=ibis.desc("tons")))
stored = db.create_table("busiest", ranked)
small = db.create_table("guests", ibis.memtable({"id": [1, 2], "name": ["a", "b"]}))
query = db.sql("SELECT max(arrives) AS last, count(*) AS n FROM visit")
print(stored.tons.sum().execute(), small.count().execute(), query.n.execute()[0], "in_port" in db.list_tables())
END
expect results '5720000 2 200 True' "$(python analyse.py)"
