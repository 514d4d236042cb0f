//! Blocks change tables online, on scaffolds (docs/decisions/0117).

mod numbers;

use meridian_catalog::{Job, JobPhase, JobState, JobWork};
use meridian_kv_api::{Kv, ReadWriteOptions};
use meridian_services::planted::{Bug, PLANTED};
use meridian_types::Timestamp;

use super::jobs::{all, forget_past, keys, settle, table};
use super::{World, run_block};
use meridian_session::Session;

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

/// Blocks that read rows, each with a write that does not fit it and that write's error afterwards.
const BLOCKS: &[(&str, &str, &str)] = &[
    ("create index on t ((100 / a))", "update t set a = 0 where id = 1", "22012"),
    ("alter table t add unique (a)", "insert into t values (50, 1, '1', 1)", "23505"),
    ("create unique index on t (lower(b)) where a > 0", "update t set b = '2' where id = 1", "23505"),
    ("alter table t add unique (a) deferrable initially deferred", "update t set a = 2 where id = 1", "23505"),
    ("alter table t add exclude (a with =)", "insert into t values (50, 1, '1', 1)", "23P01"),
    ("alter table t alter a set not null", "insert into t (id) values (50)", "23502"),
    ("alter table t add check (a > 0)", "update t set a = -1", "23514"),
    ("alter table t add check (10 / a > -1)", "update t set a = 0 where id = 1", "22012"),
    ("alter table t add constraint k check (a > 0) not valid; alter table t validate constraint k", "update t set a = 0", "23514"),
    ("alter table t add foreign key (p) references p", "update t set p = 9 where id = 1", "23503"),
    ("alter table t add foreign key (p) references p", "delete from p where id = 1", "23503"),
    ("alter table t add foreign key (p) references p initially deferred", "update t set p = 9", "23503"),
    ("alter table t add foreign key (p) references p on delete cascade", "delete from p where id = 1", "DELETE 1"),
    ("alter table t add c int default 1 references p", "delete from p where id = 1", "23503"),
    ("create unique index on p (n); alter table t add foreign key (p) references p (n)", "update p set n = 7 where id = 1", "23503"),
    ("alter table t add unique (a), add foreign key (p) references t (a)", "update t set p = 77 where id = 2", "23503"),
    ("alter table t rename a to z; alter table t add a int default 3; alter table t add check (z + a > 3)", "update t set (id) = row(50) where id = 1; insert into t values (51, 0)", "23514"),
    ("alter table t add c text default 'x'; create unique index on t (c, a)", "update t set a = 2 where id = 1", "23505"),
    ("alter table t alter a type bigint; alter table t add check (a * 2000000000 > 0)", "update t set a = 0", "23514"),
    ("alter table t alter b type int using b::int", "insert into t values (50, 50, 'x', 1)", "22P02"),
    ("alter table t add g int generated always as (10 / a) stored", "update t set a = 0 where id = 1", "22012"),
    ("alter table t drop constraint t_pkey, add primary key (a)", "update t set a = 2 where id = 1", "23505"),
    ("alter table t add c int default 5; alter table t rename b to z; alter table t alter z type int using z::int + c;
      alter table t add d int default 2; create unique index on t (a, d); alter table t add check (z > d)", "update t set a = 2 where id = 1", "23505"),
    ("alter table t add r float8 default random(); alter table t alter a set not null; alter table t drop r", "update t set a = null", "23502"),
];

/// Writes that fit every block above.
const WRITES: [&str; 5] = [
    "insert into t values (20, 20, '20', 2), (21, 21, '21', 1)",
    "update t set a = 30, b = '30' where id = 3",
    "delete from t where id = 4",
    "insert into t values (5, 5, '55', 1) on conflict (id) do update set b = excluded.b",
    "delete from p where id = 3",
];

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// Parents `p`, a table `t`, a tool's session, and an application's, which gives up every wait.
async fn world() -> (World, Session, Session) {
    furnished(World::new().await).await
}

async fn furnished(world: World) -> (World, Session, Session) {
    let (mut tool, mut app) = (world.session().await, world.session().await);
    run(&mut tool, "create table p (id int primary key, n int); insert into p values (1, 1), (2, 2), (3, 3)")
        .await;
    run(&mut tool, "create table t (id int primary key, a int, b text, p int)").await;
    run(&mut tool, "insert into t select g, g, g, 1 + g % 2 from generate_series(1, 6) g").await;
    run(&mut app, "set lock_timeout = '20ms'").await;
    (world, tool, app)
}

/// All that the catalogs say of the user's tables.
async fn schema(session: &mut Session) -> String {
    let queries = "select table_name, column_name, data_type, is_nullable from information_schema.columns
                   where table_schema = 'public' order by table_name, ordinal_position;
                   select indexdef from pg_indexes where schemaname = 'public' order by 1;
                   select conname, pg_get_constraintdef(oid) from pg_constraint where conrelid >= 16384 order by 1, 2;
                   select relname, relchecks, relhastriggers from pg_class where oid >= 16384 order by 1";
    run(session, queries).await
}

/// The schema, the rows, and the number of stored keys after all clean-up.
async fn contents(world: &World, session: &mut Session) -> (String, String, usize) {
    settle(world).await;
    forget_past(world);
    run(session, "select meridian.check_table('t'), meridian.check_table('p')").await;
    let rows = run(session, "select * from t order by id; select * from p order by id").await;
    (schema(session).await, rows, keys(world, table(world, "t").await.storage).await)
}

async fn block_job(world: &World) -> Option<Job> {
    all(world).await.into_iter().rfind(|job| job.work == JobWork::Scaffold)
}

async fn has_scaffolds(world: &World) -> bool {
    world.factory.services().catalog.acquire().await.unwrap().snapshot().without_scaffolds().is_some()
}

/// M-3 for one block: `Err` says what another session has seen of it too early.
async fn hides_until_commit(block: &str) -> Result<(), String> {
    let (_world, mut tool, mut app) = world().await;
    let before = schema(&mut app).await;
    run(&mut tool, "begin").await;
    run(&mut tool, block).await;
    let during = schema(&mut app).await;
    if during == before { Ok(()) } else { Err(during) }
}

/// M-4 for one way to end a block: `Err` if a scaffold or its job is left.
async fn ends_with_its_block(ending: &str) -> Result<(), String> {
    let (world, mut tool, mut app) = world().await;
    run(&mut tool, "begin; alter table t add foreign key (p) references p; alter table t add check (a > 0)")
        .await;
    assert!(has_scaffolds(&world).await);
    run_block(&mut tool, ending).await;
    if has_scaffolds(&world).await || !block_job(&world).await.unwrap().state.is_over() {
        return Err(format!("{ending} has left a scaffold"));
    }
    run(&mut app, "update t set a = -1; delete from p").await;
    Ok(())
}

#[tokio::test]
async fn comments_outlast_a_scaffold() {
    let comments = "select description from pg_description where objoid >= 16384 order by 1";
    for (block, ..) in BLOCKS {
        for end in ["commit", "rollback"] {
            let (_world, mut tool, _) = world().await;
            run(
                &mut tool,
                "create function f() returns trigger language plpgsql as 'begin return null; end'",
            )
            .await;
            for table in ["t", "p"] {
                let parts = format!(
                    "create trigger g after insert on {table} execute function f();
                     comment on trigger g on {table} is 'trigger of {table}';
                     create policy y on {table} using (true); comment on policy y on {table} is 'policy of {table}';
                     comment on column {table}.id is 'column of {table}'"
                );
                run(&mut tool, &parts).await;
            }
            let before = run(&mut tool, comments).await;
            assert!(before.contains("trigger of t") && before.contains("policy of p"), "{before}");
            run(&mut tool, "set schema_change_locking = refuse").await;
            run(&mut tool, &format!("begin; {block}")).await;
            run(&mut tool, end).await;
            assert_eq!(run(&mut tool, comments).await, before, "{block}; {end}");
        }
    }
}

#[tokio::test]
async fn writers_go_on_and_are_ordered_before_the_block() {
    for (at, (block, misfit, _)) in BLOCKS.iter().enumerate() {
        for end in ["commit", "rollback"] {
            let (world, mut tool, mut app) = world().await;
            run(&mut tool, "set schema_change_locking = refuse").await;
            run(&mut tool, &format!("begin isolation level {}; {block}", LEVELS[at % 3])).await;
            assert_eq!(block_job(&world).await.unwrap().phase, JobPhase::Ready, "{block}");
            for write in WRITES {
                run(&mut app, write).await;
            }
            let told = run_block(&mut app, misfit).await;
            assert!(told.contains("55P03"), "{block}: {misfit}: {told}");
            run(&mut tool, end).await;

            let (serial, mut alone, _) = self::world().await;
            for statement in WRITES.into_iter().chain(block.split(';').filter(|_| end == "commit")) {
                run(&mut alone, statement).await;
            }
            assert_eq!(
                contents(&world, &mut app).await,
                contents(&serial, &mut alone).await,
                "{block}; {end}"
            );
        }
    }
}

#[tokio::test]
async fn a_row_that_does_not_fit_meets_the_outcome_of_the_block() {
    // The rename gives the last write of one block another meaning.
    for (block, misfit, afterwards) in BLOCKS.iter().filter(|(block, ..)| !block.contains("rename a")) {
        for end in ["commit", "rollback"] {
            let (world, mut tool, _) = world().await;
            let mut app = world.session().await;
            run(&mut tool, &format!("begin; {block}")).await;
            let (told, _) = tokio::join!(run_block(&mut app, misfit), run(&mut tool, end));
            let is_right = if end == "commit" { told.contains(afterwards) } else { !told.contains("ERROR") };
            assert!(is_right, "{block}; {end}: {misfit}: {told}");
        }
    }
}

#[tokio::test]
async fn other_sessions_see_nothing_of_an_open_block() {
    for (block, ..) in BLOCKS {
        assert_eq!(hides_until_commit(block).await, Ok(()), "{block}");
    }
    let (_world, mut tool, mut app) = world().await;
    run(&mut tool, "begin; alter table t add c int default 1; create unique index i on t (a, c)").await;
    run(&mut tool, "alter table t add unique (a) deferrable, add check (a > 0)").await;
    assert!(run_block(&mut app, "select c from t").await.contains("42703"));
    let upsert = "insert into t values (9, 9) on conflict (a) do nothing";
    assert!(run_block(&mut app, upsert).await.contains("42P10"));
    run(&mut app, "insert into t values (1, 9) on conflict do nothing").await;
    run(&mut app, "create table u (like t including all); insert into u values (1, -1), (2, -1)").await;
    for change in ["alter table t add d int", "comment on table t is 'x'", "truncate t", "drop table t"] {
        assert!(run_block(&mut app, change).await.contains("55P03"), "{change}");
    }
    run(&mut app, "begin; create table v (); insert into t values (9, 9); commit").await;
    run(&mut tool, "commit; select meridian.check_table('t')").await;
}

#[tokio::test]
async fn a_block_uses_what_it_has_built() {
    for level in LEVELS {
        let (_world, mut tool, mut app) = world().await;
        run(
            &mut tool,
            &format!("begin isolation level {level}; select 1 from p; create unique index on t (a)"),
        )
        .await;
        run(&mut app, "insert into t values (7, 7)").await;
        run(&mut tool, "set local enable_seqscan = off").await;
        assert!(
            run(&mut tool, "select id from t where a in (2, 7) order by a").await.contains("2\n7\n"),
            "{level}"
        );
        assert!(run_block(&mut tool, "savepoint s; insert into t values (8, 7)").await.contains("23505"));
        run(
            &mut tool,
            "rollback to s; insert into t values (8, 8); commit; select meridian.check_table('t')",
        )
        .await;
    }
}

#[tokio::test]
async fn a_savepoint_undoes_the_scaffolds_after_it() {
    for (block, misfit, _) in BLOCKS {
        let (world, mut tool, mut app) = world().await;
        run(&mut tool, &format!("begin; create index on t (b); savepoint s; {block}; rollback to s")).await;
        run(&mut app, &format!("begin; {misfit}; rollback")).await;
        for write in WRITES {
            run(&mut app, write).await;
        }
        let rest = "alter table t add e text default 'e'; create index on t (e, a)";
        run(&mut tool, &format!("{rest}; commit")).await;

        let (serial, mut alone, _) = self::world().await;
        run(&mut alone, &format!("{}; create index on t (b); {rest}", WRITES.join(";"))).await;
        assert_eq!(contents(&world, &mut app).await, contents(&serial, &mut alone).await, "{block}");
    }
}

#[tokio::test]
async fn a_failed_statement_has_the_names_of_the_block() {
    let (world, mut tool, mut app) = world().await;
    let before = contents(&world, &mut app).await;
    run(&mut tool, "begin; alter table t rename to u; alter table u rename p to q; savepoint s").await;
    for (change, error) in [
        ("create unique index i on u (q)", "could not create unique index \"i\""),
        ("alter table u add constraint k check (q = 1)", "check constraint \"k\" of relation \"u\""),
        ("alter table u add c int not null", "column \"c\" of relation \"u\" contains null values"),
        (
            "alter table u add constraint f foreign key (a) references p",
            "on table \"u\" violates foreign key constraint \"f\"",
        ),
        ("alter table u alter b type uuid using b::uuid", "22P02"),
    ] {
        let told = run_block(&mut tool, change).await;
        assert!(told.contains(error), "{change}: {told}");
        run(&mut app, "begin; insert into t values (9, 9, 'x', 2); rollback").await;
        run(&mut tool, "rollback to s").await;
    }
    run(&mut tool, "alter table u rename to t; alter table t rename q to p; commit").await;
    assert_eq!(contents(&world, &mut app).await, before);
    let job = block_job(&world).await.unwrap();
    assert_eq!((job.state, job.phase), (JobState::Failed, JobPhase::Rewrite));
}

#[tokio::test]
async fn a_retry_reuses_the_scaffolds() {
    let (world, mut tool, mut app) = world().await;
    run(&mut tool, "begin; alter table t add c int default 1; create index on t (c)").await;
    run(
        &mut tool,
        "alter table t add foreign key (p) references p; alter table t alter b type int using b::int",
    )
    .await;
    let built = table(&world, "t").await;
    run(&mut app, WRITES[0]).await;
    assert!(world.kv.wound(tool.attempt_id().unwrap()));
    run(&mut tool, "commit; select meridian.check_table('t')").await;
    let after = table(&world, "t").await;
    assert_eq!((after.storage, after.next_index), (built.successor.unwrap().table.storage, built.next_index));
    assert_eq!(all(&world).await.iter().filter(|job| job.work == JobWork::Scaffold).count(), 1);
    assert!(run(&mut app, "select sum(b), sum(c) from t").await.contains("62 | 8"));
}

#[tokio::test]
async fn no_scaffold_outlives_its_block() {
    for ending in ["rollback", "select 1 / 0", "alter table t add unique (p)", "prepare transaction 'x'"] {
        assert_eq!(ends_with_its_block(ending).await, Ok(()));
    }
    for is_dropped in [false, true] {
        let (world, mut tool, _) = world().await;
        run(&mut tool, "begin; alter table t add check (a > 0)").await;
        if !is_dropped {
            tool.terminate().await;
        }
        drop(tool);
        run(&mut world.session().await, "update t set a = -1").await;
    }
}

/// Lets the lease of a job end, as the death of its node would.
async fn expire(world: &World, job: Job) {
    let txn = world.kv.begin(ReadWriteOptions::default());
    Job { claim: job.claim + 1, lease_end: Timestamp::ZERO, ..job }.put(&*txn).await.unwrap();
    txn.commit().await.unwrap();
}

#[tokio::test]
async fn the_node_that_adopts_the_job_undoes_it() {
    let (world, mut tool, mut app) = world().await;
    let before = contents(&world, &mut app).await;
    run(&mut tool, "begin; alter table t add unique (a); alter table t alter b type int using b::int").await;
    expire(&world, block_job(&world).await.unwrap()).await;
    assert_eq!(contents(&world, &mut app).await, before);
    // The block cannot commit its lost scaffolds. Its retry finds the duplicate that has come in since.
    run(&mut app, "insert into t values (50, 1, '1', 1)").await;
    assert!(run_block(&mut tool, "commit").await.contains("ERROR"));
    assert_eq!(contents(&world, &mut app).await.0, before.0);
}

#[tokio::test]
async fn cancel_job_fails_the_block() {
    let (world, mut tool, _) = world().await;
    let mut app = world.session().await;
    run(&mut tool, "begin; alter table t add check (a > 0)").await;
    let listed =
        run(&mut app, "select table_name, state, phase from meridian.schema_changes where state = 'running'")
            .await;
    assert!(listed.contains("t | running | ready"), "{listed}");
    run(&mut app, &format!("cancel job {}", block_job(&world).await.unwrap().id)).await;
    run(&mut app, "update t set a = -1").await;
    assert!(run_block(&mut tool, "commit").await.contains("57014"));
    assert_eq!(block_job(&world).await.unwrap().phase, JobPhase::Constraints);
}

#[tokio::test]
async fn the_checks_find_planted_bugs() {
    PLANTED.set(Some(Bug::ChangeRunsAlone));
    assert!(hides_until_commit("create index on t (a)").await.is_err());
    PLANTED.set(Some(Bug::ScaffoldsAreKept));
    assert!(ends_with_its_block("rollback").await.is_err());
}

#[tokio::test]
async fn a_change_that_must_lock_says_so_beforehand() {
    let (_world, mut tool, mut app) = world().await;
    run(&mut tool, "insert into t select g, g, g, 1 from generate_series(100, 300) g").await;
    for (earlier, change, reason) in [
        ("insert into t values (9, 9)", "create index on t (a)", "has written table \"t\""),
        (
            "insert into p values (9)",
            "alter table t add foreign key (p) references p",
            "has written table \"p\"",
        ),
        ("lock table t in share mode", "alter table t add check (a > 0)", "has locked or read the table"),
        ("lock t in row share mode", "alter table t add check (a > 0)", "has locked or read the table"),
        (
            "create function f(int) returns int immutable return 1",
            "create index on t (f(a))",
            "has created or changed",
        ),
        (
            "create type e as enum ('x'); alter table t add c e",
            "create index on t (c)",
            "has created or changed",
        ),
        (
            "create table q (id int primary key)",
            "alter table t add foreign key (id) references q not valid",
            "",
        ),
        (
            "alter table t alter b type int using b::int",
            "alter table t alter b type text",
            "has rewritten the table",
        ),
        (
            "alter table t alter b type int using b::int",
            "alter table t add foreign key (p) references p",
            "rewrites a table",
        ),
        ("alter table t add c int", "alter table t add check (to_jsonb(t) ? 'c')", "has created or changed"),
        ("select 1", "alter table t alter b type text using current_user", "cannot compute the new rows"),
        ("create table q (id int primary key)", "alter table t add q int references q", ""),
    ] {
        run(&mut tool, &format!("begin isolation level read committed; {earlier}")).await;
        let plan = run(&mut tool, &format!("explain {change}")).await;
        let locks = !reason.is_empty();
        assert!(plan.contains(reason) && plan.contains("writes wait") == locks, "{change}: {plan}");
        let strict = format!("savepoint s; set local schema_change_locking = refuse; {change}");
        assert_eq!(run_block(&mut tool, &strict).await.contains("55000"), locks, "{change}");
        let told = run(&mut tool, &format!("rollback to s; {change}")).await;
        assert!(told.contains(reason) && told.contains("NOTICE: writers") == locks, "{change}: {told}");
        let write = run_block(&mut app, "update t set b = '7' where id = 1").await;
        assert_eq!(write.contains("55P03"), locks, "{change}: {write}");
        run(&mut tool, "rollback").await;
    }
    run(&mut tool, "set schema_change_locking = refuse").await;
    for locking in [
        "begin; alter table t add c int; update t set c = 1 from p",
        "rollback; alter table t alter b type text using current_user",
    ] {
        let mut told = String::new();
        for statement in locking.split(';') {
            told = run_block(&mut tool, statement).await;
        }
        assert!(told.contains("55000"), "{locking}: {told}");
    }
}

#[tokio::test]
async fn a_key_that_is_dropped_and_added_again_reads_no_row() {
    let (world, mut tool, mut app) = world().await;
    run(
        &mut tool,
        "alter table t add constraint f foreign key (p) references p, add constraint u unique (a)",
    )
    .await;
    let (drop, add) =
        ("alter table t drop constraint f", "alter table t add constraint f foreign key (p) references p");
    run(&mut tool, &format!("begin; {drop}; alter table t drop constraint u")).await;
    run(&mut tool, "alter table p alter id type bigint using id::bigint; alter table t alter p type bigint")
        .await;
    run(&mut app, WRITES[0]).await;
    run(&mut tool, &format!("{add}; alter table t add constraint u unique (a); commit")).await;
    assert!(block_job(&world).await.is_none());
    assert_eq!(contents(&world, &mut app).await.2, 3 * 8, "rows, the key's hidden index, and the unique one");
    assert!(run_block(&mut app, "delete from p where id = 1").await.contains("23503"));
    for write in ["update t set p = 9 where id = 1", "delete from p where id = 1"] {
        let told = run_block(&mut tool, &format!("begin; {drop}; {write}; {add}")).await;
        assert!(told.contains("23503"), "{write}: {told}");
        run(&mut tool, "rollback").await;
    }
}

#[tokio::test]
async fn partitions_get_scaffolds() {
    let (_world, mut tool, mut app) = world().await;
    run(&mut tool, "create table r (id int primary key, a int, b text) partition by range (id)").await;
    run(
        &mut tool,
        "create table r1 partition of r for values from (0) to (10); create table r2 partition of r default",
    )
    .await;
    run(&mut tool, "insert into r values (1, 1, '1'), (11, 2, '2'); set schema_change_locking = refuse")
        .await;
    run(
        &mut tool,
        "begin; alter table r add c int default 4; create index on r (c, a); alter table r add check (a < c)",
    )
    .await;
    run(
        &mut tool,
        "alter table r add foreign key (a) references p; alter table t add foreign key (p) references p",
    )
    .await;
    run(&mut tool, "alter table r alter b type int using b::int").await;
    run(&mut app, "insert into r values (2, 1, '3'), (12, 2, '4'); update r set id = 13 where id = 1").await;
    for misfit in
        ["insert into r values (3, 7)", "insert into r2 values (14, 1, 'x')", "delete from p where id = 2"]
    {
        assert!(run_block(&mut app, misfit).await.contains("55P03"), "{misfit}");
    }
    run(&mut tool, "commit; select meridian.check_table('r')").await;
    assert!(run(&mut app, "select sum(b), sum(c) from r").await.contains("10 | 16"));
}

#[tokio::test]
async fn below_the_gate_a_block_locks() {
    let world = World::before_upgrade().await;
    let (mut tool, mut app) = (world.session().await, world.session().await);
    run(&mut tool, "create table t (id int primary key, a int)").await;
    run(&mut tool, "begin; create index on t (a)").await;
    assert!(
        run_block(&mut app, "set lock_timeout = '1ms'; insert into t values (1, 1)").await.contains("55P03")
    );
    assert!(block_job(&world).await.is_none());
}

#[tokio::test]
async fn a_check_of_a_new_null_column_is_evaluated_once() {
    let (world, mut tool, _) = world().await;
    run(&mut tool, "begin; alter table t add c int; alter table t add d int check (c < d); commit").await;
    assert!(block_job(&world).await.is_none());
    for failing in
        ["e int check (e is not null)", "e int default 0 check (e > 0)", "e int check (coalesce(e, a) > 1)"]
    {
        for block in ["", "begin;"] {
            let told = run_block(&mut tool, &format!("{block} alter table t add {failing}")).await;
            assert!(told.contains("23514"), "{block} {failing}: {told}");
            run(&mut tool, "rollback").await;
        }
    }
}

#[tokio::test]
async fn a_key_that_is_too_long_for_a_scaffold_waits() {
    let (_world, mut tool, mut app) = world().await;
    run(&mut tool, "begin; create index on t (b)").await;
    let write = "insert into t values (9, 9, repeat('x', 20000))";
    assert!(run_block(&mut app, write).await.contains("55P03"));
    run(&mut tool, "rollback").await;
    run(&mut app, write).await;
}

#[tokio::test]
async fn a_backup_has_no_scaffold() {
    let (world, mut tool, mut app) = world().await;
    let place = super::backups::Place::new("scaffolds");
    run(
        &mut tool,
        "begin; alter table t add c int default 1; alter table t add unique (c, a), add check (a > 0)",
    )
    .await;
    run(
        &mut tool,
        "alter table t add foreign key (p) references p; alter table t alter b type int using b::int",
    )
    .await;
    run(&mut app, WRITES[0]).await;
    run(&mut app, &format!("backup database defaultdb into {}", place.url())).await;
    run(&mut app, &format!("restore database defaultdb from {} into copy", place.url())).await;
    let params = meridian_session::SessionParams {
        user: "root".into(),
        database: "copy".into(),
        ..Default::default()
    };
    let mut copy = world.factory.open(params).await.unwrap();
    assert_eq!(schema(&mut copy).await, schema(&mut app).await);
    assert_eq!(run(&mut copy, "table t").await, run(&mut app, "table t").await);
    run(
        &mut copy,
        "set lock_timeout = '20ms'; update t set a = -1, b = 'x', p = 9; alter table t add c text",
    )
    .await;
    assert!(run(&mut copy, "select count(c), meridian.check_table('t') from t").await.contains("0 | t"));
}

#[tokio::test]
async fn a_table_is_attached_online() {
    for key in ["primary key", "not null"] {
        let (_world, mut tool, mut app) = world().await;
        run(&mut tool, "create table r (id int primary key) partition by range (id)").await;
        run(&mut tool, &format!("create table n (id int {key}); insert into n values (1)")).await;
        run(&mut tool, "set schema_change_locking = refuse").await;
        let attach = "begin; alter table r attach partition n for values from";
        assert!(run_block(&mut tool, &format!("{attach} (5) to (9)")).await.contains("23514"), "{key}");
        run(&mut tool, &format!("rollback; {attach} (0) to (9)")).await;
        run(&mut app, "insert into n values (2)").await;
        assert!(run_block(&mut app, "insert into n values (9)").await.contains("55P03"), "{key}");
        run(&mut tool, "commit").await;
        assert!(run(&mut app, "select sum(id), meridian.check_table('r') from r").await.contains("3 | t"));
    }
}

#[tokio::test]
async fn a_domain_gets_a_rule_online() {
    for (rule, misfit, error) in [("set not null", "null", "23502"), ("add check (value > 0)", "-1", "23514")]
    {
        let (_world, mut tool, mut app) = world().await;
        let tables = "create domain d as int; create domain over as d; create table v (id int primary key, x d, y over);
            create table w (id int primary key, x d); insert into v values (1, 1, 1); insert into w values (1, 1)";
        run(&mut tool, tables).await;
        run(&mut tool, "set schema_change_locking = refuse").await;
        run(&mut tool, &format!("begin; alter domain d {rule}")).await;
        run(&mut app, "insert into v values (2, 2, 2); update w set x = 3").await;
        let (of_v, of_w) =
            (format!("update v set y = {misfit} where id = 2"), format!("update w set x = {misfit}"));
        for write in [&of_v, &of_w, "create table more (x d)"] {
            assert!(run_block(&mut app, write).await.contains("55P03"), "{rule}: {write}");
        }
        run(&mut tool, "rollback").await;

        run(&mut app, &of_v).await;
        let told = run_block(&mut tool, &format!("begin; alter domain d {rule}")).await;
        let named = format!("ERROR {error}: column \"y\" of table \"v\" contains");
        assert!(told.contains(&named) && told.contains("(id)=(2)"), "{told}");
        run(
            &mut tool,
            &format!("rollback; delete from v where id = 2; commit; begin; alter domain d {rule}"),
        )
        .await;
        run(&mut tool, "commit").await;
        assert!(run_block(&mut app, &of_w).await.contains(error), "{rule}");
    }
}

#[tokio::test]
async fn a_domain_of_any_base_type_gets_a_rule_online() {
    for (base, rule, fit, misfit) in [
        ("pair", "add check ((value).a > 0)", "(1,)", "(0,1)"),
        ("int[]", "add check (cardinality(value) < 3)", "{1,2}", "{1,2,3}"),
        ("text collate \"C\"", "add check (value < 'a')", "B", "b"),
    ] {
        let (_world, mut tool, mut app) = world().await;
        run(&mut tool, &format!("create type pair as (a int, b int); create domain d as {base}")).await;
        run(&mut tool, &format!("create table v (x d); insert into v values ('{fit}')")).await;
        run(&mut tool, &format!("set schema_change_locking = refuse; begin; alter domain d {rule}")).await;
        run(&mut app, &format!("insert into v values ('{fit}')")).await;
        let write = format!("insert into v values ('{misfit}')");
        assert!(run_block(&mut app, &write).await.contains("55P03"), "{base}");
        run(&mut tool, "rollback").await;
        run(&mut app, &write).await;
        assert!(run_block(&mut tool, &format!("alter domain d {rule}")).await.contains("23514"), "{base}");
    }
}

#[tokio::test]
async fn an_attribute_is_dropped_online() {
    for (end, rows) in [("commit", "(1,3) (4,66) (7,9)"), ("rollback", "(1,a,3) (4,b,66) (7,c,9)")] {
        let (_world, mut tool, mut app) = world().await;
        let tables =
            "create type trio as (a int, b text, c int); create table v (id int primary key, x trio);
            insert into v values (1, '(1,a,3)'), (2, '(4,b,6)'), (4, null)";
        run(&mut tool, tables).await;
        run(&mut tool, "set schema_change_locking = refuse").await;
        run(&mut tool, "begin; alter type trio drop attribute b").await;
        run(&mut app, "insert into v values (3, '(7,c,9)'); update v set x.c = 66 where id = 2").await;
        run(&mut tool, end).await;
        let found =
            run(&mut app, "select string_agg(x::text, ' ' order by id), count(*) - count(x) from v").await;
        assert!(found.contains(&format!("{rows} | 1")), "{end}: {found}");
    }
}

#[tokio::test]
async fn explain_says_whether_a_change_of_a_type_or_a_partition_stops_writers() {
    let (_world, mut tool, _) = world().await;
    let tables = "create domain d as int; create domain listed as int; create type pair as (a int, b int);
        create table v (id int primary key, x d, list listed[], y pair);
        create table r (like t) partition by range (id)";
    run(&mut tool, tables).await;
    for (earlier, change, reason) in [
        ("select 1", "alter domain d set not null", "reads and writes go on"),
        ("insert into v values (1)", "alter domain d set not null", "has written table \"v\""),
        ("select 1", "alter domain listed add check (value > 0)", "is an array"),
        ("select 1", "alter type pair drop attribute a", "reads and writes go on"),
        ("alter type pair add attribute c int", "alter type pair drop attribute a", "has created or changed"),
        ("select 1", "alter table r attach partition t for values from (0) to (9)", "reads and writes go on"),
    ] {
        let plan = run(&mut tool, &format!("begin; {earlier}; explain {change}; rollback")).await;
        assert!(plan.contains(reason), "{change}: {plan}");
    }
    run(&mut tool, "alter domain d set not null").await;
    let history =
        run(&mut tool, "select from meridian.schema_changes where statement ~ '^alter domain'").await;
    assert!(history.ends_with("SELECT 1\n"), "{history}");
}

#[tokio::test]
async fn an_update_that_shifts_the_random_values_of_a_rewrite_keeps_their_indexes_whole() {
    let (_world, mut tool, mut app) = world().await;
    let change = "alter table t alter b type float8 using case when a > 0 then random() end,
        add r float8 default random() unique";
    run(&mut tool, "begin").await;
    run(&mut tool, change).await;
    run(&mut app, "update t set a = 0 where id = 1").await;
    run(&mut tool, "commit").await;
    run(&mut app, "select meridian.check_table('t')").await;
}

#[tokio::test]
async fn a_check_that_prints_nothing_keeps_a_rewrite_online_under_any_format() {
    let (_world, mut tool, _app) = world().await;
    run(&mut tool, "insert into t select g, g, g, 1 from generate_series(100, 300) g").await;
    run(&mut tool, "set intervalstyle = iso_8601").await;
    run(&mut tool, "set schema_change_locking = 'refuse'").await;
    let change = "alter table t alter a type numeric, add check";
    let told = run_block(&mut tool, &format!("{change} (make_interval(id)::text <> '')")).await;
    assert!(told.contains("55000"), "{told}");
    run(&mut tool, &format!("{change} (make_interval(id) > '0' and b <> '')")).await;
}
