//! Clients with a cart and counters, and the rules for what they are shown.
//!
//! Each write adds an event, an item and a like, and may remove an item that it saw. The events that a copy shows thus
//! determine all its other rows. Likes are upserts of few keys, so copies often insert one key at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_types::NodeId;
use meridian_workload::Place;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use crate::place::NodePlace;

const SCHEMA: [&str; 5] = [
    "ALTER DATABASE defaultdb SET AVAILABLE (nodes = '3, 4, 5')",
    "CREATE TABLE IF NOT EXISTS events (id int PRIMARY KEY) LOCALITY AVAILABLE",
    "CREATE TABLE IF NOT EXISTS cart (id int PRIMARY KEY, wishes int NOT NULL MERGE MAX) LOCALITY AVAILABLE",
    "CREATE TABLE IF NOT EXISTS likes (id int PRIMARY KEY, n int NOT NULL MERGE COUNTER) LOCALITY AVAILABLE",
    "INSERT INTO likes VALUES (0, 0), (1, 0) ON CONFLICT DO NOTHING",
];
const LOOK: &str = "SELECT (SELECT string_agg(id::text, ' ') FROM events), \
    (SELECT string_agg(id::text, ' ') FROM cart), (SELECT sum(n) FROM likes)";
pub(super) const AVAILABLE: &str =
    "SET consistency = available; SET sloppy_quorum = off; SET receipt_timeout = 200";

/// A client gives its connection up after this long.
const LIMIT: Duration = Duration::from_secs(3);

/// The rows of one statement.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct View {
    pub(super) events: BTreeSet<usize>,
    cart: BTreeSet<usize>,
    likes: usize,
}

/// A write that was sent.
struct Sent {
    /// The newest event that its client had seen.
    after: Option<usize>,
    removes: Option<usize>,
}

/// All that the clients were told.
#[derive(Default)]
pub(super) struct Ledger {
    /// By the ids of their events.
    sent: Vec<Sent>,
    /// The writes that each copy has answered, in order.
    pub(super) answered: BTreeMap<NodeId, Vec<usize>>,
    /// The writes that each copy has shown or answered.
    pub(super) shown: BTreeMap<NodeId, BTreeSet<usize>>,
    by_quorum: BTreeSet<usize>,
    pub(super) quorum_reads: usize,
    /// While it is set, no statement asks for another node.
    pub(super) stays_local: bool,
    /// A node that ceases to be a copy shows only committed writes from then on.
    pub(super) leaving: Option<NodeId>,
    pub(super) last_error: String,
    pub(super) violation: Option<String>,
}

impl Ledger {
    /// Checks that a view is the result of its events.
    pub(super) fn check(&self, view: &View) -> Result<(), String> {
        if view.likes != view.events.len() {
            return Err(format!("A-1 or A-2: {} writes have made {} likes", view.events.len(), view.likes));
        }
        let mut cart = view.events.clone();
        for id in &view.events {
            let Sent { after, removes } = self.sent[*id];
            if let Some(missing) =
                [after, removes].into_iter().flatten().find(|seen| !view.events.contains(seen))
            {
                return Err(format!("A-1: write {id} is there without write {missing}, which it saw"));
            }
            if let Some(removed) = removes {
                cart.remove(&removed);
            }
        }
        match cart.symmetric_difference(&view.cart).next() {
            Some(item) => Err(format!("A-3: item {item} is wrongly in the cart or out of it")),
            None => Ok(()),
        }
    }

    fn note(&mut self, node: NodeId, view: &View, by_quorum: &BTreeSet<usize>) -> Result<(), String> {
        self.check(view)?;
        if self.leaving == Some(node) {
            return Ok(());
        }
        let before = self.shown.insert(node, view.events.clone()).unwrap_or_default();
        if let Some(id) = before.difference(&view.events).next() {
            return Err(format!("A-5: write {id} is no longer shown"));
        }
        match by_quorum.difference(&view.events).next() {
            Some(id) => Err(format!("A-6: a quorum read lacks write {id}")),
            None => Ok(()),
        }
    }
}

async fn connect(place: &NodePlace, settings: &str) -> Result<Client, Error> {
    let client = place.connect().await?;
    client.batch_execute(settings).await?;
    Ok(client)
}

pub(super) async fn set_up(place: NodePlace) {
    for statement in SCHEMA {
        while let Err(error) = connect(&place, &format!("SET shards_per_table = 1; {statement}")).await {
            tracing::debug!(?error, "not yet");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn look(client: &Client) -> Result<View, Error> {
    let mut view = View::default();
    for message in client.simple_query(LOOK).await? {
        let SimpleQueryMessage::Row(row) = message else { continue };
        let numbers = |at: usize| -> BTreeSet<usize> {
            row.get(at).unwrap_or_default().split(' ').filter_map(|number| number.parse().ok()).collect()
        };
        view =
            View { events: numbers(0), cart: numbers(1), likes: numbers(2).pop_first().unwrap_or_default() };
    }
    Ok(view)
}

/// The rows that a new session with these settings is shown.
pub(super) async fn look_anew(place: &NodePlace, settings: &str) -> Option<View> {
    look(&connect(place, settings).await.ok()?).await.ok()
}

/// The committed rows and the reasons of rejected writes, which tell a fault of a copy from one of the committer.
pub(super) async fn committed_side(place: NodePlace) -> Option<(View, Vec<String>)> {
    let client = place.connect().await.ok()?;
    let rejected =
        crate::moves::column(&client, "SELECT c::text FROM meridian.conflicts c WHERE kind = 'rejected'")
            .await;
    Some((look(&client).await.ok()?, rejected?))
}

/// One read, and one write that depends on it.
async fn visit(
    client: &Client,
    node: NodeId,
    ledger: &Mutex<Ledger>,
    rng: &mut SmallRng,
) -> Result<(), Error> {
    let is_quorum = rng.random_ratio(1, 3) && !ledger.lock().stays_local;
    let quorum = if is_quorum { 2 } else { 1 };
    client.batch_execute(&format!("SET read_quorum = {quorum}; SET write_quorum = {quorum}")).await?;
    let by_quorum = if is_quorum { ledger.lock().by_quorum.clone() } else { BTreeSet::new() };
    let view = look(client).await?;

    let removes = view.cart.iter().copied().choose(rng).filter(|_| view.cart.len() > 4);
    let id = {
        let mut ledger = ledger.lock();
        if let Err(what) = ledger.note(node, &view, &by_quorum) {
            ledger.violation.get_or_insert(format!("node {node}: {what}; R = {quorum}, {view:?}"));
        }
        ledger.quorum_reads += usize::from(is_quorum);
        ledger.sent.push(Sent { after: view.events.last().copied(), removes });
        ledger.sent.len() - 1
    };
    tracing::debug!(%node, id, quorum, ?view, "a client writes");
    // The update meets deletions at other copies, and must not bring their rows back. Either upsert adds one like,
    // whether or not it meets a row at its turn.
    let liked = id / 8;
    let like = match id % 2 {
        0 => format!("INSERT INTO likes VALUES ({liked}, 1) ON CONFLICT (id) DO UPDATE SET n = likes.n + 1"),
        _ => format!(
            "INSERT INTO likes VALUES ({liked}, 0) ON CONFLICT DO NOTHING; UPDATE likes SET n = n + 1 WHERE id = {liked}"
        ),
    };
    let write = format!(
        "UPDATE cart SET wishes = wishes + 1; DELETE FROM cart WHERE id = {}; INSERT INTO cart VALUES ({id}, 0); \
         INSERT INTO events VALUES ({id}); {like}",
        removes.unwrap_or(id),
    );
    client.batch_execute(&write).await?;
    let mut ledger = ledger.lock();
    ledger.answered.entry(node).or_default().push(id);
    ledger.shown.entry(node).or_default().insert(id);
    // A-6 is about tentative writes, and a former copy writes strictly.
    if is_quorum && ledger.leaving != Some(node) {
        ledger.by_quorum.insert(id);
    }
    Ok(())
}

/// The only client of one copy.
pub(super) async fn shop(place: NodePlace, ledger: Arc<Mutex<Ledger>>, mut rng: SmallRng) {
    let mut kept = None;
    loop {
        let pause = rng.random_range(20..500);
        sleep(Duration::from_millis(pause)).await;
        let work = async {
            let client = match kept.take() {
                Some(client) => client,
                None => connect(&place, AVAILABLE).await?,
            };
            visit(&client, place.node, &ledger, &mut rng).await?;
            Ok::<Client, Error>(client)
        };
        let outcome = timeout(LIMIT, work).await;
        match outcome {
            Ok(Ok(client)) => kept = Some(client),
            Ok(Err(error)) => {
                let (mut ledger, what) = (ledger.lock(), format!("node {}: {error:?}", place.node));
                // Faults explain lost connections, conflicts and missing quorums.
                if error.code().is_some_and(|code| !matches!(&code.code()[..2], "40" | "57")) {
                    ledger.violation.get_or_insert(what.clone());
                }
                ledger.last_error = what;
            }
            Err(_) => ledger.lock().last_error = format!("node {} does not answer", place.node),
        }
    }
}

/// Splits and merges shards under the bases.
pub(super) async fn reshape(place: NodePlace, mut rng: SmallRng) {
    loop {
        let (table, key) = (["events", "cart"][rng.random_range(0..2)], rng.random_range(1..200));
        for change in ["split_at", "merge_at"] {
            let pause = rng.random_range(500..4_000);
            sleep(Duration::from_millis(pause)).await;
            let statement = format!("SELECT meridian.{change}('{table}', {key})");
            drop(timeout(LIMIT, connect(&place, &statement)).await);
        }
    }
}
