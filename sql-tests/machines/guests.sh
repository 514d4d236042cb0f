# The machines, and the workstation beside them. Machine N has the address 10.0.0.N, as in the manual, in a network without
# a way out.
needs qemu-img 'Debian: qemu-utils'
needs ip 'Debian: iproute2'
needs ssh 'Debian: openssh-client'
export GUESTS=${GUESTS:-${XDG_CACHE_HOME:-$HOME/.cache}/meridian/guests} PGCONNECT_TIMEOUT=20 PSQLRC=/dev/null
[ ! -e "$GUESTS/run" ] || { echo "$GUESTS has guests already; '$scripts/guest down' ends them" >&2; exit 1; }
if [ ! -e "$GUESTS/image" ]; then
    needs micromamba "it builds the guests' image"
    "$scripts/build"
fi
# The machines that should serve.
machines=(1 2 3)

say() { echo "$SECONDS s: $*"; }
guest() { "$scripts/guest" "$@"; }
on() { guest on "$@"; }
signal_machine() { kill "-$1" "$(cat "$GUESTS/run/guest$2.pid")"; } # signal, N

# The workstation's programs run in the guests' network. `$program` is the binary of the package that it has.
near() { guest near timeout --foreground 900 "$@"; }
meridian() { near "$program" "$@" </dev/null; }
psql() { near psql "$@"; }
curl() { near curl "$@"; }
ssh() { near ssh -n -F "$GUESTS/run/ssh_config" "$@"; }
scp() { near scp -q -F "$GUESTS/run/ssh_config" "$@"; }

on_each() { # a function that takes a machine
    local n jobs=() job
    for n in "${machines[@]}"; do
        "$1" "$n" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job"; done
}

put_package() { guest put "$1" /root "$2"; } # N, package
install_package() { put_package "$1" "$2" && on "$1" "dpkg --install ${2##*/}" >>packages.log; } # N, package

# The seconds by which a machine's clock is ahead. ssh takes a while, so they can be too many.
clock_offset() { local before=$EPOCHSECONDS; echo $(($(on "$1" date +%s) - before)); }
has_wrong_clock() { # N, seconds
    local error=$(($(clock_offset "$1") - $2))
    ((-5 < error && error < 30)) || { echo "the clock of machine $1 is $error s from where it was put" >&2; return 1; }
    on "$1" '! ps -e -o comm= | grep -E "chronyd|ntpd|timesyn"'
}

# An emulated machine gets the right time at each boot, so a unit moves it before the node starts.
set_wrong_clock() { # N, seconds
    on "$1" 'cat >/etc/systemd/system/wrong-clock.service && systemctl -q enable --now wrong-clock' <<UNIT
[Unit]
Before=meridian.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=date --set "$2 seconds"
[Install]
WantedBy=multi-user.target
UNIT
    has_wrong_clock "$1" "$2"
}

# A journal is the only log of a node, and goes with its machine.
save_journal() { guest near timeout 60 ssh -n -F "$GUESTS/run/ssh_config" "10.0.0.$1" journalctl -u meridian >"node$1.log"; }
has_no_crash() { # N
    save_journal "$1"
    grep -q 'Started meridian' "node$1.log"
    if grep -E 'panicked|Main process exited|Failed with result' "node$1.log" >&2; then return 1; fi
}

end_others() {
    local file n
    for file in *.pid; do [ ! -e "$file" ] || kill -9 "$(cat "$file")" 2>/dev/null || true; done
    if [ "$status" != 0 ]; then
        for n in "${machines[@]}"; do
            { signal_machine CONT "$n" && guest monitor "$n" cont; } &>/dev/null && save_journal "$n" || true
        done
    fi
    guest down
}
