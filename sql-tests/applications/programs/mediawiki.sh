#!/bin/bash
# MediaWiki (PHP): the installer and the updater, then four authors who fill one category, its job queue and its search.
. "$(dirname "$0")/../common.sh"
from_debian mediawiki php-cli php-pgsql jq
new_database
watch_errors
export MW_INSTALL_PATH=/usr/share/mediawiki MW_CONFIG_FILE=$work/LocalSettings.php
maintain() { php "$MW_INSTALL_PATH/maintenance/$1.php" "${@:2}"; }
step install maintain install --dbtype postgres --dbserver "$PGHOST" --dbport "$PGPORT" --dbname "$PGDATABASE" --dbuser "$PGUSER" \
    --confpath "$work" --server "http://127.0.0.1:$APP_PORT" --scriptpath '' --skins Vector --pass long-enough-secret Wiki Admin
echo '$wgPingback = false; $wgRateLimits = []; $wgJobRunRate = 0; $wgCacheDirectory = __DIR__;' >>LocalSettings.php
step update maintain update --quick

daemon php env PHP_CLI_SERVER_WORKERS=4 php -d opcache.enable_cli=1 -S "127.0.0.1:$APP_PORT" -t $MW_INSTALL_PATH
api() { http "http://127.0.0.1:$APP_PORT/api.php" -d "format=json&$1" | jq -e "if .error then error else $2 end"; }
eventually api action=query .
write() {
    for n in 1 2 1; do
        api "action=edit&title=Ship$1$n&appendtext=She sails to [[Harbour]]. [[Category:Ships]]&token=%2B%5C" .edit.newrevid
    done
}
# Alone at first: MediaWiki miscounts a category that two authors create at once, on PostgreSQL too.
step "one author" write 0
step "four authors" together write
step jobs maintain runJobs
expect category 10 "$(api 'action=query&prop=categoryinfo&titles=Category:Ships' '.query.pages[].categoryinfo.pages')"
expect search 10 "$(api 'action=query&list=search&srwhat=text&srsearch=sailing' '.query.search | length')"
step "special pages" maintain updateSpecialPages
