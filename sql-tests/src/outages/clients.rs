//! One client for each node and table. Those of `notes` write fresh keys and read all that were acknowledged. Those of
//! `archive` scan rows that lie in table files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio_postgres::SimpleQueryMessage;

use crate::connect;

pub(super) const ARCHIVED: u32 = 20_000;

/// A client gives a statement up after this time, and connects again.
const STATEMENT_WITHIN: Duration = Duration::from_secs(4);

const PAUSE: Duration = Duration::from_millis(500);

/// The observations of all clients.
#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: BTreeSet<String>,
    /// The time at which each node last served each table.
    pub(super) served: BTreeMap<(usize, &'static str), Instant>,
    pub(super) wrong: Vec<String>,
}

/// The first column of an answer.
async fn ask(url: &str, sql: &str) -> Option<Vec<String>> {
    let answer = async { connect(url).await?.simple_query(sql).await };
    let messages = tokio::time::timeout(STATEMENT_WITHIN, answer).await.ok()?.ok()?;
    let cell = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    Some(messages.into_iter().filter_map(cell).collect())
}

pub(super) async fn write_notes(url: String, node: usize, ledger: Arc<Mutex<Ledger>>) {
    for round in 1.. {
        let key = round * 10 + node;
        let write = async {
            // Some links lose only large packets, so each write also has 4 kB that do not compress.
            let sql = format!(
                "INSERT INTO notes SELECT {key}, '' UNION ALL SELECT {node}, string_agg(md5(random()::text), '')
                 FROM generate_series(1, 128) ON CONFLICT (k) DO UPDATE SET pad = excluded.pad"
            );
            ask(&url, &sql).await?;
            ledger.lock().unwrap().acknowledged.insert(key.to_string());
            Some(())
        };
        let read = async {
            let due = ledger.lock().unwrap().acknowledged.clone();
            // A lone read takes the leader's time. One in a block takes this node's clock, and may go to a follower.
            let select = "SELECT k FROM notes WHERE k >= 10";
            let sql =
                if round % 2 == 0 { select.to_owned() } else { format!("BEGIN READ ONLY; {select}; COMMIT") };
            let seen: BTreeSet<String> = ask(&url, &sql).await?.into_iter().collect();
            if let Some(key) = due.difference(&seen).next() {
                let missed = format!("a read through node {} misses the acknowledged row {key}", node + 1);
                ledger.lock().unwrap().wrong.push(missed);
            }
            Some(())
        };
        if let (Some(()), Some(())) = tokio::join!(write, read) {
            ledger.lock().unwrap().served.insert((node, "notes"), Instant::now());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

pub(super) async fn scan_archive(url: String, node: usize, ledger: Arc<Mutex<Ledger>>) {
    // The random term keeps the answer out of the result cache.
    let sql = "SELECT count(*) FROM archive WHERE length(v) = 64 AND random() < 2";
    loop {
        if let Some(count) = ask(&url, sql).await {
            let mut ledger = ledger.lock().unwrap();
            ledger.served.insert((node, "archive"), Instant::now());
            if count != [ARCHIVED.to_string()] {
                ledger.wrong.push(format!("node {} finds {count:?} of {ARCHIVED} archived rows", node + 1));
            }
        }
        tokio::time::sleep(4 * PAUSE).await;
    }
}
