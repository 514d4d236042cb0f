#!/bin/bash
# DAViCal (PHP), a calendar server whose permissions and recurrence rules are PL/pgSQL. Four users share a calendar.
. "$(dirname "$0")/../common.sh"
from_debian davical php-cli
drop_database
watch_errors
# A known gap: Meridian refuses the three rules through which DAViCal creates and changes accounts. Calendars need none.
expect_error '0A000 .*RULE dav_principal_'
step install env DBAOPTS="--dbhost $PGHOST --dbport $PGPORT" \
    /usr/share/davical/dba/create-database.sh "$PGDATABASE" secret "${PGDATABASE}_dba" "${PGDATABASE}_app"
set_isolation

# The program's first choice of a configuration is in /etc, so a copy is pointed at the working folder.
cp -r /usr/share/davical/{htdocs,inc} .
sed -i "s,/etc/davical,$work," htdocs/always.php
echo "<?php \$c->pg_connect[] = 'dbname=$PGDATABASE host=$PGHOST port=$PGPORT user=${PGDATABASE}_app';" >config.php
daemon php env PHP_CLI_SERVER_WORKERS=4 php -S "127.0.0.1:$APP_PORT" -t htdocs
dav() { http -u admin:secret -H 'Depth: 1' -H "Content-Type: ${type:-text/xml}" -X "$1" "http://127.0.0.1:$APP_PORT/caldav.php/admin/$2" "${@:3}"; }
eventually http "http://127.0.0.1:$APP_PORT/davical.css"
step "a calendar" dav MKCALENDAR team/

plan() {
    for day in 1 2 3 4; do
        printf '%s\r\n' BEGIN:VCALENDAR VERSION:2.0 PRODID:test BEGIN:VEVENT "UID:$1-$day" DTSTAMP:20300101T000000Z \
            "DTSTART:2030010${day}T1${1}0000Z" DURATION:PT30M 'RRULE:FREQ=WEEKLY;COUNT=3' SUMMARY:Meeting END:VEVENT END:VCALENDAR |
            type=text/calendar dav PUT "team/$1-$day.ics" --data-binary @-
    done
    dav DELETE "team/$1-4.ics"
    dav PROPFIND team/
}
step "four users plan meetings" together plan
events() { dav REPORT team/ -d "$1" | grep -c 'getetag>"'; }
expect "events to synchronise" 12 "$(events '<sync-collection xmlns="DAV:"><sync-token/><prop><getetag/></prop></sync-collection>')"
expect "events that recur on a day" 4 "$(events '<calendar-query xmlns="urn:ietf:params:xml:ns:caldav">
    <prop xmlns="DAV:"><getetag/></prop><filter><comp-filter name="VCALENDAR"><comp-filter name="VEVENT">
    <time-range start="20300109T000000Z" end="20300109T230000Z"/></comp-filter></comp-filter></filter></calendar-query>')"
step "delete the calendar" dav DELETE team/
