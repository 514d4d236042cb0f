//! A job holds all that it relies on (M-6), and knows its session by its mandate.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{JobState, JobWork};
use meridian_session::{ClusterSettings, ServerSettings, Session};
use meridian_types::{ClusterVersion, Gate};

use super::backups::Place;
use super::jobs::{all, settle};
use super::walks::{run, value};
use super::{World, run_block};

const SCHEMA: &str = "
    create role reader; create role bystander;
    create type size as (w int); create type mood as enum ('calm');
    create domain small as int constraint positive check (value > 0);
    create function twice(int) returns int immutable language sql as 'select 2 * $1';
    create function four(int) returns int immutable language sql as 'select twice(twice($1))';
    create function idle() returns trigger language plpgsql as 'begin return new; end';
    create table p (id int primary key, code int constraint by_code unique); insert into p values (1, 1);
    create table other (id int primary key);
    create table t (id int primary key, code int references p (code), a int, b int, s size, m mood);
    create trigger idle after delete on t for each row execute function idle();
    insert into t select g, 1, g, 1 from generate_series(1, 200) g;
    grant select on t to reader";

/// Changes that no job may keep waiting.
const UNRELATED: &[&str] = &[
    "grant update on t to bystander",
    "revoke update on t from bystander",
    "revoke execute on function twice from public",
    "grant execute on function twice to public",
    "comment on type size is 'wide'",
    "alter table t owner to reader",
    "alter type mood add value 'glad'",
    "create index on other (id)",
    "create view of_other as table other",
    "drop role bystander",
];

/// Runs `statement`, and `meanwhile` once its job rests. The second session gives up every wait.
async fn beside(world: &World, statement: &str, meanwhile: impl AsyncFnOnce(&mut Session)) -> String {
    let (mut own, mut other) = (world.session().await, world.session().await);
    run(&mut other, "set cluster setting schema_changes.rest = '10s'").await;
    run(&mut other, "set lock_timeout = '1ms'").await;
    let rival = async {
        let is_working = |job: &meridian_catalog::Job| job.state == JobState::Running;
        while !all(world).await.iter().any(is_working) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        meanwhile(&mut other).await;
        run(&mut other, "set cluster setting schema_changes.rest = '0s'").await;
    };
    tokio::join!(run_block(&mut own, statement), rival).0
}

/// The same for a job that must succeed, while some changes wait for it and others pass.
async fn check_holds(world: &World, statement: &str, waiting: &[&str], passing: &[&str]) {
    let told = beside(world, statement, async |other| {
        for change in waiting {
            let told = run_block(other, change).await;
            assert!(told.contains("ERROR 55P03"), "{change}, beside {statement}: {told}");
        }
        for change in passing {
            run(other, change).await;
        }
    });
    let told = told.await;
    assert!(!told.contains("ERROR"), "{statement}: {told}");
}

async fn furnished(world: World) -> (World, Session) {
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    run(&mut session, "set cluster setting schema_changes.rest = '0s'").await;
    (world, session)
}

#[tokio::test(start_paused = true)]
async fn a_name_is_not_reported_as_taken_while_its_job_may_fail() {
    for change in [
        "alter table t add constraint own check (a > 0)",
        "alter table t add constraint own foreign key (b) references p",
        "alter table t add constraint own unique (a)",
        "alter table t add column own int default 1 check (own > a - 200)",
        "alter table t add column if not exists own int unique",
        "create index own on t (a)",
        "create unique index if not exists own on t (a)",
    ] {
        let (world, mut session) = furnished(World::new().await).await;
        let first = beside(&world, change, async |other| {
            let in_block = format!("begin; insert into other values (1); {change}; commit");
            for (second, expected) in [(change, "ERROR 55P03"), (&in_block, "ERROR 55006")] {
                let told = run_block(other, second).await;
                assert!(told.contains(expected), "{second}: {told}");
            }
            run(other, "rollback").await;
        });
        assert!(!first.await.contains("ERROR"), "{change}");
        let told = run_block(&mut session, change).await;
        assert!(told.contains("already exists"), "{change}: {told}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_waits_for_its_namesake_on_another_table() {
    let (world, mut session) = furnished(World::new().await).await;
    run(&mut session, "create table parted (id int) partition by range (id)").await;
    let waiting = [
        "create index own on other (id)",
        "create index if not exists own on other (id)",
        "create index if not exists own on parted (id)",
    ];
    check_holds(&world, "create index own on t (a)", &waiting, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_relation_waits_for_an_unfinished_index_of_its_name() {
    let (world, mut session) = furnished(World::new().await).await;
    let cases = [
        ("create table own (id int)", "ERROR 42P07"),
        ("create table if not exists own (id int)", "skipping"),
        ("create table own as select 1 as id", "ERROR 42P07"),
        ("create view own as select 1 as id", "ERROR 42P07"),
        ("create or replace view own as select 1 as id", "ERROR 42809"),
        ("create materialized view if not exists own as select 1 as id", "skipping"),
        ("create sequence if not exists own", "skipping"),
    ];
    let waiting = cases.map(|(change, _)| change);
    check_holds(&world, "create index own on t (a)", &waiting, &["create table if not exists p (id int)"])
        .await;
    for (change, expected) in cases {
        let told = run_block(&mut session, change).await;
        assert!(told.contains(expected), "{change}: {told}");
    }
}

#[tokio::test(start_paused = true)]
async fn changes_wait_for_exactly_the_jobs_that_rely_on_their_objects() {
    let cases: [(&str, &[&str], &[&str]); 5] = [
        (
            "alter table t alter a type text, alter b type small",
            &[
                "create view v as select a + 1 from t",
                "alter table other add foreign key (id) references t",
                "create table heir () inherits (t)",
                "create policy own on t using (a > 0)",
                "create trigger some after update on t for each row when (new.a > 0) execute function idle()",
                "alter table p drop constraint by_code cascade",
                "alter type size add attribute h int",
                "drop domain small",
                "alter domain small add check (value < 9)",
            ],
            &[
                "alter domain small drop constraint positive",
                "create or replace function idle() returns trigger language plpgsql as 'begin return old; end'",
            ],
        ),
        (
            "alter table t drop b, add check (a > 0)",
            &["create view v as select b from t", "drop table p cascade"],
            &[],
        ),
        (
            "alter table t add check (four(a) > 0)",
            &["create or replace function twice(int) returns int immutable language sql as 'select 0'"],
            &["create view v as select a from t"],
        ),
        (
            "alter table t add foreign key (b) references p (id)",
            &["alter table p alter id type text", "drop table p cascade"],
            &["alter table p add more int"],
        ),
        (
            "create index on t (a)",
            &["create table heir () inherits (t)", "drop type size cascade"],
            &["create table child (t int references t)", "alter type size add attribute h int"],
        ),
    ];
    // Below version 6 no record has holds, and they follow from the job's descriptors.
    for gate in [Gate::Sql6, Gate::Migrations5] {
        for (statement, waiting, passing) in cases {
            let (world, mut s) = furnished(World::at(gate).await).await;
            check_holds(&world, statement, waiting, &[passing, UNRELATED].concat()).await;
            assert_eq!(
                value(&mut s, "select tableowner from pg_tables where tablename = 't'").await,
                "reader"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cascade_to_a_column_waits_for_a_block_that_rewrites_its_table() {
    let (world, _) = furnished(World::new().await).await;
    let block = "begin; alter table t alter a type text; commit";
    check_holds(&world, block, &["drop type mood cascade"], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_drop_is_refused_only_once_the_job_of_its_dependent_has_ended() {
    for statement in ["create index on t (four(a))", "alter table t add check (four(a) > 0)"] {
        let (world, mut s) = furnished(World::new().await).await;
        check_holds(&world, statement, &["drop function four"], &[]).await;
        assert!(run_block(&mut s, "drop function four").await.contains("ERROR 2BP01"), "{statement}");
    }
    let (_world, mut s) = furnished(World::new().await).await;
    run(&mut s, "alter table t add check (four(a) > 0) not valid").await;
    assert!(run_block(&mut s, "drop function four").await.contains("ERROR 2BP01"));
}

// Activations follow the real clock, and until the job's is in force only the block's commit would be refused.
#[tokio::test]
async fn a_block_that_meets_a_hold_is_refused() {
    let (world, _) = furnished(World::new().await).await;
    beside(&world, "alter table t alter a type text", async |other| {
        let told = run_block(other, "begin; alter type size add attribute h int").await;
        assert!(told.contains("ERROR 55006: type \"size\" is being used by job"), "{told}");
        run(other, "rollback").await;
    })
    .await;
}

const NUMBERED: &str =
    "create table u (id int generated by default as identity, a int, k int not null, n serial);
    insert into u (a, k) select g, g from generate_series(1, 200) g;
    grant usage on sequence u_id_seq to bystander";

#[tokio::test(start_paused = true)]
async fn a_job_holds_the_sequences_that_it_drops() {
    for statement in [
        "alter table u drop n, add check (a > 0)",
        "alter table u drop n, alter a type text",
        "alter table u drop n, alter a type text using twice(a)",
    ] {
        let (world, mut s) = furnished(World::new().await).await;
        run(&mut s, NUMBERED).await;
        let waiting =
            ["create table o (x int default nextval('u_n_seq'))", "alter sequence u_n_seq owned by none"];
        check_holds(&world, statement, &waiting, &["grant usage on sequence u_n_seq to reader"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewrite_undoes_no_change_of_its_sequences() {
    let (world, mut s) = furnished(World::new().await).await;
    run(&mut s, NUMBERED).await;
    let statement =
        "alter table u alter id type bigint, alter a type text, alter k add generated always as identity";
    let passing = ["revoke usage on sequence u_id_seq from bystander", "alter table u owner to reader"];
    check_holds(&world, statement, &["alter sequence u_id_seq rename to ids"], &passing).await;
    assert_eq!(value(&mut s, "select has_sequence_privilege('bystander', 'u_id_seq', 'usage')").await, "f");
    assert_eq!(value(&mut s, "select count(*) from pg_sequences where sequenceowner = 'reader'").await, "3");
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_new_name_was_taken_meanwhile_is_undone() {
    let (world, mut s) = furnished(World::new().await).await;
    run(&mut s, "create unique index by_a on t (a)").await;
    let statement = "alter table t add constraint taken unique using index by_a, add check (a > 0)";
    let told = beside(&world, statement, async |other| {
        run(other, "create table taken ()").await;
    });
    let told = told.await;
    assert!(told.contains("ERROR 42P07"), "{told}");
    run(&mut s, "insert into t values (0, 1, 0, 1); drop index by_a").await;
}

#[tokio::test(start_paused = true)]
async fn a_new_heir_waits_for_an_unfinished_check() {
    for statement in ["alter table t add check (a > 0)", "begin; alter table t add check (a > 0); commit"] {
        let (world, mut s) = furnished(World::new().await).await;
        run(&mut s, "create table heir (like t)").await;
        check_holds(&world, statement, &["alter table heir inherit t"], &[]).await;
        let told = run_block(&mut s, "alter table heir inherit t").await;
        assert!(told.contains("ERROR 42804"), "{told}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scaffold_holds_the_types_and_functions_of_its_rows() {
    let (world, _) = furnished(World::new().await).await;
    let block = "begin; alter table t alter a type text; commit";
    check_holds(
        &world,
        block,
        &["alter type size add attribute h int"],
        &["alter type mood add value 'glad'"],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_job_reads_rows_with_labels_that_are_newer_than_itself() {
    for statement in [
        "create unique index on t (m)",
        "alter table t add check (m is not null or a > 0)",
        "alter table t alter m type text",
        "begin; create index on t (m); commit",
        "begin; alter table t alter a type text; commit",
    ] {
        let (world, mut s) = furnished(World::new().await).await;
        let writes = ["alter type mood add value 'glad'", "update t set m = 'glad' where id = 200"];
        check_holds(&world, statement, &[], &writes).await;
        assert_eq!(value(&mut s, "select id from t where m = 'glad'").await, "200", "{statement}");
        run(&mut s, "select meridian.check_table('t')").await;
    }
}

// On a paused clock, every rest and timeout could pass during one activation, which follows the real clock.
#[tokio::test]
async fn a_change_of_a_partitioned_table_holds_it_and_leaves_nothing_if_it_is_cancelled() {
    let (world, mut s) = furnished(World::new().await).await;
    let setup = "create table whole (id int, code int references p (code)) partition by range (id);
        create table part as select id, code from t";
    run(&mut s, setup).await;
    let attach = "alter table whole attach partition part for values from (0) to (9000)";
    let told = beside(&world, attach, async |other| {
        let id = value(other, "select job_id from meridian.jobs where state = 'running'").await;
        run(other, &format!("cancel job {id}")).await;
    });
    assert!(told.await.contains("ERROR 57014"));
    run(&mut s, "insert into part values (9000, 2); delete from part where id = 9000").await;
    run(&mut s, attach).await;
    let late = "create table late partition of whole for values from (9000) to (9999)";
    let annotations =
        ["grant select on whole, part to reader, bystander", "revoke select on part from reader"];
    check_holds(&world, "create unique index on whole (id)", &[late], &annotations).await;
    let readers = "select string_agg(grantee || ' ' || table_name, ', ' order by grantee, table_name)
        from information_schema.table_privileges where table_name in ('whole', 'part') and grantee <> 'root'";
    assert_eq!(value(&mut s, readers).await, "bystander part, bystander whole, reader whole");
    let built = all(&world).await.into_iter().filter(|job| job.statement.starts_with("create unique"));
    assert_eq!(built.map(|job| job.work).collect::<Vec<_>>(), [JobWork::Scaffold], "no index is built twice");
}

const PARTITIONED: &str = "create table whole (id int) partition by range (id);
    create table part partition of whole default; insert into whole select id from t";
const READERS: &str = "select count(*) from information_schema.table_privileges
    where table_name in ('whole', 'part') and grantee = 'reader'";

#[tokio::test]
async fn grants_in_a_transaction_pass_a_change_of_a_partitioned_table() {
    let (world, mut s) = furnished(World::new().await).await;
    run(&mut s, PARTITIONED).await;
    run(&mut s, "grant delete on whole, part to reader").await;
    let block = "begin; grant select on whole, part to reader; revoke delete on whole, part from reader;
        comment on table part is 'the rest'; commit";
    let altering = "grant update on part to reader; alter table part alter id set default 1";
    check_holds(&world, "create index on whole (id)", &[altering], &[block]).await;
    assert_eq!(value(&mut s, READERS).await, "2");
}

#[tokio::test]
async fn a_grant_that_waits_for_a_statement_passes_once_its_job_has_begun() {
    let (world, mut s) = furnished(World::new().await).await;
    let (mut builder, mut granter) = (world.session().await, world.session().await);
    run(&mut s, PARTITIONED).await;
    run(&mut s, "set cluster setting schema_changes.rest = '10s'").await;
    // The index and the grant queue for this block's claim. In either order, the grant must not outwait the rest.
    run_block(&mut s, "begin; comment on table whole is 'busy'").await;
    let after = |millis| tokio::time::sleep(Duration::from_millis(millis));
    let grant = async {
        after(100).await;
        run(&mut granter, "set lock_timeout = '5s'").await;
        let told = run_block(&mut granter, "grant select on whole to reader").await;
        run(&mut granter, "set cluster setting schema_changes.rest = '0s'").await;
        assert!(!told.contains("ERROR"), "{told}");
    };
    let release = async {
        after(200).await;
        run(&mut s, "rollback").await;
    };
    tokio::join!(run(&mut builder, "create index on whole (id)"), grant, release);
    assert_eq!(value(&mut s, READERS).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_restore_holds_the_objects_and_roles_that_it_borrows() {
    let ((world, mut s), place) = (furnished(World::new().await).await, Place::new("holds"));
    run(&mut s, "create index on t (four(a))").await;
    run(&mut s, &format!("backup table t into {}", place.url())).await;
    run(&mut s, "drop table t").await;
    let waiting = [
        "drop function four",
        "drop function twice",
        "drop role reader",
        "alter role reader rename to writer",
        "alter type size add attribute h int",
        "alter table p drop constraint by_code",
    ];
    let passing = ["drop role bystander", "grant select on p to reader", "alter table p add more int"];
    check_holds(&world, &format!("restore table t from {}", place.url()), &waiting, &passing).await;
    run(&mut s, "drop table t; drop function four; drop role if exists bystander").await;
}

#[tokio::test(start_paused = true)]
async fn a_database_keeps_an_extension_that_it_gets_while_it_is_restored() {
    let (world, place) = (World::new().await, Place::new("late-extension"));
    let mut s = world.session().await;
    run(&mut s, "create table t (id int primary key); insert into t values (1)").await;
    run(&mut s, &format!("backup database defaultdb into {}", place.url())).await;
    run(&mut s, "drop table t").await;
    let restore = format!("restore database defaultdb from {}", place.url());
    check_holds(&world, &restore, &[], &["create extension hstore"]).await;
    assert_eq!(value(&mut s, "select count(*) from pg_extension where extname = 'hstore'").await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_restore_fails_if_its_extension_goes_or_a_type_takes_its_name() {
    for (change, state) in [("drop extension citext", "42704"), ("create type t as enum ('a')", "42710")] {
        let (world, place) = (World::new().await, Place::new(&format!("overtaken-{state}")));
        let mut s = world.session().await;
        run(&mut s, "create extension citext").await;
        run(&mut s, "create table t (name citext); insert into t values ('a')").await;
        run(&mut s, &format!("backup table t into {}", place.url())).await;
        run(&mut s, "drop table t").await;
        let restore = format!("restore table t from {}", place.url());
        let told = beside(&world, &restore, async |other| {
            run(other, change).await;
        });
        let told = told.await;
        assert!(told.contains(&format!("ERROR {state}")), "{change}: {told}");
    }
}

#[tokio::test]
async fn a_restore_refuses_another_function_below_a_constraint() {
    let ((_world, mut s), place) = (furnished(World::new().await).await, Place::new("other-function"));
    run(&mut s, "create unique index by_four on t (four(a))").await;
    run(&mut s, &format!("backup table t into {}", place.url())).await;
    run(&mut s, &format!("restore table t from {} into same", place.url())).await;
    run(&mut s, "drop table t, same").await;
    run(&mut s, "create or replace function twice(int) returns int immutable language sql as 'select 0'")
        .await;
    let told = run_block(&mut s, &format!("restore table t from {}", place.url())).await;
    assert!(told.contains("ERROR 42710: function \"twice\" already exists"), "{told}");
}

/// The states and errors of the statements that were deferred, once all have run.
async fn outcomes(world: &World, text: &str) -> Vec<(JobState, Option<String>)> {
    let jobs = settle(world).await.into_iter();
    let own = jobs.filter(|job| job.statement.contains(text) && !matches!(job.work, JobWork::Clean { .. }));
    own.map(|job| (job.state, job.error.map(|error| error.code))).collect()
}

#[tokio::test]
async fn a_job_follows_its_role_by_id_and_not_to_a_namesake() {
    for (change, outcome) in [
        ("alter role reader rename to writer; create role reader", (JobState::Succeeded, None)),
        (
            "reassign owned by reader to root; drop owned by reader; drop role reader; create role reader superuser",
            (JobState::Failed, Some("42501".to_owned())),
        ),
    ] {
        let (world, mut s) = furnished(World::new().await).await;
        let mut owner = world.session().await;
        run(&mut s, "alter table other owner to reader").await;
        run(&mut owner, "set role reader; set schema_change_mode = 'async'").await;
        run(&mut owner, "alter table other add late int").await;
        for statement in change.split("; ") {
            run(&mut s, statement).await;
        }
        assert_eq!(outcomes(&world, "add late").await, [outcome], "{change}");
    }
}

#[tokio::test]
async fn a_deferred_statement_keeps_its_table_its_settings_and_its_place() {
    // Mandates have settings once the node knows the cluster's version.
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Jobs4.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    let settings = ServerSettings { cluster, ..ServerSettings::default() };
    let (world, mut s) = furnished(World::with_settings(World::new().await.kv, settings).await).await;
    let mut late = world.session().await;
    let failed = |code: &str| [(JobState::Failed, Some(code.to_owned()))];
    run(&mut late, "set schema_change_mode = 'async'; set schema_change_locking = 'refuse'").await;
    run(&mut late, "alter table other add swapped int").await;
    run(&mut s, "alter table other rename to former; create table other (id int)").await;
    assert_eq!(outcomes(&world, "add swapped").await, failed("55000"));

    run(&mut late, "alter table t alter a type text using current_user").await;
    assert_eq!(outcomes(&world, "using current_user").await, failed("55000"));

    run(&mut late, "alter table t alter b set default 1").await;
    run(&mut late, "alter table t alter b set default 2").await;
    run(&mut s, "create schema apart; create table apart.t (b int)").await;
    run(&mut late, "alter table apart.t alter b set default 3").await;
    let services = world.factory.services().job_services().unwrap();
    let adopted = services.adopt_jobs(0).await.unwrap();
    let mut statements: Vec<&str> = adopted.iter().map(|job| job.statement.as_str()).collect();
    statements.retain(|statement| statement.contains("set default"));
    statements.sort_unstable();
    assert_eq!(
        statements,
        ["alter table apart.t alter b set default 3", "alter table t alter b set default 1"]
    );
}
