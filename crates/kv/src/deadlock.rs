//! Deadlock detection for transactions that wait for younger lock holders (docs/decisions/0068).
//!
//! Every cycle in the waits-for graph has an edge from an older transaction to a younger one. The older one looks for
//! the cycle, and breaks it by asking again under wound-wait. A false alarm costs a retry and no more, so the graph
//! need not be a consistent snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use meridian_kv_api::{SessionStatus, WaitsFor, merge_jobs, txn_name};
use meridian_shard::WaitPolicy;
use meridian_types::{NodeId, TxnId};
use tokio::time::{Instant, sleep, timeout};

use crate::gateway::Core;

/// The wait before the first search. Also the age up to which the waiters of a node share a graph.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long the nodes may take to report their edges.
const REPORT_WITHIN: Duration = Duration::from_secs(5);

/// A longer wait counts as a deadlock, unless the graphs know the sessions that wait for the waiter.
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// For whom a waiting transaction works.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waiter {
    Session,
    /// Its client, if it has one, waits for it without a lock.
    Job,
    /// No session lists it. Every waiter counts as such below cluster version 6, whose nodes may not search the waits
    /// for advisory locks.
    Unlisted,
}

/// A waiter and a transaction in its way.
type Edge = (TxnId, TxnId);

/// The last graph that this gateway collected, and when.
#[derive(Default)]
pub(crate) struct Detector(tokio::sync::Mutex<Option<(Instant, Option<WaitsFor<TxnId>>)>>);

/// `true` if `txn` waits for a younger transaction that, directly or not, waits for `txn`.
fn must_wound(graph: &WaitsFor<TxnId>, txn: TxnId) -> bool {
    let deadlock = graph.deadlock_of(txn);
    graph.blockers(txn).iter().any(|other| txn.is_older_than(other) && deadlock.contains(other))
}

/// The edges from clients' transactions to those of their jobs. Only ends of `locks` can be part of a cycle.
fn job_edges(locks: &[Edge], sessions: &[SessionStatus]) -> Vec<Edge> {
    let ids: BTreeMap<String, TxnId> =
        locks.iter().flat_map(|(waiter, blocker)| [*waiter, *blocker]).map(|id| (txn_name(id), id)).collect();
    let mut edges = Vec::new();
    for session in sessions {
        let Some(client) = session.txn.as_ref().and_then(|name| ids.get(name)) else { continue };
        edges.extend(session.job_txns.iter().filter_map(|name| ids.get(name)).map(|job| (*client, *job)));
    }
    edges
}

impl Core {
    /// Resolves once `txn`, which waits for a lock, should wound its holder.
    pub(crate) async fn deadlock_of(&self, txn: TxnId, wait: WaitPolicy, waiter: Waiter) {
        // Most waits of a sparing read are for older transactions or for a far leader, and need no search.
        let mut pause = if wait == WaitPolicy::Sparing { PAUSE_MAX } else { PAUSE_MIN };
        let mut until = Instant::now() + PATIENCE_MAX;
        while waiter == Waiter::Session || Instant::now() < until {
            sleep(pause).await;
            // Boxed, because this future is part of every locking read. Lists of sessions are long, so only a job asks
            // for them, and only after a while.
            let is_deadlocked = if waiter == Waiter::Job && pause == PAUSE_MAX {
                Box::pin(self.job_must_wound(txn, &mut until)).await
            } else {
                Box::pin(self.must_wound(txn)).await
            };
            if is_deadlocked {
                return;
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn must_wound(&self, txn: TxnId) -> bool {
        let mut last = self.deadlocks.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= PAUSE_MIN) {
            let graph = self.collect_waits().await.map(WaitsFor::new);
            *last = Some((Instant::now(), graph));
        }
        last.as_ref().and_then(|(_, graph)| graph.as_ref()).is_none_or(|graph| must_wound(graph, txn))
    }

    /// Searches with the waits of clients for their jobs. Puts off `until` if a client waits for `txn`.
    async fn job_must_wound(&self, txn: TxnId, until: &mut Instant) -> bool {
        let Some(mut edges) = self.collect_waits().await else { return true };
        let (sessions, name) = (self.collect_sessions().await.unwrap_or_default(), txn_name(txn));
        if sessions.iter().any(|session| session.job_txns.contains(&name)) {
            *until = Instant::now() + PATIENCE_MAX;
        }
        let of_jobs = job_edges(&edges, &sessions);
        edges.extend(of_jobs);
        must_wound(&WaitsFor::new(edges), txn)
    }

    fn reporters(&self) -> BTreeSet<NodeId> {
        let live = self.router.nodes().into_iter().filter(|n| self.client.is_live(*n));
        live.chain([self.node]).collect()
    }

    /// `None` if a live node does not report, as one of an earlier release does not.
    async fn collect_waits(&self) -> Option<Vec<Edge>> {
        let admin = self.admin.get()?;
        let reports = try_join_all(self.reporters().into_iter().map(|node| admin.waits_for(node)));
        Some(timeout(REPORT_WITHIN, reports).await.ok()?.ok()?.concat())
    }

    async fn collect_sessions(&self) -> Option<Vec<SessionStatus>> {
        let admin = self.admin.get()?;
        let reports = try_join_all(self.reporters().into_iter().map(|node| admin.sessions(node)));
        Some(merge_jobs(timeout(REPORT_WITHIN, reports).await.ok()?.ok()?.concat()))
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Timestamp;

    use super::*;

    /// The transactions that wound. A smaller number is older.
    fn wounders(edges: &[(u64, u64)]) -> Vec<u64> {
        let txn = |n| TxnId { first_start: Timestamp::from_nanos(n), node: NodeId::new(1), seq: n };
        let graph = WaitsFor::new(edges.iter().map(|(waiter, blocker)| (txn(*waiter), txn(*blocker))));
        (1..=4).filter(|n| must_wound(&graph, txn(*n))).collect()
    }

    #[test]
    fn only_a_member_of_a_cycle_wounds() {
        assert!(wounders(&[(1, 2), (2, 3), (4, 1)]).is_empty());
        assert_eq!(wounders(&[(1, 2), (2, 1)]), [1]);
        assert_eq!(wounders(&[(1, 2), (2, 4), (4, 3), (3, 2)]), [2]);
    }
}
