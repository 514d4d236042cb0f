# Three nodes and a time master on loopback, in a fresh folder that is kept where the drill fails. Drills source this file.
#
#   MERIDIAN_BIN  the binary (see deploy/binary)
#   PORT          the first of eleven ports (15960); the drill itself may use that one
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
binary=$("$root/deploy/binary")
port=${PORT:-15960}
folder=$(mktemp -d)
cd "$folder"
pids=()
end_others() { :; }
stop() {
    local status=$?
    kill "${pids[@]}" 2>/dev/null || true
    end_others
    wait
    if [ $status = 0 ]; then rm -rf "$folder"; else echo "failed; the logs are in $folder" >&2; fi
}
trap stop EXIT

at() { echo "127.0.0.1:$((port + $1))"; }
node() { echo "host=127.0.0.1 port=$((port + $1)) user=root dbname=defaultdb"; }
any_node="host=127.0.0.1,127.0.0.1,127.0.0.1 port=$((port + 1)),$((port + 2)),$((port + 3)) user=root dbname=defaultdb"
sql() { psql -X -q -At -v ON_ERROR_STOP=1 "$1" "${@:2}"; }
is_true() { [ "$(sql "$1" -c "$2")" = t ]; }
needs() { command -v "$1" >/dev/null || { echo "skipped: $1 is not installed ($2)" >&2; exit 0; }; }
request() { curl -sS --fail-with-body --noproxy '*' "$@"; }
expect() { [ "$1" = "$2" ] && [ -n "$1" ] || { echo "expected '$1', found '$2'" >&2; return 1; }; }
fails_with() { # words, a command that must fail
    if ("${@:2}") >said 2>&1; then echo "it succeeds: ${*:2}" >&2; return 1; fi
    grep -qF -- "$1" said || { cat said >&2; return 1; }
}
patiently() {
    for _ in $(seq 360); do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
    echo "not within three minutes: $*" >&2
    "$@"
}
start() { # node, binary
    "$2" start --insecure --data "node$1" --pg "$(at "$1")" --http "$(at $(($1 + 3)))" --listen "$(at $(($1 + 6)))" \
        --join "$(at 7),$(at 8),$(at 9)" --time-masters "$(at 10)" 2>>"node$1.log" &
    pids[$1]=$!
}
await_node() { patiently is_true "$(node "$1")" 'SELECT true'; }
start_cluster() { # binary
    "$1" time-master --listen "$(at 10)" 2>master.log &
    pids[0]=$!
    for n in 1 2 3; do start $n "$1"; done
    patiently "$1" init --host "$(at 7)"
    for n in 1 2 3; do await_node $n; done
}
# Prints the folder of a Python package, which is fetched once for each machine.
package() { # name==version
    local folder=${XDG_CACHE_HOME:-$HOME/.cache}/meridian/$1
    if [ ! -d "$folder" ]; then
        python3 -m venv venv && venv/bin/pip install --quiet --no-deps --target "$folder.$$" "$1" >&2 || return
        mv "$folder.$$" "$folder"
    fi
    echo "$folder"
}
