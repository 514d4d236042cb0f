#!/bin/bash
# postgres-meta (JavaScript), the server behind Supabase Studio: it lists each kind of object, and changes a table.
. "$(dirname "$0")/../common.sh"
from_conda nodejs 22
from_npm @supabase/postgres-meta@0.99.0
new_harbour
watch_errors
export PG_META_DB_URL=$DATABASE_URL PG_META_HOST=127.0.0.1 PG_META_PORT=$APP_PORT
daemon server node node_modules/@supabase/postgres-meta/dist/server/server.js
api=http://127.0.0.1:$APP_PORT
eventually http $api/health
list() {
    local kind
    for kind in schemas tables columns views materialized-views foreign-tables functions triggers policies indexes types \
        roles extensions publications table-privileges column-privileges config; do
        http "$api/$kind" >$kind.json
    done
    http "$api/generators/typescript?included_schemas=public&detect_one_to_one_relationships=true" >types.ts
}
step "list everything" list
expect_text tables.json '"name":"visit"' '"constraint_name":"visit_berth"' 'Registered ships'
expect_text policies.json public_quays
expect_text functions.json '"name":"ships_with"'
# The relation of a view comes from the origins of its columns.
expect_text types.ts 'foreignKeyName: "visit_ship_id_fkey"' '"bulk" | "box" | "liquid"' 'days?: number'
send() { http -X "$1" "$api/$2" -H 'Content-Type: application/json' -d "$3"; }
berth=$(sql -c "SELECT 'berth'::regclass::oid")
step "add a column" send POST columns '{"table_id": '"$berth"', "name": "depth", "type": "int4", "default_value": 9}'
step "rename it" send PATCH "columns/$berth.4" '{"name": "fathoms", "is_nullable": false}'
expect fathoms 45 "$(sql -c 'SELECT sum(fathoms) FROM berth')"
