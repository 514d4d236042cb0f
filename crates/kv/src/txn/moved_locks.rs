//! Follows locks that a hand-over or a split has moved (docs/decisions/0004).
//!
//! Invariant: a gateway confirms the right half of a split only after it has made that shard a part of the open
//! transaction. A commit that has begun earlier is refused by the left half.

use std::sync::Arc;
use std::time::Duration;

use async_trait::boxed;
use futures::future::join_all;
use meridian_rpc::{Call, CallError, ShardClient};
use meridian_shard::{Request, Response, ShardDescriptor, ShardError};
use meridian_types::{Gate, TxnId};

use super::{Touched, Txn};
use crate::call::{Resend, Tries};
use crate::gateway::Core;
use crate::heartbeat::LiveTxn;
use crate::planted::Planted;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;

/// A split waits for transactions that are younger than this, with a margin for their commit's way.
const MOVABLE_AFTER: Duration = Duration::from_millis(500);

/// A transaction that has just worked asks only at this age, if it can bear a retry. Overload makes all of them slow,
/// and must not add calls.
const BUSY_ASKS_AFTER: Duration = Duration::from_secs(2);
/// A commit asks a leader in another region only if the round trip is at most this fraction of the transaction's age.
const AGE_IN_TRIPS: u32 = 20;

/// A shard without a leader for so long has had a fault, and no locks to follow.
pub(super) const FOLLOW_WITHIN: Duration = Duration::from_secs(2);

impl Core {
    /// `true` if all nodes can pass locks on.
    pub(crate) fn passes_locks(&self) -> bool {
        self.is_open(Gate::Replication5)
    }

    async fn ask_briefly(&self, shard: &Shard, request: &Request) -> Option<Response> {
        let (mut tries, make) = (Tries::within(FOLLOW_WITHIN), || request.clone());
        let asked = self.ask(shard, &mut tries, Resend::Always, &make);
        tokio::time::timeout(FOLLOW_WITHIN, asked).await.ok()?.ok()
    }

    /// Sends a `Heartbeat` or a `Rollback` without waiting. In the background it follows the locks that have moved.
    pub(crate) fn tell(&self, shard: Arc<Shard>, request: Request) {
        // The statement does not wait for the answer, so the call bypasses its meter.
        let call =
            ShardClient::call(&*self.client, self.leader_or_guess(&shard), shard.group(), request.clone());
        if matches!(call, Call::Ready(Some(Ok(Response::Done)))) || !self.passes_locks() {
            return;
        }
        let me = self.me.clone();
        self.background(async move {
            if let Ok(answer) = tokio::time::timeout(FOLLOW_WITHIN, call).await
                && !matches!(answer, Ok(Response::Done))
                && let Some(core) = me.upgrade()
            {
                core.tell_again(shard, request, answer).await;
            }
        });
    }

    #[boxed]
    async fn tell_again(&self, shard: Arc<Shard>, request: Request, first: Result<Response, CallError>) {
        let answer = match first {
            Ok(response) => Some(response),
            Err(CallError::Shard(ShardError::Unfit { .. })) => None,
            Err(_) => self.ask_briefly(&shard, &request).await,
        };
        let Some(Response::Split { right, .. }) = answer else { return };
        let Request::Heartbeat { ids } = request else { return self.tell(self.shard_for(right), request) };
        let mut follows = Vec::new();
        for id in ids {
            follows.extend(self.live.get(id).map(|txn| self.follow_locks(id, txn, shard.clone())));
        }
        join_all(follows).await;
    }

    fn shard_for(&self, descriptor: ShardDescriptor) -> Arc<Shard> {
        let cached = self.router.shard(&descriptor.span.start).filter(|shard| shard.descriptor == descriptor);
        cached.unwrap_or_else(|| Arc::new(Shard::new(descriptor, None)))
    }

    /// Adds the shards to a transaction that have got its locks from `shard`, and corrects the cached route. A failure is
    /// left to the commit.
    #[boxed]
    pub(super) async fn follow_locks(&self, id: TxnId, txn: Arc<LiveTxn>, shard: Arc<Shard>) {
        let mut due = vec![(shard, None)];
        while let Some((left, known)) = due.pop() {
            let Some(answer) = self.ask_briefly(&left, &Request::FollowLocks { id, known }).await else {
                return;
            };
            if !matches!(&answer, Response::Changed { descriptor } if *descriptor == left.descriptor) {
                self.router.learn_all(&ShardUpdate::of_response(answer.clone()));
            }
            let Response::Split { right, .. } = answer else { continue };
            if self.has(Planted::ConfirmSplitBlindly) {
                due.push((left, Some(right.group)));
                continue;
            }
            let (right, mut state) = (self.shard_for(right), txn.state.lock());
            let Some(registration) = state.check_open().ok().and_then(|()| state.touch(&left)) else {
                return;
            };
            state.touch(&right);
            if state.register(right.group(), registration.after_split()).is_err() {
                return;
            }
            due.extend([(right.clone(), None), (left, Some(right.group()))]);
        }
    }
}

impl Txn {
    /// Precedes the end of a transaction: a split may have moved its locks since the last heartbeat.
    pub(super) async fn find_moved_locks(&self) {
        let Some(begun) = self.id else { return };
        let now = self.core.latest();
        let has_paused =
            || Duration::from(now.since(self.live.state.lock().bounds.since.min(now))) >= MOVABLE_AFTER;
        // Clients below SERIALIZABLE seldom retry, and a replay fails if a rival has taken a lost lock.
        let fears_retry = || self.is_patient || self.live.state.lock().is_last_attempt;
        let age = Duration::from(now.since(self.live.priority.start(begun.first_start)));
        if age >= MOVABLE_AFTER
            && (age >= BUSY_ASKS_AFTER || has_paused() || fears_retry())
            && self.core.passes_locks()
        {
            self.follow_within(age / AGE_IN_TRIPS).await;
        }
    }

    #[boxed]
    async fn follow_within(&self, reach: Duration) {
        let (touched, wait_limits) = {
            let state = self.live.state.lock();
            (state.touched.clone(), self.commit_wait_limits(&state))
        };
        let mut follows = Vec::new();
        for Touched { shard, registration } in touched {
            // Overload lengthens the round trips within a region, and that is when shards split.
            let leader = Some(self.core.leader_or_guess(&shard)).filter(|node| self.core.is_distant(*node));
            let way = leader.and_then(|node| self.core.client.round_trip(node));
            if registration.is_some() && way.unwrap_or_default() <= reach {
                follows.push(self.core.follow_locks(self.open_id(), self.live.clone(), shard));
            }
        }
        // The commit meets a cancellation itself.
        wait_limits.unless_stopped(join_all(follows)).await.ok();
    }
}
