#!/bin/bash
# Django's own tests. Parts are its test apps, as in django:schema,lookup. The default is those that ask most of a database.
. "$(dirname "$0")/../common.sh"
version=5.2.7
from_pypi django==$version 'psycopg[binary,pool]' unittest-xml-reporting tblib
pypi_source django $version
[ $# -gt 0 ] || set -- aggregation aggregation_regress annotations backends basic bulk_create composite_pk constraints \
    db_functions delete distinct_on_fields expressions expressions_case expressions_window get_or_create indexes inspectdb \
    introspection lookup migrations model_fields ordering postgres_tests queries raw_query schema select_for_update \
    timezones transactions update

# The suite makes its own databases, so the level is an option of the connection.
cat >suite_settings.py <<END
DATABASES = {
    alias: {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": f"${PGDATABASE}_{alias}",
        "TEST": {"NAME": f"${PGDATABASE}_test_{alias}"},
        "HOST": "$PGHOST",
        "PORT": $PGPORT,
        "USER": "$PGUSER",
        "OPTIONS": {"options": r"-c default_transaction_isolation=${ISOLATION/ /\\ }"},
    }
    for alias in ("default", "other")
}
SECRET_KEY = "tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = "xmlrunner.extra.djangotestrunner.XMLTestRunner"
TEST_OUTPUT_DIR = "$work"
TEST_OUTPUT_FILE_NAME = "report.xml"
END
unset "${!PG@}"
PYTHONPATH=$work python3 "$source/tests/runtests.py" --settings suite_settings --noinput --parallel 1 "$@" >tests.log 2>&1 || true
[ -s report.xml ] || fail "$(tail -n 5 tests.log)"
python3 "$tools/suites/score.py" report.xml 99
