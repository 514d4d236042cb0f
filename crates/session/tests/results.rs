//! The result cache. A seeded run checks C-1, and must find each planted bug of the session's part.

use std::sync::Arc;

use futures::future::join_all;
use meridian_services::results::planted::Bug;
use meridian_types::SeededRng;

use super::{World, run_block};
use meridian_session::{ServerSettings, Session, SessionFactory};

const SCHEMA: [&str; 6] = [
    "CREATE TABLE t (k int PRIMARY KEY, v int, owner text)",
    "INSERT INTO t SELECT k, k, (ARRAY['ann', 'bob'])[k % 2 + 1] FROM generate_series(1, 12) k",
    "CREATE ROLE ann; CREATE ROLE bob",
    "GRANT ALL ON t TO ann, bob",
    "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON t USING (owner = current_user OR k % 3 = current_setting('app.part')::int)",
];

const QUERIES: [&str; 6] = [
    "SELECT sum(v) FROM t",
    "SELECT k, v FROM t WHERE k IN (2, 9, 14) ORDER BY k",
    "SELECT k FROM t ORDER BY k DESC LIMIT 2",
    "SELECT count(*) FROM t a JOIN t b ON b.k = a.v WHERE a.k < 4",
    "SELECT to_timestamp(max(v)), timestamptz '2020-01-01' FROM t WHERE k < 3",
    "SELECT v FROM t WHERE k = 13",
];

/// A node whose reads take a few turns, so that sessions overlap.
async fn node(bug: Option<Bug>) -> World {
    let plain = World::new().await;
    let mut session = plain.session().await;
    for sql in SCHEMA {
        ok(&mut session, sql).await;
    }
    let (shared, kv) =
        (&plain.factory.services(), Arc::new(meridian_services::results::slow_store::Slow(plain.kv.clone())));
    let settings =
        ServerSettings { defaults: vec![("result_cache".into(), "on".into())], ..ServerSettings::default() };
    let factory = SessionFactory::new(kv, shared.cluster.clone(), shared.catalog.clone(), settings);
    bug.into_iter().for_each(|bug| factory.services().results.planted.set(bug).unwrap());
    World { kv: plain.kv.clone(), factory }
}

async fn ok(session: &mut Session, sql: &str) -> String {
    let out = Box::pin(run_block(session, sql)).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn value(session: &mut Session, sql: &str) -> String {
    ok(session, sql).await.lines().nth(1).unwrap_or_default().to_owned()
}

pub(super) fn count(world: &World, what: &str) -> u64 {
    world
        .factory
        .services()
        .counters()
        .into_iter()
        .find(|(name, _)| *name == format!("result_cache_{what}"))
        .unwrap()
        .1
}

/// Writes and reads at random. Each answer must be that of its timestamp, which must follow the session's own commits.
async fn client(world: &World, seed: u64) -> Result<(), String> {
    let (mut rng, mut session) = (SeededRng::new(seed), world.session().await);
    let session = &mut session;
    for _ in 0..150 {
        let (k, v) = (rng.below(16), rng.below(16));
        let write = match rng.below(12) {
            0 => format!("INSERT INTO t VALUES ({k}, {v}, 'ann') ON CONFLICT (k) DO UPDATE SET v = {v}"),
            1 => format!("DELETE FROM t WHERE k = {k}"),
            _ => String::new(),
        };
        ok(session, "RESET ALL; RESET ROLE").await;
        ok(session, &write).await;
        let mut pick = |usual: &'static str, rare: &'static str| if rng.below(5) == 0 { rare } else { usual };
        let (role, part, zone) = (pick("ann", "bob"), pick("0", "1"), pick("UTC", "Asia/Tokyo"));
        let (staleness, begin) = (pick("strong", "max 1h"), pick("", "BEGIN READ ONLY"));
        ok(session, &format!("SET ROLE {role}; SET app.part = {part}; SET TimeZone = '{zone}'; SET read_staleness = '{staleness}'")).await;
        let query = QUERIES[rng.below(QUERIES.len() as u64) as usize];
        ok(session, begin).await;
        let answer = ok(session, query).await.replace("(T)\n", "");
        ok(session, if begin.is_empty() { "" } else { "COMMIT" }).await;
        let (read, commit) = (session.timestamps().read, session.timestamps().commit);
        let at = read
            .filter(|_| read >= commit)
            .ok_or_else(|| format!("{query} reads at {read:?}, before {commit:?}"))?;
        ok(session, &format!("SET read_staleness = 'read_timestamp {}'", at.as_nanos())).await;
        let computed = ok(session, query).await;
        if computed != answer {
            return Err(format!("{query} gives {answer} instead of {computed}"));
        }
    }
    Ok(())
}

async fn run(seed: u64, bug: Option<Bug>) -> Result<World, String> {
    let world = node(bug).await;
    futures::future::try_join_all((0..6).map(|n| Box::pin(client(&world, 10 * seed + n)))).await?;
    Ok(world)
}

#[tokio::test]
async fn each_answer_is_that_of_its_timestamp() {
    for seed in 1..=3 {
        let world = run(seed, None).await.unwrap();
        assert!(
            count(&world, "hits") > 50 && count(&world, "shared") > 0,
            "{:?}",
            world.factory.services().counters()
        );
    }
}

#[tokio::test]
async fn a_read_only_block_at_read_committed_gets_results_of_each_statements_snapshot() {
    let world = node(None).await;
    let (mut reader, mut writer) = (world.session().await, world.session().await);
    // This node has not read its settings, and would run every level as SERIALIZABLE.
    ok(&mut writer, "SET CLUSTER SETTING isolation.weakest = 'read committed'").await;
    ok(&mut reader, "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY").await;
    for expected in ["78", "79"] {
        let hits = count(&world, "hits");
        for _ in 0..4 {
            assert_eq!(value(&mut reader, QUERIES[0]).await, expected);
        }
        assert!(count(&world, "hits") > hits);
        ok(&mut writer, "UPDATE t SET v = v + 1 WHERE k = 1").await;
    }
    ok(&mut reader, "COMMIT").await;
}

#[tokio::test]
async fn planted_bugs_are_found() {
    'bugs: for bug in [
        Bug::MissingKeyIsNotNoted,
        Bug::WaiterDoesNotLook,
        Bug::KeyLacksRole,
        Bug::SettingIsNotCompared,
        Bug::HitIgnoresReceipt,
    ] {
        for seed in 1..=20 {
            if run(seed, Some(bug)).await.is_err() {
                continue 'bugs;
            }
        }
        panic!("{bug:?} was not found");
    }
}

#[tokio::test]
async fn a_crowd_causes_two_executions_even_while_the_rows_change() {
    let world = node(None).await;
    let mut writer = world.session().await;
    let mut crowd = join_all((0..200).map(|_| world.session())).await;
    for session in &mut crowd {
        ok(session, "SET result_cache = auto").await;
    }
    let mut reads: Vec<_> = crowd.iter_mut().map(|session| Box::pin(value(session, QUERIES[0]))).collect();
    let sums = tokio::task::unconstrained(async {
        // On a busy machine a statement may use up its time slice, and yield before it reads.
        let before = meridian_services::results::slow_store::READS.get();
        while meridian_services::results::slow_store::READS.get() == before {
            assert!(futures::poll!(&mut reads[0]).is_pending());
        }
        ok(&mut writer, "UPDATE t SET v = 101 WHERE k = 1").await;
        for read in &mut reads[1..] {
            assert!(futures::poll!(read).is_pending());
        }
        join_all(reads).await
    })
    .await;
    assert!(sums[0] == "78" && sums[1..].iter().all(|sum| sum == "178"), "{sums:?}");
    assert_eq!(count(&world, "misses"), 2);
}

#[tokio::test]
async fn a_holder_that_is_dropped_lets_another_compute() {
    let world = node(None).await;
    let (mut holder, mut waiter) = (world.session().await, world.session().await);
    let (mut first, mut second) =
        (Box::pin(value(&mut holder, QUERIES[0])), Box::pin(value(&mut waiter, QUERIES[0])));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    drop(first);
    assert_eq!(second.await, "78");
}

#[tokio::test]
async fn other_inputs_are_noticed_whatever_a_function_declares() {
    let world = node(None).await;
    let session = &mut world.session().await;
    ok(session, "CREATE SEQUENCE s").await;
    for (body, reason) in [
        ("RETURN now()", "it reads the clock"),
        ("RETURN (SELECT ('to' || 'day')::date)", "it reads the clock"),
        ("RETURN random()", "it draws random numbers"),
        ("RETURN nextval('s')", "it uses sequences or other state of the session"),
        ("RETURN pg_backend_pid()", "it uses sequences or other state of the session"),
        ("RETURN (SELECT count(*) FROM pg_class)", "it reads a system table"),
        ("RAISE NOTICE 'here'; RETURN 1", "it raises a notice"),
        ("RETURN repeat('x', 600000)", "its result is above 1 MB"),
        ("RETURN (SELECT max(v) FROM t)", "NULL"),
    ] {
        ok(session, &format!("CREATE OR REPLACE FUNCTION f(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$BEGIN {body}; END$$")).await;
        for _ in 0..3 {
            ok(session, "SELECT f(k) FROM t WHERE k < 3").await;
        }
        let shown =
            "SELECT hits, not_cached_because FROM meridian.statements WHERE statement LIKE 'SELECT f(k)%'";
        assert_eq!(
            value(session, shown).await,
            format!("{} | {reason}", if reason == "NULL" { 2 } else { 0 }),
            "{body}"
        );
        let plan = ok(session, "EXPLAIN SELECT f(k) FROM t WHERE k < 3").await;
        assert!(plan.contains(if reason == "NULL" { "Result Cache: kept" } else { reason }), "{plan}");
    }
    let plan = ok(session, "EXPLAIN ANALYZE SELECT f(k) FROM t WHERE k < 3").await;
    assert!(plan.contains("Result Cache: would hit"), "{plan}");
    for (options, is_shown) in [("FORMAT JSON", true), ("COSTS OFF", false)] {
        let plan = ok(session, &format!("EXPLAIN ({options}) SELECT f(k) FROM t WHERE k < 3")).await;
        assert_eq!(plan.contains("Result Cache"), is_shown, "{plan}");
    }
}

#[tokio::test]
async fn the_cache_stays_within_its_share_of_the_nodes_memory() {
    let memory = Arc::new(meridian_exec::NodeMemory::new(100 << 20));
    let settings = ServerSettings { memory: memory.clone(), ..ServerSettings::default() };
    let world = World::with_settings(World::new().await.kv, settings).await;
    let session = &mut world.session().await;
    for sql in [SCHEMA[0], SCHEMA[1], "SET result_cache = on"] {
        ok(session, sql).await;
    }
    for n in 0..100 {
        ok(session, &format!("SELECT {n}, repeat('x', 10000) FROM t")).await;
        ok(session, QUERIES[0]).await;
        assert!(world.factory.services().result_cache_bytes() <= 3 << 20);
    }
    assert!(memory.used() > 2 << 20);
    assert!(count(&world, "hits") >= 95, "a result that is in use stays");
}
