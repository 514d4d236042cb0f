#!/bin/bash
# asyncpg's own tests. Parts are files, as in asyncpg:codecs,cursor.
. "$(dirname "$0")/../common.sh"
version=0.32.0
from_pypi asyncpg==$version pytest pytest-timeout distro
pypi_source asyncpg $version
# A copy, so that the tests import the compiled package and not its source.
cp -r "$source/tests" .

# Some tests name this database, and expect the others to use it too.
export PGDATABASE=postgres
unset PGSSLMODE
# This test expects rows in the order of their insertion. When it fails it leaves its table behind, which would fail the
# rest of its class, so it runs last.
cat >conftest.py <<'END'
def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.name == "test_executemany_client_failure_in_transaction")
END
sql -c 'SET client_min_messages = warning' -c 'DROP TABLE IF EXISTS exmany'
parts=("${@/#/tests/test_}")
# Left out are the tests of the source's style, and those that start a PostgreSQL of their own or need no server.
pytest -q --tb=short --timeout 60 --junitxml report.xml --ignore tests/test__sourcecode.py \
    -k 'not (TestConnectParams or TestConnectionLoss or TestHotStandby or TestConnectionAttributes)' \
    "${parts[@]/%/.py}" >tests.log 2>&1 || true
python3 "$tools/suites/score.py" report.xml 97
