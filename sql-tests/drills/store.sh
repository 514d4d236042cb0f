# What the drills of object stores share. They start a server at the first port, and tell the nodes of it by the environment.
. "$(dirname "$0")/cluster.sh"

start_minio() { # user, password
    needs minio 'conda-forge: minio-server'
    mkdir -p store/bucket
    MINIO_ROOT_USER=$1 MINIO_ROOT_PASSWORD=$2 MINIO_UPDATE=off MINIO_BROWSER=off \
        minio server --address "$(at 0)" --certs-dir certs store >minio.log 2>&1 &
    pids[4]=$!
    patiently request "http://$(at 0)/minio/health/cluster"
}

digest() { sql "$1" -c "SELECT count(*), md5(string_agg(md5(t::text), '' ORDER BY id)) FROM t"; }
kinds_in() { sql "$any_node" -c "SHOW BACKUPS IN $1" | cut -d'|' -f3 | paste -sd' '; }

restores_a_chain() { # quoted address
    local between before
    # 45 MB that hardly compress: more than the 32 MB of one file, which is written at once and read in ranges.
    sql "$any_node" -c 'CREATE TABLE t (id int PRIMARY KEY, body bytea)'
    for first in $(seq 0 500 4000); do
        sql "$any_node" -c "INSERT INTO t SELECT g, (SELECT string_agg(sha512((g * 1000 + i)::text::bytea), '')
                            FROM generate_series(1, 160) i) FROM generate_series($first, $first + 499) g"
    done
    sql "$(node 1)" -c "BACKUP DATABASE defaultdb INTO $1" -c "UPDATE t SET body = 'later' WHERE id % 7 = 0" >/dev/null
    between=$(sql "$any_node" -c 'SELECT clock_timestamp()')
    before=$(digest "$any_node")
    sleep 0.5
    sql "$(node 2)" -c 'DELETE FROM t WHERE id % 3 = 0' -c "BACKUP DATABASE defaultdb INTO $1" >/dev/null
    sql "$(node 3)" -c "CHECK BACKUP IN $1" -c "RESTORE DATABASE defaultdb FROM $1 INTO newest" \
        -c "RESTORE DATABASE defaultdb FROM $1 AS OF SYSTEM TIME '$between' INTO earlier" >/dev/null

    expect "$(digest "$any_node")" "$(digest "$any_node dbname=newest")"
    expect "$before" "$(digest "$any_node dbname=earlier")"
    expect 'full incremental' "$(kinds_in "$1")"
}

# The schedule's first backup begins a new chain, since the moment of the last one can't be read any more.
removes_a_chain() { # quoted address
    local old
    sql "$any_node" -c 'CREATE TABLE small AS SELECT 1 AS id' -c "BACKUP TABLE small INTO $1" >/dev/null
    old=$(sql "$any_node" -c "SHOW BACKUPS IN $1" | cut -d'|' -f2)
    sql "$any_node" -c "SET CLUSTER SETTING gc.ttl = '10s'"
    sleep 20
    sql "$any_node" -c "CREATE SCHEDULE often FOR BACKUP TABLE small INTO $1 EVERY '10 seconds' KEEP '1 second'" >/dev/null
    patiently has_one_chain_after "$1" "$old"
    sql "$any_node" -c 'DROP SCHEDULE often' -c "RESTORE TABLE small FROM $1 INTO again" >/dev/null
    is_true "$any_node" 'SELECT id = 1 FROM again'
}
has_one_chain_after() { # quoted address, moment
    sql "$any_node" -c 'SHOW SCHEDULES' -c "SHOW BACKUPS IN $1" | tee schedule.log
    ! grep -qF "$2" schedule.log && [[ $(kinds_in "$1") =~ ^full( incremental)*$ ]]
}

drill() { # address of a bucket, the secret if there is one
    start_cluster "$binary"
    restores_a_chain "'$1/a folder'"
    removes_a_chain "'$1/scheduled'"
    if [ -n "${2:-}" ] && grep -lF -- "$2" node*.log; then echo "the secret is in a log" >&2; exit 1; fi
    echo "$1: a chain restores its last moment and one in between, and a schedule removes an old chain"
}
