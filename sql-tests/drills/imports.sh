# `meridian import` with obstacles, kills, a written source and planted differences. The drill `postgres` sources this file.
shop="$old dbname=shop" copy="$any_node dbname=shop"
sql "$old" -f "$root/sql-tests/drills/imports.sql" >/dev/null 2>&1

# The importer needs TLS and a password.
"$binary" cert --certs postgres/certs ca >/dev/null
"$binary" cert --certs postgres/certs node 127.0.0.1 >/dev/null
cp postgres/certs/ca.crt .
chown -R --reference=postgres postgres/certs
sed -i '1i hostssl all importer 127.0.0.1/32 scram-sha-256\nhost all importer all reject' postgres/db/pg_hba.conf
sql "$old" -c "ALTER SYSTEM SET ssl_cert_file = '../certs/node.crt'" -c "ALTER SYSTEM SET ssl_key_file = '../certs/node.key'" \
    -c 'ALTER SYSTEM SET ssl = on' -c 'SELECT pg_reload_conf()' >/dev/null
(umask 077 && printf '%s\n' "*:$port:shop:importer:marker '\\\\ password" >pgpass)
export PGPASSFILE=$folder/pgpass MERIDIAN_TO=$any_node
export MERIDIAN_FROM="postgresql://importer@127.0.0.1:$port/shop?sslmode=verify-full&sslrootcert=$folder/ca.crt"
patiently is_true "$MERIDIAN_FROM" 'SELECT true'

step() { # status, arguments
    local status=0
    "$binary" import "${@:2}" >said 2>&1 || status=$?
    cat said >>imports.log
    expect "$1" $status || { cat said >&2; return 1; }
}
says() { local words; for words; do grep -qF -- "$words" said || { echo "'$words' is not in:" >&2; cat said >&2; return 1; }; done; }
# Kills a step as soon as it has printed some words.
killed_at() { # words, arguments
    : >said
    "$binary" import "${@:2}" >>said 2>&1 &
    until grep -qF -- "$1" said || ! kill -0 $! 2>/dev/null; do sleep 0.01; done
    kill -9 $! 2>/dev/null || true
    wait $! 2>/dev/null || true
    says "$1"
}
traces() { sql "$shop" -c "SELECT (SELECT count(*) FROM pg_replication_slots WHERE NOT temporary), count(*) FROM pg_publication"; }
ids() { sed -n 's/.* finish --accept //p' said | paste -sd,; }
agree() { expect "$(sql "$shop" -c "$1")" "$(sql "$copy" -c "$1")"; }

echo "obstacles"
sql "$shop" -c "SELECT pg_create_logical_replication_slot('theirs', 'pgoutput')" >/dev/null
step 1 check
says 'ALTER TABLE public.derived REPLICA IDENTITY FULL;' 'stays behind: rule keep' 'role bob has an MD5 password'
step 1 start --leave-behind
sql "$shop" -c "$(grep '^ *ALTER TABLE' said)"
step 1 start
says 'accept it with --leave-behind'
is_true "$any_node" "SELECT count(*) = 0 FROM pg_database WHERE datname = 'shop'"
mkdir older && printf '#!/bin/sh\necho "pg_dump (PostgreSQL) 13.1"\n' >older/pg_dump && chmod +x older/pg_dump
PATH=$folder/older:$PATH step 1 check --leave-behind
says 'pg_dump 13 is too old'
sql "$any_node" -c 'CREATE DATABASE taken'
sql "$any_node dbname=taken" -c 'CREATE TABLE mine ()'
step 1 start --leave-behind --to "$any_node dbname=taken"
says 'other contents, such as table public.mine' 'stays behind: the locale'
step 0 check --leave-behind
expect '1|1' "$(traces)"

echo "an abandoned import"
killed_at 'the cluster copies' start --leave-behind --to "$any_node dbname=trial"
expect '2|2' "$(traces)"
step 1 abandon
says 'meridian_import_'
step 0 abandon --to "$any_node dbname=trial"
expect '1|1' "$(traces)"

echo "kills"
for words in 'is created' 'copying the schema' 'making slot'; do killed_at "$words" start --leave-behind; done
step 0 start --leave-behind
step 0 status
grep -q '^tables \([1-9][0-9]*\) of \1, rows about .*, lag ' said
sql "$shop" <<'SQL'
-- The application can still change every table, also a new one without a key.
UPDATE kinds SET n = n / 3, at = at + '1 day' WHERE id IN (6, 7); UPDATE derived SET more = 4; UPDATE documents SET body = '[2]';
UPDATE computed SET a = 2; UPDATE loose SET a = 2; INSERT INTO parts VALUES (3, '2020-03-03'); UPDATE parts SET at = '2020-05-05';
CREATE TABLE later (a int); INSERT INTO later VALUES (1); UPDATE later SET a = 2;
ALTER TABLE log ADD remark text DEFAULT 'none'; CREATE INDEX by_part ON log (part);
SQL

echo "a changed schema"
step 1 finish
says 'table public.later: only the source has it' 'table public.log: only the source has the column remark'
sql "$shop" -c 'ALTER TABLE later REPLICA IDENTITY FULL'
sql "$copy" -c "ALTER TABLE log ADD remark text DEFAULT 'none'"
step 0 start --leave-behind

echo "a written source"
# These writes leave the rows as they were.
printf '%s\n' 'UPDATE scratch SET a = a;' 'INSERT INTO later VALUES (0) \; DELETE FROM later WHERE a = 0' >same.sql
"$bin/pgbench" -n -R 20 -T 600 -f same.sql "$shop" >/dev/null 2>&1 &
pids[4]=$!
sql "$shop" -c 'BEGIN' -c 'DELETE FROM base WHERE id = 1' -c 'SELECT pg_sleep(600)' >/dev/null 2>&1 &
patiently is_true "$shop" "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
patiently is_true "$copy" "SELECT copied = tables FROM meridian.subscriptions"
step 1 finish
says 'still written: table public.later' 'still written: table public.scratch' 'still written: table public.base'
kill "${pids[4]}"
unset 'pids[4]'
sql "$shop" -c "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE wait_event = 'PgSleep'" >/dev/null

echo "planted differences"
sql "$copy" <<'SQL' >/dev/null
UPDATE kinds SET n = 0.3 WHERE id = 13; INSERT INTO derived SELECT * FROM derived; SELECT lo_create(1);
SQL
step 1 finish
says 'rows of table public.kinds: both sides have 13' 'rows of table public.derived: the source has 2, and the target 4'
expect 2 "$(grep -c '^differs' said)"
expect '2|2' "$(traces)"
agree 'SELECT count(*) FROM pg_largeobject_metadata'
late='REVOKE SELECT ON kinds FROM clerks; ALTER TABLE log ALTER part SET DEFAULT 0;
      CREATE OR REPLACE VIEW totals_seen AS SELECT * FROM totals WHERE n > 0'
late+="; DROP INDEX open_orders; CREATE INDEX open_orders ON orders (total) WHERE id > 0;
      ALTER TABLE orders DROP CONSTRAINT sane, ADD CONSTRAINT sane CHECK (id < 100), ALTER clerk SET NOT NULL;
      ALTER TABLE orders DROP CONSTRAINT orders_kind_fkey, ADD FOREIGN KEY (kind) REFERENCES kinds ON DELETE CASCADE;
      CREATE OR REPLACE TRIGGER grown AFTER UPDATE ON orders FOR EACH ROW WHEN (new.id > old.id) EXECUTE FUNCTION note();
      ALTER TABLE orders DISABLE TRIGGER grown; ALTER POLICY late ON base USING (id > 6); ALTER POLICY own ON orders TO ann;
      CREATE OR REPLACE FUNCTION gross(net numeric) RETURNS numeric LANGUAGE sql AS 'SELECT net * 1.2'"
sql "$shop" -c "$late"
killed_at 'public.kinds is copied' finish --copy public.kinds
step 1 finish --copy public.derived --leave-behind
says 'the privileges on TABLE kinds' 'view public.totals_seen' 'source: part integer DEFAULT 0' 'index public.open_orders' \
    'source: CONSTRAINT sane' 'orders orders_kind_fkey' 'source: clerk name NOT NULL' 'source: CREATE TRIGGER grown' \
    'DISABLE TRIGGER grown' 'policy public.base late' 'policy public.orders own' 'function public.gross'
expect 10 "$(grep -c '^differs' said)"
step 0 finish --leave-behind --accept "$(ids)"
expect '1|1' "$(traces)"
sql "$copy" -c "$late" -c 'SELECT lo_create(1)' >/dev/null
step 1 finish --leave-behind
says 'large objects: the source has 3, and the target 4'
sql "$copy" -c 'SELECT lo_unlink(1)' >/dev/null
step 0 finish --leave-behind
says 'only compared'
step 1 start --leave-behind
says 'other contents'

sql "$shop" -c "REFRESH MATERIALIZED VIEW totals; REFRESH MATERIALIZED VIEW again"
agree "SELECT * FROM again"
agree "SELECT nextval('kinds_id_seq'), nextval('log_id_seq'), (SELECT count(*) FROM log), (SELECT max(more) FROM derived)"
agree "SELECT min(v), current_setting('timezone'), current_setting('search_path') FROM (VALUES ('Z'), ('ä')) t (v)"
agree "SELECT datdba::regrole, has_database_privilege('bob', oid, 'TEMP'), has_database_privilege('ann', oid, 'CREATE')
       FROM pg_database WHERE datname = 'shop'"
agree "SELECT relname, relowner::regrole, has_table_privilege('ann', oid, 'SELECT') FROM pg_class
       WHERE relname IN ('base', 'kinds', 'log', 'by_part') ORDER BY 1"
agree "SELECT oid, lomowner::regrole, lomacl, md5(lo_get(oid)) FROM pg_largeobject_metadata ORDER BY 1"
agree "SELECT rolname, rolcanlogin, rolcreatedb, rolconnlimit, rolvaliduntil, CASE rolname WHEN 'ann' THEN rolpassword END
       FROM pg_authid WHERE rolname IN ('ann', 'bob', 'clerks') ORDER BY 1"
expect "7MB|it's" "$(sql "$copy user=ann" -c "SELECT current_setting('work_mem'), current_setting('app.tenant')")"
if grep marker imports.log node?.log; then echo "the password was printed" >&2; exit 1; fi
sql "$shop" -c "SELECT pg_drop_replication_slot('theirs')" >/dev/null
unset PGPASSFILE
echo "the import has proved its rows"
