#!/bin/bash
# Vault (Go) keeps its storage and its leader's lock in the database, and hands out short-lived database roles.
. "$(dirname "$0")/../common.sh"
from_conda vault 1.21.4
from_debian jq
new_database
watch_errors
sql <<'END'
CREATE TABLE vault_kv_store (parent_path text COLLATE "C" NOT NULL, path text COLLATE "C", key text COLLATE "C",
    value bytea, CONSTRAINT pkey PRIMARY KEY (path, key));
CREATE INDEX parent_path_idx ON vault_kv_store (parent_path);
CREATE TABLE vault_ha_locks (ha_key text COLLATE "C" PRIMARY KEY, ha_identity text COLLATE "C" NOT NULL,
    ha_value text COLLATE "C", valid_until timestamptz NOT NULL);
CREATE TABLE reports AS SELECT 42 AS answer;
END
cat >vault.hcl <<END
storage "postgresql" { connection_url = "$DATABASE_URL", ha_enabled = "true" }
listener "tcp" { address = "127.0.0.1:$APP_PORT", tls_disable = true }
api_addr = "http://127.0.0.1:$APP_PORT"
disable_mlock = true
END
token=
api() { http -H "X-Vault-Token: $token" "http://127.0.0.1:$APP_PORT/v1/$1" "${@:2}"; }

daemon vault env HOME="$work" vault server -config vault.hcl
eventually api sys/init
step initialise api sys/init -d '{"secret_shares": 1, "secret_threshold": 1}' -o init.json
token=$(jq -r .root_token init.json)
step unseal api sys/unseal -d "$(jq '{key: .keys[0]}' init.json)"
eventually api sys/mounts/kv -d '{"type": "kv"}'

keep_secrets() {
    for n in {1..10}; do
        api "kv/team/$1-$n" -d "{\"word\": \"w$n\"}"
        api "kv/team/$1-$n" | grep -F "\"w$n\""
    done
    api "kv/team/$1-1" -X DELETE
}
step "four users keep secrets" together keep_secrets
expect secrets 36 "$(api kv/team -X LIST | jq '.data.keys | length')"

lend_role() {
    api sys/mounts/db -d '{"type": "database"}'
    api db/config/main -d "$(jq -n '{plugin_name: "postgresql-database-plugin", allowed_roles: "*", connection_url: env.DATABASE_URL}')"
    api db/roles/reader -d @- <<'END'
{"db_name": "main", "creation_statements": ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'",
    "GRANT SELECT ON ALL TABLES IN SCHEMA public TO \"{{name}}\""]}
END
    api db/creds/reader -o lease.json
    role=$(jq -r .data.username lease.json)
    expect answer 42 "$(PGPASSWORD=$(jq -r .data.password lease.json) sql -U "$role" -c 'TABLE reports')"
    api sys/leases/renew -d "$(jq '{lease_id}' lease.json)"
    api sys/leases/revoke -d "$(jq '{lease_id, sync: true}' lease.json)"
    expect "roles left" 0 "$(sql -c "SELECT count(*) FROM pg_roles WHERE rolname = '$role'")"
}
step "a role is lent, renewed and revoked" lend_role
