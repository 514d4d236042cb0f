#!/bin/bash
# Doctrine ORM (PHP) migrates a schema by comparing it with its entities. Four users then book with both kinds of lock.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-doctrine-orm php-symfony-cache
new_database
watch_errors
step "create the schema" php "$files/bank.php" migrate
sql -c 'ALTER TABLE account DROP labels, ALTER balance TYPE smallint, ALTER owner DROP NOT NULL, ADD obsolete text'
step "repair the schema" php "$files/bank.php" migrate
step "open accounts" php "$files/bank.php" open
step "four users book" together php "$files/bank.php" book
expect balances '-40 40' "$(sql -c 'SELECT balance FROM account ORDER BY id' | xargs)"
step "report and drop" php "$files/bank.php" report
