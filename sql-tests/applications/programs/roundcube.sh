#!/bin/bash
# Roundcube (PHP): its schema, then four users' address books, preferences and caches through its own classes.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-mbstring php-intl php-pear
debian_files roundcube-core
new_database
watch_errors
export ROUNDCUBE=$unpacked/usr/share/roundcube/
echo "<?php \$config = ['db_dsnw' => 'pgsql://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE', 'log_driver' => 'stdout'];" >config.inc.php
cp "$unpacked/etc/roundcube/defaults.inc.php" .
step schema sql -f "$ROUNDCUBE/SQL/postgres.initial.sql"
step "four users" together php "$files/user.php"
expect "contacts left" 36 "$(sql -c 'SELECT count(*) FROM contacts WHERE del = 0')"
