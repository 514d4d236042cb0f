#!/bin/bash
# migra (Python) compares two databases, and its script makes them equal.
. "$(dirname "$0")/../common.sh"
from_pypi migra==3.0.1663481299 psycopg2-binary==2.9.10 'sqlalchemy<2' 'setuptools<80'
new_harbour
PGDATABASE=${PGDATABASE}_copy new_database
watch_errors
url=postgresql://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE
# Status 2 means that there are differences.
compare() { migra --unsafe "${url}_copy" "$url" >"$1" || [ $? = 2 ]; }
sql -c 'DROP TYPE draught'
sql -d "${PGDATABASE}_copy" -c "CREATE DOMAIN call_sign AS text CHECK (VALUE ~ '^[A-Z0-9]{4,7}$')" \
    -c 'CREATE SEQUENCE receipt_number'
step compare compare first.sql
expect_text first.sql 'create policy "public_quays"' 'CREATE TRIGGER trim_name' 'create materialized view' 'partition of'
step apply sql -d "${PGDATABASE}_copy" -1 -f first.sql
step "compare again" compare second.sql
expect difference '' "$(cat second.sql)"
sql -c 'ALTER TABLE berth ADD depth int NOT NULL DEFAULT 9' -c 'DROP INDEX visit_open'
step "compare after a change" compare third.sql
expect statements 2 "$(grep -c ';' third.sql)"
