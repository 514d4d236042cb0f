#!/bin/bash
# PowerDNS (C++): four users edit and sign zones through its API, and the server answers from the database.
. "$(dirname "$0")/../common.sh"
from_debian pdns-server pdns-backend-pgsql knot-dnsutils jq
new_database
watch_errors
step schema sql -f /usr/share/pdns-backend-pgsql/schema/schema.pgsql.sql
cat >pdns.conf <<END
launch=gpgsql
gpgsql-host=$PGHOST
gpgsql-port=$PGPORT
gpgsql-user=$PGUSER
gpgsql-dbname=$PGDATABASE
gpgsql-dnssec=yes
local-address=127.0.0.1:$((APP_PORT + 1))
webserver-address=127.0.0.1
webserver-port=$APP_PORT
api=yes
api-key=key
socket-dir=$work
security-poll-suffix=
zone-cache-refresh-interval=0
END
daemon pdns /usr/sbin/pdns_server --config-dir="$work"
api() { http -H 'X-API-Key: key' "http://127.0.0.1:$APP_PORT/api/v1/servers/localhost/$1" "${@:2}"; }
ask() { kdig @127.0.0.1 -p $((APP_PORT + 1)) +tcp +timeout=30 "$@"; }
eventually api zones

edit_zone() {
    local zone=zone$1.test.
    api zones -d '{"name": "'$zone'", "kind": "Native", "dnssec": true, "nameservers": ["ns.test."]}'
    for n in {1..8}; do
        api zones/$zone -X PATCH -d '{"rrsets": [{"name": "host'$n.$zone'", "type": "A", "ttl": 60, "changetype": "REPLACE",
            "records": [{"content": "127.0.'$1.$n'"}], "comments": [{"content": "new", "account": "ops"}]}]}'
    done
    expect address "127.0.$1.5" "$(ask +short host5.$zone)"
    # The proof that a name is missing takes its two neighbours from the database.
    ask +dnssec host55.$zone | grep "^host5.$zone.*NSEC.host6"
    expect transfer 8 "$(ask $zone AXFR | awk '$4 == "A"' | wc -l)"
}
step "four users edit zones" together edit_zone
step "delete a zone" api zones/zone4.test. -X DELETE
expect search 24 "$(api 'search-data?q=host*&object_type=record' | jq length)"
step "check the zones" pdnsutil --config-dir="$work" check-all-zones
