//! Checks C-1: clients with the result cache on run each query again at the timestamp of its answer, and compare.
//!
//! One client begins alone, so that each change meets results that are cached. Then there is one at each node, and
//! faults. The clients also write across shards, split and merge them, and hand their leadership over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::faults::Faults;
use crate::moves::column;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{World, stream};

const ALONE_MS: u64 = 8_000;
const FAULTS_MS: u64 = 20_000;

/// Each gives one value. The first counts the answered commits of [`COUNT`], and perhaps some more.
const QUERIES: [&str; 5] = [
    "SELECT sum(v) FROM t WHERE k >= 100",
    "SELECT sum(v) FROM t WHERE k < 0",
    "SELECT coalesce(sum(v * k), 0) FROM t WHERE k BETWEEN 10 AND 39",
    "SELECT count(*) + coalesce(sum(v), 0) FROM t WHERE k IN (3, 21, 47)",
    "SELECT coalesce(sum(a.v + b.v), 0) FROM t a JOIN t b ON b.k = a.k + 40 WHERE a.k BETWEEN 1 AND 8",
];
const COUNT: &str = "UPDATE t SET v = v + 1 WHERE k IN (-1, 100)";

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    counted: AtomicU64,
}

async fn value(client: &Client, sql: &str) -> Option<String> {
    column(client, sql).await?.pop()
}

/// Makes a change, which may fail.
async fn change(client: &Client, rng: &mut SmallRng, shared: &Shared) {
    let (k, node) = (rng.random_range(1..50), rng.random_range(1..=3));
    let upsert = format!("INSERT INTO t VALUES ({k}, 1) ON CONFLICT (k) DO UPDATE SET v = t.v + 1");
    let shard = "(SELECT min(shard) FROM meridian.shards WHERE table_name = 't')";
    let statements = match rng.random_range(0..20) {
        0..5 => vec![COUNT.to_owned()],
        5..9 => vec![upsert],
        9..11 => vec![format!("DELETE FROM t WHERE k = {k}")],
        11..13 => vec![upsert, format!("SELECT meridian.split_at('t', {})", k / 5 * 5)],
        13 => vec![upsert, format!("SELECT meridian.merge_at('t', {})", k / 5 * 5)],
        14 => vec![upsert, format!("SELECT meridian.transfer_leader({shard}, {node})")],
        _ => Vec::new(),
    };
    for sql in statements {
        let is_done = client.batch_execute(&sql).await.is_ok();
        shared.counted.fetch_add(u64::from(is_done && sql == COUNT), Relaxed);
    }
}

/// Runs one query through the cache and past it. Describes a wrong answer.
async fn wrong(client: &Client, query: &str, staleness: &str, shared: &Shared) -> Option<String> {
    client.batch_execute(&format!("SET result_cache = on; SET read_staleness = '{staleness}'")).await.ok()?;
    let counted = shared.counted.load(Relaxed);
    let answer = value(client, query).await?;
    if staleness == "strong" && query == QUERIES[0] && answer.parse::<u64>().ok()? < counted {
        return Some(format!("C-1: a strong read counts {answer} after {counted} commits"));
    }
    let at = value(client, "SHOW read_timestamp").await?;
    client
        .batch_execute(&format!("SET result_cache = off; SET read_staleness = 'read_timestamp {at}'"))
        .await
        .ok()?;
    let computed = value(client, query).await?;
    (computed != answer).then(|| {
        format!("C-1: {query} gives {answer} at {at} ({staleness}), and {computed} without the cache")
    })
}

async fn client(place: Arc<dyn Place>, mut rng: SmallRng, shared: Arc<Shared>) -> Result<(), String> {
    while !shared.stop.load(Relaxed) {
        sleep(Duration::from_millis(rng.random_range(1..60))).await;
        let round = async {
            let client = place.connect().await.ok()?;
            change(&client, &mut rng, &shared).await;
            let staleness = if rng.random_ratio(1, 4) { "max 1s" } else { "strong" };
            for query in QUERIES {
                if let Some(what) = wrong(&client, query, staleness, &shared).await {
                    return Some(what);
                }
            }
            None
        };
        if let Ok(Some(what)) = timeout(Duration::from_secs(10), round).await {
            shared.stop.store(true, Relaxed);
            return Err(what);
        }
    }
    Ok(())
}

/// Runs one seed, and returns the hits of the client that was alone.
///
/// # Errors
/// An answer differs from the one that is computed at its timestamp, or a strong one is stale.
pub fn results(seed: u64, planted: Planted) -> Result<u64, Violation> {
    on_a_thread(seed, move || {
        let mut world = World::new(4, &mut stream(seed, 87), planted);
        let place = |node| Arc::new(NodePlace { node, faces: world.faces.clone() }) as Arc<dyn Place>;
        let mut places: Vec<_> = world.node_ids().into_iter().map(place).collect();
        places.rotate_left(seed as usize % 4);
        let run = |world: &mut World, sql: &str| {
            let asked = world.clients.spawn(ask(places[0].clone(), sql.to_owned()));
            world.until(sql, asked)
        };
        run(&mut world, "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int); SELECT 1")?;
        run(
            &mut world,
            "INSERT INTO t SELECT k, 0 FROM generate_series(-1, 100) k ON CONFLICT DO NOTHING; SELECT 1",
        )?;
        run(&mut world, "SELECT 1 FROM meridian.split_at('t', 60)")?;
        let shared = Arc::new(Shared::default());
        let start = |world: &World, n: usize| {
            world.clients.spawn(client(places[n].clone(), stream(seed, 90 + n as u64), shared.clone()))
        };
        let mut clients = vec![start(&world, 0)];
        (0..ALONE_MS).take_while(|_| !shared.stop.load(Relaxed)).for_each(|_| world.step());
        let hits = run(&mut world, "SELECT sum(hits) FROM meridian.statements")?;
        clients.extend((1..places.len()).map(|n| start(&world, n)));
        let mut faults = Faults::new(stream(seed, 3));
        for _ in (0..FAULTS_MS).take_while(|_| !shared.stop.load(Relaxed)) {
            let now = world.now();
            faults.tick(&mut world, now);
            world.step();
        }
        faults.heal_all(&mut world);
        shared.stop.store(true, Relaxed);
        for client in clients {
            world.until("a client", client)??;
        }
        Ok(hits[0].parse().unwrap_or(0))
    })
}
