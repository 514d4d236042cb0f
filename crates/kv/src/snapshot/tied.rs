//! The gateway's part in tied requests, and hedges of fragments (docs/decisions/0088).
//!
//! A tied read goes to two replicas of one region, which agree between themselves on the one that runs it. That one may
//! then stall, so the hedge's timer asks the other again, untied. Both read at one timestamp (I-8).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_kv_api::{FragmentPage, FragmentRequest, Tie};
use meridian_shard::{ReadResult, Request, Response};
use meridian_tuning::shortcut;
use meridian_types::{Gate, NodeId};
use tokio::time::{Instant, sleep_until, timeout};

use super::Snapshot;
use crate::hedge::Kind;
use crate::planted::Planted;
use crate::router::Shard;

shortcut! {
    /// Two replicas get a scan, and the first that is free runs it.
    const TIES;
}

/// After so long, a replica that has yielded is asked again even if the hedges have no budget.
const STALLED: Duration = Duration::from_millis(500);

/// After so long, a tied scan is left to the ordinary path, which looks for a leader.
const PATIENCE: Duration = Duration::from_secs(2);

/// A gateway's counts of ties.
#[derive(Debug, Default)]
pub(crate) struct Ties {
    pub(crate) sent: AtomicU64,
    /// Both twins have yielded, which C-2 rules out.
    pub(crate) unserved: AtomicU64,
}

enum Reply<T> {
    Rows(T),
    Yielded,
    Failed,
}

/// Sends a request to a node.
type Ask<'a, T> = dyn Fn(NodeId, Option<Tie>) -> BoxFuture<'a, Reply<T>> + Sync + 'a;

impl Snapshot {
    pub(super) fn may_tie(&self, shard: &Shard) -> bool {
        self.ties.load(Ordering::Relaxed)
            && !shard.has_data_on(self.core.node)
            && self.core.is_open(Gate::Reads3)
            && TIES.is_allowed()
    }

    /// The other live replicas in the region of `first`.
    fn neighbours(&self, shard: &Shard, first: NodeId) -> Vec<NodeId> {
        self.core
            .live_replicas(shard)
            .filter(|node| *node != first && self.core.client.share_region(first, *node))
            .collect()
    }

    /// Reads a page as a tied request. After `None` the ordinary path reads it, and reports any real error.
    pub(super) async fn tied_scan(&self, shard: &Shard, first: NodeId, request: Request) -> Option<Response> {
        let others = Some(self.neighbours(shard, first)).filter(|others| !others.is_empty())?;
        let takes_yield = self.core.has(Planted::YieldedIsEmpty);
        let ask = |node: NodeId, tie: Option<Tie>| -> BoxFuture<'_, Reply<Response>> {
            let call = match tie {
                Some(tie) => self.core.client.call_tied(node, request.clone(), tie),
                None => self.core.client.call(node, shard.group(), request.clone()),
            };
            Box::pin(async move {
                match call.await {
                    Ok(Response::Yielded) if takes_yield => {
                        let results = vec![ReadResult::Rows { rows: Default::default(), resume: None }];
                        Reply::Rows(Response::Read {
                            results,
                            read_ts: Default::default(),
                            registration: None,
                            was_queued: false,
                        })
                    }
                    Ok(Response::Yielded) => Reply::Yielded,
                    Ok(response) => Reply::Rows(response),
                    Err(_) => Reply::Failed,
                }
            })
        };
        let response = timeout(PATIENCE, self.race(shard, Kind::Scan, first, &others, &ask)).await.ok()??;
        self.count(shard, first, &response);
        Some(response)
    }

    /// Runs a fragment at `first` or at a neighbour. Dropping the slower call stops its fragment after the current page.
    pub(super) async fn race_fragment(
        &self,
        shard: &Shard,
        first: NodeId,
        request: FragmentRequest,
    ) -> Option<FragmentPage> {
        let (admin, request) = (self.core.admin.get()?, &request);
        let ask = |node: NodeId, tie: Option<Tie>| -> BoxFuture<'_, Reply<FragmentPage>> {
            Box::pin(async move {
                let page = admin.run_fragment(node, FragmentRequest { tie, ..request.clone() });
                match self.core.while_live(node, page).await {
                    // A fragment yields by leaving its whole span to be read.
                    Ok(page) if tie.is_some() && page.resume.as_ref() == Some(&request.span) => {
                        Reply::Yielded
                    }
                    Ok(page) => Reply::Rows(page),
                    Err(error) => {
                        tracing::debug!(%node, %error, "a fragment was not run");
                        Reply::Failed
                    }
                }
            })
        };
        self.race(shard, Kind::Fragment, first, &self.neighbours(shard, first), &ask).await
    }

    /// Returns the first rows from `first` or from one of `others`.
    async fn race<T>(
        &self,
        shard: &Shard,
        kind: Kind,
        first: NodeId,
        others: &[NodeId],
        ask: &Ask<'_, T>,
    ) -> Option<T> {
        let (core, began) = (&self.core, Instant::now());
        let send = |node: NodeId, tie: Option<Tie>| {
            let (reply, asked) = (ask(node, tie), Instant::now());
            async move { (node, tie.is_some(), asked, reply.await) }
        };
        let hedges = self.hedges.load(Ordering::Relaxed);
        let hedge = core.hedging.plan(kind, first, others.iter().copied(), began).filter(|_| hedges);
        // These reads cost too much to be sent twice just to measure a replica.
        let mut hedge_at = hedge.and_then(|_| core.hedging.p95(kind, first)).map(|p95| began + p95);
        let (mut idle, mut yields, mut second) = (None, 0, first);
        let mut pending = FuturesUnordered::new();
        if self.may_tie(shard) && !others.is_empty() {
            let count = core.ties.sent.fetch_add(1, Ordering::Relaxed);
            second = others[count as usize % others.len()];
            // The count alone would come again after a restart, while a replica may still remember it.
            let number = ((core.latest().as_nanos() >> 20) << 32) ^ count;
            let tie =
                Tie { gateway: core.node, number, group: shard.group(), twin: second, is_second: false };
            pending.push(send(first, Some(tie)));
            pending.push(send(second, Some(Tie { twin: first, is_second: true, ..tie })));
            self.traffic.note_tie();
        } else {
            pending.push(send(first, None));
            idle = hedge.map(|hedge| hedge.node);
        }
        loop {
            let ask_at = hedge_at.or((yields > 0).then_some(began + STALLED)).filter(|_| idle.is_some());
            let replied = tokio::select! {
                biased;
                replied = pending.next() => Some(replied?),
                () = sleep_until(ask_at.unwrap_or(began)), if ask_at.is_some() => None,
            };
            match replied {
                None if hedge_at.take().is_none() || core.hedging.take() => {
                    pending.push(send(idle.take()?, None))
                }
                None | Some((.., Reply::Failed)) => {}
                Some((node, _, _, Reply::Yielded)) => {
                    yields += 1;
                    core.ties.unserved.fetch_add(u64::from(yields == 2), Ordering::Relaxed);
                    idle = Some(node).filter(|_| !core.has(Planted::NoTimerAfterYield));
                }
                Some((node, is_tied, asked, Reply::Rows(rows))) => {
                    core.hedging.note(kind, node, asked.elapsed(), Instant::now());
                    if node != first {
                        core.hedging.note(kind, first, began.elapsed(), Instant::now());
                    }
                    if !is_tied && (node != first || yields > 0) {
                        core.hedging.note_won();
                    }
                    if kind == Kind::Scan && !pending.is_empty() {
                        pending.clear();
                        core.client.cancel_dropped(if node == first { second } else { first }, shard.group());
                    }
                    return Some(rows);
                }
            }
        }
    }
}
