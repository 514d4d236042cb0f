//! A script for each rule that saves a call or places work.

use std::collections::BTreeSet;

use meridian_types::NodeId;

use super::{deal, expect, region, session};
use crate::globe::{Globe, Sql};
use crate::planted::Planted;
use crate::run::Violation;

/// Two tables in two shards, which the second node leads.
fn parent_and_child(cluster: &mut Globe, admin: &Sql) -> Result<(), String> {
    for sql in [
        "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE, n int)",
        "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent)",
        "INSERT INTO parent SELECT id, id, 0 FROM generate_series(1, 1000) id",
        "SELECT meridian.split_at('child', 0)",
    ] {
        cluster.run(admin, sql)?;
    }
    deal(cluster, admin, |_| 2)
}

fn explains(cluster: &mut Globe, session: &Sql, sql: &str, line: &str) -> Result<(), String> {
    let plan = cluster.run(session, &format!("EXPLAIN ANALYZE {sql}"))?.text();
    if plan.lines().any(|shown| shown == line) {
        Ok(())
    } else {
        Err(format!("`{sql}` lacks `{line}`:\n{plan}"))
    }
}

/// A transaction reads rows again that it has locked.
///
/// # Errors
/// It asks again for a lock that it holds, or relies on one that it does not.
pub fn held_locks(seed: u64, planted: Planted) -> Result<(), Violation> {
    region(seed, 3, planted, |cluster, client| {
        parent_and_child(cluster, client)?;
        let other = session(cluster, 2)?;
        cluster.run(client, "BEGIN; INSERT INTO child VALUES (1, 1)")?;
        cluster.run(&other, "UPDATE parent SET n = 7 WHERE id = 1")?;
        expect(
            cluster,
            client,
            "UPDATE parent SET n = n + 1 WHERE id = 1 RETURNING n",
            "8",
            "a missed update",
        )?;
        cluster.run(client, "SELECT FROM parent WHERE id = 2 FOR NO KEY UPDATE; SAVEPOINT s")?;
        explains(cluster, client, "UPDATE parent SET n = 8 WHERE id = 2", "Node Trips: 0")?;
        expect(
            cluster,
            client,
            "ROLLBACK TO s; SELECT n FROM parent WHERE id = 2 FOR SHARE",
            "0",
            "an undone write",
        )?;

        // A deletion commits as soon as the rollback has freed its row.
        let deletion = cluster.send(&other, "DELETE FROM parent WHERE id = 1");
        cluster.pass(50);
        cluster.run(client, "ROLLBACK; BEGIN; INSERT INTO child VALUES (2, 3)")?;
        cluster.receive(deletion)?;
        if cluster.run(client, "INSERT INTO child VALUES (3, 1)").is_ok() {
            return Err("an orphan was accepted".to_owned());
        }

        // A restart of the leader drops the locks behind the transaction's back.
        cluster.run(client, "ROLLBACK; BEGIN; SELECT FROM parent WHERE id = 4 FOR UPDATE")?;
        cluster.crash(NodeId::new(2));
        let third = session(cluster, 3)?;
        cluster.run(&third, "UPDATE parent SET n = n + 1 WHERE id = 4")?;
        let has_committed = cluster.run(client, "UPDATE parent SET n = n + 1 WHERE id = 4; COMMIT").is_ok();
        expect(
            cluster,
            &third,
            "SELECT n FROM parent WHERE id = 4",
            if has_committed { "2" } else { "1" },
            "a lost update",
        )
    })
}

/// A gateway is cut off while its request to prepare two shards is under way, a millisecond later each time.
///
/// # Errors
/// The client's answer contradicts the rows.
pub fn lost_request(seed: u64, planted: Planted) -> Result<(), Violation> {
    region(seed, 4, planted, |cluster, admin| {
        parent_and_child(cluster, admin)?;
        for id in [1, 3, 5] {
            let (client, gateway) = (session(cluster, 4)?, NodeId::new(4));
            cluster.run(&client, "SET transparent_retries = off")?;
            cluster.run(
                &client,
                &format!(
                    "BEGIN; UPDATE parent SET n = 1 WHERE id = {id}; INSERT INTO child VALUES ({id}, {id})"
                ),
            )?;
            let commit = cluster.send(&client, "COMMIT");
            cluster.pass(id);
            for node in (1..=3).map(NodeId::new) {
                cluster.world.network.cut(node, gateway);
                cluster.world.network.cut(gateway, node);
            }
            cluster.pass(8_000);
            cluster.heal();
            let possible: &[&str] = match cluster.receive(commit) {
                Ok(_) => &["1|1"],
                Err(error) if error.starts_with("40003") => &["1|1", "0|0"],
                Err(_) => &["0|0"],
            };
            let rows =
                format!("SELECT n, (SELECT count(*) FROM child WHERE id = {id}) FROM parent WHERE id = {id}");
            let found = cluster.run(admin, &rows)?.text();
            if !possible.contains(&found.as_str()) {
                return Err(format!("a wrong outcome was reported: the rows are {found}"));
            }
        }
        Ok(())
    })
}

/// Statements at a node without replicas.
///
/// # Errors
/// EXPLAIN ANALYZE or the statistics miscount their trips, shards or waits.
pub fn shown_costs(seed: u64) -> Result<(), Violation> {
    region(seed, 4, Planted::default(), |cluster, admin| {
        parent_and_child(cluster, admin)?;
        let client = session(cluster, 4)?;
        cluster.run(&client, "INSERT INTO child VALUES (1, 1); TABLE parent")?;
        cluster.pass(3_000);
        explains(cluster, &client, "UPDATE parent SET n = 1 WHERE id = 1", "Node Trips: 2")?;
        explains(cluster, &client, "INSERT INTO child VALUES (2, 2)", "Commit Shards: 1 written, 1 voting")?;
        explains(cluster, &client, "SELECT n FROM parent WHERE code = 1", "Node Trips: 1")?;
        expect(
            cluster,
            &client,
            "SELECT id, n FROM parent WHERE code IN (0, 1, 2) ORDER BY 1",
            "1|1\n2|0",
            "rows along",
        )?;
        cluster.run(&client, "BEGIN; UPDATE parent SET n = 2 WHERE id = 1")?;
        expect(cluster, &client, "SELECT n FROM parent WHERE code = 1", "2", "an own write")?;
        explains(cluster, &client, "INSERT INTO child VALUES (3, 3)", "Node Trips: 1")?;

        let waits = "SELECT lock_seconds > 0, blocked_seconds::numeric(9, 1) FROM meridian.statements WHERE statement ~* '^UPDATE'";
        expect(cluster, admin, waits, "t|0.0", "the way to a leader")?;
        let blocked = cluster.send(admin, "UPDATE parent SET n = 3 WHERE id = 1");
        cluster.pass(500);
        cluster.run(&client, "COMMIT")?;
        cluster.receive(blocked)?;
        expect(cluster, admin, waits, "t|0.5", "a wait for a transaction")
    })
}

/// Six nodes read a table by an index, first below `shards.requests_max` and then far above it. Once the table is split,
/// followers serve most reads, and the limit counts only those of leaders.
///
/// # Errors
/// The placer spreads the light load, or not the heavy one.
pub fn placed_reads(seed: u64, planted: Planted) -> Result<(), Violation> {
    region(seed, 6, planted, |cluster, admin| {
        cluster.run(
            admin,
            "CREATE TABLE post (id int PRIMARY KEY, author int, title text); CREATE INDEX ON post (author)",
        )?;
        cluster.run(
            admin,
            "INSERT INTO post SELECT id, id % 49, '' FROM generate_series(1, 2000) id; ANALYZE post",
        )?;
        cluster.run(admin, "SET CLUSTER SETTING placement.automatic = on")?;
        cluster.run(admin, "ALTER ROLE root SET enable_seqscan = off")?;
        let clients = (1..=6).map(|node| session(cluster, node)).collect::<Result<Vec<Sql>, String>>()?;
        let mut leaders_after = |limit: u32, seconds: usize| {
            cluster.run(admin, &format!("SET CLUSTER SETTING shards.requests_max = {limit}"))?;
            for (n, client) in (0..100 * seconds).zip(clients.iter().cycle()) {
                let read =
                    cluster.run(client, &format!("SELECT title FROM post WHERE author = {}", n * 73 % 49))?;
                cluster.pass(10_u64.saturating_sub(read.millis));
            }
            Ok::<_, String>(cluster.world.leaders().into_values().skip(1).collect::<BTreeSet<NodeId>>().len())
        };
        if leaders_after(8_000, 25)? > 1 {
            return Err("a light load was spread".to_owned());
        }
        if leaders_after(200, 50)? <= 3 {
            let hot = cluster.run(admin, "TABLE meridian.hot_ranges")?.text();
            return Err(format!("reads have not reached the new nodes:\n{hot}"));
        }
        Ok(())
    })
}

/// Six nodes update a table in overlapping blocks, so that its shards never have a quiet moment.
///
/// # Errors
/// The load does not spread, a block fails, or an update is lost.
pub fn placed_writes(seed: u64) -> Result<(), Violation> {
    region(seed, 6, Planted::default(), |cluster, admin| {
        for sql in [
            "CREATE TABLE counter (id int PRIMARY KEY, n int)",
            "INSERT INTO counter SELECT id, 0 FROM generate_series(0, 2399) id",
            "SET CLUSTER SETTING placement.automatic = on",
            "SET CLUSTER SETTING shards.requests_max = 20",
        ] {
            cluster.run(admin, sql)?;
        }
        let clients = (1..=6).map(|node| session(cluster, node)).collect::<Result<Vec<Sql>, String>>()?;
        for client in &clients {
            cluster.run(client, "BEGIN")?;
        }
        let (end, mut blocks) = (cluster.now() + 40_000, 0_usize);
        while cluster.now() < end {
            // No two open blocks have the same rows.
            let (client, first) = (&clients[blocks % 6], blocks * 73 % 300 * 8);
            cluster.run(client, "COMMIT")?;
            cluster.run(client, "BEGIN")?;
            let ids = Vec::from_iter((first..first + 8).map(|id| id.to_string())).join(", ");
            cluster.run(client, &format!("UPDATE counter SET n = n + 1 WHERE id IN ({ids})"))?;
            cluster.pass(10);
            blocks += 1;
        }
        for client in &clients {
            cluster.run(client, "COMMIT")?;
        }
        expect(cluster, admin, "SELECT sum(n) FROM counter", &(8 * blocks).to_string(), "a lost update")?;
        let leaders: BTreeSet<NodeId> = cluster.world.leaders().into_values().skip(1).collect();
        if leaders.len() > 1 { Ok(()) } else { Err("the writes have not spread".to_owned()) }
    })
}
