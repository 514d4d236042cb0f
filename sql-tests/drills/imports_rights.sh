# An import lends no rights, takes all rows that PostgreSQL has taken, and sees late changes. It follows imports.sh.
shop="$old dbname=firm" copy="$any_node dbname=firm"
export MERIDIAN_FROM=$shop
sql "$any_node" -c 'CREATE ROLE chief SUPERUSER'
echo "app.mode = 'live'" >>postgres/db/postgresql.conf
sql "$old" -f "$root/sql-tests/drills/imports_rights.sql" >/dev/null

echo "namesakes, and what could not be read or stored"
step 1 check --from "$shop user=reader"
says 'role reader may not read 2 large objects of role chief' 'role reader may not read public.ticket_id_seq'
step 1 start --leave-behind
says 'the cluster has a role chief of its own, and app would become its member'
sql "$shop" -c 'REVOKE chief FROM app'
step 1 start --leave-behind
says 'functions and views would get its privileges, such as SUPERUSER'
sql "$shop" -c 'GRANT chief TO app'
given=(--leave-behind --role chief=old_chief)
sql "$shop" -c 'GRANT helpdesk TO pg_monitor'
step 0 check "${given[@]}"
says 'the membership of the built-in role pg_monitor in role helpdesk'
sql "$shop" -c 'REVOKE helpdesk FROM pg_monitor'
says 'stays behind: index public.by_body has a key of more than'
# Changes of the system's objects count, unless they grant what everyone has.
sql "$old" -c 'CREATE DATABASE tuned'
tuned="$old dbname=tuned"
sql "$tuned" -c 'GRANT USAGE ON SCHEMA information_schema TO reader' \
    -c 'GRANT SELECT ON information_schema.tables, pg_class TO reader' \
    -c 'CREATE COLLATION pg_catalog."de-AT-1996-x-icu" (provider = icu, locale = "de-AT-1996")'
# As after pg_upgrade, all members of this extension are newer than it.
sql "$tuned" -c 'CREATE EXTENSION citext' \
    -c "UPDATE pg_depend SET deptype = 'e' FROM pg_extension e WHERE refobjid = e.oid AND deptype = 'e' AND extname = 'citext'"
step 0 check "${given[@]}" --from "$tuned"
says 'extension citext has passed through pg_upgrade'
expect 0 "$(grep -c -e 'no dump has' -e "the system's" said || true)"
sql "$tuned" <<'SQL'
REVOKE SELECT ON information_schema.tables FROM PUBLIC; GRANT SELECT ON pg_shadow TO reader;
ALTER VIEW pg_user OWNER TO reader; ALTER TEXT SEARCH CONFIGURATION danish RENAME TO dansk;
CREATE OR REPLACE VIEW information_schema.enabled_roles AS SELECT 'all'::information_schema.sql_identifier AS role_name;
DROP VIEW pg_stat_archiver; DROP TEXT SEARCH CONFIGURATION dutch; DROP COLLATION "fr-x-icu";
CREATE COLLATION pg_catalog."de_DE" FROM "C"; ALTER COLLATION "da-x-icu" RENAME TO dansk;
CREATE TABLE node (id int PRIMARY KEY, up int CONSTRAINT older REFERENCES node ON DELETE CASCADE);
ALTER TABLE node ADD CONSTRAINT newer FOREIGN KEY (up) REFERENCES node;
CREATE TABLE pair (a int, b int, PRIMARY KEY (a, b),
    CONSTRAINT straight FOREIGN KEY (a, b) REFERENCES pair (a, b) ON DELETE CASCADE);
ALTER TABLE pair ADD CONSTRAINT reversed FOREIGN KEY (b, a) REFERENCES pair (b, a);
SQL
step 0 check "${given[@]}" --from "$tuned"
says 'privileges of schema information_schema' "the grants on the system's pg_shadow" 'built-in type pg_user' \
    'built-in text search configuration dansk' 'on view information_schema.enabled_roles' \
    'removal of the built-in view pg_stat_archiver' 'removal of the built-in text search configuration dutch' \
    'removal of the built-in collation "fr-x-icu"' 'collation "de_DE", which lies in' 'built-in collation dansk' \
    'order of the foreign keys older and newer' 'order of the foreign keys straight and reversed'
sql "$old" -c 'DROP DATABASE tuned WITH (FORCE)'
step 0 start "${given[@]}"
is_true "$copy" "SELECT pg_has_role('app', 'old_chief', 'MEMBER') AND NOT pg_has_role('app', 'chief', 'MEMBER')"
expect 0 "$(sql "$copy user=app" -c 'SELECT count(*) FROM item')"
if is_true "$old" "SELECT current_setting('server_version_num')::int >= 160000"; then
    says 'stays behind: CREATEROLE of role helpdesk'
    is_true "$copy" "SELECT NOT rolcreaterole FROM pg_roles WHERE rolname = 'helpdesk'"
fi

echo "late changes"
sql "$shop" <<'SQL'
UPDATE item SET place = 3 - place, price = 5; UPDATE ticket SET id = DEFAULT; TRUNCATE parent CASCADE;
ALTER TABLE sale ATTACH PARTITION sale_2 FOR VALUES IN (2); CREATE EXTENSION hstore; DROP INDEX by_price;
ALTER TABLE ticket ENABLE ROW LEVEL SECURITY; CREATE RULE late AS ON DELETE TO ticket DO INSTEAD NOTHING;
ALTER ROLE app NOLOGIN PASSWORD 'another'; REVOKE pg_read_all_data FROM helpdesk; ALTER DATABASE firm SET timezone = 'Asia/Tokyo';
ALTER ROLE app SET default_transaction_read_only = on;
SQL
step 1 finish "${given[@]}"
says 'ATTACH PARTITION public.sale_2' 'differs: extension hstore' 'differs: index public.by_price' 'differs: rule late' \
    'differs: row security public.ticket' 'differs: role app is locked' 'differs: role app has another password' \
    'REVOKE "pg_read_all_data" FROM "helpdesk"' 'setting timezone of the database'
sql "$shop" -c 'SELECT lo_unlink(1)' -c 'ALTER DATABASE firm SET default_transaction_read_only = on' >/dev/null
step 0 start "${given[@]}"
says 'differs: index public.by_price' 'differs: role app is locked'
expect 2 "$(grep -c '^differs' said)"
step 0 finish "${given[@]}" --accept "$(ids)"
agree "SELECT '01/02/2026'::date, current_setting('app.mode'), (SELECT count(*) FROM sale), (SELECT n FROM outer_view)"
agree "SELECT conname, convalidated, (SELECT string_agg(tgenabled::text, '') FROM pg_trigger WHERE tgname = 'seen')
       FROM pg_constraint WHERE conname IN ('priced', 'large') ORDER BY 1"
expect 'off|old_chief|old_chief' "$(sql "$copy user=app" -c "SELECT current_setting('transaction_read_only'),
    proowner::regrole, lomowner::regrole FROM pg_proc, pg_largeobject_metadata WHERE proname = 'inner_count'")"
is_true "$copy" "SELECT NOT EXISTS (SELECT FROM pg_database WHERE datname ~ 'meridian_import')
                    AND NOT EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text ~ 'meridian_import')"
sql "$old" -c 'DROP DATABASE firm WITH (FORCE)' -c 'DROP ROLE app, chief, helpdesk, reader' \
    -c 'ALTER SYSTEM RESET datestyle' -c 'SELECT pg_reload_conf()' >/dev/null
echo "the import has lent no rights"
