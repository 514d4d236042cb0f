//! Members change while nodes die, and every shard stays in reach.
//!
//! ```text
//!   some replicas move at random --one node dies, maybe in the middle of a move; or one or all restart-->
//!   each living node writes to each shard --the dead one starts again--> the next round
//! ```
//! One node at a time is down, so each shard has a quorum in every round. A gateway that can't write then has lost the
//! way to a shard that works.

use std::sync::Arc;
use std::time::Duration;

use meridian_types::NodeId;
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{World, stream};

/// First keys of the table's shards, as many as are asked for.
static SHARDS: [u32; 3] = [0, 1_000_000, 2_000_000];

/// A move that takes longer is given up by its author.
const MOVE_WITHIN: Duration = Duration::from_secs(20);

/// Within this time after a death each shard has a leader again, and each gateway has found it.
const REACHED_WITHIN: Duration = Duration::from_secs(40);

/// How to run.
#[derive(Clone, Copy, Debug)]
pub struct Moves {
    /// How many nodes.
    pub nodes: u32,
    /// How often a node dies.
    pub rounds: u32,
    /// Shards of the table, at most three. With one it stays in the shard that all user data begins with.
    pub shards: usize,
    /// What the nodes do wrong.
    pub planted: Planted,
}

impl Default for Moves {
    fn default() -> Self {
        Moves { nodes: 5, rounds: 8, shards: 3, planted: Planted::default() }
    }
}

/// What a run was like.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moved {
    /// Replicas that moved.
    pub moves: u32,
    /// Rows that were written.
    pub rows: u32,
}

/// Runs one seed.
///
/// # Errors
/// A living node has lost the way to a shard, or a row is lost.
pub fn moves(seed: u64, options: Moves) -> Result<Moved, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 11);
        let world = World::new(options.nodes, &mut rng, options.planted);
        let shards = &SHARDS[..options.shards];
        let mut run = Run { world, rng, shards, done: Moved::default(), next: 0 };
        run.go(options.rounds).map_err(|what| format!("{what}\n{}", run.world.describe()))
    })
}

struct Run {
    world: World,
    rng: SmallRng,
    shards: &'static [u32],
    done: Moved,
    next: u32,
}

/// The first column of all rows.
pub(crate) async fn column(client: &Client, sql: &str) -> Option<Vec<String>> {
    let messages = client.simple_query(sql).await.ok()?;
    let cell = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    Some(messages.into_iter().filter_map(cell).collect())
}

/// Moves a replica of a random shard to a node that has none; whether it was answered.
async fn move_one(place: Arc<dyn Place>, nodes: Vec<NodeId>, shard: usize, choice: usize) -> bool {
    let work = async {
        let client = place.connect().await.ok()?;
        let groups = column(&client, "SELECT shard FROM meridian.shards ORDER BY 1").await?;
        let group = groups.get(shard % groups.len().max(1))?;
        let members = format!("SELECT node_id FROM meridian.replicas WHERE shard = {group}");
        let members = column(&client, &members).await?;
        let free: Vec<String> =
            nodes.iter().map(|node| node.get().to_string()).filter(|node| !members.contains(node)).collect();
        let from = members.get(choice % members.len().max(1))?;
        let to = free.get(choice / 7 % free.len().max(1))?;
        client.batch_execute(&format!("SELECT meridian.move_replica({group}, {from}, {to})")).await.ok()
    };
    matches!(tokio::time::timeout(MOVE_WITHIN, work).await, Ok(Some(())))
}

/// Writes a row to each shard through one node, as often as it takes.
async fn write_everywhere(place: Arc<dyn Place>, shards: &[u32], number: u32) -> Result<(), String> {
    for first in shards {
        let key = first + number;
        let mut last = String::from("nothing was answered");
        let write = async {
            loop {
                match place.connect().await {
                    // It may be there from an attempt whose answer was lost.
                    Ok(client) => {
                        match client.batch_execute(&format!("INSERT INTO t VALUES ({key})")).await {
                            Ok(()) => return,
                            Err(error) if error.code().is_some_and(|code| code.code() == "23505") => return,
                            Err(error) => {
                                last = error.as_db_error().map_or(error.to_string(), ToString::to_string)
                            }
                        }
                    }
                    Err(error) => last = error.to_string(),
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        if tokio::time::timeout(REACHED_WITHIN, write).await.is_err() {
            return Err(format!("{place:?} does not reach the shard of {key}: {last}"));
        }
    }
    Ok(())
}

pub(crate) async fn set_up(place: Arc<dyn Place>, shards: &[u32]) {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let Ok(client) = place.connect().await else { continue };
        let mut statements = vec![
            "SET shards_per_table = 1".to_owned(),
            "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY)".to_owned(),
        ];
        statements.extend(shards[1..].iter().map(|first| format!("SELECT meridian.split_at('t', {first})")));
        let mut all = true;
        for statement in &statements {
            all &= client.batch_execute(statement).await.is_ok();
        }
        if all {
            return;
        }
    }
}

impl Run {
    fn place(&self, node: NodeId) -> Arc<dyn Place> {
        Arc::new(NodePlace { node, faces: self.world.faces.clone() })
    }

    fn any(&mut self, nodes: &[NodeId]) -> NodeId {
        nodes[self.rng.random_range(0..nodes.len())]
    }

    fn go(&mut self, rounds: u32) -> Result<Moved, String> {
        let nodes = self.world.node_ids();
        let setup = self.world.clients.spawn(set_up(self.place(nodes[0]), self.shards));
        self.world.until("to set up", setup)?;
        for _ in 0..rounds {
            for _ in 0..self.rng.random_range(1..5) {
                self.move_one(&nodes)?;
            }
            let dead = self.disturb(&nodes)?;
            self.write_from(nodes.iter().copied().filter(|node| Some(*node) != dead))?;
            if let Some(dead) = dead {
                let now = self.world.now();
                self.world.host(dead).start(now);
                self.write_from([dead])?;
            }
        }
        let place = self.place(nodes[0]);
        let count = self.world.clients.spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(100)).await;
                let Ok(client) = place.connect().await else { continue };
                let Some(count) = column(&client, "SELECT count(*) FROM t").await else { continue };
                return count.first().and_then(|count| count.parse().ok()).unwrap_or(0);
            }
        });
        let found: u32 = self.world.until("to count the rows", count)?;
        if found != self.done.rows {
            return Err(format!("{found} rows are there of {}", self.done.rows));
        }
        Ok(self.done)
    }

    fn move_one(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        let place = self.any(nodes);
        let (shard, choice) = (self.rng.random_range(0..64), self.rng.random_range(0..1_024));
        let work = move_one(self.place(place), nodes.to_vec(), shard, choice);
        let work = self.world.clients.spawn(work);
        self.done.moves += u32::from(self.world.until("a move", work)?);
        Ok(())
    }

    /// A node dies, or one restarts, or all do. The one that stays dead for now is answered.
    fn disturb(&mut self, nodes: &[NodeId]) -> Result<Option<NodeId>, String> {
        let victim = self.any(nodes);
        match self.rng.random_range(0..4) {
            0 => {
                let now = self.world.now();
                for node in nodes {
                    self.world.host(*node).crash();
                    self.world.host(*node).start(now);
                }
                return Ok(None);
            }
            1 => {
                let now = self.world.now();
                self.world.host(victim).crash();
                self.world.host(victim).start(now);
                return Ok(None);
            }
            2 => {
                // In the middle of a move, which its author may not get to finish.
                let place = self.any(nodes);
                let (shard, choice) = (self.rng.random_range(0..64), self.rng.random_range(0..1_024));
                let work = move_one(self.place(place), nodes.to_vec(), shard, choice);
                let work = self.world.clients.spawn(work);
                for _ in 0..self.rng.random_range(1..400) {
                    self.world.step();
                }
                self.world.host(victim).crash();
                self.done.moves += u32::from(self.world.until("a move", work)?);
            }
            _ => self.world.host(victim).crash(),
        }
        Ok(Some(victim))
    }

    fn write_from(&mut self, nodes: impl IntoIterator<Item = NodeId>) -> Result<(), String> {
        for node in nodes {
            let work = write_everywhere(self.place(node), self.shards, self.next);
            self.next += 1;
            let work = self.world.clients.spawn(work);
            self.world.until("to write to all shards", work)??;
            self.done.rows += self.shards.len() as u32;
        }
        Ok(())
    }
}
