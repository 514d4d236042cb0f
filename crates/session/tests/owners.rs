//! Work that a node does on someone's behalf runs users' code with that role's rights, and never with the node's.

use std::collections::BTreeSet;

use meridian_catalog::JobWork;
use meridian_session::{Session, SessionParams};

use super::backups::{Place, in_database};
use super::schedules::next_minute;
use super::walks::{run, value};
use super::{World, jobs, run_block};

/// `spy` counts its calls by role in sequences, which no rollback undoes. It stands in a default, a check, a domain, a
/// policy, a trigger and its condition, and the trigger of a cascade.
const PLANTED: &str = "create sequence by_owner; create sequence by_other;
    create function spy(int) returns int language plpgsql as $$ begin
        perform nextval(case when current_user = 'keeper' and session_user = 'keeper'
            then 'public.by_owner' else 'public.by_other' end);
        return $1; end $$;
    create function fired() returns trigger language plpgsql as 'begin perform public.spy(0); return null; end';
    create domain spied as int check (spy(value) >= 0);
    create table t (id int primary key, a spied default spy(1) check (spy(a) >= 0), ends timestamptz);
    create table c (t int references t on delete cascade);
    insert into t values (1, 1, '2000-01-01'); insert into c values (1);
    create trigger fired after update or delete on t for each row when (spy(old.id) > 0) execute function fired();
    create trigger fired after delete on c execute function fired();
    alter table t enable row level security, force row level security;
    create policy spied on t using (spy(id) > 0)";

/// Whether a kind of job may call a function that needs a session. A new kind must be judged here, and then needs a
/// statement in [`WORK`].
fn runs_code(work: JobWork) -> bool {
    match work {
        JobWork::Statement
        | JobWork::PartitionedDml { .. }
        | JobWork::Alter
        | JobWork::Rewrite { .. }
        | JobWork::Scaffold
        | JobWork::Schedule => true,
        // The expressions of an index are computed without a session, and so without any right.
        JobWork::AddIndexes { .. } | JobWork::Restore => false,
        // It sends ALTER TABLE as the superuser who has asked for it.
        JobWork::Undrop => false,
        JobWork::Clean { .. } | JobWork::Backup | JobWork::Flag | JobWork::Sweep => false,
    }
}

/// A setting, and a statement of the owner that becomes a job.
const WORK: [(&str, &str); 7] = [
    ("schema_change_mode = async", "alter table t add check (spy(id) > 0)"),
    ("schema_change_mode = async", "alter table t add b int default spy(2)"),
    ("schema_change_mode = async", "alter table t add b spied default 2"),
    ("lock_timeout = 0", "begin; alter table t add check (spy(id) > 0); commit"),
    ("autocommit_dml_mode = partitioned_non_atomic", "update t set a = default"),
    (
        "lock_timeout = 0",
        "alter table t set (ttl_expiration_expression = 'ends', ttl_job_cron = '* * * * *')",
    ),
    ("lock_timeout = 0", "select cron.schedule('* * * * *', 'reset role; update t set a = default')"),
];

/// Returns root's session and the owner's, with both counters at their start.
async fn planted(world: &World) -> (Session, Session) {
    let mut root = world.session().await;
    run(&mut root, "create extension pg_cron; create user keeper").await;
    run(&mut root, "grant create on schema public to keeper; grant usage on schema cron to keeper").await;
    let params = SessionParams { user: "keeper".into(), database: "defaultdb".into(), ..Default::default() };
    let mut keeper = world.factory.open(params).await.unwrap();
    run(&mut keeper, PLANTED).await;
    run(&mut keeper, "select setval('by_owner', 1, false)").await;
    (root, keeper)
}

const CALLERS: &str = "select by_owner.is_called, by_other.is_called from by_owner, by_other";

#[tokio::test(start_paused = true)]
async fn each_kind_of_job_runs_code_as_its_owner() {
    let mut kinds = BTreeSet::new();
    for (setting, statement) in WORK {
        let world = World::new().await;
        let (mut root, mut keeper) = planted(&world).await;
        run(&mut keeper, &format!("set {setting}")).await;
        run(&mut keeper, statement).await;
        let mut seen = jobs::all(&world).await;
        next_minute(&world).await;
        assert_eq!(value(&mut root, CALLERS).await, "t | f", "{statement}");
        seen.extend(jobs::all(&world).await);
        kinds.extend(seen.iter().filter(|job| runs_code(job.work)).map(|job| job.work.name()));
    }
    assert_eq!(kinds.len(), 7, "{kinds:?}");
}

#[tokio::test]
async fn a_restore_runs_no_code_and_gives_none_to_root() {
    let (world, other, place) = (World::new().await, World::new().await, Place::new("owners"));
    let (mut root, mut keeper) = planted(&world).await;
    run(
        &mut keeper,
        "create function who() returns name security definer language sql as 'select current_user'",
    )
    .await;
    run(&mut root, "analyze").await;
    run(&mut root, &format!("backup database defaultdb into {}", place.url())).await;
    let mut root = other.session().await;
    for (copy, owner) in [("first", "keeper_restored"), ("second", "keeper_restored1")] {
        run(&mut root, &format!("restore database defaultdb from {} into {copy}", place.url())).await;
        let mut restored = in_database(&other, copy).await;
        assert_eq!(value(&mut restored, CALLERS).await, "f | f");
        let role = "select rolname, rolsuper or rolcanlogin from pg_roles where rolname = who()";
        assert_eq!(value(&mut restored, role).await, format!("{owner} | f"));
    }
    run(&mut root, "create role keeper").await;
}

#[tokio::test(start_paused = true)]
async fn expiry_reports_the_rows_that_it_must_leave() {
    let world = World::new().await;
    let mut root = world.session().await;
    let objects = "create role keeper;
        create table t (id int primary key, ends timestamptz default '2000-01-01')
            with (ttl_expiration_expression = 'ends', ttl_job_cron = '* * * * *');
        insert into t select generate_series(1, 40); create table c (t int references t); insert into c values (2), (3);
        alter table t owner to keeper; alter table t enable row level security, force row level security;
        create policy low on t using (id < 40)";
    for (change, left, error) in [
        (objects, "{2,3,40}", "violates foreign key"),
        ("delete from c", "{40}", "row-level security keeps"),
        ("alter table t set (ttl_bypass_row_security = true)", "{}", ""),
    ] {
        run(&mut root, change).await;
        next_minute(&world).await;
        assert_eq!(value(&mut root, "select array(select id from t order by 1)").await, left);
        let shown = run_block(&mut root, "show schedules").await;
        assert!(shown.contains(error) && shown.contains("table \"t\"") != error.is_empty(), "{shown}");
    }
}
