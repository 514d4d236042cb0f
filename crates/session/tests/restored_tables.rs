//! Restores into a catalog that has changed since the backup, or that belongs to another database.

use meridian_session::Session;

use super::backups::{Place, in_database, run};
use super::{World, run_block};

/// A backup of `defaultdb`, and a session in that database.
struct Saved {
    session: Session,
    place: Place,
    world: World,
}

impl Saved {
    async fn new(name: &str, schema: &str) -> Saved {
        let (world, place) = (World::new().await, Place::new(&format!("restored-{name}")));
        let mut session = world.session().await;
        run(&mut session, schema).await;
        run(&mut session, &format!("backup database defaultdb into {}", place.url())).await;
        Saved { session, place, world }
    }

    async fn run(&mut self, sql: &str) -> String {
        run(&mut self.session, &sql.replace("PLACE", &self.place.url())).await
    }

    async fn fails(&mut self, sql: &str, state: &str) {
        let out = run_block(&mut self.session, &sql.replace("PLACE", &self.place.url())).await;
        assert!(out.contains(&format!("ERROR {state}")), "{sql}: {out}");
    }

    /// The first row of a query.
    async fn row(&mut self, sql: &str) -> String {
        self.run(sql).await.lines().nth(1).unwrap().to_owned()
    }

    async fn connect(&mut self, database: &str) {
        self.session = in_database(&self.world, database).await;
    }
}

#[tokio::test]
async fn a_function_with_another_default_or_result_is_not_borrowed() {
    let schema =
        "create function f(a int, m int default 100) returns int immutable language sql as 'select a % m';
        create table t (id int primary key); create unique index on t (f(id)); insert into t values (1), (11);
        create function g() returns trigger language plpgsql as 'begin return new; end';
        create table u (id int); create trigger x before insert on u for each row execute function g()";
    let mut saved = Saved::new("functions", schema).await;
    saved.run("drop table t, u; drop function f, g").await;
    saved
        .run(
            "create function f(a int, m int default 10) returns int immutable language sql as 'select a % m'",
        )
        .await;
    saved.run("create function g() returns int language sql as 'select 1'").await;
    saved.fails("restore table t from PLACE", "42710").await;
    saved.fails("restore table u from PLACE", "42710").await;
}

#[tokio::test]
async fn the_function_of_an_index_comes_with_those_that_it_calls() {
    let schema = "create schema s;
        create function s.g(int) returns int immutable language sql as 'select $1 + 1';
        create function s.f(int) returns int immutable language sql as 'select s.g($1)';
        create table s.t (a int); create index on s.t (s.f(a)); insert into s.t values (1)";
    let mut saved = Saved::new("helpers", schema).await;
    saved.run("drop schema s cascade").await;
    saved.run("restore table s.t from PLACE").await;
    assert_eq!(saved.row("select a from s.t where s.f(a) = 2").await, "1");
}

#[tokio::test]
async fn tables_that_share_a_domain_are_restored_one_by_one() {
    let schema = "create function ok(int) returns bool immutable language sql as 'select $1 > 0';
        create domain d as int check (ok(value)); create table t (v d); create table u (v d)";
    let mut saved = Saved::new("domain", schema).await;
    saved.run("create database other").await;
    saved.connect("other").await;
    saved.run("restore table t from PLACE").await;
    saved.run("restore table u from PLACE").await;
    saved.fails("insert into u values (0)", "23514").await;
}

#[tokio::test]
async fn a_copy_of_a_table_gets_the_functions_of_its_row_type() {
    let schema = "create table t (v int);
        create function f(t) returns int immutable language sql as 'select $1.v'; alter table t add check (f(t) > 0)";
    let mut saved = Saved::new("row-type", schema).await;
    saved.run("restore table t from PLACE into u").await;
    saved.run("insert into u values (2)").await;
    saved.fails("insert into u values (-2)", "23514").await;
}

#[tokio::test]
async fn another_default_collation_leaves_no_constraint_violated() {
    let schema = "create table t (v text); create unique index on t (lower(v));
        create table u (k text primary key check (k < 'a'), n int check (n > 0)); insert into u values ('Z', 1)";
    let mut saved = Saved::new("locale", schema).await;
    saved.run("create database other template template0 locale_provider icu icu_locale 'de'").await;
    saved.connect("other").await;
    saved.fails("restore table t from PLACE", "42710").await;
    saved.run("restore table u from PLACE").await;
    let unproven = "select string_agg(conname::text, ',') from pg_constraint where not convalidated";
    assert_eq!(saved.row(unproven).await, "u_k_check");
}

#[tokio::test]
async fn a_domain_or_a_parent_with_another_collation_is_not_borrowed() {
    let schema = "create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        create domain d as text; create table t (k d primary key); insert into t values ('a'), ('A');
        create table p (id text primary key); create table c (id text references p)";
    let mut saved = Saved::new("collation", schema).await;
    saved.run("drop table t, c, p; drop domain d").await;
    saved.run("create domain d as text collate ci; create table p (id text collate ci primary key)").await;
    saved.fails("restore table t from PLACE", "42710").await;
    saved.run("restore table c from PLACE").await;
    assert_eq!(saved.row("select count(*) from pg_constraint where contype = 'f'").await, "0");
}

#[tokio::test]
async fn a_partition_that_comes_alone_keeps_the_function_of_its_key() {
    let schema = "create function f(int) returns int immutable language sql as 'select $1 % 2';
        create table p (a int, b int) partition by list (a);
        create table p1 partition of p for values in (1) partition by list (f(b));
        create table p11 partition of p1 for values in (1)";
    let mut saved = Saved::new("partition", schema).await;
    saved.run("restore table p1 from PLACE into q").await;
    saved.run("insert into q values (1, 3)").await;
}

#[tokio::test]
async fn constants_name_their_objects_after_a_restore() {
    let schema = "create table t (id int primary key); create schema s; create type e as enum ('a')";
    let mut saved = Saved::new("constants", schema).await;
    saved
        .run(
            "create table u (n regnamespace default 's'::regnamespace, i regclass default 't_pkey'::regclass,
        a regtype default 'e[]'::regtype, r regtype default 't[]'::regtype)",
        )
        .await;
    saved.run("backup database defaultdb into PLACE").await;
    saved.run("restore table u from PLACE into v").await;
    assert_eq!(saved.row("insert into v default values returning *").await, "s | t_pkey | e[] | t[]");
    saved.run("restore database defaultdb from PLACE into other").await;
    saved.connect("other").await;
    assert_eq!(saved.row("insert into u default values returning r = 't[]'::regtype").await, "t");
}

#[tokio::test]
async fn a_restore_makes_no_second_type_of_a_name() {
    let mut saved =
        Saved::new("types", "create type e as enum ('a'); create table t (); create table u (v e)").await;
    saved.run("drop table t, u; drop type e; create type t as enum ('a'); create table e ()").await;
    saved.fails("restore table t from PLACE", "42710").await;
    saved.fails("restore table u from PLACE", "42710").await;
}

#[tokio::test]
async fn restored_types_and_relations_do_not_share_a_name() {
    let schema = "create type e as enum ('a'); create type c as (a int);
        create table t (v e); create table u (v c); create table w (id serial)";
    let mut saved = Saved::new("namesakes", schema).await;
    saved.run("drop table t, u, w; drop type e; drop type c").await;
    saved.run("create sequence c; create type w_id_seq as (a int)").await;
    saved.fails("restore table t from PLACE into e", "42710").await;
    saved.fails("restore table u from PLACE", "42P07").await;
    saved.run("restore table w from PLACE").await;
    assert_eq!(saved.row("select count(*) from pg_class where relname = 'w_id_seq'").await, "1");
}

#[tokio::test]
async fn no_database_takes_the_name_of_the_empty_template() {
    let mut saved = Saved::new("template0", "create table t ()").await;
    saved.run("create database other").await;
    saved.fails("restore database defaultdb from PLACE into template0", "42P04").await;
    saved.fails("create database template0", "42P04").await;
    saved.fails("alter database other rename to template0", "42P04").await;
}

#[tokio::test]
async fn an_empty_database_keeps_its_slots_and_extensions() {
    let mut saved = Saved::new("slots", "create table t (id int primary key)").await;
    saved.run("create database other").await;
    saved.connect("other").await;
    saved.run("create extension hstore").await;
    saved.run("select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    saved.run("restore database defaultdb from PLACE into other").await;
    saved.run("insert into t values (2)").await;
    let changes = saved.run("select data from pg_logical_slot_get_changes('s', null, null)").await;
    assert!(changes.contains("id[integer]:2"), "{changes}");
    assert_eq!(saved.row("select count(*) from pg_extension where extname = 'hstore'").await, "1");
}

#[tokio::test]
async fn undrop_binds_no_part_to_a_namesake() {
    let schema = "create schema s; create table s.p (id serial primary key);
        create table c (a int references s.p, n int default nextval('s.p_id_seq'));
        create table d (a int references s.p, b int)";
    let mut saved = Saved::new("undrop", schema).await;
    saved.run("set search_path = public, s").await;
    saved.run("drop table s.p cascade").await;
    saved.run("create table public.p (id int primary key); create sequence s.p_id_seq").await;
    saved.run("alter table d rename a to x; alter table d rename b to a").await;
    saved.run("undrop table s.p").await;
    let keys = "select count(*), min(confrelid::regclass::text) from pg_constraint where contype = 'f'";
    assert_eq!(saved.row(keys).await, "1 | s.p");
    assert_eq!(saved.row("select count(*) from pg_attrdef where adrelid = 'c'::regclass").await, "0");
}

#[tokio::test]
async fn a_key_to_partitions_by_regclass_still_matches() {
    let schema = "create table r (); create table p (c regclass primary key) partition by list (c);
        create table p0 partition of p default; create table child (c regclass references p);
        insert into p values ('r'); insert into child values ('r')";
    let mut saved = Saved::new("regclass", schema).await;
    saved.run("restore database defaultdb from PLACE into other").await;
    saved.connect("other").await;
    assert_eq!(saved.row("select count(*) from child join p using (c)").await, "1");
}

#[tokio::test]
async fn lists_of_regclass_follow_their_objects() {
    let schema = "create table r (); create table s (); create table p (c regclass) partition by list (c);
        create table p_r partition of p for values in ('r', null); create table p_rest partition of p default;
        create table h (c regclass) partition by range (c); insert into p values ('r'), ('s')";
    let mut saved = Saved::new("regclass-lists", schema).await;
    let told = saved.run("restore database defaultdb from PLACE into other").await;
    assert!(told.contains("table \"h\" keeps the oids") && !told.contains("table \"p\" keeps"), "{told}");
    saved.connect("other").await;
    saved.run("insert into p values ('r')").await;
    assert_eq!(saved.row("select count(*) from p_r where c = 'r'::regclass").await, "2");
    assert_eq!(saved.row("select count(*) from p where c = 's'::regclass").await, "1");
    let bound = "select pg_get_expr(relpartbound, oid) from pg_class where relname = 'p_r'";
    assert_eq!(saved.row(bound).await, "FOR VALUES IN ('r', NULL)");
}

#[tokio::test]
async fn a_restore_follows_renamed_objects() {
    let schema = "create sequence s; create type e as enum ('a'); create table acl (u name primary key);
        create function ok(e) returns bool immutable language sql as 'select true';
        create table t (id int default nextval('s'), v e check (ok(v)), u name references acl);
        create policy p on t using (exists (select from acl)); insert into t default values";
    let mut saved = Saved::new("renamed", schema).await;
    saved.run("drop table t").await;
    saved
        .run("alter sequence s rename to s2; alter type e rename to e2; alter table acl rename to acl2")
        .await;
    saved.run("select setval('s2', 50)").await;
    saved.run("undrop table t").await;
    assert_eq!(saved.row("insert into t default values returning id, pg_typeof(v)::text").await, "51 | e2");
    saved.fails("insert into t (u) values ('nobody')", "23503").await;
    saved.run("alter sequence s2 rename to s3; create sequence s start 100").await;
    let told = saved.run("restore table t from PLACE into u").await;
    assert!(told.contains("\"s\" was renamed"), "{told}");
}

#[tokio::test]
async fn undrop_leaves_out_what_would_read_other_objects() {
    let schema =
        "create table p (id serial primary key); create table o (a int); create view w as select 1 a;
        create function f(bigint) returns int language sql as 'select 1';
        create table c (id int default f(nextval('p_id_seq')));
        create policy both_tables on c using (exists (select from p, o));
        create view of_table as select * from p, o; create view of_view as select * from p, w;
        create view plain as select * from p";
    let mut saved = Saved::new("swapped", schema).await;
    saved.run("drop table p cascade").await;
    saved
        .run("alter function f rename to g; create function f(bigint) returns int language sql as 'select 2'")
        .await;
    saved.run("alter table o rename to former; create table o (a int)").await;
    saved.run("drop view w; create view w as select 'x'::text a").await;
    saved.run("undrop table p").await;
    let views =
        "select string_agg(viewname::text, ',' order by viewname) from pg_views where schemaname = 'public'";
    assert_eq!(saved.row(views).await, "plain,w");
    assert_eq!(saved.row("select count(*) from pg_policy").await, "0");
    assert_eq!(saved.row("select count(*) from pg_attrdef where adrelid = 'c'::regclass").await, "0");
}

#[tokio::test]
async fn the_function_of_a_nested_domain_must_be_the_same() {
    let schema = "create function f(int) returns bool immutable language sql as 'select $1 > 0';
        create domain d as int check (f(value)); create domain e as d; create table t (a e); insert into t values (1)";
    let mut saved = Saved::new("nested-domain", schema).await;
    saved.run("drop table t").await;
    saved
        .run("create or replace function f(int) returns bool immutable language sql as 'select $1 > 5'")
        .await;
    saved.fails("restore table t from PLACE", "42710").await;
}

#[tokio::test]
async fn a_check_whose_constant_gets_another_oid_is_not_valid() {
    let schema = "create table o (); create table t (c regclass check (c = 'o'::regclass)); insert into t values ('o')";
    let mut saved = Saved::new("check-of-oid", schema).await;
    saved.run("restore table t from PLACE into same").await;
    saved.run("create database other").await;
    let unproven = "select count(*) from pg_constraint where not convalidated";
    assert_eq!(saved.row(unproven).await, "0");
    saved.connect("other").await;
    saved.run("create table o ()").await;
    saved.run("restore table t from PLACE").await;
    assert_eq!(saved.row(unproven).await, "1");
}

#[tokio::test]
async fn a_restored_database_does_not_vouch_for_columns_of_type_oid() {
    let schema =
        "create table o (n oid primary key); alter table o add constraint constant check (n = 'o'::regclass);
        create table t (c regclass constraint link references o, n oid,
            constraint pair check (c = n), constraint follows check (c = 'o'::regclass));
        insert into o values ('o'::regclass); insert into t values ('o', 'o'::regclass)";
    let mut saved = Saved::new("plain-oids", schema).await;
    saved.run("restore database defaultdb from PLACE into other").await;
    saved.connect("other").await;
    let unproven =
        "select string_agg(conname, ',' order by conname) from pg_constraint where not convalidated";
    assert_eq!(saved.row(unproven).await, "constant,link,pair");
}

#[tokio::test]
async fn a_sequence_that_is_behind_the_rows_is_reported() {
    let schema = "create sequence s; create table t (id int default nextval('s'), v int);
        insert into t (v) values (1), (2), (3)";
    let mut saved = Saved::new("behind", schema).await;
    let told = saved.run("restore table t from PLACE into same").await;
    assert!(!told.contains("is behind"), "{told}");
    saved.run("create database other").await;
    saved.connect("other").await;
    saved.run("create sequence s").await;
    let told = saved.run("restore table t from PLACE").await;
    assert!(told.contains("sequence \"s\" is behind"), "{told}");
    saved.run("select setval('s', 100000)").await;
    let told = saved.run("restore table t from PLACE into u").await;
    assert!(!told.contains("is behind"), "{told}");
}

#[tokio::test]
async fn a_shared_sequence_is_not_split_in_silence() {
    let schema = "create table o (id serial); create table t (a int default nextval('o_id_seq'))";
    let mut saved = Saved::new("split", schema).await;
    saved.run("drop table t, o").await;
    saved.run("restore table t from PLACE").await;
    let told = saved.run("restore table o from PLACE").await;
    assert!(told.contains("use a copy, \"o_id_seq1\""), "{told}");
}

#[tokio::test]
async fn constants_follow_a_role_that_has_another_oid() {
    let schema = "create role former; alter role former rename to app;
        create table t (r regrole default 'app'::regrole check (r = 'app'::regrole));
        insert into t default values";
    let mut saved = Saved::new("regrole", schema).await;
    for statement in ["drop table t", "drop role app", "create role app"] {
        saved.run(statement).await;
    }
    let told = saved.run("restore table t from PLACE").await;
    assert!(told.contains("is not valid yet"), "{told}");
    saved.run("restore database defaultdb from PLACE into other").await;
    saved.connect("other").await;
    saved.run("insert into t default values").await;
    assert_eq!(saved.row("select count(*) from t where r = 'app'::regrole").await, "2");
    assert_eq!(saved.row("select pg_get_expr(adbin, adrelid) from pg_attrdef").await, "'app'::regrole");
}

#[tokio::test]
async fn tables_that_go_into_another_schema_share_their_types_and_functions() {
    let schema = "create function ok(int) returns bool immutable language sql as 'select $1 > 0';
        create type mood as enum ('calm'); create table t (m mood, v int check (ok(v)));
        insert into t values ('calm', 1)";
    let mut saved = Saved::new("moved", schema).await;
    saved.run("create database other").await;
    saved.connect("other").await;
    saved.run("create schema earlier").await;
    saved.run("restore table t from PLACE into earlier.one").await;
    saved.run("restore table t from PLACE into earlier.two").await;
    assert_eq!(saved.row("select count(*) from earlier.one join earlier.two using (m)").await, "1");
}

#[tokio::test]
async fn a_read_only_session_backs_up_and_changes_no_schedule_or_key() {
    let mut saved = Saved::new("read-only", "create table t (id int)").await;
    saved.run("set default_transaction_read_only = on").await;
    saved.run("backup table t into PLACE").await;
    saved.fails("create schedule s for backup into PLACE every '1 day'", "25006").await;
    saved.fails("drop schedule s", "25006").await;
    saved.fails("alter backup in PLACE drop key 'file:///none'", "25006").await;
}
