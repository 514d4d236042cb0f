//! Many nodes in one region: what a transaction costs there, and the rules that keep it cheap (docs/decisions/0174).

mod rules;
mod shared;
mod shop;
mod tenants;

use meridian_shard::ShardDescriptor;
use meridian_types::NodeId;

pub use self::rules::{held_locks, lost_request, placed_reads, placed_writes, shown_costs};
pub use self::shared::{shared_costs, shared_faults, shared_order, shared_parents, shared_replicas};
pub use self::shop::{OrderCost, shop};
pub use self::tenants::{advised_shop, sent_to_tenants};
use crate::globe::{Globe, Sql};
use crate::planted::Planted;
use crate::run::Violation;
use crate::run::on_a_thread;
use crate::world::World;
use crate::world::stream;

/// Runs a script on a new cluster, with a session at its first node. Nothing moves by itself.
fn region<T: Send + 'static>(
    seed: u64,
    nodes: u32,
    planted: Planted,
    script: impl FnOnce(&mut Globe, &Sql) -> Result<T, String> + Send + 'static,
) -> Result<T, Violation> {
    on_a_thread(seed, move || {
        let mut cluster = Globe { world: World::in_zones(nodes, &mut stream(seed, 174), planted) };
        cluster.await_nodes()?;
        let admin = session(&mut cluster, 1)?;
        for setting in ["placement.automatic", "leaders.follow_clients"] {
            cluster.run(&admin, &format!("SET CLUSTER SETTING {setting} = off"))?;
        }
        script(&mut cluster, &admin).map_err(|what| format!("{what}\n{}", cluster.describe()))
    })
}

fn session(cluster: &mut Globe, node: u32) -> Result<Sql, String> {
    let session = cluster.connect_to(NodeId::new(node), "defaultdb")?;
    cluster.run(&session, "SET default_transaction_isolation = 'read committed'; SET result_cache = off")?;
    Ok(session)
}

/// Gives each shard of the tables, by its place in the order of keys, to a leader and that one's set of three nodes.
fn deal(cluster: &mut Globe, admin: &Sql, leader_of: impl Fn(u32) -> u32) -> Result<(), String> {
    cluster.pass(200);
    let mut shards = Vec::from_iter(cluster.world.shards().into_values());
    shards.sort_by(|a, b| a.span.start.cmp(&b.span.start));
    (0..).zip(&shards[1..]).try_for_each(|(at, shard)| place(cluster, admin, shard, leader_of(at)))
}

fn place(cluster: &mut Globe, admin: &Sql, shard: &ShardDescriptor, leader: u32) -> Result<(), String> {
    let group = shard.group.get();
    let set = [1, 2, 3].map(|n| (leader - 1) / 3 * 3 + n);
    let members: Vec<u32> = shard.replicas.iter().map(|(node, _)| node.get()).collect();
    let leaving = members.iter().filter(|node| !set.contains(node));
    for (from, to) in leaving.zip(set.iter().filter(|node| !members.contains(node))) {
        cluster.run(admin, &format!("SELECT meridian.move_replica({group}, {from}, {to})"))?;
    }
    cluster.run(admin, &format!("SELECT meridian.transfer_leader({group}, {leader})"))?;
    Ok(())
}

fn expect(cluster: &mut Globe, session: &Sql, sql: &str, expected: &str, fault: &str) -> Result<(), String> {
    let found = cluster.run(session, sql)?.text();
    if found == expected {
        Ok(())
    } else {
        Err(format!("{fault}: `{sql}` gives {found} instead of {expected}"))
    }
}
