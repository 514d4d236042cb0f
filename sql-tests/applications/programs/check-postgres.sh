#!/bin/bash
# check_postgres (Perl), the checks for Nagios, and its comparison of two schemas.
. "$(dirname "$0")/../common.sh"
from_debian check-postgres
new_harbour
PGDATABASE=${PGDATABASE}_copy new_harbour
watch_errors
check() { check_postgres --no-check_postgresrc -H "$PGHOST" -p "$PGPORT" -u "$PGUSER" --db "$PGDATABASE" --action "$@"; }
for action in connection backends locks sequence disabled_triggers prepared_txns timesync txn_wraparound bloat; do
    step $action check $action
done
for action in query_time txn_time txn_idle; do step $action check $action --critical 1h; done
for action in database_size table_size index_size; do step $action check $action --critical 10GB; done
# It would compare the oids of a domain's array types.
same_schema() { check same_schema --db "${PGDATABASE}_copy" --filter nodomain=call_sign; }
step "equal schemas" same_schema
sql -d "${PGDATABASE}_copy" -c 'ALTER TABLE berth ALTER metres SET NOT NULL'
! same_schema >different.log || fail "the changed column was not noticed"
expect_text different.log attnotnull
