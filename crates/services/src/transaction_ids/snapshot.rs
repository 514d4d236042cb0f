//! Takes a snapshot: asks each node that may commit for the ids that were open at a timestamp.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use meridian_catalog::{CatalogSnapshot, DatabaseDesc, quote_ident};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{sql_error, two_phase};
use meridian_types::{Gate, NodeId, Timestamp};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::dense::Era;
use super::registry::last_id_at;
use crate::node::Services;
use crate::planted::{self, Bug};
use crate::view::View;

/// A node that takes so much longer than its distance is asked again.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The reader asks so often whether a draw of dense ids has ended, which takes one commit.
const LOOK_FOR_DRAW: Duration = Duration::from_millis(2);

/// After this silence the reader has the node's lease suspended, and again after each further one.
const SUSPEND_AFTER: Duration = Duration::from_secs(1);

/// It allows for an election in the system shard, and for the lapse of a lease.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Message)]
pub struct Request {
    #[prost(string, tag = "1")]
    database: String,
    #[prost(fixed64, tag = "2")]
    at: u64,
    #[prost(bool, tag = "3")]
    is_autonomous: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(sfixed64, repeated, tag = "1")]
    open: Vec<i64>,
    /// The list is incomplete if its timestamp lies below this one. `u64::MAX` while the node starts or returns.
    #[prost(fixed64, tag = "2")]
    known_from: u64,
    /// The list may lack dense ids that are being drawn.
    #[prost(bool, tag = "400")]
    is_drawing: bool,
}

/// A transaction's last snapshot, which serves further calls at the same timestamp.
#[derive(Clone, Debug)]
pub struct Taken {
    at: Timestamp,
    /// `xmin`, `xmax` and the open ids. `None` if the timestamp was too early.
    ids: Option<Arc<[i64]>>,
}

fn answer(shared: &Services, request: &Request) -> Answer {
    let at = Timestamp::from_nanos(request.at);
    let is_drawing = shared.transaction_ids.is_drawing(&request.database, at);
    let (open, known_from) = shared.transaction_ids.open_at(&request.database, at, request.is_autonomous);
    Answer { open, known_from: known_from.as_nanos(), is_drawing }
}

/// Answers the request of another node.
pub fn serve(shared: &Services, request: &Request) -> Vec<u8> {
    answer(shared, request).encode_to_vec()
}

/// `xmin`, `xmax` and the open ids at a statement's read timestamp.
pub(crate) async fn current(
    view: &View,
    catalog: &CatalogSnapshot,
    at: Timestamp,
) -> Result<Arc<[i64]>, SqlError> {
    const TOO_EARLY: &str = "the transactions that were open at this snapshot are no longer known";
    let known = view.info.lock().snapshot.clone().filter(|taken| taken.at == at);
    let ids = match known {
        // A retry that reads at the same timestamp would fail for ever.
        Some(taken) => taken.ids.ok_or_else(|| SqlError::conflict(TOO_EARLY).without_retry()),
        None => {
            let ids = Box::pin(take(&view.shared, catalog, &view.database, at)).await?;
            Box::pin(warn_of_streams(view, catalog)).await?;
            view.info.lock().snapshot = Some(Taken { at, ids: ids.clone() });
            ids.ok_or_else(|| SqlError::conflict(TOO_EARLY))
        }
    };
    ids.map_err(|error| {
        error
            .with_detail("A node has stopped since, or has ended too many transactions.")
            .with_hint("Run the transaction again, and call pg_current_snapshot() at its beginning.")
    })
}

/// `None` if `at` is too early. A timestamp that is chosen after the return is late enough.
async fn take(
    shared: &Services,
    catalog: &CatalogSnapshot,
    database: &str,
    at: Timestamp,
) -> Result<Option<Arc<[i64]>>, SqlError> {
    if !shared.server.cluster.has(Gate::Sql5) {
        let message = "pg_current_snapshot() needs version 5 of the cluster";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Finish the upgrade with SET CLUSTER SETTING version = 5."));
    }
    let oid = catalog.database(database).map_or(0, |database| database.id.0);
    let is_autonomous = catalog.autonomous().any(|(id, ..)| id.0 == oid);
    let request = Request { database: database.to_owned(), at: at.as_nanos(), is_autonomous };
    // The counter is read first. A node then knows every draw that is below it, or says that it does not yet.
    let mut next_dense = None;
    if let Some(era) = era_at(shared, database, at).await? {
        next_dense = era.next_at(&*shared.kv, at).await?;
        if next_dense.is_none() {
            // An `xmax` of the clock would not compare with the era's ids in 32 bits, so the counter starts now.
            era.draw(&*shared.kv, &shared.catalog, 0).await?;
            return Ok(None);
        }
    }
    let ask_all = async {
        let nodes = shared.cluster.committers(at, is_autonomous).await.map_err(sql_error)?;
        let mut asked = Vec::new();
        for node in nodes {
            asked.push(ask(shared, node, &request));
        }
        try_join_all(asked).await
    };
    let (answers, mut open) = try_join(ask_all, two_phase::ids_at(&*shared.kv, oid, at)).await?;
    if planted::has(Bug::PreparedIdIsFinished) {
        open.clear();
    }
    // Once `at` has passed, even a node that starts anew gives only ids above it.
    let known_from = answers.iter().map(|answer| Timestamp::from_nanos(answer.known_from)).fold(at, Ord::max);
    if shared.kv.now().map_err(sql_error)?.earliest() < known_from {
        crate::wall_clock::wait_past(&*shared.kv, known_from).await.map_err(sql_error)?;
    }
    if known_from > at {
        return Ok(None);
    }
    let xmax = next_dense.unwrap_or_else(|| last_id_at(at));
    open.extend(answers.into_iter().flat_map(|answer| answer.open));
    open.retain(|id| *id < xmax);
    open.sort_unstable();
    open.dedup();
    Ok(Some([open.first().copied().unwrap_or(xmax), xmax].into_iter().chain(open).collect()))
}

/// The era of a database's dense ids at a timestamp; `None` if its ids followed the clock.
async fn era_at(shared: &Services, database: &str, at: Timestamp) -> Result<Option<Era>, SqlError> {
    let catalog = shared.catalog.at(at).await.map_err(|error| error.into_sql(sql_error))?;
    Ok(catalog.database(database).and_then(|d| Some(Era { database: d.id, number: d.dense_era()? })))
}

/// Tells a session once that a subscriber of its database could not compare a stream's ids with this snapshot.
async fn warn_of_streams(view: &View, catalog: &CatalogSnapshot) -> Result<(), SqlError> {
    let is_at_risk = |d: &&Arc<DatabaseDesc>| d.dense_era().is_none() && catalog.is_logged(d.id);
    let Some(database) = catalog.database(&view.database).filter(is_at_risk) else { return Ok(()) };
    if view.is_warned_of_ids.load(Ordering::Relaxed) {
        return Ok(());
    }
    if view.shared.slots().list().await?.iter().any(|slot| slot.database == database.id) {
        view.is_warned_of_ids.store(true, Ordering::Relaxed);
        let message =
            "the transaction ids in this database's replication streams do not compare with snapshots";
        let hint = format!(
            "A subscriber that compares them needs ALTER DATABASE {} SET transaction_ids = dense.",
            quote_ident(&database.name)
        );
        view.notices.warn(SqlError::new(SqlState::WARNING, message).with_hint(hint));
    }
    Ok(())
}

/// Asks a node until it answers, or can commit no more.
async fn ask(shared: &Services, node: NodeId, request: &Request) -> Result<Answer, SqlError> {
    let answered = async {
        loop {
            if let Some(answer) = ask_once(shared, node, request).await {
                if !answer.is_drawing {
                    return answer;
                }
                sleep(LOOK_FOR_DRAW).await;
                continue;
            }
            if planted::has(Bug::SilentNodeIsPassed) {
                return Answer::default();
            }
            if let Ok(now) = shared.kv.now()
                && let Ok(nodes) = shared.cluster.committers(now.latest(), request.is_autonomous).await
                && !nodes.contains(&node)
            {
                return Answer {
                    known_from: now.latest().as_nanos().max(request.at + 1),
                    ..Answer::default()
                };
            }
            sleep(ASK_AGAIN).await;
        }
    };
    let suspending = async {
        loop {
            sleep(SUSPEND_AFTER).await;
            // The call suspends the leases of the silent nodes. After an error the next one does.
            shared.cluster.silent_lessees().await.ok();
        }
    };
    tokio::select! {
        biased;
        answer = answered => Ok(answer),
        _ = timeout(PATIENCE, suspending) => {
            let message = format!("node {node} does not tell which of its transactions are open");
            Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, message)
                .with_hint("Bring the node back, or decommission it."))
        }
    }
}

async fn ask_once(shared: &Services, node: NodeId, request: &Request) -> Option<Answer> {
    let answer = if node == shared.cluster.local_node() {
        answer(shared, request)
    } else {
        let message = crate::peers::Request::OpenIds(request.clone()).into_bytes();
        let within = shared.kv.geography().farthest_round_trip() + ANSWER_WITHIN;
        Answer::decode(timeout(within, shared.cluster.call_session(node, message)).await.ok()?.ok()?).ok()?
    };
    (answer.known_from != u64::MAX).then_some(answer)
}
