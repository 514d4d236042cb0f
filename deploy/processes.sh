# Starts and ends processes of $BIN, with their logs and pids in $DIR. local-cluster and local-sites source this file.

spawn() { # name, arguments
    local name=$1
    shift
    refuse_taken_ports "$name" "$@" || exit 1
    setsid "$BIN" "$@" </dev/null >>"$DIR/$name.out" 2>>"$DIR/$name.log" &
    echo $! >"$DIR/$name.pid"
    birth $! >"$DIR/$name.birth"
}

# Tells a process from a later one with its pid, as after a reboot: the boot, and the time of its start.
birth() { echo "$(</proc/sys/kernel/random/boot_id) $(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)"; }

# Otherwise the process that has the port would be initialised, and would answer for the new one.
refuse_taken_ports() { # name, arguments
    local name=$1
    while shift && [ $# -gt 1 ]; do
        case $1 in --listen | --pg | --http) ;; *) continue ;; esac
        if (exec 3<>"/dev/tcp/${2%:*}/${2##*:}") 2>/dev/null; then
            echo "$name can't start: another process listens on $2" >&2
            return 1
        fi
    done
}

alive() { # name
    local pid
    pid=$(cat "$DIR/$1.pid" 2>/dev/null) && kill -0 "$pid" 2>/dev/null || return 1
    # The scripts of 0.5 note no birth.
    [ ! -e "$DIR/$1.birth" ] || [ "$(<"$DIR/$1.birth")" = "$(birth "$pid")" ]
}

end() { # name, signal
    alive "$1" || return 0
    local pid
    pid=$(cat "$DIR/$1.pid")
    kill "-$2" "$pid"
    for _ in $(seq 150); do
        kill -0 "$pid" 2>/dev/null || break
        sleep 0.1
    done
    rm -f "$DIR/$1.pid"
}

answers() { # port, path
    local status
    # A subshell, which closes the connection.
    (exec 3<>"/dev/tcp/127.0.0.1/$1" &&
        printf 'GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' "$2" >&3 &&
        read -r -t 2 _ status _ <&3 && [ "$status" = 200 ]) 2>/dev/null
}

await_http() { # name, port, path
    for _ in $(seq 1200); do
        answers "$2" "$3" && return 0
        alive "$1" || break
        sleep 0.1
    done
    echo "$1 does not serve; see $DIR/$1.log" >&2
    return 1
}
