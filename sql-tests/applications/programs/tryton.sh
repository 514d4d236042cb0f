#!/bin/bash
# Tryton (Python), an ERP system: installs and updates its modules, and four clerks enter and search parties.
. "$(dirname "$0")/../common.sh"
from_pypi trytond==8.2.5 'trytond_party==8.2.*' 'proteus==8.2.*' 'psycopg[binary,pool]'
new_database
watch_errors
# Tryton locks with NOWAIT, and repeats the transaction.
expect_error 55P03
echo 'a long secret' >password
export TRYTOND_DATABASE__URI=postgresql://$PGUSER@$PGHOST:$PGPORT/ TRYTOND_DATABASE__PATH=$work TRYTONPASSFILE=$work/password
step install trytond-admin -d "$PGDATABASE" --email admin@example.org -u ir res party --activate-dependencies
step "four clerks" together python3 "$files/clerk.py"
step update trytond-admin -d "$PGDATABASE" -u party
expect "parties, and their codes" '16|16' "$(sql -c 'SELECT count(*), count(DISTINCT code) FROM party_party')"
