#!/bin/bash
# sqlacodegen (Python) writes SQLAlchemy's models from a database, and the models read its rows.
. "$(dirname "$0")/../common.sh"
from_pypi sqlacodegen==4.0.4 psycopg2-binary==2.9.10
new_harbour
# The code that it writes for a domain does not run.
sql -c 'ALTER TABLE ship DROP sign'
watch_errors
url=postgresql+psycopg2://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE
step generate sqlacodegen --outfile models.py "$url"
expect_text models.py 'class Visit' "name='visit_berth'" 'Identity(' 'Computed(' 'Gross tonnage' "'in_port'"
expect "ship of a visit" 'Ship 2' "$(python -c 'import sys, models, sqlalchemy.orm
print(sqlalchemy.orm.Session(sqlalchemy.create_engine(sys.argv[1])).get(models.Visit, 1).ship.name)' "$url")"
