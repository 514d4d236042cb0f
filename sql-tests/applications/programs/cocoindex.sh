#!/bin/bash
# CocoIndex (Rust, over sqlx) makes and migrates its own tables, and keeps an index of a table that four users change.
. "$(dirname "$0")/../common.sh"
from_pypi cocoindex==0.2.23
new_database
watch_errors
expect_error '42P01 relation "cocoindex_setup_metadata"'
export COCOINDEX_DATABASE_URL=$DATABASE_URL COCOINDEX_DISABLE_USAGE_TRACKING=1
cp "$files/flow.py" .
sql -c 'CREATE TABLE notes (id bigint PRIMARY KEY, body text NOT NULL)' -c "INSERT INTO notes VALUES (0, 'first note')"
step "set up" cocoindex setup --force flow.py
export WITH_LENGTHS=1
step migrate cocoindex setup --force flow.py

words_are() { [ "$(sql -c 'SELECT count(*) FROM words')" = "$1" ]; }
daemon cocoindex cocoindex update --live flow.py
eventually words_are 2
write() {
    sql -c "INSERT INTO notes SELECT $1 * 100 + n, 'one two' FROM generate_series(1, 10) n" \
        -c "UPDATE notes SET body = 'two three four' WHERE id / 100 = $1" -c "DELETE FROM notes WHERE id = ${1}01"
}
step "four users write" together write
eventually words_are 110
step drop cocoindex drop --force flow.py
