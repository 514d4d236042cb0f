//! A block at READ COMMITTED keeps its locks, and so its sequence values, through planned changes of its shards.

use meridian_types::NodeId;
use rand::Rng;

use super::{Globe, Sql};
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{World, stream};

const HAND_OVER: &str =
    "SELECT meridian.transfer_leader(shard, leader % 3 + 1) FROM meridian.shards WHERE leader > 0";
const BY_ROW: &str = "SELECT FROM log WHERE id = 0 FOR UPDATE";
const BY_TABLE: &str = "LOCK TABLE log IN EXCLUSIVE MODE";

/// Runs the scenarios on three nodes of one region.
///
/// # Errors
/// A block fails, a rival passes its lock, or the lock outlasts it.
pub fn moved_locks(seed: u64) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let globe = &mut Globe { world: World::in_zones(3, &mut stream(seed, 187), Planted::default()) };
        globe.await_nodes()?;
        let mut connect = |node| globe.connect_to(NodeId::new(node), "defaultdb");
        let sessions = [connect(1)?, connect(2)?, connect(3)?];
        globe.run(&sessions[0], "CREATE TABLE log (id bigserial PRIMARY KEY)")?;
        globe.run(&sessions[0], "INSERT INTO log VALUES (0)")?;
        let mut borders = (-100..0).map(|at| format!("SELECT meridian.split_at('log', {at})"));
        // The long pause outlasts a lock that gets no heartbeats.
        for (lock, pause, end) in
            [(BY_ROW, 0, "COMMIT"), (BY_TABLE, 7_000, "COMMIT"), (BY_ROW, 0, "ROLLBACK")]
        {
            let mut split = || borders.next().expect("there are more borders than splits");
            for changes in
                [vec![HAND_OVER.to_owned()], vec![split()], vec![split(), split(), HAND_OVER.to_owned()]]
            {
                outlast(globe, &sessions, &changes, (lock, pause, end))
                    .map_err(|error| format!("{lock}, {changes:?}, {end}: {error}"))?;
            }
        }
        commit_behind_split(globe, &sessions)?;
        commits_by_stale_routes(globe, &sessions)
    })
}

/// Only the commit learns that the block's index entry belongs to a new shard.
fn commit_behind_split(globe: &mut Globe, [operator, holder, _]: &[Sql; 3]) -> Result<(), String> {
    globe.run(operator, "CREATE TABLE note (id int PRIMARY KEY, n int); CREATE INDEX by_n ON note (n)")?;
    globe.run(holder, "INSERT INTO note VALUES (1, 1); SET transparent_retries = off")?;
    globe.run(holder, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE note SET n = 2 WHERE id = 1")?;
    globe.run(operator, "SELECT meridian.split_at('by_n')")?;
    globe.run(holder, "COMMIT").map(drop)
}

/// A block that cannot be replayed writes index entries by a route that was stale when it began.
fn commits_by_stale_routes(globe: &mut Globe, [operator, _, writer]: &[Sql; 3]) -> Result<(), String> {
    globe.run(
        operator,
        "CREATE TABLE tag (id int PRIMARY KEY, n int, pad text); CREATE INDEX tag_n ON tag (n)",
    )?;
    // The first block is staged. The second is small, and its release of an advisory lock forbids a replay.
    for (n, setup, first, rows) in [
        (100, "SET transparent_retries = off", "SELECT", 700),
        (200, "SET transparent_retries = on; SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)", 2),
    ] {
        globe.run(writer, &format!("{setup}; INSERT INTO tag VALUES (-{n}, {n})"))?;
        globe.run(operator, &format!("SELECT meridian.split_at('tag_n', {n})"))?;
        globe.run(writer, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}"))?;
        let values =
            format!("SELECT {n} * 10 + g, {n} - g % 2, repeat('x', 1800) FROM generate_series(1, {rows}) g");
        globe.run(writer, &format!("INSERT INTO tag {values}"))?;
        globe.run(writer, "COMMIT").map_err(|error| format!("{rows} rows by a stale route: {error}"))?;
    }
    Ok(())
}

fn outlast(
    globe: &mut Globe,
    [operator, holder, rival]: &[Sql; 3],
    changes: &[String],
    (lock, pause, end): (&str, u64, &str),
) -> Result<(), String> {
    let append =
        format!("BEGIN ISOLATION LEVEL READ COMMITTED; {lock}; INSERT INTO log DEFAULT VALUES RETURNING id");
    globe.run(holder, &append)?;
    let waiting = globe.send(rival, &format!("{append}; COMMIT"));
    // With a later value given, a retry could not keep its own.
    globe.run(operator, "SELECT nextval('log_id_seq')")?;
    for change in changes {
        // The right half of a split elects its leader.
        globe.pass(200);
        globe.run(operator, change)?;
    }
    globe.pass(pause);
    let has_passed = globe.is_done(&waiting);
    globe.run(holder, end)?;
    globe.pass(2_000);
    match (has_passed, globe.is_done(&waiting)) {
        (true, _) => Err("the rival has passed the lock".to_owned()),
        (_, false) => Err("the lock has outlasted its transaction".to_owned()),
        _ => globe.receive(waiting).map(drop),
    }
}

/// Increments a row under a lock that moves, while a rival waits for it and nodes crash or are cut apart.
///
/// # Errors
/// An increment is lost.
pub fn moved_locks_under_faults(seed: u64, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let rng = &mut stream(seed, 188);
        let globe = &mut Globe { world: World::in_zones(3, rng, planted) };
        globe.await_nodes()?;
        let mut connect = || globe.connect_to(NodeId::new(1), "defaultdb");
        let [operator, holder, rival] = &[connect()?, connect()?, connect()?];
        globe.run(operator, "CREATE TABLE tally (id int PRIMARY KEY, n int)")?;
        globe.run(operator, "INSERT INTO tally SELECT generate_series(1, 6), 0")?;
        for id in 1..=6 {
            let (begin, row) = ("BEGIN ISOLATION LEVEL READ COMMITTED", format!("WHERE id = {id}"));
            globe.run(holder, &format!("{begin}; SELECT n FROM tally {row} FOR UPDATE"))?;
            let waiting = globe.send(rival, &format!("UPDATE tally SET n = n + 1 {row}"));
            // The change is forced after a second, and the fault falls around that moment.
            let split = format!("SELECT meridian.split_at('tally', {id})");
            let change = globe.send(operator, if id % 2 == 1 { &split } else { HAND_OVER });
            globe.pass(rng.random_range(1_000..1_100));
            if id > 1 {
                harm(globe, NodeId::new(rng.random_range(2..=3)), rng.random_bool(0.5));
            }
            globe.pass(if id == 1 { 8_000 } else { rng.random_range(0..8_000) });
            let own = globe.run(holder, &format!("UPDATE tally SET n = 1 {row}; COMMIT")).is_ok();
            globe.run(holder, "ROLLBACK")?;
            let are_both_done = globe.receive(waiting).is_ok() && own;
            globe.receive(change).ok();
            globe.await_nodes()?;
            let found = globe.run(operator, &format!("SELECT n FROM tally {row}"))?.text();
            if are_both_done && found != "2" {
                return Err(format!("a lost update: two increments of row {id} have left {found}"));
            }
        }
        Ok(())
    })
}

fn harm(globe: &mut Globe, victim: NodeId, crashes: bool) {
    if crashes {
        globe.crash(victim);
        return globe.restart(victim);
    }
    for other in (1..=3).map(NodeId::new).filter(|node| *node != victim) {
        globe.world.network.cut(victim, other);
    }
    globe.pass(3_000);
    globe.heal();
}
