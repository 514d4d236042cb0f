#!/bin/bash
# Tiny Tiny RSS (PHP), a feed reader: four clients of its API publish, search and mark articles.
. "$(dirname "$0")/../common.sh"
from_debian php-cli php-pgsql php-mbstring php-xml php-intl php-php-gettext jq
debian_files tt-rss
new_database
watch_errors
cp -r "$unpacked/usr/share/tt-rss/www" .
step schema sql -f "$(find "$unpacked" -type f -name ttrss_schema_pgsql.sql -o -type f -path '*/install/pgsql' | head -1)"
sql -c "INSERT INTO ttrss_user_prefs (owner_uid, pref_name, value) VALUES (1, 'ENABLE_API_ACCESS', 'true'),
    (1, 'DEFAULT_SEARCH_LANGUAGE', 'english')"
mkdir -p {cache/{images,upload,export,feeds},lock}
ln -sfn /usr/share/php/php-php-gettext www/lib/gettext
rm -f www/config.php
sed -e "s,%SELF_URL_PATH,http://127.0.0.1:$APP_PORT/," \
    -e "s,/etc/tt-rss,$work,; s,/var/cache/tt-rss,$work/cache,; s,/var/lib/tt-rss,$work/lock," "$unpacked/etc/tt-rss/config.php" >www/config.php
echo "<?php \$dbtype = 'pgsql'; \$dbserver = '$PGHOST'; \$dbport = $PGPORT; \$dbuser = '$PGUSER'; \$dbpass = ''; \$dbname = '$PGDATABASE';" >database.php
daemon php env PHP_CLI_SERVER_WORKERS=4 php -d display_errors=0 -S "127.0.0.1:$APP_PORT" -t www
eventually http "http://127.0.0.1:$APP_PORT/images/favicon.png"

# Takes the request as an object of jq.
api() { jq -n --arg sid "${session:-}" "{\$sid, $1}" | http "http://127.0.0.1:$APP_PORT/api/" -d @- | jq -e 'select(.status == 0).content'; }
log_in() { session=$(api 'op: "login", user: "admin", password: "password"' | jq -er .session_id); }
log_in
read_news() {
    session=
    log_in
    for n in 1 2 3 4 5; do
        api "op: \"shareToPublished\", title: \"News $1 $n\", url: \"https://example.org/$1/$n\", content: \"Running topic$1\""
    done
    found=$(api "op: \"getHeadlines\", feed_id: -2, search: \"topic$1\"" | jq 'map(.id) | join(",")')
    api "op: \"updateArticle\", article_ids: $found, field: 0, mode: 1"
    api 'op: "getCounters"'
    api 'op: "getFeedTree"'
}
step "four readers" together read_news
expect "starred articles" 20 "$(api 'op: "getHeadlines", feed_id: -1' | jq length)"
