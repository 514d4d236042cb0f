# Starts a PostgreSQL that can publish, on the drill's own port. Drills source this file after cluster.sh.
bin=$(dirname "$(realpath -m "$(command -v pg_ctl || echo /usr/lib/postgresql/15/bin/pg_ctl)")")
[ -x "$bin/initdb" ] || { echo "PostgreSQL's server is not installed (Debian: postgresql)" >&2; exit 2; }
mkdir postgres
run=()
# PostgreSQL does not run as root.
if [ "$(id -u)" = 0 ]; then
    chmod 711 .
    chown nobody postgres
    run=(runuser -u nobody --)
fi
end_others() { "${run[@]}" "$bin/pg_ctl" -D postgres/db -m immediate stop >/dev/null 2>&1 || true; }

"${run[@]}" "$bin/initdb" -D postgres/db -U root --auth=trust -E UTF8 --locale=C >/dev/null
"${run[@]}" "$bin/pg_ctl" -D postgres/db -l postgres/log -w start >/dev/null \
    -o "-p $port -c listen_addresses=127.0.0.1 -c unix_socket_directories=$folder/postgres -c wal_level=logical" \
    -o "-c fsync=off -c wal_retrieve_retry_interval=200ms"
