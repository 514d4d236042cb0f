# Sourced by each script, which `run` calls as NAME.sh HOST PORT USER [PART...] with ten free ports from APP_PORT.
set -euo pipefail
export PGHOST=$1 PGPORT=$2 PGUSER=$3 PGSSLMODE=disable DO_NOT_TRACK=1 no_proxy=127.0.0.1${no_proxy:+,$no_proxy}
shift 3
name=$(basename "$0" .sh)
tools=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# A script's other files are in the folder of its name.
files=$(realpath -m "${0%.sh}")
work=$APPLICATIONS_HOME/run/$name-$PGPORT
export PGDATABASE=apps_${name//-/_} PYTHONPYCACHEPREFIX=$APPLICATIONS_HOME/pycache
rm -rf "$work"
mkdir -p "$work"
cd "$work"
. "$tools/install.sh"

daemons=()
# Conflicts between users, which programs handle themselves; the checks show whether they did.
expected_errors='^(40001|40P01|23505) '

fail() {
    echo "  $*" >&2
    exit 1
}

# Runs a command or a function, and shows its output only if it fails. usage: step TITLE COMMAND...
step() {
    local title=$1 log=$work/step.log began=$SECONDS
    shift
    # In the background, because `set -e` has no effect within a command whose status is tested.
    "$@" <&0 >"$log" 2>&1 &
    local job=$!
    daemons+=($job)
    timeout "${STEP_TIMEOUT:-900}" tail -s 0.1 --pid $job -f /dev/null || fail "$title: no end"
    unset 'daemons[-1]'
    wait $job || { tail -n 20 "$log" | cut -c1-400; fail "$title: failed"; }
    cat "$log" >>"$work/steps.log"
    printf '  %-40s %3d s\n' "$title" $((SECONDS - began))
}

# Runs COMMAND for four users at once, with the user's number as its last argument.
together() {
    local user job jobs=() status=0
    for user in 1 2 3 4; do
        "$@" $user &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job" || status=1; done
    return $status
}

# expect SUBJECT WANTED ACTUAL
expect() { [ "$2" = "$3" ] || fail "$1: wanted '$2', got '$3'"; }

# Allows errors that the program also provokes on PostgreSQL. The pattern is matched with "SQLSTATE message".
expect_error() { expected_errors+="|^$1"; }

sql() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }
http() { curl -sS --fail-with-body --max-time 120 "$@"; }

# Starts a command that runs until the script ends. usage: daemon LOG COMMAND...
daemon() {
    "${@:2}" >"$work/$1.log" 2>&1 &
    daemons+=($!)
}

# Repeats a command until it succeeds, while the newest daemon lives.
eventually() {
    local end=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        kill -0 "${daemons[-1]}" 2>/dev/null && [ $SECONDS -lt $end ] || fail "never succeeded: $*"
        sleep 0.3
    done
}

# Drops the database's replication slots. Fails while one is in use.
drop_slots() {
    local slots="FROM pg_replication_slots WHERE database = '$PGDATABASE'"
    sql -d postgres -c "SELECT pg_drop_replication_slot(slot_name) $slots AND NOT active" >/dev/null
    [ "$(sql -d postgres -c "SELECT count(*) $slots")" = 0 ]
}

drop_database() {
    sql -d postgres -c 'SET client_min_messages = warning' -c "DROP DATABASE IF EXISTS $PGDATABASE WITH (FORCE)"
}

set_isolation() { sql -d postgres -c "ALTER DATABASE $PGDATABASE SET default_transaction_isolation = '$ISOLATION'"; }

new_database() {
    drop_database
    sql -d postgres -c "CREATE DATABASE $PGDATABASE $*"
    set_isolation
}

# Has Meridian report 18 for the database. PostgreSQL must be of that version itself.
as_postgresql_18() {
    [ "$(sql -c 'SHOW server_version_num')" -ge 180000 ] || sql -c "ALTER DATABASE $PGDATABASE SET postgres_version = 18"
}

# A new database with the schema of harbour.sql.
new_harbour() {
    new_database
    sql -f "$tools/harbour.sql"
}

# expect_text FILE TEXT...
expect_text() {
    local text
    for text in "${@:2}"; do grep -rqF -- "$text" "$1" || fail "$1 lacks: $text"; done
}

# Sends later connections through relay.py, so that an error fails the script even if the program swallows it.
watch_errors() {
    daemon errors python3 "$tools/relay.py" $((APP_PORT + 9)) "$PGHOST" "$PGPORT"
    PGHOST=127.0.0.1 PGPORT=$((APP_PORT + 9))
    export DATABASE_URL=postgres://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE?sslmode=disable
    export JDBC_URL="jdbc:postgresql://$PGHOST:$PGPORT/$PGDATABASE?user=$PGUSER&sslmode=disable"
    eventually pg_isready -d postgres
}

# Kills a process and its descendants.
end_process() {
    local child children
    children=$(cat /proc/"$1"/task/*/children) || true
    kill -9 "$1" || true
    for child in $children; do end_process "$child"; done
    wait "$1" || true
} 2>/dev/null

finish() {
    local status=$? process
    for process in "${daemons[@]}"; do end_process "$process"; done
    if [ -s "$work/errors.log" ]; then
        echo "  errors sent by the server: $(cut -c1-5 "$work/errors.log" | sort | uniq -c | awk '{ print $2 " (" $1 ")" }' | xargs)"
        grep -aEv "$expected_errors" "$work/errors.log" | awk -F '\t' '!seen[$1]++ { print "  " substr($0, 1, 400) }' && status=1
    fi
    [ $status = 0 ] && echo "PASS $name" || echo "FAIL $name: logs are in $work"
    exit $status
}
trap finish EXIT
trap 'exit 1' INT TERM
