#!/bin/bash
# dbmate (Go) creates a database, migrates it beside four writers, and loads its own dump of the schema.
. "$(dirname "$0")/../common.sh"
from_npm dbmate@2.36.0
drop_database
watch_errors
export DBMATE_MIGRATIONS_DIR=migrations DBMATE_NO_DUMP_SCHEMA=true
mkdir migrations
step create dbmate create
set_isolation
cp "$files"/1_* migrations
step "first migration" dbmate up

book() {
    for n in {1..25}; do echo "INSERT INTO tickets (event_id, seat, price) VALUES ($1, $n, 12.5);"; done | sql
}
migrate_beside_writers() {
    cp "$files"/* migrations
    together book &
    dbmate migrate
    wait $!
}
step "migrations beside four writers" migrate_beside_writers
expect sales '100|1250.00' "$(sql -c 'SELECT sum(sold), sum(income) FROM sales')"

dump() {
    dbmate dump
    grep -v '^\\' db/schema.sql >"$1"
}
reload() {
    dump before.sql
    dbmate drop
    dbmate create
    set_isolation
    dbmate load
    dbmate status --exit-code
    dump after.sql
    diff before.sql after.sql
}
step "dump and load" reload
for n in 3 2 1; do step "roll back $n" dbmate down; done
expect tables schema_migrations "$(sql -c "SELECT tablename FROM pg_tables WHERE schemaname = 'public'")"
