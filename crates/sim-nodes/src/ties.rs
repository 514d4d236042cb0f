//! Checks C-2: a node without a replica scans with tied requests, while a replica lags or its answers stall.

use std::sync::Arc;
use std::time::Duration;

use meridian_types::NodeId;
use meridian_workload::Place;
use tokio::time::Instant;

use crate::moves::column;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{World, stream};

/// Shorter than the silence that breaks a link, which would end a hanging read too.
const SCAN_WITHIN: Duration = Duration::from_millis(1_200);

fn place(world: &World, node: NodeId) -> Arc<dyn Place> {
    Arc::new(NodePlace { node, faces: world.faces.clone() })
}

fn counter(world: &World, node: NodeId, name: &str) -> u64 {
    let member = world.faces.lock()[&node].member.clone();
    let mut all = member.node.counters().list();
    all.extend(member.gateway.counters().map(|(name, count)| (name.to_owned(), count)));
    all.into_iter().find(|(known, _)| known == name).expect("the node has this counter").1
}

/// Scans so many times at `gateway`, once the link in `cut` carries nothing.
fn scan(
    world: &mut World,
    gateway: NodeId,
    times: usize,
    cut: Option<(NodeId, NodeId)>,
) -> Result<(), String> {
    let (place, network) = (place(world, gateway), world.network.clone());
    let scans = world.clients.spawn(async move {
        let client = place.connect().await.expect("the node serves");
        client
            .batch_execute("SET tied_reads = on; SET result_cache = off")
            .await
            .expect("settings are taken");
        cut.into_iter().for_each(|(from, to)| network.cut(from, to));
        for _ in 0..times {
            let began = Instant::now();
            let sum =
                column(&client, "BEGIN READ ONLY; SELECT sum(k) FROM t WHERE k BETWEEN 1 AND 10; COMMIT")
                    .await;
            if began.elapsed() > SCAN_WITHIN {
                return Err(format!("a tied scan hangs for {:?}", began.elapsed()));
            }
            if sum != Some(vec!["55".to_owned()]) {
                return Err(format!("a tied scan gives {sum:?}"));
            }
        }
        Ok(())
    });
    let done = world.until("the scans", scans)?;
    world.network.mend();
    (0..500).for_each(|_| world.step());
    done
}

/// Runs one seed, and returns how many requests have yielded.
///
/// # Errors
/// A scan is wrong or hangs, both twins have yielded, or a replica that lags has sent its twin away.
pub fn ties(seed: u64, planted: Planted) -> Result<u64, Violation> {
    on_a_thread(seed, move || {
        let mut world = World::new(4, &mut stream(seed, 88), planted);
        let nodes = world.node_ids();
        let (replicas, gateway) = (&nodes[..3], nodes[3]);
        for sql in [
            "SET shards_per_table = 1; CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY); SELECT 1",
            "INSERT INTO t SELECT generate_series(1, 10) ON CONFLICT DO NOTHING; SELECT 1",
        ] {
            let asked = world.clients.spawn(ask(place(&world, gateway), sql.to_owned()));
            world.until(sql, asked)?;
        }
        (0..3_000).for_each(|_| world.step());
        scan(&mut world, gateway, 300, None)?;
        if counter(&world, gateway, "ties_unserved") > 0 {
            return Err("C-2: both twins have yielded".to_owned());
        }
        let started = |world: &World, node: &NodeId| counter(world, *node, "ties_started");
        let leader = *replicas.iter().max_by_key(|node| started(&world, node)).expect("there are replicas");
        for follower in replicas.iter().filter(|node| **node != leader) {
            // It hears of no closed timestamp, and no `Started` cancels its requests.
            let before = started(&world, follower);
            scan(&mut world, gateway, 40, Some((leader, *follower)))?;
            if started(&world, follower) > before {
                return Err(format!("node {follower} has claimed a read above its safe time"));
            }
        }
        for _ in 0..3 {
            scan(&mut world, gateway, 1, Some((leader, gateway)))?;
        }
        Ok(replicas.iter().map(|node| counter(&world, *node, "ties_yielded")).sum())
    })
}
