//! The rows of one replica change behind its back, in ways that no checksum of a file would show, and a scrub mends them.
//!
//! ```text
//!   a row is changed, lost or made up on one node --> meridian.scrub(), or its timer --> named, rebuilt --> equal again
//! ```
//! A client goes on writing to the shard all the time. In [`scrubs_beside_changes`] the shards change under the scrub.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_keys::{Pretty, user_span, version};
use meridian_storage::{Durability, Engine, Family, MemoryEngine, Reader, WriteBatch};
use meridian_types::{GroupId, Key, NodeId};
use meridian_workload::Place;
use rand::Rng;
use rand::seq::IteratorRandom;

use crate::moves::column;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{World, stream};

/// Rows of a kilobyte: several steps of a scrub.
const ROWS: usize = 600;

/// The first column of the answer, as soon as there is one with a row.
pub(crate) async fn ask(place: Arc<dyn Place>, sql: String) -> Vec<String> {
    loop {
        if let Ok(client) = place.connect().await
            && let Some(rows) = column(&client, &sql).await.filter(|rows| !rows.is_empty())
        {
            return rows;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) fn query(world: &mut World, place: &Arc<dyn Place>, sql: &str) -> Result<Vec<String>, String> {
    let asked = world.clients.spawn(ask(place.clone(), sql.to_owned()));
    world.until(sql, asked)
}

fn fill(world: &mut World, place: &Arc<dyn Place>) -> Result<(), String> {
    query(world, place, "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v text); SELECT 1")?;
    let rows = format!("SELECT k, repeat('x', 1000) FROM generate_series(1, {ROWS}) k");
    query(world, place, &format!("INSERT INTO t {rows}; SELECT 1")).map(drop)
}

/// Scrubs all shards without a retry, so that an error shows.
async fn scrub_once(place: Arc<dyn Place>) -> Result<bool, String> {
    let client = place.connect().await.expect("the node serves");
    let row = client.query_one("SELECT meridian.scrub()", &[]).await;
    row.map(|row| row.get(0)).map_err(|error| format!("the scrub has failed: {error:?}"))
}

/// Adds rows behind the first ones; how many statements failed.
async fn write(place: Arc<dyn Place>, stop: Arc<AtomicBool>) -> usize {
    let client = place.connect().await.expect("the node serves");
    let mut failed = 0;
    for key in (ROWS + 1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        failed +=
            usize::from(client.batch_execute(&format!("INSERT INTO t VALUES ({key}, '')")).await.is_err());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    failed
}

/// The versions of the first rows, raw.
fn versions(engine: &MemoryEngine) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut cursor = engine.cursor(Family::Data, &version::versions_in(&user_span()));
    let mut all = Vec::new();
    let mut more = cursor.first().expect("memory can be read");
    while more && all.len() < ROWS {
        all.push((cursor.key().to_vec(), cursor.value().to_vec()));
        more = cursor.next().expect("memory can be read");
    }
    all
}

fn key_of(raw: &[u8]) -> Key {
    version::split(raw).and_then(|(prefix, _)| version::user_key(prefix)).expect("a key was encoded")
}

/// Changes, removes or makes up a row; returns the key at which the replicas begin to differ.
fn tamper(engine: &MemoryEngine, row: usize, how: u64) -> Key {
    let (raw, mut value) = versions(engine).swap_remove(row);
    let (prefix, at) = version::split(&raw).expect("a version is written whole");
    let key = version::user_key(prefix).expect("a key was encoded");
    let mut batch = WriteBatch::new();
    match how % 3 {
        0 => {
            *value.last_mut().expect("a row has bytes") ^= 1;
            batch.put(Family::Data, raw.clone(), value);
        }
        1 => batch.delete(Family::Data, raw.clone()),
        _ => batch.put(Family::Data, version::encode(key.next().as_bytes(), at), value),
    }
    engine.write(batch, Durability::Synced).expect("memory takes writes");
    key
}

/// Runs one seed. Even ones ask for the scrub, odd ones leave it to the leader's timer.
///
/// # Errors
/// The difference is not found, not named or not mended, or the writer has seen an error.
pub fn scrubs(seed: u64) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 14);
        let mut world = World::new(3, &mut rng, Planted::default());
        let nodes = world.node_ids();
        let victim = nodes[(seed / 2) as usize % nodes.len()];
        let place: Arc<dyn Place> = Arc::new(NodePlace { node: nodes[0], faces: world.faces.clone() });
        let run = |world: &mut World, sql: &str| query(world, &place, sql);
        fill(&mut world, &place)?;
        if run(&mut world, "SELECT meridian.scrub()")? != ["t"] {
            return Err("replicas differ that nobody has touched".to_owned());
        }
        let sound = versions(world.host(victim).data());
        let row = rng.random_range(1..ROWS - 1);
        let key = tamper(world.host(victim).data(), row, seed);

        let stop = Arc::new(AtomicBool::new(false));
        let writer = world.clients.spawn(write(place.clone(), stop.clone()));
        if !seed.is_multiple_of(2) {
            run(&mut world, "SET CLUSTER SETTING scrubs.every = '2s'; SELECT 1")?;
        } else if run(&mut world, "SELECT meridian.scrub()")? != ["f"] {
            return Err(format!("the scrub has not seen that node {victim} differs at {key:?}"));
        }
        let mended = "FROM meridian.scrubs WHERE state = 'equal' AND differed IS NOT NULL";
        let odd = run(&mut world, &format!("SELECT odd_nodes {mended}"))?;
        let start = run(&mut world, &format!("SELECT start_key {mended}"))?;
        // A row that is missing, or too many, shows in the digest of the row before it, which says where the next one is.
        let name = |(raw, _): &(Vec<u8>, Vec<u8>)| Pretty(key_of(raw).as_bytes()).to_string();
        if odd != [format!("{{{victim}}}")] || !sound[row - 1..=row].iter().any(|near| start == [name(near)])
        {
            return Err(format!(
                "node {victim} differs at {key:?}, and the scrub names {odd:?} at {start:?}"
            ));
        }
        stop.store(true, Ordering::Relaxed);
        match world.until("the writer", writer)? {
            0 if versions(world.host(victim).data()) == sound => Ok(()),
            0 => Err(format!("node {victim} is said to be equal, and still differs")),
            failed => Err(format!("{failed} writes have failed during the scrub")),
        }
    })
}

/// The shard of a row that the node holds.
fn group_of(world: &mut World, node: NodeId, row: usize) -> GroupId {
    let key = key_of(&versions(world.host(node).data())[row].0);
    let shards = world.shards().into_values().filter(|shard| shard.span.contains(key.as_bytes()));
    shards.max_by_key(|shard| shard.generation).expect("each key has a shard").group
}

/// Runs one seed in which a shard splits, merges and moves, each during a scrub that has a damaged row to report.
///
/// Even seeds damage an early row, which is mended before the shard changes. Odd seeds damage a late one.
///
/// # Errors
/// A scrub fails, does not report the difference, or leaves it in place.
pub fn scrubs_beside_changes(seed: u64) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 14);
        let mut world = World::new(4, &mut rng, Planted::default());
        let nodes = world.node_ids();
        let place: Arc<dyn Place> = Arc::new(NodePlace { node: nodes[0], faces: world.faces.clone() });
        fill(&mut world, &place)?;
        // At this rate a step takes four seconds, so each change arrives between two steps.
        query(
            &mut world,
            &place,
            "SET CLUSTER SETTING scrubs.bytes_per_second = '64kB'; SELECT 1 FROM pg_sleep(3)",
        )?;
        let (holders, others): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| versions(world.host(*node).data()).len() == ROWS);
        let row = if seed.is_multiple_of(2) { 1 } else { ROWS - 2 };
        for change in ["split_at", "merge_at", "move_replica"] {
            let group = group_of(&mut world, holders[0], row);
            // A move copies the leader's rows. Damage among them would then have a majority.
            let leader = world.leaders().get(&group).copied();
            let mut pick = |but| {
                *holders.iter().filter(|node| Some(**node) != but).choose(&mut rng).expect("three voters")
            };
            let victim = pick(leader.filter(|_| change == "move_replica"));
            let mover = pick(Some(victim));
            let sound = versions(world.host(victim).data());
            tamper(world.host(victim).data(), row, seed);
            let arguments = if change == "move_replica" {
                format!("{group}, {mover}, {}", others[0])
            } else {
                format!("'t', {}", ROWS / 2)
            };

            let scrub = world.clients.spawn(scrub_once(place.clone()));
            query(
                &mut world,
                &place,
                &format!("SELECT 1 FROM pg_sleep({} / 1000.0)", rng.random_range(2_000..6_000)),
            )?;
            if scrub.is_finished() {
                return Err(format!("the scrub has ended before {change}: {:?}", world.until("it", scrub)));
            }
            query(&mut world, &place, &format!("SELECT 1 FROM meridian.{change}({arguments})"))?;
            if world.until("the scrub", scrub)?.map_err(|error| format!("beside {change}, {error}"))? {
                return Err(format!("the scrub beside {change} has not reported node {victim}"));
            }
            if versions(world.host(victim).data()) != sound {
                return Err(format!("node {victim} still differs after the scrub beside {change}"));
            }
        }
        Ok(())
    })
}
