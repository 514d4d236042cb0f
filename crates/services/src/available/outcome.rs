//! Finds out whether tentative writes are committed, rejected or lost.

use std::time::Duration;

use meridian_available::{Dot, VersionVector};
use meridian_catalog::DatabaseId;
use meridian_datum::Result;
use meridian_keys::SystemKey;
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{NodeId, Timestamp};

use super::merging;
use crate::node::Services;
use crate::receipts::outcome::Outcome;
use crate::receipts::token::Trace;

const POLL: Duration = Duration::from_millis(20);

/// A write does not count as lost unless all copies answer within this time.
const SEARCH_MAX: Duration = Duration::from_secs(2);

async fn outcome_in(rows: &dyn KvTxn, database: DatabaseId, trace: &Trace) -> Result<Outcome> {
    let applied = merging::applied(rows, database).await?;
    for dot in &trace.own {
        if applied.contains(*dot) && merging::rejection(rows, database, *dot).await?.is_some() {
            return Ok(Outcome::Rejected);
        }
    }
    let is_committed =
        applied.covers(&trace.context.seen) && trace.own.iter().all(|dot| applied.contains(*dot));
    Ok(if is_committed { Outcome::Committed } else { Outcome::Tentative })
}

impl Services {
    /// A strong snapshot, or on a standby one at the frontier.
    pub fn committed_rows(&self) -> Box<dyn KvTxn> {
        let site = self.kv.site();
        let bound = site.frontier.filter(|_| !site.role.writes()).map_or(ReadBound::Strong, ReadBound::At);
        self.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false })
    }

    /// The outcome of a receipt's tentative writes. A copy that is cut off answers by its base.
    pub(crate) async fn outcome_of(&self, database: DatabaseId, trace: &Trace) -> Result<Outcome> {
        if let Some(state) = self.copies.get(database).and_then(|copy| copy.current()) {
            let known = outcome_in(&*state.base.rows, database, trace).await?;
            if known != Outcome::Tentative {
                return Ok(known);
            }
        }
        let rows = self.committed_rows();
        let outcome = self
            .unless_cut_off(None, outcome_in(&*rows, database, trace))
            .await
            .unwrap_or(Ok(Outcome::Tentative))?;
        let writes = trace.context.seen.dots().chain(trace.own.iter().copied()).collect();
        Ok(if outcome == Outcome::Tentative && self.has_lost(database, writes, trace.context.base).await {
            Outcome::Lost
        } else {
            outcome
        })
    }

    /// `true` if one of the writes is neither decided nor in any log, and its node has left the cluster or belongs to a
    /// former primary. `base` is that of the writes' context.
    pub async fn has_lost(&self, database: DatabaseId, mut writes: Vec<Dot>, base: Timestamp) -> bool {
        let Some(copy) = self.copies.get(database) else { return false };
        let (own, peers, copies) = (copy.host.node(), copy.host.peers(), copy.core.lock().copies.clone());
        let node_of = |dot: &Dot| NodeId::new(dot.origin.node());
        let is_member =
            |node| node == own || copies.contains(&node) || peers.iter().any(|peer| peer.node == node);
        // Both sites number their nodes from 1, so an origin does not tell its site.
        let site = self.kv.site();
        let is_of_former_view = site.role.writes() && site.history.iter().any(|view| base < view.beginning);
        writes.retain(|dot| is_of_former_view || !is_member(node_of(dot)));
        // A node that is away may have the write as a hint.
        if writes.is_empty() || !peers.iter().all(|peer| peer.is_live) || !copy.host.reaches_leaders() {
            return false;
        }
        let search = async {
            let rows = self.committed_rows();
            let applied = merging::applied(&*rows, database).await.ok()?;
            for dot in writes.iter().filter(|dot| !applied.contains(**dot)) {
                // The record stays when a node leaves. Without one, the origin is from release 0.3 and names no node.
                let record = SystemKey::Node(node_of(dot)).encode();
                if is_of_former_view || rows.get(record, Locking::PLAIN).await.ok()?.is_some() {
                    let logged = copy.ask_copies(copies.len() + usize::from(!copies.contains(&own))).await;
                    // A copy drops a write only after its commit, so this order of the two questions misses none.
                    let applied = merging::applied(&*self.committed_rows(), database).await.ok()?;
                    if !logged.seen.contains(*dot) && !applied.contains(*dot) {
                        return Some(());
                    }
                }
            }
            None
        };
        matches!(tokio::time::timeout(SEARCH_MAX, Box::pin(search)).await, Ok(Some(())))
    }

    /// Waits until the writes are committed or rejected. Returns a timestamp from which snapshots have them.
    pub async fn await_applied(&self, database: DatabaseId, writes: &VersionVector) -> Result<Timestamp> {
        let state = self.copies.get(database).and_then(|copy| copy.current());
        if let Some(state) = state.filter(|state| state.base.applied.covers(writes)) {
            return Ok(state.base.at);
        }
        loop {
            let rows = self.committed_rows();
            if merging::applied(&*rows, database).await?.covers(writes) {
                return Ok(rows.read_timestamp().unwrap_or_default());
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
