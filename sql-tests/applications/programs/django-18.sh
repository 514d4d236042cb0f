#!/bin/bash
# Django 6.1 with the features that it uses only from PostgreSQL 16 to 18.
. "$(dirname "$0")/../common.sh"
from_conda python 3.13
from_pypi django==6.1.4 'psycopg[binary]'
new_database
as_postgresql_18
watch_errors
step "models and queries" python "$files/test_features.py"
