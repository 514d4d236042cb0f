# The checked work. `set` runs through the whole drill, and finds lost commits. `list-append` finds wrong orders. It begins
# anew with each fault, since its clients leave a node that fails and never return.

# The guide's `$cluster`, at one machine.
at_machine() { echo "host=10.0.0.$1 ${cluster#* }"; }

begin_workload() { # name, clients
    local urls=() n
    for n in "${machines[@]}"; do urls+=(--url "$(at_machine "$n")"); done
    # A saturated guest answers so late that its clock is unsure at times.
    patiently meridian workload init "$1" "${urls[@]}"
    : >"$1.log"
    guest near sh -c 'echo $$ >"$0.pid" && exec "$@"' "$1" "$program" workload run "$1" "${urls[@]}" --clients "$2" \
        --seed $SECONDS --duration 7200s --limit 40s --history "$1.edn" &>>"$1.log" &
    runs[$1]=$!
    goes_on "$1"
}
declare -A runs

end_workload() { # name
    kill -INT "$(cat "$1.pid")"
    wait "${runs[$1]}" || { tail -n 20 "$1.log" >&2; return 1; }
    rm "$1.pid"
    grep -E '^[0-9]+ operations|^errors' "$1.log" | sed "s/^/    $1: /"
    if grep -q '^errors XX' "$1.log"; then return 1; fi
    meridian check "$1.edn" | sed "s/^/    $1: /"
}

# An empty history is valid too, so a workload must show that it commits.
committed() { awk '$4 == "ok" { sum += $3 } END { print sum + 0 }' "$1.log"; }
has_committed() { [ "$(committed "$1")" -ge "$2" ]; }
goes_on() { patiently has_committed "$1" $(($(committed "$1") + 20)); }

checked() { # a fault, and its arguments
    say "$*"
    begin_workload list-append 3
    "$@"
    goes_on list-append
    goes_on set
    end_workload list-append
}

begin_work() {
    sql "$cluster" -c 'CREATE TABLE counter AS SELECT 0 AS v'
    begin_workload set 1
}

end_work() {
    end_workload set
    on_each has_no_crash
}

# A counter is written at one machine, and read at another.
ask() { sql "$(at_machine "$1")" -c "SET statement_timeout = '20s'" -c "$2"; }
count_once() { counted=$(ask "$1" 'UPDATE counter SET v = v + 1 RETURNING v'); }
count_at() { patiently count_once "$1"; }
read_once() { found=$(ask "$1" 'SELECT v FROM counter'); }
# The first answer counts, so a stale one is not tried again. A write that seemed to fail may have raised it further.
is_current_at() {
    patiently read_once "$1"
    ((found >= counted)) || { echo "machine $1 has read $found after the commit of $counted" >&2; return 1; }
}
all_agree() {
    local writer reader
    for writer in "${machines[@]}"; do
        count_at "$writer"
        for reader in $(others "$writer"); do is_current_at "$reader"; done
    done
}
others() { printf '%s\n' "${machines[@]}" | grep -vx "$1"; }
