//! Transactions on tables that survive a region, from other regions than their leader's (docs/decisions/0140).

use meridian_shard::ShardDescriptor;
use meridian_types::NodeId;

use super::{AMERICA, EUROPE, Globe, GlobeOptions, REGIONS, Sql, globe};
use crate::planted::Planted;
use crate::run::Violation;

/// More than one round trip between America and Europe, and less than two.
const ONE_TRIP: u64 = 130;

/// Runs the scenarios on nine nodes.
///
/// # Errors
/// A transaction takes a second trip, loses an update, or is answered without a quorum.
pub fn far_transactions(seed: u64, planted: Planted) -> Result<(), Violation> {
    globe(seed, GlobeOptions { planted, ..GlobeOptions::default() }, |globe| {
        let admin = globe.connect(AMERICA, "defaultdb")?;
        let regions = r#"PRIMARY REGION "us-east" REGIONS "europe-west", "asia-northeast""#;
        globe.run(&admin, &format!("CREATE DATABASE bank {regions} SURVIVE REGION FAILURE"))?;
        let america = globe.connect(AMERICA, "bank")?;
        for sql in [
            "CREATE TABLE card (id int PRIMARY KEY, n int); CREATE TABLE ledger (id int PRIMARY KEY, n int)",
            "ALTER TABLE ledger SET PLACEMENT (voters = 5)",
            "INSERT INTO card SELECT generate_series(1, 40), 0; INSERT INTO ledger SELECT * FROM card",
        ] {
            globe.run(&america, sql)?;
        }
        globe.settle()?;
        let europe = globe.connect(EUROPE, "bank")?;
        globe.run(&europe, "UPDATE card SET n = 1 WHERE id = 40; UPDATE ledger SET n = 1 WHERE id = 40")?;
        blocks_take_one_trip(globe, &europe)?;
        wrong_guesses_are_hidden(globe, &america, &europe)?;
        no_answer_precedes_the_quorum(globe)
    })
}

fn blocks_take_one_trip(globe: &mut Globe, europe: &Sql) -> Result<(), String> {
    for (first, tables) in [(1, ["ledger"; 3]), (4, ["ledger", "card", "ledger"])] {
        globe.pass(500);
        let mut times = vec![globe.run(europe, "BEGIN")?.millis];
        for (id, table) in (first..).zip(tables) {
            times.push(globe.run(europe, &format!("UPDATE {table} SET n = n + 1 WHERE id = {id}"))?.millis);
        }
        times.push(globe.run(europe, "COMMIT")?.millis);
        if times.iter().sum::<u64>() > ONE_TRIP {
            return Err(format!("a block on {tables:?} has taken {times:?} ms"));
        }
    }
    expect(globe, europe, "SELECT sum(n) FROM ledger WHERE id < 10", "5")
}

fn expect(globe: &mut Globe, session: &Sql, sql: &str, expected: &str) -> Result<(), String> {
    let found = globe.run(session, sql)?.text();
    if found == expected { Ok(()) } else { Err(format!("{sql} has returned {found} instead of {expected}")) }
}

/// America changes each row just before Europe does, so Europe's replica still has the old value.
fn wrong_guesses_are_hidden(globe: &mut Globe, america: &Sql, europe: &Sql) -> Result<(), String> {
    let add = |id: u32| format!("UPDATE ledger SET n = n + 1 WHERE id = {id}");
    globe.run(america, &add(10))?;
    globe.run(europe, &add(10))?;
    expect(globe, america, "SELECT n FROM ledger WHERE id = 10", "2")
        .map_err(|e| format!("a lost update: {e}"))?;

    globe.run(america, &add(11))?;
    globe.run(europe, "BEGIN")?;
    globe.run(europe, &add(11))?;
    expect(globe, europe, "SELECT n FROM ledger WHERE id = 11", "2")?;
    globe.run(europe, "COMMIT")?;

    // Neither a count of zero nor an error rests on the old value.
    for (id, change) in [(12, "n = 5 WHERE n = 1 AND"), (13, "n = 5 / n WHERE")] {
        globe.run(america, &add(id))?;
        globe.run(europe, "BEGIN")?;
        if globe.run(europe, &format!("UPDATE ledger SET {change} id = {id}"))?.count != 1 {
            return Err(format!("row {id} was judged by its old value"));
        }
        globe.run(europe, "COMMIT")?;
    }
    expect(globe, america, "SELECT sum(n) FROM ledger WHERE id IN (12, 13)", "10")
}

/// The leader reaches only one of the two voters in the client's region, and no other one.
fn no_answer_precedes_the_quorum(globe: &mut Globe) -> Result<(), String> {
    let (leaders, shards) = (globe.world.leaders(), globe.world.shards());
    let voters_of = |shard: &ShardDescriptor| -> Vec<NodeId> {
        shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node).collect()
    };
    let wide = shards.values().filter(|shard| voters_of(shard).len() == 5);
    let shard = wide.max_by_key(|shard| &shard.span.start).ok_or("no shard has five voters")?;
    let (leader, voters) = (leaders[&shard.group], voters_of(shard));
    let within = |region: &str| -> Vec<NodeId> {
        voters.iter().copied().filter(|node| Globe::region_of(*node) == region).collect()
    };
    let others = REGIONS.into_iter().filter(|region| *region != Globe::region_of(leader));
    let pair = others.map(within).find(|pair| pair.len() == 2).ok_or("no region has two voters")?;

    let session = globe.connect_to(pair[0], "bank")?;
    globe.run(&session, "UPDATE ledger SET n = 1 WHERE id = 20")?;
    globe.run(&session, "BEGIN; SELECT n FROM ledger WHERE id = 21 FOR UPDATE")?;
    globe.run(&session, "UPDATE ledger SET n = 1 WHERE id = 21")?;
    for voter in voters.into_iter().filter(|voter| ![leader, pair[0]].contains(voter)) {
        globe.world.network.cut(leader, voter);
    }
    let commit = globe.send(&session, "COMMIT");
    globe.pass(200);
    if globe.is_done(&commit) {
        return Err("a commit was answered without a quorum".to_owned());
    }
    globe.heal();
    globe.receive(commit)?;
    expect(globe, &session, "SELECT n FROM ledger WHERE id = 21", "1")
}
