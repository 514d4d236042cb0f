#!/bin/bash
# Sequel (Ruby): migrations, reflection, PostgreSQL's types, and four threads that sell from one stock.
. "$(dirname "$0")/../common.sh"
from_debian ruby-sequel ruby-pg
new_database
watch_errors
expect_error '23514 .*stock_left'
step migrate sequel -m "$files/migrations" "$DATABASE_URL"
step "dump the schema" sequel -D "$DATABASE_URL"
step "four users buy" ruby "$files/shop.rb"
step "roll back" sequel -m "$files/migrations" -M 0 "$DATABASE_URL"
