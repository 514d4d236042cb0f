# Faults of one machine. The other two must commit meanwhile. The machine must then return by itself, with current rows.

others_serve() { # N
    local rest
    mapfile -t rest < <(others "$1")
    count_at "${rest[0]}"
    is_current_at "${rest[1]}"
    goes_on list-append
}

returns() { # N
    local began=$SECONDS
    is_current_at "$1"
    await "$1" >/dev/null
    echo "    machine $1 is settled after $((SECONDS - began)) s"
}

# The machine stands still while its clocks count on. Its clients wait, and get its first answers.
stall() { # N
    signal_machine STOP "$1"
    others_serve "$1"
    signal_machine CONT "$1"
    returns "$1"
}

# The machine's clocks stop too, and its kernel reports nothing. No node can know of that before it hears from the others, so
# its clients are held off for the 3 s in which docs/operate/clocks.md allows stale rows.
pause() { # N
    local end=$((SECONDS + 30))
    near ip rule add iif lo to "10.0.0.$1" blackhole
    guest monitor "$1" stop
    others_serve "$1"
    while ((SECONDS < end)); do sleep 1; done
    guest monitor "$1" cont
    sleep 3
    near ip rule delete iif lo to "10.0.0.$1" blackhole
    returns "$1"
}

# Packets between the machines vanish. Clients still reach all three, and would notice one that goes on serving.
cut_off() { # N
    route_nowhere add "$1"
    others_serve "$1"
    patiently is_unready "$1"
    if read_once "$1" 2>/dev/null; then echo "machine $1 has answered $found without a majority" >&2; return 1; fi
    route_nowhere delete "$1"
    returns "$1"
}
route_nowhere() { # add or delete, N
    local other
    for other in $(others "$2"); do
        near ip rule "$1" from "10.0.0.$2" to "10.0.0.$other" blackhole
        near ip rule "$1" from "10.0.0.$other" to "10.0.0.$2" blackhole
    done
}
is_unready() { [ "$(curl -s -o /dev/null -w '%{http_code}' "http://10.0.0.$1:8080/readyz")" = 503 ]; }

# No command drains the node first: its unit does that.
restart_machine() { # N
    guest reboot "$1" 2>>reboots.log &
    pids[0]=$!
    patiently is_down "$1"
    others_serve "$1"
    wait "${pids[0]}"
    unset 'pids[0]'
    returns "$1"
}
is_down() { ! curl -s -o /dev/null --max-time 10 "http://10.0.0.$1:8080/readyz"; }

source_is() { meridian clock source --host "10.0.0.${machines[0]}" | grep -x "source: $1"; }
# The nodes that the cluster has are its keepers, and are those of `$machines`.
machines_keep_time() {
    local nodes
    nodes=$(ask "${machines[0]}" "SELECT string_agg('n' || node_id, ', ' ORDER BY node_id) FROM meridian.nodes WHERE is_live")
    expect ${#machines[@]} "$(wc -w <<<"$nodes")" && source_is "cluster, by the keepers $nodes"
}
