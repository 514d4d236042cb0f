//! Deadlock detection for transactions that wait for younger lock holders (docs/decisions/0068).
//!
//! Every cycle in the waits-for graph has an edge from an older transaction to a younger one. The older one looks for
//! the cycle, and breaks it by asking again under wound-wait. A false alarm costs a retry and no more, so the graph
//! need not be a consistent snapshot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use meridian_kv_api::WaitsFor;
use meridian_shard::WaitPolicy;
use meridian_types::TxnId;
use tokio::time::{Instant, sleep, timeout};

use crate::gateway::Core;

/// The wait before the first search. Also the age up to which the waiters of a node share a graph.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long the nodes may take to report their edges.
const REPORT_WITHIN: Duration = Duration::from_secs(5);

/// A longer wait of a job counts as a deadlock, because this graph lacks the sessions that wait for the job. The same
/// holds for sessions below cluster version 6, whose nodes may not search the waits for advisory locks.
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// The last graph that this gateway collected, and when.
#[derive(Default)]
pub(crate) struct Detector(tokio::sync::Mutex<Option<(Instant, Option<WaitsFor<TxnId>>)>>);

/// `true` if `txn` waits for a younger transaction that, directly or not, waits for `txn`.
fn must_wound(graph: &WaitsFor<TxnId>, txn: TxnId) -> bool {
    let deadlock = graph.deadlock_of(txn);
    graph.blockers(txn).iter().any(|other| txn.is_older_than(other) && deadlock.contains(other))
}

impl Core {
    /// Resolves once `txn`, which waits for a lock, should wound its holder.
    pub(crate) async fn deadlock_of(&self, txn: TxnId, wait: WaitPolicy, is_unlimited: bool) {
        // Most waits of a sparing read are for older transactions or for a far leader, and need no search.
        let mut pause = if wait == WaitPolicy::Sparing { PAUSE_MAX } else { PAUSE_MIN };
        let until = Instant::now() + PATIENCE_MAX;
        while is_unlimited || Instant::now() < until {
            sleep(pause).await;
            // Boxed, because this future is part of every locking read.
            if Box::pin(self.must_wound(txn)).await {
                return;
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn must_wound(&self, txn: TxnId) -> bool {
        let mut last = self.deadlocks.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= PAUSE_MIN) {
            let graph = self.collect_waits().await;
            *last = Some((Instant::now(), graph));
        }
        last.as_ref().and_then(|(_, graph)| graph.as_ref()).is_none_or(|graph| must_wound(graph, txn))
    }

    /// `None` if a live node does not report, as one of an earlier release does not.
    async fn collect_waits(&self) -> Option<WaitsFor<TxnId>> {
        let admin = self.admin.get()?;
        let mut nodes: BTreeSet<_> =
            self.router.nodes().into_iter().filter(|n| self.client.is_live(*n)).collect();
        nodes.insert(self.node);
        let reports = try_join_all(nodes.into_iter().map(|node| admin.waits_for(node)));
        let edges = timeout(REPORT_WITHIN, reports).await.ok()?.ok()?;
        Some(WaitsFor::new(edges.into_iter().flatten()))
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::{NodeId, Timestamp};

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
