//! Stores a node's statistics of statements, and collects those of the cluster (docs/decisions/0120).
//!
//! Each node writes only its own records, and only after it has added the stored ones to its counts. From then on its
//! counts include its records, so a reader takes either the node's answer or its records, never both.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_exec::statements::{StatementRecord, StatementReport};
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, scan_all, write_blindly};
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, NodeId, Span};
use tokio::time::{sleep, timeout};

use super::{BYTES_MAX, RETENTION};
use crate::node::Services;

/// How often new statements are stored.
const ROUND: Duration = Duration::from_secs(15);
/// Rounds between two stores of all counts: ten minutes.
const ROUNDS_PER_STORE: u64 = 40;
/// Rounds between two looks for expired records of absent nodes: six hours.
const ROUNDS_PER_SWEEP: u64 = 1_440;
/// Bytes of new statements in one round, so that a flood of texts does not become one of writes.
const ROUND_BYTES: usize = 128 << 10;
tunable! {
    /// Bytes of one transaction.
    const WRITE_BYTES: usize = 256 << 10, small = 4 << 10;
}
/// A node that stops waits so long for its last write.
const LAST_WRITE_WITHIN: Duration = Duration::from_secs(1);
/// A reader waits so long for the other nodes, and as long again for the stored records.
const READ_WITHIN: Duration = Duration::from_secs(3);

/// The task that keeps the statistics of a node's statements across restarts.
pub struct StatementStore {
    shared: Arc<Services>,
    /// The executions in each of this node's stored records; 0 if a reset may have deleted it.
    stored: HashMap<u64, u64>,
    /// The resets that `stored` reflects.
    resets: u64,
}

impl StatementStore {
    /// A node has one.
    pub fn new(sessions: &Arc<Services>) -> Self {
        StatementStore { shared: sessions.clone(), stored: HashMap::new(), resets: 0 }
    }

    /// The node's answer to `Cluster::other_statements`.
    pub fn report(sessions: &Arc<Services>) -> Bytes {
        own_report(sessions).to_bytes()
    }

    /// Stores the counts until `stop` resolves, and then once more.
    pub async fn run(mut self, stop: impl Future<Output = ()> + Send) {
        tokio::select! {
            biased;
            () = stop => {}
            () = self.keep() => {}
        }
        if !matches!(timeout(LAST_WRITE_WITHIN, self.store(true)).await, Ok(Ok(()))) {
            tracing::info!("the last counts of statements were not stored");
        }
    }

    async fn keep(&mut self) {
        for round in 0u64.. {
            let is_whole = round > 0 && round.is_multiple_of(ROUNDS_PER_STORE);
            let mut outcome = self.store(is_whole).await;
            if round % ROUNDS_PER_SWEEP == ROUNDS_PER_STORE && outcome.is_ok() {
                outcome = self.expire_absent().await;
            }
            match outcome {
                Err(error) if is_whole => {
                    tracing::warn!(%error, "the statistics of statements were not stored")
                }
                Err(error) => tracing::debug!(%error, "new statements were not stored"),
                Ok(()) => {}
            }
            sleep(ROUND).await;
        }
    }

    /// Stores new statements that can be rehearsed; with `is_whole`, every record that has changed.
    pub async fn store(&mut self, is_whole: bool) -> Result<(), KvError> {
        let shared = self.shared.clone();
        let (statistics, node, now) = (&shared.statistics, shared.cluster.local_node(), shared.clock.now());
        statistics.note_time(now);
        if !is_open(&shared) {
            return Ok(());
        }
        if !statistics.is_restored() {
            let records = read(&*shared.kv, vec![SystemKey::statements_of(node)]).await?;
            self.stored = records.iter().map(|(_, record)| (record.id, record.executions())).collect();
            statistics.restore(records.into_iter().map(|(_, record)| record));
        }
        let resets = statistics.resets();
        if std::mem::replace(&mut self.resets, resets) != resets {
            self.stored.values_mut().for_each(|executions| *executions = 0);
        }
        let records = statistics.records(now, shared.clock.trusted());
        let key = |id: u64| SystemKey::Statement { node, id }.encode();
        let current: HashMap<u64, u64> =
            records.iter().map(|record| (record.id, record.executions())).collect();
        let mut gone: Vec<u64> = self.stored.keys().copied().filter(|id| !current.contains_key(id)).collect();
        gone.sort_unstable();
        let mut room = if is_whole { BYTES_MAX } else { ROUND_BYTES };
        let is_due = |record: &&StatementRecord| {
            let stored = self.stored.get(&record.id).copied().unwrap_or_default();
            let is_due =
                if is_whole { stored != record.executions() } else { stored == 0 && record.sample.is_some() };
            is_due && room.checked_sub(record.size()).inspect(|left| room = *left).is_some()
        };
        let due: Vec<&StatementRecord> = records.iter().filter(is_due).collect();
        // Deletions come first, so that the stored records never exceed their size.
        write(&*shared.kv, gone.iter().map(|id| KvWrite { key: key(*id), value: None }).collect()).await?;
        self.stored.retain(|id, _| current.contains_key(id));
        // If the outcome is unknown, the records are written again or deleted later.
        self.stored.extend(due.iter().map(|record| (record.id, 0)));
        let writes = due.iter().map(|record| KvWrite { key: key(record.id), value: Some(record.to_bytes()) });
        write(&*shared.kv, writes.collect()).await?;
        self.stored.extend(due.iter().map(|record| (record.id, record.executions())));
        Ok(())
    }

    /// Deletes the expired records of nodes that are down or have left.
    async fn expire_absent(&self) -> Result<(), KvError> {
        let shared = &self.shared;
        if !is_open(shared) {
            return Ok(());
        }
        let live =
            shared.cluster.nodes().await?.into_iter().filter(|info| info.is_live).map(|info| info.node);
        let records = read(&*shared.kv, spans_without(live.collect())).await?;
        let oldest = shared.clock.trusted() - RETENTION;
        let expired = records.into_iter().filter(|(_, record)| record.last_seen < oldest);
        write(&*shared.kv, expired.map(|(key, _)| KvWrite { key, value: None }).collect()).await
    }
}

fn is_open(shared: &Services) -> bool {
    shared.catalog.latest().has(Gate::Migrations4)
}

fn own_report(shared: &Services) -> StatementReport {
    let is_complete = shared.statistics.is_restored();
    StatementReport {
        records: shared.statistics.records(shared.clock.now(), shared.clock.trusted()),
        is_complete,
        silent: Vec::new(),
    }
}

/// The records of all nodes: the counts of those that answer, and the stored records of the others.
pub(crate) async fn of_cluster(shared: &Services) -> StatementReport {
    let mut reports = vec![(shared.cluster.local_node(), own_report(shared))];
    let (others, nodes) = futures::join!(
        timeout(READ_WITHIN, shared.cluster.other_statements()),
        timeout(READ_WITHIN, shared.cluster.nodes())
    );
    if let Ok(Ok(others)) = others {
        let decoded = |(node, bytes): (NodeId, Bytes)| Some((node, StatementReport::from_bytes(&bytes)?));
        // A node that serves no SQL yet answers with no bytes.
        reports.extend(others.into_iter().filter(|(_, bytes)| !bytes.is_empty()).filter_map(decoded));
    }
    let nodes = nodes.ok().and_then(Result::ok).unwrap_or_default().into_iter().map(|info| info.node);
    let silent =
        nodes.filter(|node| reports.iter().all(|(from, _)| from != node)).map(|node| node.get()).collect();
    let restored = reports.iter().filter(|(_, report)| report.is_complete).map(|(node, _)| *node).collect();
    let records = reports.into_iter().flat_map(|(_, report)| report.records).collect();
    let mut all = StatementReport { records, is_complete: true, silent };
    if is_open(shared) {
        match timeout(READ_WITHIN, read(&*shared.kv, spans_without(restored))).await {
            Ok(Ok(stored)) => all.records.extend(stored.into_iter().map(|(_, record)| record)),
            _ => all.is_complete = false,
        }
    }
    all
}

/// Deletes the records of all nodes, after a reset.
pub(crate) async fn delete_all(shared: &Services) -> Result<(), KvError> {
    if !is_open(shared) {
        return Ok(());
    }
    let records = read(&*shared.kv, vec![SystemKey::all_statements()]).await?;
    write(&*shared.kv, records.into_iter().map(|(key, _)| KvWrite { key, value: None }).collect()).await
}

/// The spans of the records of all nodes but these.
fn spans_without(mut nodes: Vec<NodeId>) -> Vec<Span> {
    nodes.sort_unstable();
    let Span { mut start, end, .. } = SystemKey::all_statements();
    let mut spans = Vec::new();
    for own in nodes.into_iter().map(SystemKey::statements_of) {
        if start < own.start {
            spans.push(Span::new(start, Some(own.start)));
        }
        start = own.end.expect("the span of a node's records has an end");
    }
    spans.push(Span::new(start, end));
    spans
}

/// A record that cannot be decoded is skipped: statistics are only a help.
async fn read(kv: &dyn Kv, spans: Vec<Span>) -> Result<Vec<(Key, StatementRecord)>, KvError> {
    let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
    let mut records = Vec::new();
    for span in spans {
        let rows = scan_all(&*txn, span, Locking::SHARED).await?;
        records.extend(
            rows.into_iter().filter_map(|(key, row)| Some((key, StatementRecord::from_bytes(&row)?))),
        );
    }
    Ok(records)
}

async fn write(kv: &dyn Kv, mut writes: Vec<KvWrite>) -> Result<(), KvError> {
    while !writes.is_empty() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while !WRITE_BYTES.is_reached_by(bytes)
            && let Some(write) = writes.pop()
        {
            bytes += write.key.as_bytes().len() + write.value.as_ref().map_or(0, Bytes::len);
            batch.push(write);
        }
        write_blindly(kv, &batch).await?;
    }
    Ok(())
}
