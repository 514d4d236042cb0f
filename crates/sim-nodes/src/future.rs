//! A cluster starts an hour or a year ahead, commits there, and comes back (docs/decisions/0123 and 0124).
//!
//! ```text
//!   set up --> all start ahead: nothing expires --> writes, DDL --> one node lags, and dies --> sources are corrected
//!          --> one node gets the order, and crashes within its shift --> the others follow --> the dead one follows
//! ```
//! A client writes throughout. In the end no acknowledged row is gone, and the replicas are equal.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration as StdDuration;

use meridian_keys::{user_span, version};
use meridian_kv_api::{Kv, Runs};
use meridian_node::shift;
use meridian_storage::{Family, MemoryEngine, Reader};
use meridian_types::{Duration, NodeId, Timestamp};
use meridian_workload::Place;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;

use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{World, stream};

/// A statement that takes longer waits for the future.
const STATEMENT_MAX: StdDuration = StdDuration::from_secs(30);

const SET_UP: [&str; 8] = [
    "SET CLUSTER SETTING gc.ttl = '20min'",
    "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int UNIQUE)",
    "CREATE TABLE IF NOT EXISTS visit (k int PRIMARY KEY, ends timestamptz) \
     WITH (ttl_expiration_expression = 'ends', ttl_job_cron = '2 seconds')",
    "INSERT INTO visit VALUES (1, now() + interval '30 min') ON CONFLICT DO NOTHING",
    "CREATE SEQUENCE IF NOT EXISTS s",
    "CREATE TABLE IF NOT EXISTS prepared (k int PRIMARY KEY)",
    "SELECT pg_create_logical_replication_slot('slot', 'pgoutput')",
    "INSERT INTO t VALUES (-1, -1) ON CONFLICT DO NOTHING",
];

const VISITS: &str = "SELECT count(*) FROM visit";
const IS_SLOT_LOST: &str = "SELECT wal_status = 'lost' FROM pg_replication_slots";

/// The acknowledged rows, and whether to stop.
#[derive(Default)]
struct Writing {
    rows: Mutex<Vec<u32>>,
    stop: AtomicBool,
}

/// Each row has an index entry, so most commits span two shards.
async fn write(places: Vec<Arc<dyn Place>>, writing: Arc<Writing>) {
    for key in (0..).take_while(|_| !writing.stop.load(Ordering::Relaxed)) {
        let insert = async {
            let client = places[key as usize % places.len()].connect().await?;
            client.batch_execute(&format!("INSERT INTO t VALUES ({key}, {key})")).await
        };
        if let Ok(Ok(())) = tokio::time::timeout(StdDuration::from_secs(1), insert).await {
            writing.rows.lock().push(key);
        }
        tokio::time::sleep(StdDuration::from_millis(100)).await;
    }
}

fn oldest_version(data: &MemoryEngine) -> Option<Timestamp> {
    let (mut cursor, mut times) =
        (data.cursor(Family::Data, &version::versions_in(&user_span())), Vec::new());
    let mut more = cursor.first() == Ok(true);
    while more {
        times.extend(version::split(cursor.key()).map(|(_, at)| at));
        more = cursor.next() == Ok(true);
    }
    times.into_iter().min()
}

struct Run {
    world: World,
    rng: SmallRng,
    /// The node that gets the order, the one that hears of it, and the one that is absent.
    nodes: [NodeId; 3],
}

impl Run {
    fn place(&self, node: NodeId) -> Arc<dyn Place> {
        Arc::new(NodePlace { node, faces: self.world.faces.clone() })
    }

    fn restart(&mut self, node: NodeId) {
        let now = self.world.now();
        self.world.host(node).crash();
        self.world.host(node).start(now);
    }

    /// Lets time pass. A node that has got an order starts anew, as its process does.
    fn wait(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(100) {
            (0..100).for_each(|_| self.world.step());
            for node in self.nodes {
                let host = self.world.host(node);
                if host.is_up() && shift::is_due(host.log()) == Ok(true) {
                    self.restart(node);
                }
            }
        }
    }

    fn finish<T: Send + 'static>(
        &mut self,
        what: &str,
        client: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, String> {
        let task = self.world.clients.spawn(async move { tokio::time::timeout(STATEMENT_MAX, client).await });
        while !task.is_finished() {
            self.wait(100);
        }
        self.world.until(what, task)?.map_err(|_| format!("no answer to {what}"))
    }

    /// The first column of a query, which is repeated until it has a row.
    fn query_at(&mut self, node: NodeId, sql: &str) -> Result<Vec<String>, String> {
        self.finish(sql, ask(self.place(node), sql.to_owned()))
    }

    fn value(&mut self, sql: &str) -> Result<String, String> {
        Ok(self.query_at(self.nodes[0], sql)?.remove(0))
    }

    /// Sends statements once. The inner error is the SQLSTATE.
    fn try_once(&mut self, sql: &str) -> Result<Result<(), String>, String> {
        let (place, text) = (self.place(self.nodes[0]), sql.to_owned());
        let sent = self.finish(sql, async move { place.connect().await?.batch_execute(&text).await })?;
        Ok(sent.map_err(|error| error.code().map_or(error.to_string(), |code| code.code().to_owned())))
    }

    fn execute(&mut self, sql: &str) -> Result<(), String> {
        self.value("SELECT count(*) FROM pg_class")?;
        self.try_once(sql)?.map_err(|error| format!("{sql} fails with {error}"))
    }

    fn await_value(&mut self, sql: &str, expected: &str) -> Result<(), String> {
        self.value(&format!("SELECT 1 WHERE ({sql}) = '{expected}'")).map(drop)
    }

    fn vouch(&mut self) -> Result<Runs, String> {
        let face = self.world.faces.lock()[&self.nodes[0]].clone();
        let gateway = face.member.gateway.clone();
        let vouching = face.handle.spawn(async move { gateway.vouch(Timestamp::ZERO).await });
        let runs = self.world.until("to vouch", vouching)?.map_err(|error| error.to_string())?;
        runs.ok_or_else(|| "the cluster keeps no runs".to_owned())
    }

    fn set_sources(&mut self, offset: Duration) {
        self.nodes
            .into_iter()
            .for_each(|node| self.world.host(node).set_clock_offset(offset.as_nanos() as i64));
    }

    fn start_ahead(&mut self, jump: Duration, past: &str) -> Result<(), String> {
        self.set_sources(jump);
        self.nodes.into_iter().for_each(|node| self.restart(node));
        self.value(VISITS)?;
        self.wait(8_000);
        let kept = (self.value(VISITS)?, self.value(IS_SLOT_LOST)?, self.try_once(past)?);
        if kept != ("1".to_owned(), "f".to_owned(), Ok(())) {
            return Err(format!("the jump has destroyed a row, a slot or the past: {kept:?}"));
        }
        if self.rng.random() {
            self.nodes.into_iter().for_each(|node| self.world.host(node).accept_clock());
            self.await_value(VISITS, "0")?;
        }
        self.execute("CREATE INDEX ON t (v, k)")?;
        self.execute("SELECT nextval('s') FROM generate_series(1, 50)")?;
        // The shift has to rewrite a descriptor of the future, which the prepared transaction holds.
        self.execute("CREATE INDEX ON prepared (k)")?;
        self.execute("BEGIN; INSERT INTO prepared VALUES (1); PREPARE TRANSACTION 'ahead'")
    }

    fn go_back(&mut self, jump: Duration) -> Result<(), String> {
        let [ordered, told, absent] = self.nodes;
        // The absent node keeps entries that it has accepted and not applied, and misses later ones.
        self.world.network.cut(absent, ordered);
        self.world.network.cut(absent, told);
        let lag = self.rng.random_range(200..2_000);
        self.wait(lag);
        self.world.host(absent).crash();
        self.world.network.mend();
        self.wait(5_000);

        self.set_sources(Duration::ZERO);
        let total = shift::needed(Duration::ZERO, jump);
        shift::order(self.world.host(ordered).log(), total).map_err(|error| error.to_string())?;
        self.world.host(ordered).crash();
        for _ in 0..3 {
            let steps = self.rng.random_range(1..15);
            self.world.host(ordered).shift(steps);
        }
        self.restart(ordered);
        self.execute("INSERT INTO prepared VALUES (2)")?;
        self.restart(absent);
        self.query_at(absent, "SELECT count(*) FROM t")?;
        for node in self.nodes {
            let log = self.world.host(node).log();
            shift::order(log, total).map_err(|error| error.to_string())?;
            if (shift::made(log), shift::is_due(log)) != (Ok(total), Ok(false)) {
                return Err(format!("node {node} has not made exactly the ordered shift"));
            }
        }
        Ok(())
    }

    fn check_new_history(&mut self, past: &str, runs: &Runs) -> Result<(), String> {
        for sql in [
            "COMMIT PREPARED 'ahead'",
            "SELECT setval('s', 1000)",
            "CREATE INDEX ON t (k, v)",
            "INSERT INTO visit VALUES (2, now())",
        ] {
            self.execute(sql)?;
        }
        self.await_value("SELECT count(*) FROM visit WHERE k = 2", "0")?;
        self.await_value("SELECT count(*) FROM prepared", "2")?;
        self.await_value(IS_SLOT_LOST, "t")?;
        match self.try_once(past)? {
            Err(code) if code == "72000" => {}
            other => return Err(format!("I-8: a read of the past before the shift gives {other:?}")),
        }
        if self.vouch()?.has(runs.last().id, runs.last().end) {
            return Err("H-1: the history goes on across the shift".to_owned());
        }
        Ok(())
    }

    /// A scrub compares only values. The oldest version shows whether each replica has shifted its timestamps once.
    fn check_equal(&mut self) -> Result<(), String> {
        let oldest = self.nodes.map(|node| oldest_version(self.world.host(node).data()));
        if oldest.iter().any(|at| *at != oldest[0]) || self.value("SELECT meridian.scrub()")? != "t" {
            return Err(format!("I-6: the replicas differ; their oldest versions are at {oldest:?}"));
        }
        Ok(())
    }

    fn all(&mut self, jump: Duration) -> Result<usize, String> {
        SET_UP.into_iter().try_for_each(|sql| self.execute(sql))?;
        let runs = self.vouch()?;
        let past = format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{}'", self.value("SELECT now()")?);
        let writing = Arc::new(Writing::default());
        let writer =
            self.world.clients.spawn(write(self.nodes.map(|node| self.place(node)).into(), writing.clone()));
        self.wait(2_000);
        self.start_ahead(jump, &past)?;
        self.go_back(jump)?;
        self.check_new_history(&past, &runs)?;
        writing.stop.store(true, Ordering::Relaxed);
        self.world.until("the writer", writer)?;
        let rows = writing.rows.lock().clone();
        for node in self.nodes {
            let found = self.query_at(node, "SELECT k FROM t")?;
            if let Some(lost) = rows.iter().find(|row| !found.contains(&row.to_string())) {
                return Err(format!("I-9: row {lost} was acknowledged, and node {node} lacks it"));
            }
        }
        self.await_value("SELECT meridian.check_table('t')", "t")?;
        self.check_equal()?;
        Ok(rows.len())
    }
}

/// Runs one seed: an hour ahead if it is odd, and else a year. Returns the number of acknowledged rows.
///
/// # Errors
/// The jump has destroyed something, or the way back has lost a row, left replicas unequal or kept the history.
pub fn future(seed: u64, planted: Planted) -> Result<usize, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 124);
        let world = World::new(3, &mut rng, planted);
        let mut nodes: [NodeId; 3] = world.node_ids().try_into().expect("the cluster has three nodes");
        nodes.rotate_left(rng.random_range(0..3));
        let jump = Duration::from_secs(if seed.is_multiple_of(2) { 365 * 86_400 } else { 3_600 });
        let mut run = Run { world, rng, nodes };
        run.all(jump).map_err(|what| format!("{what}\n{}", run.world.describe()))
    })
}
