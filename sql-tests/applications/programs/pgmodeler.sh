#!/bin/bash
# pgModeler (C++) imports a database into a model, and exports the model into another database.
. "$(dirname "$0")/../common.sh"
from_debian pgmodeler
export QT_QPA_PLATFORM=offscreen HOME=$work XDG_RUNTIME_DIR=$work XDG_CONFIG_HOME=$work/config
new_harbour
PGDATABASE=${PGDATABASE}_copy new_database
watch_errors
step configure pgmodeler-cli --create-configs
step import pgmodeler-cli --import-db --input-db "$PGDATABASE" --output harbour.dbm \
    --host "$PGHOST" --port "$PGPORT" --user "$PGUSER" --initial-db postgres
expect_text harbour.dbm '<policy name="public_quays"' '<trigger name="trim_name"' '<domain name="call_sign"' 'Gross tonnage'
step export pgmodeler-cli --export-to-file --input harbour.dbm --output exported.sql
# The roles and the database, which come first, exist already. One of its statements has a word twice.
load() { sed -n '/^ALTER MATERIALIZED MAT/d; /^SET check_function_bodies/,$p' exported.sql | sql -d "${PGDATABASE}_copy"; }
step load load
indexes="SELECT string_agg(indexname, ' ' ORDER BY indexname) FROM pg_indexes WHERE schemaname = 'public'"
expect indexes "$(sql -c "$indexes")" "$(sql -d "${PGDATABASE}_copy" -c "$indexes")"
