#!/bin/bash
# PostfixAdmin (PHP): all its migrations, then four administrators manage domains, mailboxes and aliases.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-mbstring smarty4
debian_files postfixadmin
new_database
watch_errors
expect_error '42710 .*CREATE LANGUAGE'
cp -r "$unpacked/usr/share/postfixadmin" app
cp --remove-destination "$unpacked/etc/postfixadmin/config.inc.php" app
rm -f app/config.local.php app/templates_c
mkdir app/templates_c
echo '<?php $dbtype = "pgsql"; $dbserver = $dbuser = $dbpass = $dbname = $dbport = "";' >app/dbconfig.inc.php
cat >app/config.local.php <<END
<?php \$CONF = ['configured' => true, 'database_type' => 'pgsql', 'database_host' => '$PGHOST', 'database_port' => $PGPORT,
    'database_user' => '$PGUSER', 'database_name' => '$PGDATABASE', 'encrypt' => 'php_crypt',
    'emailcheck_resolve_domain' => 'NO', 'quota' => 'YES', 'used_quotas' => 'YES'] + \$CONF;
END
step migrate env -C app/public php upgrade.php

cli() { php app/scripts/postfixadmin-cli.php "$@"; }
manage() {
    local domain=team$1.example.org
    cli domain add "$domain" --default-aliases 0
    for n in 1 2 3; do
        cli mailbox add "box$n@$domain" --password secret12 --password2 secret12 --quota 5 --welcome-mail 0
    done
    cli alias add "all@$domain" --goto "box1@$domain,box2@$domain"
    cli mailbox update "box1@$domain" --name Sales
    cli mailbox delete "box3@$domain"
    cli domain view "$domain" | grep -F "$domain"
}
step "four administrators" together manage
expect "mailboxes, and renamed ones" '8|4' "$(sql -c "SELECT count(*), count(*) FILTER (WHERE name = 'Sales') FROM mailbox")"
expect aliases 12 "$(sql -c 'SELECT count(*) FROM alias')"
