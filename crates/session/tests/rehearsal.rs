//! Statistics of statements across restarts, `meridian.broken_statements`, the history of changes, and UNDROP.

use meridian_catalog::{Job, JobState};
use meridian_kv_api::Kv;
use meridian_schema::Names;
use meridian_types::Timestamp;

use super::jobs::settle;
use super::{World, run_block};
use meridian_session::Session;
use meridian_session::StatementStore;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// The rows of a query, without its header and its tag.
async fn rows(session: &mut Session, sql: &str) -> Vec<String> {
    let out = run(session, sql).await;
    let lines = out.lines().skip_while(|line| !line.starts_with('[')).skip(1);
    lines.take_while(|line| !line.starts_with("SELECT ")).map(str::to_owned).collect()
}

const BROKEN: &str =
    "select statement, application_name, executions, sqlstate from meridian.broken_statements";

/// A cluster in which the role `app` has run some statements.
async fn shop() -> (World, Session) {
    let world = World::new().await;
    let (mut root, mut app) = (world.session().await, world.session().await);
    for sql in [
        "create schema s; create role app; grant usage on schema s to app",
        "create table s.t (id int primary key, customer int, note text, at timestamptz)",
        "create index by_customer on s.t (customer); create index open on s.t (at) where note = 'heron'",
        "grant select, insert on s.t to app",
    ] {
        run(&mut root, sql).await;
    }
    for sql in [
        "set role app; set search_path = s; set application_name = shop",
        "insert into t (id, customer) values (1, 424242)",
        "select id from t where customer = 424242",
        "select id from t where customer = 7",
        "select customer + 1, count(*) from t where at > now() - interval '1 day' group by customer + 1 order by 2",
        "set application_name = support",
        "select id from t where note = 'heron' and at = '2024-01-01' /* heron */",
    ] {
        run(&mut app, sql).await;
    }
    assert!(run_block(&mut app, "delete from t where note = 'x'").await.contains("42501"));
    (world, root)
}

#[tokio::test]
async fn an_open_block_says_which_statements_it_breaks() {
    let (_world, mut root) = shop().await;
    let by_customer = "select id from t where customer = _ | shop | 2";
    let by_note = "select id from t where note = _ and at = _ | support | 1";
    let insert = "insert into t (id, customer) values (_, _) | shop | 1";
    for (migration, right) in [
        ("alter table s.t add c int, alter customer type bigint", vec![]),
        ("alter table s.t drop note; select count(*) from s.t", vec![format!("{by_note} | 42703")]),
        ("drop index s.by_customer", vec![format!("{by_customer} | 01000")]),
        ("drop index s.by_customer; create index on s.t (customer, at)", vec![]),
        ("alter index s.open rename to shut", vec![]),
        ("drop index s.open", vec![format!("{by_note} | 01000")]),
        ("revoke insert on s.t from app", vec![format!("{insert} | 42501")]),
        (
            "alter table s.t add c int not null default 0; alter table s.t alter c drop default",
            vec![format!("{insert} | 23502")],
        ),
    ] {
        run(&mut root, &format!("begin; {migration}")).await;
        let out = run(&mut root, &format!("{BROKEN}()")).await;
        assert!(!out.contains("WARNING"), "{migration}: {out}");
        assert_eq!(rows(&mut root, &format!("{BROKEN}()")).await, right, "{migration}");
        run(&mut root, "rollback").await;
    }
    assert!(run_block(&mut root, &format!("{BROKEN}('none')")).await.contains("3D000"));
    run(&mut root, "set role app").await;
    assert!(run_block(&mut root, &format!("{BROKEN}()")).await.contains("42501"));
    run(&mut root, "reset role; grant pg_read_all_stats to app; set role app").await;
    run(&mut root, &format!("{BROKEN}()")).await;
}

#[tokio::test]
async fn a_copy_is_rehearsed_with_the_statements_of_its_original() {
    let (world, mut root) = shop().await;
    run(&mut root, "create database trial template defaultdb").await;
    let params = meridian_session::SessionParams {
        user: "root".into(),
        database: "trial".into(),
        ..Default::default()
    };
    let mut trial = world.factory.open(params).await.unwrap();
    assert_eq!(rows(&mut trial, &format!("{BROKEN}('defaultdb')")).await, [""; 0]);
    run(&mut trial, "alter table s.t rename note to remark").await;
    let broken = rows(&mut trial, &format!("{BROKEN}('defaultdb')")).await;
    assert_eq!(broken, ["select id from t where note = _ and at = _ | support | 1 | 42703"]);
    assert_eq!(rows(&mut trial, &format!("{BROKEN}()")).await, [""; 0]);
}

#[tokio::test]
async fn counts_outlive_a_restart_once_and_hold_no_literal() {
    let (world, _root) = shop().await;
    StatementStore::new(world.factory.services()).store(true).await.unwrap();
    let restarted = world.another_node().await;
    let (mut s, mut store) = (restarted.session().await, StatementStore::new(restarted.factory.services()));
    let counts = "select executions, user_name, search_path, parameterized, parameter_types from meridian.statements \
                  where statement like 'select id from t where customer%'";
    let right = ["2 | app | s | select id from t where customer = $1 | {integer}"];
    assert_eq!(rows(&mut s, counts).await, right, "before the node has loaded its records");
    store.store(true).await.unwrap();
    assert_eq!(rows(&mut s, counts).await, right);
    let all = run(&mut s, "select statement, parameterized from meridian.statements").await;
    assert!(!all.contains("heron") && !all.contains("424242"), "{all}");

    run(&mut s, "select pg_stat_statements_reset()").await;
    assert_eq!(rows(&mut restarted.another_node().await.session().await, counts).await, [""; 0]);
}

#[tokio::test]
async fn nothing_is_stored_before_the_upgrade() {
    let world = World::before_upgrade().await;
    let mut s = world.session().await;
    run(&mut s, "create table t (id int primary key)").await;
    StatementStore::new(world.factory.services()).store(true).await.unwrap();
    let mut other = world.another_node().await.session().await;
    assert_eq!(rows(&mut other, "select statement from meridian.statements").await, [""; 0]);
    assert_eq!(rows(&mut other, "select statement from meridian.schema_changes").await, [""; 0]);
}

#[tokio::test]
async fn every_change_has_one_row_with_the_time_of_its_effect() {
    let world = World::new().await;
    let mut s = world.session().await;
    for sql in [
        "create table t (id int primary key, a int, b int)",
        "insert into t values (1, 2, 3)",
        "create index on t (a)",
        "create temp table own (a int)",
        "begin; alter table t add x int; rollback",
        "begin; alter table t drop b; savepoint s; alter table t add y int; rollback to s; comment on table t is 'c'; commit",
        "create role ann password 'heron'",
        "create table child (t int references t)",
    ] {
        run(&mut s, sql).await;
    }
    let listed = "select statement, table_name, state, user_name from meridian.schema_changes order by finished, job_id";
    let right = [
        "create table t (id int primary key, a int, b int) | t | succeeded | root",
        "create index on t (a) | t | succeeded | root",
        "alter table t drop b | t | succeeded | root",
        "comment on table t is 'c' | t | succeeded | root",
        "create role ann password _ |  | succeeded | root",
        "create table child (t int references t) | child | succeeded | root",
    ];
    assert_eq!(rows(&mut s, listed).await, right);
    for (offset, columns) in [("-1", "1 | 2 | 3"), ("1", "1 | 2")] {
        let time = format!(
            "select finished + interval '{offset} microsecond' from meridian.schema_changes where statement ~ 'drop b'"
        );
        let time = rows(&mut s, &time).await.remove(0);
        assert_eq!(rows(&mut s, &format!("select * from t as of system time '{time}'")).await, [columns]);
    }
}

#[tokio::test]
async fn an_index_build_shows_its_progress() {
    for (sql, command) in [
        ("create index concurrently on t (a)", "CREATE INDEX CONCURRENTLY"),
        ("begin; create index on t (a); commit", "CREATE INDEX"),
    ] {
        let world = World::new().await;
        let (mut builder, mut watcher) = (world.session().await, world.session().await);
        run(&mut builder, "create table t (id int primary key, a int)").await;
        run(&mut builder, "insert into t select g, g from generate_series(1, 100) g").await;
        // The job rests after each write, for longer than its heartbeat.
        run(&mut watcher, "set cluster setting schema_changes.rest = '1s'").await;
        let build = tokio::spawn(async move { run(&mut builder, sql).await });
        let progress = "select datname, relid::regclass::text, command, tuples_total \
                        from pg_stat_progress_create_index where phase like 'building index%'";
        let mut seen = Vec::new();
        while seen.is_empty() && !build.is_finished() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            seen = rows(&mut watcher, progress).await;
        }
        assert_eq!(seen, [format!("defaultdb | t | {command} | 100")]);
        build.await.unwrap();
        assert_eq!(rows(&mut watcher, progress).await, [""; 0]);
        let listed = "select state from meridian.schema_changes where statement like 'create index%'";
        assert_eq!(rows(&mut watcher, listed).await, ["succeeded"]);
    }
}

/// A table `p` with dependents of each kind, dropped with CASCADE.
async fn dropped() -> (World, Session) {
    let world = World::new().await;
    let mut s = world.session().await;
    for sql in [
        "create table p (id serial primary key, name text); insert into p (name) values ('a'), ('b')",
        "create table c (id int primary key default nextval('p_id_seq'), p int constraint up references p on delete cascade)",
        "insert into c values (1, 1)",
        "create table parts (p int references p) partition by list (p); create table part partition of parts default",
        "create table other (id int primary key); create role reader",
        "create view v as select * from p; create view w as select name from v; grant select on w to reader",
        "create view joined as select id from p join other using (id)",
        "create materialized view m as select count(*) from p",
        "create function f() returns bigint language sql return (select count(*) from p)",
        "create policy known on c as restrictive to reader using (exists (select from p where p.id = c.p))",
        "drop table p cascade",
    ] {
        run(&mut s, sql).await;
    }
    (world, s)
}

#[tokio::test]
async fn undrop_brings_back_what_cascade_took() {
    let (_world, mut s) = dropped().await;
    let told = run(&mut s, "undrop table p").await;
    assert!(!told.contains("not restored"), "{told}");
    let all = "select (select count(*) from w), (select * from m), f(), has_table_privilege('reader', 'w', 'select'), \
               (select count(*) from joined), (select permissive from pg_policies)";
    assert_eq!(rows(&mut s, all).await, ["2 | 2 | 2 | t | 0 | RESTRICTIVE"]);
    let keys =
        "select conrelid::regclass::text, convalidated from pg_constraint where contype = 'f' order by 1";
    assert_eq!(rows(&mut s, keys).await, ["c | t", "part | t", "parts | t"]);
    run(&mut s, "insert into c (p) values (2); delete from p where id = 1").await;
    assert_eq!(rows(&mut s, "select p from c").await, ["2"]);
}

/// The client's node dies after the table is back, and after each of the parts.
#[tokio::test]
async fn another_node_ends_an_undrop() {
    for added in 0..4 {
        let (world, mut s) = dropped().await;
        let names = Names { database: "defaultdb", search_path: &["public".to_owned()], user: "root" };
        let services = s.ddl_services();
        let (_, lost) = services.undrop(&["p".to_owned()], None, &names).await.unwrap();
        let job = services.claim_lost_parts(lost.job.unwrap()).await.unwrap().unwrap();
        for part in &lost.parts[..added] {
            run(&mut s, &part.statement).await;
        }
        let txn = world.kv.begin(Default::default());
        Job { lease_end: Timestamp::ZERO, ..job.clone() }.put(&*txn).await.unwrap();
        txn.commit().await.unwrap();
        let ended = settle(&world).await.into_iter().find(|ended| ended.id == job.id).unwrap();
        assert_eq!(ended.state, JobState::Succeeded, "{added}: {:?}", ended.error);
        let parts =
            "select conrelid::regclass::text || ' ' || convalidated from pg_constraint where contype = 'f'
            union all select policyname::text from pg_policies
            union all select adrelid::regclass || ' default' from pg_attrdef order by 1";
        let right = ["c default", "c true", "known", "p default", "part true", "parts true"];
        assert_eq!(rows(&mut world.session().await, parts).await, right, "{added}");
    }
}

#[tokio::test]
async fn undrop_names_what_cannot_come_back() {
    let (_world, mut s) = dropped().await;
    run(&mut s, "insert into c values (9, 9); create table v (); drop table other").await;
    let renamed = run(&mut s, "undrop table p into q").await;
    assert!(renamed.contains("up on public.c is not restored: the table has another name now"), "{renamed}");
    let told = run(&mut s, "undrop table p").await;
    for notice in [
        "view public.v is not restored: its name is taken",
        "view public.w is not restored: it needs view public.v",
        "view public.joined is not restored: relation \"other\" does not exist",
        "up on public.c is restored as NOT VALID: Key (p)=(9) is not present",
    ] {
        assert!(told.contains(notice), "{notice}: {told}");
    }
    assert!(run_block(&mut s, "insert into c values (8, 8)").await.contains("23503"));
}

#[tokio::test]
async fn a_rehearsal_warns_of_what_it_has_not_judged() {
    let world = World::new().await;
    let mut root = world.session().await;
    for sql in [
        "create table t (a int); create sequence s; create procedure p(int) language sql as 'select 1'",
        "prepare q as select a from t where a = $1",
        "execute q(1)",
    ] {
        run(&mut root, sql).await;
    }
    let broken = format!("{BROKEN}()");
    assert_eq!(run(&mut root, &broken).await.lines().skip(1).collect::<Vec<_>>(), ["SELECT 0"]);
    run(&mut root, "insert into t values (1)").await;
    let trigger = "create function f() returns trigger language plpgsql as 'begin return new; end';
        create trigger f before insert on t for each row execute function f()";
    for (change, told) in [
        ("alter table t drop a", "prepare q"),
        ("drop sequence s", "1 sequences or routines are gone"),
        ("drop procedure p", "1 sequences or routines are gone"),
        (trigger, "1 of the statements run triggers"),
    ] {
        let out = run(&mut root, &format!("begin; {change}; {broken}; rollback")).await;
        assert!(out.contains(told), "{change}: {out}");
    }
}

#[tokio::test]
async fn a_table_that_a_block_has_renamed_and_dropped_has_both_names() {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create table t as select 7 as a").await;
    run(&mut root, "alter table t rename to old; create table t (); drop table old").await;
    run(&mut root, "undrop table old").await;
    run(&mut root, "undrop table t into back").await;
    assert_eq!(rows(&mut root, "select * from old, back").await, ["7 | 7"]);
}
