//! A cluster in three regions with the world's delays, and SQL sessions that a test scripts in virtual time.

mod cases;
mod changes;
mod far_transactions;
mod global_tables;
mod histories;
mod merges;
mod moved_locks;
mod residence;
mod sequences;
mod short_borders;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_member::Member;
use meridian_storage::{Family, MemoryEngine, Reader};
use meridian_types::{NodeId, Span};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_postgres::{Client, SimpleQueryMessage};

pub use self::cases::round_trips;
pub use self::changes::{change_after_a_return, change_that_fails};
pub use self::far_transactions::far_transactions;
pub use self::global_tables::{global_parents, global_reads};
pub use self::histories::regional_histories;
pub use self::merges::merges;
pub use self::moved_locks::{moved_locks, moved_locks_under_faults};
pub use self::residence::residence;
pub use self::sequences::failing_holders;
pub use self::short_borders::short_borders;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{PATIENCE_MS, World, stream};

/// The region of node 1, which leads the system shard at first.
pub const AMERICA: &str = "us-east";
/// 86 ms from America, and back.
pub const EUROPE: &str = "europe-west";
/// 155 ms from America and 222 ms from Europe, and back.
pub const ASIA: &str = "asia-northeast";
/// Nodes are dealt out to these in turn.
pub const REGIONS: [&str; 3] = [AMERICA, EUROPE, ASIA];

/// The placer looks more often than this, in milliseconds.
const QUIET_MS: u64 = 7_000;

/// The milliseconds of one way between two regions.
pub(crate) fn one_way(from: &str, to: &str) -> u64 {
    match (from, to) {
        (AMERICA, EUROPE) | (EUROPE, AMERICA) => 43,
        (AMERICA, ASIA) | (ASIA, AMERICA) => 77,
        (EUROPE, ASIA) | (ASIA, EUROPE) => 111,
        _ => 0,
    }
}

/// The shape of a [`Globe`].
#[derive(Clone, Copy, Debug)]
pub struct GlobeOptions {
    /// With fewer than three, every commit needs a second region.
    pub nodes_per_region: u32,
    /// No message and no disk is ever slow, so that times can be compared with round trips.
    pub is_calm: bool,
    /// What the nodes do wrong.
    pub planted: Planted,
}

impl Default for GlobeOptions {
    fn default() -> Self {
        GlobeOptions { nodes_per_region: 3, is_calm: true, planted: Planted::default() }
    }
}

/// Runs a script on a new cluster, once all its nodes serve SQL.
///
/// # Errors
/// The script's own.
pub fn globe<T: Send + 'static>(
    seed: u64,
    options: GlobeOptions,
    script: impl FnOnce(&mut Globe) -> Result<T, String> + Send + 'static,
) -> Result<T, Violation> {
    on_a_thread(seed, move || {
        let mut globe = Globe { world: World::in_regions(options, &mut stream(seed, 130)) };
        globe.await_nodes()?;
        script(&mut globe).map_err(|what| format!("{what}\n{}", globe.describe()))
    })
}

/// A cluster in three regions. Time passes only within its methods.
pub struct Globe {
    pub(crate) world: World,
}

/// A connection to one node, from beside it.
#[derive(Clone)]
pub struct Sql(pub(crate) Arc<Client>);

/// A query string that is under way.
pub struct Sent(JoinHandle<Result<Reply, String>>, String);

/// The answer to a query string.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The rows of all its statements, with `NULL` for a null.
    pub rows: Vec<Vec<String>>,
    /// The rows that its last statement has found or changed.
    pub count: u64,
    /// Virtual milliseconds until the answer.
    pub millis: u64,
}

impl Reply {
    /// The rows on lines, with `|` between their values.
    pub fn text(&self) -> String {
        self.rows.iter().map(|row| row.join("|")).collect::<Vec<_>>().join("\n")
    }
}

/// An error's text, which begins with the SQLSTATE if it has one.
fn error_text(error: &tokio_postgres::Error, sql: &str) -> String {
    match error.as_db_error() {
        Some(error) => format!("{}: {error} (in `{sql}`)", error.code().code()),
        None => format!("{error} (in `{sql}`)"),
    }
}

impl Globe {
    /// The region of a node.
    pub fn region_of(node: NodeId) -> &'static str {
        REGIONS[(node.get() as usize - 1) % REGIONS.len()]
    }

    /// The nodes of a region, whether they run or not.
    pub fn nodes_in(&self, region: &str) -> Vec<NodeId> {
        self.world.node_ids().into_iter().filter(|node| Globe::region_of(*node) == region).collect()
    }

    /// Milliseconds since the start.
    pub fn now(&self) -> u64 {
        self.world.now()
    }

    /// Lets so many milliseconds pass.
    pub fn pass(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.world.step());
    }

    /// Waits until all nodes that run serve SQL.
    ///
    /// # Errors
    /// That takes too long.
    pub fn await_nodes(&mut self) -> Result<(), String> {
        let limit = self.now() + PATIENCE_MS;
        while self.world.faces.lock().values().any(|face| face.service.get().is_none()) {
            if self.now() > limit {
                return Err(format!("a node serves no SQL\n{}", self.describe()));
            }
            self.pass(10);
        }
        Ok(())
    }

    /// Waits until shards, replicas and leaders have stopped changing.
    ///
    /// # Errors
    /// They never do.
    pub fn settle(&mut self) -> Result<(), String> {
        let (limit, mut changed) = (self.now() + 4 * PATIENCE_MS, self.now());
        let mut known = (BTreeMap::new(), BTreeMap::new());
        while self.now() < changed + QUIET_MS {
            let placed = (self.world.shards(), self.world.leaders());
            if placed != known {
                (known, changed) = (placed, self.now());
            }
            if self.now() > limit {
                return Err("replicas keep moving".to_owned());
            }
            self.pass(500);
        }
        Ok(())
    }

    /// Logs in as `root` at the first node of a region.
    ///
    /// # Errors
    /// The node refuses.
    pub fn connect(&mut self, region: &str, database: &str) -> Result<Sql, String> {
        self.connect_to(self.nodes_in(region)[0], database)
    }

    /// Logs in as `root` at a node.
    ///
    /// # Errors
    /// The node refuses.
    pub fn connect_to(&mut self, node: NodeId, database: &str) -> Result<Sql, String> {
        let (place, database) = (NodePlace { node, faces: self.world.faces.clone() }, database.to_owned());
        let login = self.world.clients.spawn(async move { place.log_in(&database).await });
        let client = self.world.until("a login", login)?.map_err(|error| error_text(&error, "login"))?;
        Ok(Sql(Arc::new(client)))
    }

    /// Sends a query string, and lets no time pass.
    pub fn send(&self, session: &Sql, sql: &str) -> Sent {
        let (client, text) = (session.0.clone(), sql.to_owned());
        let asking = self.world.clients.spawn(async move {
            let (began, mut rows, mut count) = (Instant::now(), Vec::new(), 0);
            for message in client.simple_query(&text).await.map_err(|error| error_text(&error, &text))? {
                match message {
                    SimpleQueryMessage::Row(row) => {
                        rows.push(
                            (0..row.len()).map(|at| row.get(at).unwrap_or("NULL").to_owned()).collect(),
                        );
                    }
                    SimpleQueryMessage::CommandComplete(found) => count = found,
                    _ => {}
                }
            }
            Ok(Reply { rows, count, millis: began.elapsed().as_millis() as u64 })
        });
        Sent(asking, sql.to_owned())
    }

    /// True if the answer has come.
    pub fn is_done(&self, sent: &Sent) -> bool {
        sent.0.is_finished()
    }

    /// Waits for the answer.
    ///
    /// # Errors
    /// The server's error, which begins with its SQLSTATE, or the lack of an answer.
    pub fn receive(&mut self, sent: Sent) -> Result<Reply, String> {
        self.world.until(&sent.1, sent.0)?
    }

    /// Sends a query string and waits for the answer.
    ///
    /// # Errors
    /// As for [`Globe::receive`].
    pub fn run(&mut self, session: &Sql, sql: &str) -> Result<Reply, String> {
        self.receive(self.send(session, sql))
    }

    /// Nothing passes from one region to the other any more. The way back stays open.
    pub fn cut(&self, from: &str, to: &str) {
        for a in self.nodes_in(from) {
            self.nodes_in(to).into_iter().for_each(|b| self.world.network.cut(a, b));
        }
    }

    /// Nothing passes between a region and the others any more. Its clients and the time masters still reach it.
    pub fn cut_off(&self, region: &str) {
        for other in REGIONS.into_iter().filter(|other| *other != region) {
            self.cut(region, other);
            self.cut(other, region);
        }
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.world.network.mend();
    }

    /// Ends a node's process, which loses what it has not synced.
    pub fn crash(&mut self, node: NodeId) {
        self.world.host(node).crash();
    }

    /// Starts a node that has crashed; see [`Globe::await_nodes`].
    pub fn restart(&mut self, node: NodeId) {
        let now = self.now();
        self.world.host(node).start(now);
    }

    /// The parts of a node that runs.
    pub fn member(&self, node: NodeId) -> Arc<Member> {
        self.world.faces.lock().get(&node).expect("the node runs").member.clone()
    }

    /// The regions with a node whose data or log has these bytes now, in a key or a value.
    pub fn regions_storing(&mut self, bytes: &[u8]) -> BTreeSet<&'static str> {
        let mut nodes = self.world.node_ids();
        nodes.retain(|node| {
            let host = self.world.host(*node);
            holds(host.data(), bytes) || holds(host.log(), bytes)
        });
        nodes.into_iter().map(Globe::region_of).collect()
    }

    /// A line for each shard, with its replicas and its leader.
    pub fn describe(&self) -> String {
        let (leaders, mut text) = (self.world.leaders(), format!("after {} ms", self.now()));
        for (group, shard) in self.world.shards() {
            let replicas: Vec<_> =
                shard.replicas.iter().map(|(node, kind)| format!("{node} {}", kind.name())).collect();
            let (start, leader) = (&shard.span.start, leaders.get(&group).map(|node| node.get()));
            text.push_str(&format!(
                "\nshard {group} from {start:?}: {}; leader {leader:?}",
                replicas.join(", ")
            ));
        }
        text
    }
}

fn holds(engine: &MemoryEngine, bytes: &[u8]) -> bool {
    let has = |stored: &[u8]| stored.windows(bytes.len()).any(|window| window == bytes);
    Family::ALL.into_iter().any(|family| {
        let mut cursor = engine.cursor(family, &Span::ALL);
        let mut more = cursor.first().expect("memory can be read");
        while more && !has(cursor.key()) && !has(cursor.value()) {
            more = cursor.next().expect("memory can be read");
        }
        more
    })
}
