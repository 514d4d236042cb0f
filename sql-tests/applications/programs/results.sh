#!/bin/bash
# results (Python), the successor of migra, compares two databases under version 18.
. "$(dirname "$0")/../common.sh"
from_pypi results==2.0.1789346060 'psycopg[binary]'
new_harbour
as_postgresql_18
PGDATABASE=${PGDATABASE}_copy new_harbour
PGDATABASE=${PGDATABASE}_copy as_postgresql_18
watch_errors
url=postgresql://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE
compare() { results dbdiff "${url}_copy" "$url" >"$1" || [ $? = 2 ]; }
sql -c 'ALTER TABLE berth ADD depth int NOT NULL DEFAULT 9' -c 'DROP INDEX visit_open' -c 'DROP POLICY public_quays ON visit'
step compare compare first.sql
expect_text first.sql '"depth"' visit_open public_quays
step apply sql -d "${PGDATABASE}_copy" -1 -f first.sql
step "compare again" compare second.sql
expect difference '' "$(cat second.sql)"
