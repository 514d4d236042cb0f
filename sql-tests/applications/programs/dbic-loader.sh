#!/bin/bash
# DBIx::Class::Schema::Loader (Perl) writes classes from a database, and the classes read its rows.
. "$(dirname "$0")/../common.sh"
from_debian libdbix-class-schema-loader-perl libdbd-pg-perl
new_harbour
watch_errors
step generate dbicdump -o dump_directory=lib Harbour "dbi:Pg:dbname=$PGDATABASE" "$PGUSER"
expect_text lib/Harbour/Result/Ship.pm 'Gross tonnage' '"bulk", "box", "liquid"' ship_sign_key
expect_text lib/Harbour/Result/Visit.pm 'is_deferrable => 1' 'on_delete => "CASCADE"' visit_id_seq
expect "ship of a visit" 'Ship 2' \
    "$(perl -Ilib -MHarbour -e 'print Harbour->connect("dbi:Pg:")->resultset("Visit")->find(1)->ship->name')"
