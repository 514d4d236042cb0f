#!/bin/bash
# apgdiff (Java) compares two dumps, and its script makes the databases equal.
. "$(dirname "$0")/../common.sh"
from_debian apgdiff
new_database
watch_errors
dump() { pg_dump --schema-only --no-owner | grep -v '^\\\|set_config' >"$1"; }
create() { sql -c 'CREATE TABLE pilot (id serial PRIMARY KEY, name varchar(20), licence int CHECK (licence > 0))'; }
create
dump before.sql
sql -c "ALTER TABLE pilot ALTER name TYPE varchar(40), ALTER name SET NOT NULL, ADD since date DEFAULT '2030-01-01'" \
    -c 'CREATE TABLE trip (pilot int REFERENCES pilot, at timestamptz)' -c 'CREATE INDEX ON trip (at DESC)'
dump after.sql
compare() { apgdiff before.sql after.sql >change.sql; }
step compare compare
new_database
create
step apply sql -1 -f change.sql
dump changed.sql
step "equal dumps" diff after.sql changed.sql
