//! `meridian.copies`, and the figures for metrics and readiness. All come from the node's memory.

use std::sync::atomic::{AtomicU64, Ordering};

use meridian_available::Status;
use meridian_datum::{Datum, Interval};
use meridian_exec::Rows;
use meridian_types::{Duration, NodeId, Timestamp};

use super::LocalCopy;
use super::gossip::ROUND;
use crate::node::Services;
use crate::settings::staleness::POSTGRES_EPOCH_MICROS;

/// Counts the writes of all of a node's logs.
#[derive(Default)]
pub(super) struct Counters {
    pub(super) written: AtomicU64,
    pub(super) repeated: AtomicU64,
    pub(super) committed: AtomicU64,
    pub(super) rejected: AtomicU64,
}

/// The worst figures among a node's logs, and their sums.
#[derive(Clone, Copy, Debug, Default)]
pub struct CopiesStatus {
    /// The tentative writes in all logs.
    pub writes: u64,
    /// The writes that a copy has but does not show.
    pub held_back: u64,
    /// The greatest share of `available.log_bytes_max` that a log takes.
    pub fullness: f64,
    /// The age of the oldest tentative write.
    pub write_age: Duration,
    /// The age of the oldest base.
    pub base_age: Duration,
}

fn interval(time: Duration) -> Datum {
    Datum::Interval(Interval::new(0, 0, time.as_micros() as i64))
}

impl LocalCopy {
    /// The log's figures and, on a copy, the number of writes that it holds back.
    fn status(&self) -> (Status, Option<u64>) {
        let status = self.core.lock().log.status();
        (status, self.current().map(|state| status.writes.saturating_sub(state.writes() as u64)))
    }

    /// One row for each copy, and one for this node's hints. Other copies appear as they last reported themselves.
    fn rows(&self, database: &str) -> Rows {
        let (now, local, (own, held_back)) = (self.host.time().aging, self.host.node(), self.status());
        let (holder, core) = (self.lock_holder.lock().as_ref().map(ToString::to_string), self.core.lock());
        let row = |node: NodeId| {
            let peer = core.gossip.peers().get(&node);
            let status = if node == local { Some(own) } else { peer.map(|peer| peer.status) };
            let base = status.map(|status| status.base).filter(|base| *base > Timestamp::ZERO);
            let age = |at: Option<Timestamp>| at.map_or(Datum::Null, |at| interval(now.since(at)));
            let count = |count: Option<u64>| count.map_or(Datum::Null, |count| Datum::Int(count as i64));
            vec![
                Datum::from(database),
                Datum::Int(node.get().into()),
                Datum::from(if core.copies.contains(&node) { "copy" } else { "hints" }),
                Datum::Bool(node == local),
                base.map_or(Datum::Null, |at| {
                    Datum::TimestampTz((at.as_nanos() / 1000) as i64 - POSTGRES_EPOCH_MICROS)
                }),
                age(base),
                count(status.map(|status| status.writes)),
                count(status.map(|status| status.bytes)),
                age(status.and_then(|status| status.oldest)),
                count(held_back.filter(|_| node == local)),
                peer.map_or(Datum::Null, |peer| interval((ROUND * peer.silence).into())),
                holder.as_deref().filter(|_| node == local).map_or(Datum::Null, Datum::from),
            ]
        };
        let hints = (own.writes > 0 && !core.copies.contains(&local)).then_some(local);
        core.copies.iter().copied().chain(hints).map(row).collect()
    }
}

impl Services {
    /// The rows of `meridian.copies`.
    pub(crate) fn copies_rows(&self) -> Rows {
        let catalog = self.known_catalog();
        let all = self.copies.all();
        all.iter()
            .filter_map(|copy| Some(copy.rows(&catalog.database_by_id(copy.database)?.name)))
            .flatten()
            .collect()
    }

    /// The name of a database whose available transactions this node serves.
    pub fn any_copied_database(&self) -> Option<String> {
        let database = self.copies.all().iter().find(|copy| copy.current().is_some())?.database;
        Some(self.known_catalog().database_by_id(database)?.name.to_string())
    }

    pub(crate) fn copies_counters(&self) -> [(String, u64); 4] {
        let Counters { written, repeated, committed, rejected } = &*self.copies.counters;
        [("written", written), ("repeated", repeated), ("committed", committed), ("rejected", rejected)]
            .map(|(name, counter)| (format!("available_{name}"), counter.load(Ordering::Relaxed)))
    }
}

impl Services {
    /// The figures of this node's logs of tentative writes.
    pub fn copies_status(&self) -> CopiesStatus {
        let (mut all, limit) = (CopiesStatus::default(), self.server.cluster.available_log_bytes_max());
        for copy in self.copies.all() {
            let (now, (status, held_back)) = (copy.host.time().aging, copy.status());
            all.writes += status.writes;
            all.held_back += held_back.unwrap_or(0);
            all.fullness = all.fullness.max(status.bytes as f64 / limit as f64);
            all.write_age = all.write_age.max(now.since(status.oldest.unwrap_or(now)));
            all.base_age = all.base_age.max(now.since(copy.current().map_or(now, |state| state.base.at)));
        }
        all
    }
}
