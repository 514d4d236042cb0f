#!/bin/bash
# Laravel (PHP): Artisan's migrations, Eloquent, and four workers of the database queue, with locks in the database cache.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-laravel-framework php-doctrine-dbal
new_database
watch_errors
cp -r "$files"/* .
mkdir -p bootstrap/cache storage
for table in queue:table queue:failed-table queue:batches-table cache:table; do step $table php artisan $table; done
step migrate php artisan migrate --force
step "publish posts" php artisan publish
work() { php artisan queue:work --stop-when-empty --sleep 0 --tries 20; }
step "four workers" together work
expect "jobs left" '0|0' "$(sql -c 'SELECT pending_jobs, failed_jobs FROM job_batches')"
expect report '[60,60,3,20,3]' "$(php artisan report)"
step "roll back and migrate" php artisan migrate:refresh --force
step wipe php artisan db:wipe --force --drop-views --drop-types
