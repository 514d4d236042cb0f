#!/bin/bash
# Atlas (Go) inspects a schema, builds it again in another database, and then finds no difference.
. "$(dirname "$0")/../common.sh"
from_conda atlasgo 1.1.0
export ATLAS_NO_UPDATE_NOTIFIER=true ATLAS_NO_ANON_TELEMETRY=true HOME=$work
new_harbour
PGDATABASE=${PGDATABASE}_copy new_database
watch_errors
source=$DATABASE_URL'&search_path=public'
copy=${source/\?/_copy?}
# The community edition leaves domains and sequences to the user.
sql -d "${PGDATABASE}_copy" -c 'CREATE DOMAIN call_sign AS text' -c 'CREATE SEQUENCE receipt_number'
inspect() { atlas schema inspect --url "$source" >schema.hcl; }
step inspect inspect
expect_text schema.hcl 'table "visit"' 'index "visit_open"' 'foreign_key "visit_berth"' 'enum "cargo"' 'Gross tonnage'
step apply atlas schema apply --url "$copy" --to "$source" --auto-approve
expect difference 'Schemas are synced, no changes to be made.' "$(atlas schema diff --from "$copy" --to "$source")"
