//! A cluster of five nodes grows from nothing while nodes come and go, and nobody tells it where to put anything.
//!
//! ```text
//!   fillers   add rows; where they write wanders over the table
//!   probe     changes one of the newest rows after the other, at whichever node answers, and notes its longest wait
//!   bank      transfers, for the checker
//!   mishaps   one after the other, each when a further part of the rows is there and the last one is mended
//!   readers   at the end, at every node: they ask for all rows alike, until all nodes do about the same
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use meridian_history::Isolation;
use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};
use tokio::task::JoinSet;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error};

use crate::chaos::UnderWatch;
use crate::poller::Poller;
use crate::{Cluster, connect};

/// A batch is a quarter of a megabyte that no compression makes smaller.
const ROW_BYTES: usize = 2 << 10;
const BATCH_ROWS: i64 = 128;
const BATCHES_A_MEGABYTE: i64 = 4;

/// The table has so many ranges of keys. One is written to for so many batches, and then another one.
const RANGES: i64 = 16;
const STAY: i64 = 64;

/// The rows are to end up in about so many shards.
const SHARDS: i64 = 32;

/// With fewer megabytes, shards are too few and too unequal to be led evenly.
const EVEN_WORK_FROM: i64 = 1_000;

/// Nodes whose bytes differ by less are not made even.
const DIFFERENCE_MIN: i64 = 64 << 20;

/// Rows that a reader asks for at once, and the looks at what nodes do that are taken together.
const READ_ROWS: i64 = 64;
/// The rows a second that fill a node.
const ROWS_MAX: i64 = 1_000;
const LOOKS: usize = 10;

const PATIENCE: Duration = Duration::from_secs(600);

/// What clients may see: the transaction is to be tried again, its outcome is unknown, its node stops or is not ready yet.
const EXPECTED: [&str; 4] = ["40001", "40003", "57P01", "57P03"];

/// What happens to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mishap {
    /// SIGKILL, and a start a little later.
    Kill,
    /// SIGTERM, and a start.
    Drain,
    /// SIGKILL, and a start without its folder.
    LoseFolder,
    /// SIGKILL for good. Another node is added, and the cluster finds out the rest.
    Replace,
    /// Bytes of its files change while it runs.
    FlipBits,
}

/// All of them.
pub const MISHAPS: [Mishap; 5] =
    [Mishap::Kill, Mishap::Replace, Mishap::Drain, Mishap::LoseFolder, Mishap::FlipBits];

/// What came of it.
pub struct Grown {
    /// What was seen and must not be.
    pub wrong: Vec<String>,
    /// The longest time between two writes of the probe.
    pub gap: Duration,
}

/// What the clients share.
#[derive(Default)]
struct Clients {
    urls: Mutex<Vec<String>>,
    /// Batches that were begun, and how many may be.
    begun: AtomicI64,
    allowed: AtomicI64,
    /// Batches that are there, and the last one of them.
    done: AtomicI64,
    newest: AtomicI64,
    stop: AtomicBool,
    errors: Mutex<BTreeMap<String, (u64, String)>>,
}

/// A client that goes to the next node after each error.
struct Wanderer {
    clients: Arc<Clients>,
    turn: usize,
    connection: Option<Client>,
}

impl Wanderer {
    /// Runs a statement that may be repeated, until it is answered.
    async fn execute(&mut self, sql: &str, values: &[&(dyn ToSql + Sync)]) {
        let begun = Instant::now();
        while let Err(error) = self.attempt(sql, values).await {
            assert!(begun.elapsed() < PATIENCE, "no node answers {sql}: {error:?}");
            if let Some(error) = error.as_db_error() {
                let mut errors = self.clients.errors.lock().unwrap();
                errors.entry(error.code().code().to_owned()).or_insert((0, error.message().to_owned())).0 +=
                    1;
            }
            (self.connection, self.turn) = (None, self.turn + 1);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn attempt(&mut self, sql: &str, values: &[&(dyn ToSql + Sync)]) -> Result<u64, Error> {
        if self.connection.is_none() {
            let urls = self.clients.urls.lock().unwrap().clone();
            self.connection = Some(connect(&urls[self.turn % urls.len()]).await?);
        }
        self.connection.as_ref().unwrap().execute(sql, values).await
    }
}

/// The first key of a batch.
fn first_key(batch: i64) -> i64 {
    ((batch / STAY * 7 % RANGES) << 32) + batch * BATCH_ROWS
}

async fn fill(mut client: Wanderer, seed: u64) {
    let (clients, mut rng) = (client.clients.clone(), SmallRng::seed_from_u64(seed));
    let insert = "INSERT INTO grown SELECT $1::bigint + n - 1, body, md5(body), 0
                  FROM unnest($2::bytea[]) WITH ORDINALITY AS batch (body, n) ON CONFLICT DO NOTHING";
    while !clients.stop.load(Relaxed) {
        let next = |begun: i64| (begun < clients.allowed.load(Relaxed)).then_some(begun + 1);
        let Ok(batch) = clients.begun.fetch_update(Relaxed, Relaxed, next) else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let mut bodies = vec![vec![0; ROW_BYTES]; BATCH_ROWS as usize];
        bodies.iter_mut().for_each(|body| rng.fill_bytes(body));
        client.execute(insert, &[&first_key(batch), &bodies]).await;
        clients.newest.store(batch, Relaxed);
        clients.done.fetch_add(1, Relaxed);
    }
}

async fn probe(mut client: Wanderer) -> Duration {
    let (clients, mut longest) = (client.clients.clone(), Duration::ZERO);
    while !clients.stop.load(Relaxed) {
        let (key, begun) = (first_key(clients.newest.load(Relaxed)), Instant::now());
        client.execute("UPDATE grown SET touched = touched + 1 WHERE id = $1", &[&key]).await;
        longest = longest.max(begun.elapsed());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    longest
}

/// Reads all batches alike. Steps of the golden ratio spread the reads of each second more evenly than chance would.
async fn read(mut client: Wanderer, batches: i64) {
    let mut place = client.turn as f64 / 5.0;
    loop {
        place = (place + (5f64.sqrt() - 1.0) / 2.0).fract();
        let first = first_key((place * batches as f64) as i64);
        let keys: Vec<i64> = (first..first + READ_ROWS).collect();
        client.execute("SELECT sum(touched) FROM grown WHERE id = ANY ($1)", &[&keys]).await;
    }
}

/// The nodes, and who looks after them.
struct Soak {
    cluster: Cluster,
    /// The processes that are nodes now. The first three stay, since the bank knows their addresses.
    nodes: Vec<usize>,
    clients: Arc<Clients>,
}

impl Soak {
    async fn add_node(&mut self) {
        let node = self.cluster.add_node();
        self.cluster.wait_ready(node).await;
        self.nodes.push(node);
        *self.clients.urls.lock().unwrap() = self.nodes.iter().map(|node| self.cluster.url(*node)).collect();
    }

    /// The numbers that the first node to answer gives.
    async fn numbers(&self, sql: &str) -> Option<Vec<i64>> {
        for node in &self.nodes {
            let Ok(client) = connect(&self.cluster.url(*node)).await else { continue };
            let Ok(rows) = client.query(sql, &[]).await else { continue };
            return Some(
                rows.iter().flat_map(|row| (0..row.len()).map(|column| row.get::<_, i64>(column))).collect(),
            );
        }
        None
    }

    /// Waits, and starts nodes that have ended by themselves meanwhile, as their services would.
    async fn until(&mut self, what: &str, mut holds: impl AsyncFnMut(&Soak) -> bool) {
        let begun = Instant::now();
        while !holds(self).await {
            assert!(begun.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
            for node in self.nodes.clone() {
                if self.cluster.ended(node).is_some() {
                    self.cluster.restart(node);
                }
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Every node serves, and every shard has three voters that live.
    async fn until_mended(&mut self) {
        let short = "SELECT count(*) FROM (SELECT FROM meridian.replicas JOIN meridian.nodes USING (node_id) GROUP BY shard
                     HAVING count(*) FILTER (WHERE is_live AND kind = 'voter') < 3) AS short";
        let is_mended = async |soak: &Soak| {
            soak.nodes.iter().all(|node| soak.cluster.readiness(*node) == "ready")
                && soak.numbers(short).await == Some(vec![0])
        };
        self.until("all is mended", is_mended).await;
    }

    async fn suffer(&mut self, mishap: Mishap, turn: usize) {
        let victim = self.nodes[turn % self.nodes.len()];
        match mishap {
            Mishap::Kill | Mishap::LoseFolder => {
                self.cluster.kill(victim);
                if mishap == Mishap::LoseFolder {
                    std::fs::remove_dir_all(self.cluster.folder(victim)).unwrap();
                }
                tokio::time::sleep(Duration::from_secs(4)).await;
                self.cluster.restart(victim);
            }
            Mishap::Drain => {
                self.cluster.signal(victim, "TERM");
                self.until("a drained node stops", async |soak| soak.cluster.readiness(victim).is_empty())
                    .await;
            }
            Mishap::Replace => {
                let victim = self.nodes[3];
                let has_replicas =
                    async |soak: &Soak| soak.cluster.metric(victim, "meridian_replicas") > Some(1);
                self.until("a node that was added gets replicas", has_replicas).await;
                self.nodes.remove(3);
                self.cluster.kill(victim);
                std::fs::remove_dir_all(self.cluster.folder(victim)).unwrap();
                self.add_node().await;
                let away = "SELECT count(*) FROM meridian.nodes WHERE NOT is_live";
                self.until("the loss shows", async |soak| soak.numbers(away).await > Some(vec![0])).await;
            }
            Mishap::FlipBits => self.damage(victim).await,
        }
        self.until_mended().await;
    }

    /// Damages a node's files, and scrubs until the node has noticed and is rebuilt.
    async fn damage(&mut self, victim: usize) {
        let found = |soak: &Soak| soak.cluster.log(victim).matches("the data is damaged").count();
        let before = found(self);
        let files = flip_bits(&self.cluster.folder(victim).join("data"));
        assert!(files > 0, "process {victim} has no sorted file of rows yet");
        self.until_scrubbed().await;
        if found(self) == before {
            // A scrub does not reread cached blocks, and the cache may hold all rows of the node.
            println!("damage in {files} files went unnoticed; scrubbing again after a restart");
            self.cluster.kill(victim);
            flip_bits(&self.cluster.folder(victim).join("data"));
            self.cluster.restart(victim);
            self.until_scrubbed().await;
        }
        assert!(found(self) > before, "a scrub has passed the damaged files of process {victim}");
    }

    async fn until_scrubbed(&mut self) {
        let is_equal =
            async |soak: &Soak| soak.numbers("SELECT meridian.scrub()::int::bigint").await == Some(vec![1]);
        self.until("all replicas are equal", is_equal).await;
    }

    /// Waits until `is_even` accepts the least, the mean and the most of what a query gives as `part` by `node_id`, and
    /// returns these.
    async fn until_even(&mut self, what: &str, parts: &str, is_even: fn([i64; 3]) -> bool) -> [i64; 3] {
        let sums = format!(
            "SELECT coalesce(sum(part), 0)::bigint FROM meridian.nodes LEFT JOIN ({parts}) AS parts USING (node_id)
             WHERE is_live GROUP BY node_id ORDER BY node_id"
        );
        let (mut looks, mut last) = (Vec::new(), [0; 3]);
        let is_reached = async |soak: &Soak| {
            looks.extend(soak.numbers(&sums).await.filter(|look| look.len() == soak.nodes.len()));
            let Some(looks) = looks.last_chunk::<LOOKS>() else { return false };
            let of_node = |node| looks.iter().map(|look: &Vec<i64>| look[node]).sum::<i64>() / LOOKS as i64;
            let nodes: Vec<i64> = (0..soak.nodes.len()).map(of_node).collect();
            let mean = nodes.iter().sum::<i64>() / nodes.len() as i64;
            last = [*nodes.iter().min().unwrap(), mean, *nodes.iter().max().unwrap()];
            mean > 0 && is_even(last)
        };
        self.until(what, is_reached).await;
        last
    }

    async fn until_bytes_are_even(&mut self) -> [i64; 3] {
        let parts = "SELECT unnest(replicas) AS node_id, bytes AS part FROM meridian.shards";
        let is_even =
            |[least, mean, most]: [i64; 3]| (mean - least).max(most - mean) <= (mean / 5).max(DIFFERENCE_MIN);
        self.until_even("nodes hold about the same", parts, is_even).await
    }

    /// Under readers at every node.
    async fn until_work_is_even(&mut self, batches: i64) -> [i64; 3] {
        let reader = |turn| read(Wanderer { clients: self.clients.clone(), turn, connection: None }, batches);
        let _readers: JoinSet<()> = (0..self.nodes.len()).map(reader).collect();
        let parts = "SELECT leader AS node_id, reads + writes AS part FROM meridian.hot_ranges";
        // The limit stands for a share of 85 %, and work goes to a node with 30 points less.
        let is_even = |[least, _, most]: [i64; 3]| most <= ROWS_MAX || least * 85 > ROWS_MAX * 55;
        self.until_even("no node is full while another has capacity to spare", parts, is_even).await
    }
}

/// Overwrites bytes in the middle of each sorted file of a folder, and returns the number of files. One file would not
/// do: its middle may hold rows of a replica that has left, which are never read again.
fn flip_bits(folder: &std::path::Path) -> usize {
    let files = std::fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    let sorted = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    // Compactions remove files at any time.
    let open: Vec<File> = sorted.filter_map(|path| File::options().write(true).open(path).ok()).collect();
    for file in &open {
        file.write_all_at(b"\x55\xaa\x55\xaa", file.metadata().unwrap().len() / 2).unwrap();
    }
    open.len()
}

/// Lets a table grow to so many megabytes, with these mishaps on the way.
pub async fn run(megabytes: i64, mishaps: &[Mishap], seed: u64) -> Grown {
    let cluster = Cluster::start_as_machines("growth").await.without_limit();
    let client = connect(&cluster.url(0)).await.unwrap();
    for statement in [
        &format!("SET CLUSTER SETTING shards.bytes_max = '{}MB'", (2 * megabytes / SHARDS).max(8)),
        "SET CLUSTER SETTING placement.dead_after = '15s'",
        "SET CLUSTER SETTING scrubs.bytes_per_second = '256MB'",
        "CREATE TABLE grown (id bigint PRIMARY KEY, body bytea, digest text, touched int)",
    ] {
        client.batch_execute(statement).await.unwrap();
    }
    let mut soak = Soak { cluster, nodes: vec![0, 1, 2], clients: Arc::default() };
    soak.add_node().await;
    soak.add_node().await;

    let clients = soak.clients.clone();
    let poller = Poller::beside(&soak.cluster).await;
    let wanderer = |turn| Wanderer { clients: clients.clone(), turn, connection: None };
    let fillers = [3, 4].map(|turn| tokio::spawn(fill(wanderer(turn), seed + turn as u64)));
    let probing = tokio::spawn(probe(wanderer(0)));
    let watched = UnderWatch::start(&soak.cluster, "bank", Isolation::Serializable, seed).await;
    let (begun, batches, parts) = (Instant::now(), megabytes * BATCHES_A_MEGABYTE, mishaps.len() as i64 + 1);
    for (part, mishap) in (1..).zip(mishaps) {
        // The fillers are a part ahead, so that they write during the mishap.
        clients.allowed.store(batches * (part + 1) / parts, Relaxed);
        soak.until("rows are added", async |_| clients.done.load(Relaxed) >= batches * part / parts).await;
        let at = begun.elapsed();
        soak.suffer(*mishap, (seed + part as u64) as usize).await;
        let rows = clients.done.load(Relaxed) / BATCHES_A_MEGABYTE;
        println!("{at:.0?}: {mishap:?}, mended after {:.0?}, with {rows} MB of rows", begun.elapsed() - at);
    }
    clients.allowed.store(batches, Relaxed);
    soak.until("all rows are added", async |_| clients.done.load(Relaxed) == batches).await;
    poller.finish().await;
    let (mut wrong, codes) = watched.finish("growth").await;
    let bytes = soak.until_bytes_are_even().await.map(|bytes| bytes >> 20);
    if megabytes >= EVEN_WORK_FROM {
        client.batch_execute(&format!("SET CLUSTER SETTING shards.requests_max = {ROWS_MAX}")).await.unwrap();
        let (at, work) = (begun.elapsed(), soak.until_work_is_even(batches).await);
        println!(
            "{at:.0?}: readers; after {:.0?} nodes lead for so many rows a second: {work:?}",
            begun.elapsed() - at
        );
    }
    clients.stop.store(true, Relaxed);
    for filler in fillers {
        filler.await.unwrap();
    }
    let gap = probing.await.unwrap();

    let rows = "SELECT count(*), count(*) FILTER (WHERE digest <> md5(body)) FROM grown";
    let rows = soak.numbers(rows).await;
    if rows != Some(vec![batches * BATCH_ROWS, 0]) {
        wrong.push(format!("{} rows were added; there are, and are damaged: {rows:?}", batches * BATCH_ROWS));
    }
    let errors = clients.errors.lock().unwrap().clone();
    let unexpected = errors.iter().filter(|(code, _)| !EXPECTED.contains(&code.as_str()));
    wrong.extend(unexpected.map(|(code, (count, message))| format!("{count} times {code}: {message}")));
    let shards = soak.numbers("SELECT count(*) FROM meridian.shards").await.unwrap_or_default();
    println!(
        "{:.0?}: shards {shards:?}; MB on the emptiest node, the mean, on the fullest: {bytes:?}",
        begun.elapsed()
    );
    println!("errors of the writers: {errors:?}; of the bank: {codes:?}");
    Grown { wrong, gap }
}
