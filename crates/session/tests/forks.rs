//! Backups and subscriptions when the cluster's history forks: in a detached copy, and after a loss of commits.

use meridian_catalog::{INHERITED, Job, JobState, JobWork};
use meridian_exec::Subscriptions;
use meridian_kv_api::{Kv, ReadWriteOptions, Runs};
use meridian_schema::planted::{Bug, PLANTED};
use meridian_types::{NodeId, Timestamp};

use super::backups::{Place, run};
use super::{World, jobs, run_block};
use meridian_session::Session;

/// Makes the cluster a detached copy of itself.
fn branch_off(world: &World) {
    world.kv.change_site(|site| (site.lineage, site.is_offshoot) = (site.lineage + 1, true));
}

/// Goes on in a new run from `earlier`, as data directories that were set back do.
pub(super) fn set_back(world: &World, earlier: &Runs) {
    let now = world.kv.now().unwrap().latest().next();
    world.kv.change_site(|site| site.runs = Some(earlier.vouched(now, now, earlier.last().id + 1)));
}

pub(super) async fn vouch(world: &World) -> Runs {
    world.kv.vouch(Timestamp::ZERO).await.unwrap().unwrap()
}

/// The kinds of followers that have an alert.
pub(super) async fn alerts(world: &World) -> Vec<String> {
    let background = meridian_session::Background::of(world.factory.services());
    background.look().await.unwrap();
    background.forked().into_iter().filter(|(_, count)| *count > 0).map(|(kind, _)| kind).collect()
}

async fn with_table(name: &str) -> (World, Session, Place) {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create table t (k int primary key); insert into t values (1)").await;
    (world, session, Place::new(name))
}

/// Runs the jobs that are due, and returns their number.
async fn run_due(world: &World) -> usize {
    let services = world.factory.services().job_services().unwrap();
    let adopted = services.adopt_jobs(1).await.unwrap();
    let count = adopted.len();
    for job in adopted {
        meridian_background::run_adopted(world.factory.clone(), services.clone(), job).await;
    }
    count
}

async fn job_of(world: &World, work: JobWork) -> Job {
    jobs::all(world).await.into_iter().find(|job| job.work == work).unwrap()
}

#[tokio::test]
async fn a_backup_continues_only_one_that_its_history_has() {
    let (world, mut session, place) = with_table("forks-chain").await;
    let (backup, restore) = (format!("backup table t into {}", place.url()), |name| {
        format!("restore table t from {} into {name}", place.url())
    });
    run(&mut session, &backup).await;
    set_back(&world, &vouch(&world).await);
    let copy = vouch(&world).await;
    assert!(run(&mut session, &backup).await.contains("| incremental |"), "a restart loses nothing");
    assert!(!run(&mut session, &restore("a")).await.contains("several histories"));

    set_back(&world, &copy);
    assert!(run(&mut session, &restore("b")).await.contains("one that this cluster has lost"));
    let out = run(&mut session, &backup).await;
    assert!(out.contains("belongs to another history") && out.contains("| full |"), "{out}");
    assert_eq!(alerts(&world).await, ["backup"]);
    assert!(run(&mut session, &backup).await.contains("| incremental |"));
    assert_eq!(alerts(&world).await, [""; 0]);

    branch_off(&world);
    assert!(run(&mut session, &restore("c")).await.contains("is another cluster's"));
    assert!(run(&mut session, &backup).await.contains("| full |"));
}

#[tokio::test]
async fn keep_deletes_only_chains_that_are_wholly_own() {
    let (world, mut session, place) = with_table("forks-keep").await;
    let backup = format!("backup table t into {}", place.url());
    run(&mut session, &backup).await;
    let copy = vouch(&world).await;
    run(&mut session, &backup).await;
    let mixed = place.files();
    set_back(&world, &copy);
    // A missing file ends the own chain that follows.
    run(&mut session, &backup).await;
    run(&mut session, &backup).await;
    let own = place.files().split_off(mixed.len());
    std::fs::remove_file(&own[1]).unwrap();
    run(&mut session, &format!("create schedule s for {backup} every '1 day' keep '1us'")).await;
    assert_eq!(run_due(&world).await, 1);
    assert!(mixed.iter().all(|file| file.exists()) && !own[0].exists(), "{:?}", place.files());
}

#[tokio::test]
async fn keep_heeds_another_schedule_of_the_same_chains() {
    for (objects, keep, bug, is_kept) in [
        ("t", "keep '1 day'", None, true),
        ("t", "", None, true),
        ("u", "keep '1 day'", None, false),
        ("t", "keep '1 day'", Some(Bug::KeepIgnoresOtherSchedules), false),
    ] {
        PLANTED.set(bug);
        let (world, mut session, place) = with_table("forks-two-schedules").await;
        let (url, backup) = (place.url(), format!("backup table t into {}", place.url()));
        run(&mut session, "create table u (k int primary key)").await;
        run(&mut session, &backup).await;
        let old = place.files();
        let respelt = format!("{}/'", url.trim_end_matches('\''));
        let long =
            format!("create schedule long for backup table {objects} into {respelt} every '1 day' {keep}");
        run(&mut session, &long).await;
        assert_eq!(run_due(&world).await, 1);
        // A missing file ends the chain.
        std::fs::remove_file(&old[0]).unwrap();
        run(&mut session, &format!("create schedule short for {backup} every '1 day' keep '1us'")).await;
        assert_eq!(run_due(&world).await, 1);
        assert_eq!(old[0].with_file_name("manifest").exists(), is_kept, "{long}");
    }
}

/// Cuts the history, as a recovery does that gives shards up.
async fn give_up(world: &World) {
    let (runs, now) = (vouch(world).await, world.kv.now().unwrap().latest().next());
    world.kv.change_site(|site| site.runs = Some(runs.cut(Timestamp::ZERO, now, runs.last().id + 1)));
    while world.kv.now().unwrap().earliest() <= now {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_restore_warns_if_an_older_backup_has_rows_that_were_given_up() {
    let (world, mut session, place) = with_table("forks-loss").await;
    let backup = format!("backup table t into {}", place.url());
    run(&mut session, &backup).await;
    give_up(&world).await;
    for (name, warns) in [("a", false), ("b", true)] {
        let out = run(&mut session, &format!("restore table t from {} into {name}", place.url())).await;
        assert_eq!(out.contains("had given commits up"), warns, "{out}");
        run(&mut session, &backup).await;
    }
}

#[tokio::test]
async fn a_block_does_not_commit_an_index_that_it_built_before_a_loss() {
    let (world, mut session, _place) = with_table("forks-scaffold").await;
    run(&mut session, "begin; create index i on t ((k + 1))").await;
    give_up(&world).await;
    let out = run_block(&mut session, "commit").await;
    assert!(out.contains("may have lost some of its work"), "{out}");
    run(&mut session, "create index i on t ((k + 1))").await;
}

#[tokio::test]
async fn a_detached_copy_runs_no_inherited_schedule_until_it_is_resumed() {
    for is_stamped in [false, true] {
        let (world, mut session, place) = with_table("forks-schedule").await;
        if is_stamped {
            vouch(&world).await;
        }
        run(
            &mut session,
            &format!("create schedule s for backup table t into {} every '1 day'", place.url()),
        )
        .await;
        branch_off(&world);
        let shown = run(&mut session, "show schedules").await;
        assert!(shown.contains("| paused |") && shown.contains(INHERITED), "{shown}");
        assert_eq!((run_due(&world).await, place.files().len()), (0, 0));
        assert_eq!(alerts(&world).await, ["schedule"]);
        run(&mut session, &format!("resume job {}", job_of(&world, JobWork::Schedule).await.id)).await;
        assert_eq!((run_due(&world).await, place.files().len()), (1, 1));
        assert_eq!(alerts(&world).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_detached_copy_leaves_the_files_of_an_inherited_backup_alone() {
    let (world, mut session, place) = with_table("forks-job").await;
    run(&mut session, &format!("backup table t into {}", place.url())).await;
    // The copy was detached while the original was still writing.
    let done = job_of(&world, JobWork::Backup).await;
    let running = Job { state: JobState::Running, finished: None, lease_end: Timestamp::ZERO, ..done };
    let txn = world.kv.begin(ReadWriteOptions::default());
    Job::delete(&*txn, running.id).await.unwrap();
    running.put(&*txn).await.unwrap();
    txn.commit().await.unwrap();
    std::fs::remove_file(place.files()[0].with_file_name("manifest")).unwrap();
    branch_off(&world);
    assert_eq!(run_due(&world).await, 0);
    assert_eq!(jobs::job(&world, running.id).await.state, JobState::Paused);
    assert!(run_block(&mut session, &format!("resume job {}", running.id)).await.contains("ERROR 55000"));
    run(&mut session, &format!("cancel job {}", running.id)).await;
    assert_eq!(run_due(&world).await, 0);
    assert_eq!((jobs::job(&world, running.id).await.state, place.files().len()), (JobState::Cancelled, 1));
}

#[tokio::test]
async fn a_detached_copy_leaves_the_slots_of_inherited_subscriptions_alone() {
    let (world, mut session, _place) = with_table("forks-subscription").await;
    vouch(&world).await;
    for name in ["a", "b"] {
        let create = format!("create subscription {name} connection 'host=127.0.0.1 port=1' publication p");
        run(&mut session, &format!("{create} with (connect = false)")).await;
        run(&mut session, &format!("alter subscription {name} enable")).await;
    }
    let store = Subscriptions::new(world.factory.services().kv.clone());
    let enabled = store.list().await.unwrap().remove(0);
    branch_off(&world);
    assert_eq!(store.claim(&enabled, NodeId::new(1), 1).await.unwrap(), None);
    let shown = run(&mut session, "select enabled, error from meridian.subscriptions").await;
    assert_eq!(shown.matches(&format!("f | the subscription {INHERITED}")).count(), 2, "{shown}");
    run(&mut session, "set role pg_monitor").await;
    let shown = run(&mut session, "select error from meridian.subscriptions").await;
    assert_eq!(shown.matches("only superusers see").count(), 2, "an error may quote a row: {shown}");
    run(&mut session, "reset role").await;
    assert_eq!(alerts(&world).await, ["subscription"]);
    assert!(run(&mut session, "drop subscription b").await.contains("is not dropped"));
    run(&mut session, "alter subscription a enable").await;
    assert!(store.claim(&enabled, NodeId::new(1), 1).await.unwrap().is_some());
    assert_eq!(alerts(&world).await, [""; 0]);
}
