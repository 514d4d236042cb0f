#!/bin/bash
# The statements of dlt's source pg_replication (Python), which no registry has: follow.py sends them through its driver.
. "$(dirname "$0")/../common.sh"
from_pypi psycopg2-binary==2.9.13
drop_slots
new_database
sql -c "CREATE TABLE ship (id int PRIMARY KEY, name text); INSERT INTO ship SELECT n, 'Ship ' || n FROM generate_series(1, 500) AS n"
watch_errors
STEP_TIMEOUT=120 step follow python "$files/follow.py"
eventually drop_slots
