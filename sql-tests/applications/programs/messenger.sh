#!/bin/bash
# Symfony Messenger (PHP) over Doctrine: four workers share a queue, and count under Symfony's advisory locks.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-doctrine-dbal php-symfony-doctrine-messenger php-symfony-lock
new_database
watch_errors
step "set up and send" php "$files/queue.php" send
step "four workers" together php "$files/queue.php" work
expect "sum of the messages" 5050 "$(sql -c 'TABLE total')"
expect "messages left" 0 "$(sql -c 'SELECT count(*) FROM messenger_messages')"
