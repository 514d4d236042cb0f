#!/bin/bash
# ERAlchemy (Python) draws a diagram of tables and their foreign keys.
. "$(dirname "$0")/../common.sh"
from_pypi eralchemy==1.7.0 psycopg2-binary==2.9.10
new_harbour
watch_errors
step draw eralchemy -i "postgresql+psycopg2://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE" -o harbour.er
expect_text harbour.er '[visit]' '*quay' 'NUMERIC(5, 1)' '"ship_id"'
