#!/bin/bash
# psycopg 3's own tests. Parts are files, as in psycopg:copy,cursor. Its packages lack the tests, so PSYCOPG_SOURCE
# names a checkout of its repository, or the folder that `apt-get source psycopg3` makes.
. "$(dirname "$0")/../common.sh"
[ -d "${PSYCOPG_SOURCE:-}/tests" ] || fail "set PSYCOPG_SOURCE to the absolute path of psycopg's source"
from_pypi "$PSYCOPG_SOURCE/psycopg[test]" "$PSYCOPG_SOURCE/psycopg_pool" pytest-timeout
new_database
export PSYCOPG_TEST_DSN="host=$PGHOST port=$PGPORT user=$PGUSER dbname=$PGDATABASE"
unset "${!PG@}"
parts=("${@/#/tests/test_}")
env -C "$PSYCOPG_SOURCE" pytest -q --tb=short --timeout 120 --junitxml "$work/report.xml" -p no:cacheprovider -p no:randomly \
    -m 'not (mypy or timing or flakey or dns or proxy)' "${parts[@]/%/.py}" >tests.log 2>&1 || true
python3 "$tools/suites/score.py" report.xml 99
