//! Checks I-8 for reads that wait for a disk: all nodes read one snapshot without a pause, while its replicas move.

use std::sync::Arc;

use futures::FutureExt;
use meridian_rpc::{Call, ShardClient};
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response, ShardDescriptor};
use meridian_types::{GroupId, NodeId, Timestamp};
use rand::Rng;

use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{PATIENCE_MS, World, stream};

const ROWS: usize = 10;
const MOVES: usize = 4;

/// A node asks its own replica for all rows. The scan runs backwards, so that no page in memory answers it.
pub(crate) fn scan(world: &World, node: NodeId, shard: &ShardDescriptor, at: Timestamp) -> Call {
    let face = world.faces.lock()[&node].clone();
    let span = shard.span.intersect(&meridian_keys::user_span());
    let ops = vec![ReadOp::Scan { span, reverse: true, limit_rows: 2 * ROWS, limit_bytes: 1 << 20 }];
    let _entered = face.handle.enter();
    face.member.node.call(node, shard.group, Request::Read { mode: ReadMode::At(at), ops })
}

fn rows_in(answer: &Response) -> usize {
    match answer {
        Response::Read { results, .. } => match &results[..] {
            [ReadResult::Rows { rows, .. }] => rows.len(),
            other => panic!("a scan was answered with {other:?}"),
        },
        other => panic!("a scan was answered with {other:?}"),
    }
}

/// Runs one seed, and returns how many reads were refused because their rows had gone.
///
/// # Errors
/// A read has other rows than its snapshot, or a move does not end.
pub fn cold_reads(seed: u64, planted: Planted) -> Result<u64, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 116);
        let mut world = World::new(4, &mut rng, planted);
        let nodes = world.node_ids();
        let place = Arc::new(NodePlace { node: nodes[0], faces: world.faces.clone() });
        for sql in [
            "SET shards_per_table = 1; CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY); SELECT 1".to_owned(),
            format!("INSERT INTO t SELECT generate_series(1, {ROWS}) ON CONFLICT DO NOTHING; SELECT 1"),
        ] {
            let asked = world.clients.spawn(ask(place.clone(), sql.clone()));
            world.until(&sql, asked)?;
        }
        let now = world.faces.lock()[&nodes[0]].clone();
        let at = {
            let _entered = now.handle.enter();
            now.member.node.clock().now().latest()
        };
        (0..1_000).for_each(|_| world.step());
        let has_table = |(group, leader): &(GroupId, NodeId)| {
            let answer = scan(&world, *leader, &world.shards()[group], at).now_or_never();
            matches!(answer, Some(Ok(answer)) if rows_in(&answer) == ROWS)
        };
        let (group, _) = world.leaders().into_iter().find(has_table).ok_or("no shard has the table")?;
        world.miss_caches(&mut rng, 3);
        let mut calls: Vec<(NodeId, Call)> = Vec::new();
        for _ in 0..MOVES {
            let shard = world.shards()[&group].clone();
            let from = shard.replicas[rng.random_range(0..shard.replicas.len())].0;
            let is_spare = |node: &&NodeId| shard.replicas.iter().all(|(member, _)| member != *node);
            let to = nodes.iter().find(is_spare).ok_or("every node has a replica")?;
            let sql = format!(
                "SELECT meridian.move_replica({}, {}, {}); SELECT 1",
                group.get(),
                from.get(),
                to.get()
            );
            let moving = world.clients.spawn(ask(place.clone(), sql));
            let limit = world.now() + PATIENCE_MS;
            let is_there = |world: &World| {
                world.faces.lock()[&from].member.node.descriptors().iter().any(|d| d.group == group)
            };
            // The last reads of the old replica end after it.
            while !moving.is_finished() || is_there(&world) || calls.iter().any(|(node, _)| *node == from) {
                if world.now() > limit {
                    return Err(format!("a move does not end\n{}", world.describe()));
                }
                for node in [from, from, from, *to] {
                    calls.push((node, scan(&world, node, &shard, at)));
                }
                world.step();
                for (node, mut call) in std::mem::take(&mut calls) {
                    match (&mut call).now_or_never() {
                        None => calls.push((node, call)),
                        Some(Ok(answer)) if rows_in(&answer) != ROWS => {
                            return Err(format!(
                                "I-8: node {node} reads {} of {ROWS} rows",
                                rows_in(&answer)
                            ));
                        }
                        Some(_) => {}
                    }
                }
            }
        }
        let faces = world.faces.lock();
        Ok(faces.values().map(|face| face.member.node.counters().reads_outdated.get()).sum())
    })
}
