//! One client for each node and shard. It writes fresh keys, and reads all that were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_types::NodeId;
use meridian_workload::Place;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_postgres::Client;

use crate::moves::column;

/// The keys of one part of the table. Each part has a shard of its own.
pub(super) const PART_KEYS: u64 = 1_000_000;

/// The keys of one writer within a part.
const WRITER_KEYS: u64 = 10_000;

/// From here on, a part has one large row for each writer, since some links lose only large packets.
const LARGE_ROWS: u64 = 900_000;

/// A client gives a statement up after this time, and connects again.
const STATEMENT_WITHIN: Duration = Duration::from_secs(3);

const PAUSE: Duration = Duration::from_millis(800);

/// The observations of all clients.
#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: BTreeSet<u64>,
    /// The nodes and parts that have served a write and a read since the checker last looked.
    pub(super) served: BTreeSet<(NodeId, u64)>,
    /// A key that a read has missed although it was acknowledged before, for each node.
    pub(super) missed: BTreeMap<NodeId, u64>,
    /// The nodes that a balancer keeps clients away from.
    pub(super) avoided: BTreeSet<NodeId>,
}

/// Runs a statement on a connection, which is made if there is none, and dropped if the statement fails.
async fn statement(place: &dyn Place, connection: &mut Option<Client>, sql: &str) -> Option<Vec<String>> {
    let answer = async {
        let client = match connection.take() {
            Some(client) => client,
            None => place.connect().await.ok()?,
        };
        let rows = column(&client, sql).await?;
        *connection = Some(client);
        Some(rows)
    };
    timeout(STATEMENT_WITHIN, answer).await.ok()?
}

/// Uses one part through one node, for ever.
pub(super) async fn client(place: Arc<dyn Place>, node: NodeId, part: u64, ledger: Arc<Mutex<Ledger>>) {
    let (first, writer) = (part * PART_KEYS, u64::from(node.get()));
    let large = first + LARGE_ROWS;
    let (mut writing, mut reading) = (None, None);
    for round in 0..WRITER_KEYS {
        tokio::time::sleep(PAUSE).await;
        if ledger.lock().avoided.contains(&node) {
            continue;
        }
        let key = first + writer * WRITER_KEYS + round;
        let write = async {
            let sql = format!(
                "INSERT INTO parts VALUES ({key}, ''), ({}, repeat('x', 4000)) \
                 ON CONFLICT (k) DO UPDATE SET pad = excluded.pad",
                large + writer
            );
            statement(&*place, &mut writing, &sql).await?;
            ledger.lock().acknowledged.insert(key);
            Some(())
        };
        let read = async {
            let due: Vec<u64> = ledger.lock().acknowledged.range(first..large).copied().collect();
            // A lone read takes the leader's time. One in a block takes this node's clock, and may go to a follower.
            let select = format!("SELECT k FROM parts WHERE k >= {first} AND k < {large}");
            let sql = if round % 2 == 0 { select } else { format!("BEGIN READ ONLY; {select}; COMMIT") };
            let rows = statement(&*place, &mut reading, &sql).await?;
            let seen: BTreeSet<u64> = rows.iter().filter_map(|row| row.parse().ok()).collect();
            let missed = due.into_iter().find(|key| !seen.contains(key));
            ledger.lock().missed.extend(missed.map(|key| (node, key)));
            Some(())
        };
        if let (Some(()), Some(())) = futures::join!(write, read) {
            ledger.lock().served.insert((node, part));
        }
    }
}
