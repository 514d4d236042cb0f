#!/bin/bash
# postgresql_autodoc (Perl) documents a database.
. "$(dirname "$0")/../common.sh"
from_debian postgresql-autodoc
new_harbour
watch_errors
step document postgresql_autodoc -h "$PGHOST" -p "$PGPORT" -u "$PGUSER" -d "$PGDATABASE" -f harbour -s public
expect_text harbour.html 'Gross tonnage' visit_in_order visit_open ships_with 'in_port'
expect_text harbour.dot visit_ship_id_fkey visit_berth
