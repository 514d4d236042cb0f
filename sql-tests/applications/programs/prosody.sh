#!/bin/bash
# Prosody (Lua), a chat server, makes its tables itself. Four users fill their rosters and archives, and page through these.
. "$(dirname "$0")/../common.sh"
from_debian prosody lua-dbi-postgresql
new_database
watch_errors
cat >prosody.cfg.lua <<END
run_as_root = true
data_path = "$work"
certificates = "$work"
log = { info = "*console" }
interfaces = { "127.0.0.1" }
c2s_ports = { $APP_PORT }
c2s_require_encryption = false
allow_unencrypted_plain_auth = true
modules_enabled = { "roster", "saslauth", "mam" }
modules_disabled = { "s2s" }
storage = "sql"
sql = { driver = "PostgreSQL", host = "$PGHOST", port = $PGPORT, database = "$PGDATABASE", username = "$PGUSER" }
VirtualHost "chat.test"
END
export PROSODY_CONFIG=$work/prosody.cfg.lua
register() { prosodyctl --root register "user$1" chat.test secret; }
step "schema and first account" register 0
step "four more accounts" together register
daemon prosody prosody -F
eventually grep "Activated service 'c2s'" prosody.log
step "four users chat" together python3 "$files/chat.py"
expect "messages that wait for their reader" 40 "$(sql -c "SELECT count(*) FROM prosodyarchive WHERE store = 'offline'")"
