#!/bin/bash
# SeaweedFS (Go) keeps its directories in the database, and makes a table for each bucket while others write.
. "$(dirname "$0")/../common.sh"
from_conda seaweedfs 4.18
from_debian jq
new_database
watch_errors
# The filer drops a bucket's table twice.
expect_error '42P01 table "user." does not exist'
weed scaffold -config filer | sed -n '/^\[postgres2\]/,/^$/p' |
    sed -e 's/^enabled.*/enabled = true/' -e "s/^hostname.*/hostname = \"$PGHOST\"/" -e "s/^port.*/port = $PGPORT/" \
        -e "s/^username.*/username = \"$PGUSER\"/" -e "s/^database.*/database = \"$PGDATABASE\"/" >filer.toml
daemon weed weed -logtostderr server -ip 127.0.0.1 -dir "$work" -master.telemetry=false -master.peers none \
    -master.port $((APP_PORT + 1)) -master.port.grpc $((APP_PORT + 2)) -master.volumeSizeLimitMB 8 \
    -volume.port $((APP_PORT + 3)) -volume.port.grpc $((APP_PORT + 4)) -volume.max 100 \
    -filer -filer.port "$APP_PORT" -filer.port.grpc $((APP_PORT + 5)) -filer.localSocket filer.sock
filer() { http -H 'Accept: application/json' "http://127.0.0.1:$APP_PORT/$1" "${@:2}"; }
eventually filer ready -X PUT -d ready

use_bucket() {
    local bucket=buckets/user$1
    for n in {1..10}; do
        filer "$bucket/new/$n" -X PUT -d "file $n"
        filer "common/$1-$n" -X PUT -d "file $n"
    done
    filer "$bucket/old?mv.from=/$bucket/new" -X POST
    expect "a moved file" "file 7" "$(filer "$bucket/old/7")"
    expect rows 10 "$(sql -c "SELECT count(*) FROM user$1 WHERE directory = '/old'")"
    filer "$bucket?recursive=true" -X DELETE
}
step "four users fill and delete buckets" together use_bucket
expect "common files" 40 "$(filer common/ | jq '.Entries | length')"
