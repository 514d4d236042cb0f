//! Blocks of the data engines go bad, and each row keeps a sound copy (I-10).
//!
//! In [`bad_blocks`] all nodes read one snapshot from their own replica again and again, while clients write between
//! its rows. Odd seeds spoil the same keys on two nodes. Even seeds spoil other keys on each node, and the records of
//! replicas, and crash nodes at any step of the repair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use meridian_keys::{user_span, version};
use meridian_node::{Damage, recorded_holes};
use meridian_rpc::Call;
use meridian_shard::{ReadResult, Response};
use meridian_storage::{Family, Hole, Holes, Reader};
use meridian_types::{Key, KeyValues, NodeId, Span};
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::cold_reads::scan;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::{ask, query};
use crate::world::{PATIENCE_MS, World, stream};

/// Rows of the snapshot. A third of them are deleted in it, and a third have an older version.
const ROWS: u64 = 18;
const WRITERS: u64 = 4;
const EPISODES: usize = 8;

/// The keys that a node can't read, or would have to mark.
fn unsound(world: &mut World, node: NodeId) -> Holes {
    let host = world.host(node);
    let mut holes = recorded_holes(host.log()).expect("memory does not fail");
    host.data().bad_blocks().list().iter().for_each(|hole| holes.insert(hole.clone()));
    holes
}

/// The records of a span, up to the first bad block.
fn records(reader: &dyn Reader, family: Family, span: &Span) -> Vec<(Bytes, Bytes)> {
    let (mut cursor, mut found) = (reader.cursor(family, span), Vec::new());
    let mut moved = cursor.first();
    while moved == Ok(true) {
        found.push((Bytes::copy_from_slice(cursor.key()), Bytes::copy_from_slice(cursor.value())));
        moved = cursor.next();
    }
    found
}

/// A run of neighbouring keys within `span`, as a block may have them.
fn draw_block(reader: &dyn Reader, family: Family, span: &Span, rng: &mut SmallRng) -> Option<Hole> {
    let found = records(reader, family, span);
    let first = (!found.is_empty()).then(|| rng.random_range(0..found.len()))?;
    let last = (first + rng.random_range(0..=found.len() / 3)).min(found.len() - 1);
    let span = Span::new(Key::new(found[first].0.clone()), Some(Key::new(found[last].0.clone()).next()));
    Some(Hole { family, span })
}

/// Some keys of the span lie in other files, and survive.
fn spoil_at(world: &mut World, node: NodeId, hole: &Hole, is_suspect: bool, rng: &mut SmallRng) {
    let data = world.host(node).data();
    let keys = records(data, hole.family, &hole.span).into_iter().map(|(key, _)| key);
    data.spoil(hole.clone(), keys.filter(|_| rng.random_ratio(2, 3)).collect(), is_suspect);
}

/// Spoils a block of `node` within `span`, unless one of its rows is unsound elsewhere.
fn spoil_alone(
    world: &mut World,
    node: NodeId,
    (family, span): (Family, &Span),
    is_suspect: bool,
    rng: &mut SmallRng,
) -> bool {
    let Some(hole) = draw_block(world.host(node).data(), family, span, rng) else { return false };
    let rows = if family == Family::Data {
        let row = |key: &Key| version::user_key_around(key.as_bytes());
        version::versions_in(&Span::new(
            row(&hole.span.start),
            hole.span.end.as_ref().map(|end| row(end).next()),
        ))
    } else {
        Span::ALL
    };
    let is_alone = world
        .node_ids()
        .into_iter()
        .all(|other| other == node || !unsound(world, other).overlaps(family, &rows));
    if is_alone {
        spoil_at(world, node, &hole, is_suspect, rng);
    }
    is_alone
}

/// Spoils a block of versions at any node, where a compaction meets it. Returns `false` if that would have taken a
/// second copy of some row. The cluster mends itself, and no node becomes unfit.
pub(crate) fn spoil(world: &mut World, rng: &mut SmallRng) -> bool {
    let node = *world.node_ids().choose(rng).expect("a cluster has nodes");
    let span = if rng.random() { Span::ALL } else { version::versions_in(&user_span()) };
    spoil_alone(world, node, (Family::Data, &span), true, rng)
}

fn is_repaired(world: &mut World) -> bool {
    let are_loaded = world.faces.lock().values().all(|face| face.member.node.damage() == Damage::default());
    are_loaded && world.node_ids().into_iter().all(|node| unsound(world, node).is_empty())
}

/// Lets time go on, and calls `each_step`, until no node has any damage.
pub(crate) fn await_repairs(
    world: &mut World,
    mut each_step: impl FnMut(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let limit = world.now() + PATIENCE_MS;
    while !is_repaired(world) {
        if world.now() > limit {
            let left: Vec<Holes> = world.node_ids().into_iter().map(|node| unsound(world, node)).collect();
            return Err(format!("bad blocks are not repaired: {left:?}\n{}", world.describe()));
        }
        each_step(world)?;
        world.step();
    }
    Ok(())
}

/// Inserts rows all over the table, and returns their keys.
async fn write(place: Arc<dyn Place>, writer: u64, stop: Arc<AtomicBool>) -> Vec<u64> {
    let mut written = Vec::new();
    for number in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let key = (number * 7 + writer * 5) % ROWS * 1_000_000 + number * WRITERS + writer;
        ask(place.clone(), format!("INSERT INTO t VALUES ({key}, 0) ON CONFLICT DO NOTHING; SELECT 1")).await;
        written.push(key);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    written
}

/// Reads one snapshot at every node that runs, and compares the answers.
struct Watch {
    scan: Box<dyn Fn(&World, NodeId) -> Call>,
    expected: Option<KeyValues>,
    calls: Vec<(NodeId, Call)>,
}

impl Watch {
    fn look(&mut self, world: &mut World) -> Result<(), String> {
        for node in world.node_ids() {
            // A hole lasts only a few milliseconds.
            let is_due = world.now().is_multiple_of(50) || !unsound(world, node).is_empty();
            if is_due && world.host(node).is_up() && self.calls.iter().all(|(asked, _)| *asked != node) {
                self.calls.push((node, (self.scan)(world, node)));
            }
        }
        for (node, mut call) in std::mem::take(&mut self.calls) {
            match (&mut call).now_or_never() {
                None => self.calls.push((node, call)),
                Some(Ok(Response::Read { mut results, .. })) => {
                    let Some(ReadResult::Rows { rows, .. }) = results.pop() else {
                        panic!("a scan has no rows")
                    };
                    if *self.expected.get_or_insert_with(|| rows.clone()) != rows {
                        return Err(format!("I-10: node {node} shows other rows than its snapshot has"));
                    }
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn pass(&mut self, world: &mut World, millis: u64) -> Result<(), String> {
        (0..millis).try_for_each(|_| {
            world.step();
            self.look(world)
        })
    }
}

/// Fills the table, and begins to watch its shard.
fn prepare(world: &mut World, place: &Arc<dyn Place>) -> Result<Watch, String> {
    for sql in [
        "SET shards_per_table = 1; CREATE TABLE IF NOT EXISTS t (k bigint PRIMARY KEY, v int)".to_owned(),
        format!(
            "INSERT INTO t SELECT k * 1000000, 1 FROM generate_series(1, {ROWS}) k ON CONFLICT DO NOTHING"
        ),
        "UPDATE t SET v = 2 WHERE k / 1000000 % 3 = 1; DELETE FROM t WHERE k / 1000000 % 3 = 2".to_owned(),
    ] {
        query(world, place, &format!("{sql}; SELECT 1"))?;
    }
    let first = world.node_ids()[0];
    let face = world.faces.lock()[&first].clone();
    let at = {
        let _entered = face.handle.enter();
        face.member.node.clock().now().latest()
    };
    (0..500).for_each(|_| world.step());
    let versions = records(world.host(first).data(), Family::Data, &version::versions_in(&user_span()));
    let key = version::user_key_around(&versions.first().ok_or("the table has no rows")?.0);
    let shard = world.shards().into_values().find(|shard| shard.span.contains(key.as_bytes()));
    let shard = shard.ok_or("no shard has the table")?;
    let mut watch = Watch {
        scan: Box::new(move |world, node| scan(world, node, &shard, at)),
        expected: None,
        calls: Vec::new(),
    };
    watch.pass(world, 200)?;
    match &watch.expected {
        Some(rows) if rows.len() as u64 == ROWS / 3 * 2 => Ok(watch),
        other => Err(format!("the sound snapshot is {other:?}")),
    }
}

/// Runs one seed, and returns the number of pieces that the processes at its end have repaired.
///
/// # Errors
/// A node shows wrong rows, a hole is not repaired, an acknowledged row is gone, or the replicas differ.
pub fn bad_blocks(seed: u64, planted: Planted) -> Result<u64, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 121);
        let mut world = World::new(3, &mut rng, planted);
        let mut nodes = world.node_ids();
        let place: Arc<dyn Place> = Arc::new(NodePlace { node: nodes[0], faces: world.faces.clone() });
        let mut watch = prepare(&mut world, &place)?;
        let stop = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| world.clients.spawn(write(place.clone(), writer, stop.clone())))
            .collect();
        let rows = version::versions_in(&user_span());
        for episode in 0..EPISODES {
            watch.pass(&mut world, 100)?;
            nodes.shuffle(&mut rng);
            if !seed.is_multiple_of(2) {
                let hole = draw_block(world.host(nodes[0]).data(), Family::Data, &rows, &mut rng)
                    .ok_or("no rows")?;
                nodes[..2].iter().for_each(|node| spoil_at(&mut world, *node, &hole, true, &mut rng));
            } else {
                for node in &nodes {
                    spoil_alone(&mut world, *node, (Family::Data, &rows), rng.random(), &mut rng);
                }
                if episode % 4 == 3 {
                    spoil_alone(&mut world, nodes[0], (Family::State, &Span::ALL), true, &mut rng);
                }
                if episode % 2 == 1 {
                    let within = if rng.random() { 15 } else { 300 };
                    watch.pass(&mut world, rng.random_range(0..within))?;
                    world.host(nodes[0]).crash();
                    let now = world.now();
                    world.host(nodes[0]).start(now);
                }
            }
            await_repairs(&mut world, |world| watch.look(world))?;
        }
        stop.store(true, Ordering::Relaxed);
        let mut written = BTreeSet::new();
        for writer in writers {
            written.extend(world.until("a writer", writer)?.into_iter().map(|key| key.to_string()));
        }
        let found: BTreeSet<String> =
            query(&mut world, &place, "SELECT k FROM t WHERE v = 0")?.into_iter().collect();
        if found != written {
            return Err(format!(
                "I-10: these rows are gone or made up: {:?}",
                found.symmetric_difference(&written)
            ));
        }
        watch.pass(&mut world, 1_000)?;
        let kept: BTreeSet<_> =
            nodes.iter().map(|node| records(world.host(*node).data(), Family::Data, &rows)).collect();
        if kept.len() > 1 {
            return Err("I-10: the replicas differ after their repairs".to_owned());
        }
        Ok(world.faces.lock().values().map(|face| face.member.node.counters().pieces_repaired.get()).sum())
    })
}
