#!/bin/bash
# Delayed Job (Ruby, over Active Record): four workers claim jobs by an UPDATE whose subquery has LIMIT and FOR UPDATE.
. "$(dirname "$0")/../common.sh"
from_debian ruby-delayed-job-active-record ruby-pg
new_database
watch_errors
step "migrate and enqueue" ruby "$files/newsletter.rb" enqueue
step "four workers" together ruby "$files/newsletter.rb" work
expect deliveries '80|80' "$(sql -c 'SELECT count(*), count(DISTINCT reader) FROM deliveries')"
expect "the counter" 80 "$(sql -c 'SELECT deliveries_count FROM letters')"
