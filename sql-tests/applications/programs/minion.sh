#!/bin/bash
# Minion (Perl), Mojolicious's job queue: four workers, with priorities, retries, dependent jobs and named locks.
. "$(dirname "$0")/../common.sh"
from_debian libminion-perl libmojo-pg-perl
new_database
watch_errors
expect_error '42P01 relation "mojo_migrations"'
step "migrate and enqueue" perl "$files/queue.pl" enqueue
step "four workers" together perl "$files/queue.pl" work
expect "jobs done once" '61|61' "$(sql -c 'SELECT count(*), count(DISTINCT job) FROM done')"
step "statistics, repair, roll back" perl "$files/queue.pl" inspect
