#!/bin/bash
# Zero (TypeScript) copies tables, follows their changes and their schema, and keeps a client's query up to date.
. "$(dirname "$0")/../common.sh"
from_conda nodejs 22
from_npm @rocicorp/zero@1.11.3
drop_slots
new_database
sql -c "CREATE TYPE cargo AS ENUM ('bulk', 'box');
    CREATE TABLE ship (id int PRIMARY KEY, name text NOT NULL, carries cargo DEFAULT 'box', papers jsonb, built timestamptz);
    INSERT INTO ship SELECT n, 'Ship ' || n, 'bulk', json_build_object('n', n), now() FROM generate_series(1, 500) AS n"
watch_errors
# It ends whoever still reads its slot.
expect_error 57P01
cp "$files/client.mjs" .
export ZERO_UPSTREAM_DB=$DATABASE_URL ZERO_REPLICA_FILE=$work/replica.db ZERO_ADMIN_PASSWORD=none ZERO_NUM_SYNC_WORKERS=1
export ZERO_PORT=$APP_PORT ZERO_CHANGE_STREAMER_PORT=$((APP_PORT + 1))
export ZERO_QUERY_URL=http://127.0.0.1:$((APP_PORT + 3))/query ZERO_ENABLE_TELEMETRY=false
start() {
    daemon "$1" zero-cache
    eventually http "http://127.0.0.1:$ZERO_PORT/"
}
stop() {
    end_process "${daemons[-1]}"
    unset 'daemons[-1]'
}
# Runs the statements while a client watches, until the client's rows are those of the table.
follow() { STEP_TIMEOUT=120 step "$1" node client.mjs "${@:2}"; }

start first
follow copy name 'SELECT 1'
follow changes name "INSERT INTO ship (id, name) VALUES (501, 'New'); UPDATE ship SET name = 'Old' WHERE id % 7 = 0" \
    'DELETE FROM ship WHERE id % 5 = 0' 'UPDATE ship SET id = -id WHERE id < 10'
step "change the schema" sql -c "ALTER TABLE ship ADD owner text DEFAULT 'nobody'" -c 'ALTER TABLE ship DROP papers' \
    -c 'CREATE TABLE berth (id int PRIMARY KEY)' -c 'CREATE INDEX ON ship (name)'
follow "a new column" owner "UPDATE ship SET owner = 'Line ' || id % 3"
stop
sql -c "UPDATE ship SET owner = 'unseen' WHERE id > 400"
start second
follow "after a restart" owner 'DELETE FROM ship WHERE id < 100'
follow truncate owner 'TRUNCATE ship' "INSERT INTO ship (id, name) VALUES (1, 'Last')"
expect "second copies" 0 "$(grep -c 'initial download state' second.log || true)"
stop
eventually drop_slots
