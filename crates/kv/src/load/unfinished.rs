//! Takes back a buffer or a lot whose sending was interrupted, so that the transaction can return to a savepoint.
//!
//! ```text
//!   the caller stops waiting --> its requests go on in the background, and their lock waits are cancelled
//!   undo --> waits for all their answers --> Withdraw of the unfinished layers --> the buffer is as it was
//! ```
//! Invariants:
//! - An unfinished layer is withdrawn only when no request of it can still be proposed, and every shard that has
//!   accepted one is known. Where a fault leaves that in doubt, the transaction must be retried.
//! - The numbers of withdrawn layers are not used again, so a late `Withdraw` is harmless.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv_api::{KvError, RetryReason};
use meridian_shard::{Request, Response, ShardError};
use meridian_types::{Key, TxnId};
use tokio::sync::watch;

use super::Load;
use crate::call::{Failure, Resend, Tries};
use crate::commit::Part;
use crate::gateway::Core;
use crate::heartbeat::LiveTxn;
use crate::limits::BACKGROUND_WITHIN;
use crate::router::Shard;
use crate::txn::Txn;
use crate::wait_limits::WaitLimits;

/// A request may begin to wait for a lock only after a cancellation has passed it.
const CANCEL_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The layers that may be at the shards in part.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    /// The end of the layers into which the buffer was cut. The buffer still has all their writes.
    buffer_until: Option<u32>,
    /// The layer of a lot, whose rows cannot be sent again.
    pub(super) lot: Option<u32>,
    /// A shard may hide a request of these layers without the gateway's knowledge.
    is_in_doubt: bool,
    /// Each lot and each request holds a receiver until it has ended.
    senders: Option<watch::Sender<()>>,
}

impl Unfinished {
    pub(super) fn begin_buffer(&mut self, until: u32) {
        self.buffer_until = self.buffer_until.max(Some(until));
    }

    pub(super) fn end_buffer(&mut self) {
        self.buffer_until = None;
        self.is_in_doubt &= self.lot.is_some();
    }

    pub(super) fn end_lot(&mut self) {
        self.lot = None;
        self.is_in_doubt &= self.buffer_until.is_some();
    }

    /// An undo waits until the result is dropped.
    pub(super) fn delay_undo(&mut self) -> watch::Receiver<()> {
        self.senders.get_or_insert_with(|| watch::channel(()).0).subscribe()
    }
}

/// One request that hides writes at a shard.
struct Delivery {
    core: Arc<Core>,
    txn: Arc<LiveTxn>,
    id: TxnId,
    shard: Arc<Shard>,
    is_abandoned: AtomicBool,
    _undo_waits: watch::Receiver<()>,
}

type Answer = BoxFuture<'static, Result<Response, Failure>>;

impl Delivery {
    /// Sends the request, and records its effect in the transaction. `key` is one of its keys.
    async fn ask(
        self: Arc<Self>,
        key: Key,
        request: Request,
        wait_limits: WaitLimits,
    ) -> Result<Response, Failure> {
        // A shard that has more to write than its disk takes says so, and a load has time.
        let mut tries = Tries::within(BACKGROUND_WITHIN);
        tries.wait_limits = wait_limits;
        // An abandoned request is not sent again. Its stand-in is answered at once.
        let make = || match self.is_abandoned.load(Ordering::Relaxed) {
            true => Request::CancelWaits { id: self.id },
            false => request.clone(),
        };
        let answer = self.core.ask(&self.shard, &mut tries, Resend::Always, &make).await;
        let (mut state, group) = (self.txn.state.lock(), self.shard.group());
        match &answer {
            // A leader proposes each chunk number once, so earlier copies no longer matter.
            Ok(Response::Staged { registration } | Response::MarkOpened { registration, .. }) => {
                state.load.keys.insert(group, key);
                state.register(group, *registration).map_err(Failure::GaveUp)?;
            }
            // A copy on a broken connection may still arrive.
            Err(Failure::Refused(ShardError::WouldBlock) | Failure::Moved) => {
                state.load.unfinished.is_in_doubt |= tries.has_lost_answer;
            }
            // A deposed leader may also have proposed a copy, which its successor has yet to drop.
            Ok(Response::Done) | Err(Failure::Refused(ShardError::LockTimeout)) => {
                state.load.unfinished.is_in_doubt |= tries.has_lost_answer || tries.was_redirected;
            }
            _ => state.load.unfinished.is_in_doubt = true,
        }
        answer
    }

    fn is_open(&self) -> bool {
        self.txn.state.lock().check_open().is_ok()
    }

    /// Hastens the answer of an abandoned request, and waits for it while the transaction is open.
    async fn finish(self: Arc<Self>, mut answer: Answer) {
        while self.is_open() {
            let (leader, cancel) =
                (self.core.leader_or_guess(&self.shard), Request::CancelWaits { id: self.id });
            drop(self.core.client.call(leader, self.shard.group(), cancel));
            if tokio::time::timeout(CANCEL_AGAIN_AFTER, &mut answer).await.is_ok() {
                return;
            }
        }
    }
}

/// Moves a request to the background if it is dropped before its answer.
struct Awaited {
    delivery: Arc<Delivery>,
    answer: Option<Answer>,
}

impl Drop for Awaited {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            self.delivery.is_abandoned.store(true, Ordering::Relaxed);
            self.delivery.core.background(Arc::clone(&self.delivery).finish(answer));
        }
    }
}

impl Load {
    /// Follows the withdrawal of all unfinished layers.
    fn forget_unfinished(&mut self) {
        if let Some(until) = std::mem::take(&mut self.unfinished).buffer_until {
            self.forget_overtaken_above(self.layer);
            self.layer = until;
        }
    }
}

impl Txn {
    /// Sends a request that hides `key`, or opens a mark for it.
    pub(super) async fn deliver(
        &self,
        part: &Part,
        key: &Key,
        request: Request,
        wait_limits: &WaitLimits,
    ) -> Result<Response, Failure> {
        let undo_waits = self.open().map_err(Failure::GaveUp)?.load.unfinished.delay_undo();
        let delivery = Arc::new(Delivery {
            core: Arc::clone(self.core()),
            txn: Arc::clone(self.live()),
            id: self.open_id(),
            shard: Arc::clone(&part.shard),
            is_abandoned: AtomicBool::new(false),
            _undo_waits: undo_waits,
        });
        let asked: Answer = Box::pin(Arc::clone(&delivery).ask(key.clone(), request, wait_limits.clone()));
        let mut awaited = Awaited { delivery, answer: None };
        let answer = awaited.answer.insert(asked).await;
        awaited.answer.take();
        answer
    }

    /// Precedes every undo. If this is interrupted too, the layers stay unfinished for the next one.
    pub(super) async fn withdraw_unfinished(&self) -> Result<(), KvError> {
        let senders = {
            let state = self.open()?;
            let unfinished = &state.load.unfinished;
            if unfinished.buffer_until.is_none() && unfinished.lot.is_none() {
                return Ok(());
            }
            unfinished.senders.clone()
        };
        if let Some(senders) = senders {
            senders.closed().await;
        }
        let (is_in_doubt, of_lot, of_buffer) = {
            let state = self.open()?;
            let Unfinished { buffer_until, lot, is_in_doubt, .. } = state.load.unfinished;
            (is_in_doubt, lot.map(|lot| lot..lot + 1), buffer_until.map(|until| state.load.layer..until))
        };
        if is_in_doubt {
            return self.note(Err(KvError::Retry { reason: RetryReason::LocksLost }));
        }
        for layers in [of_lot, of_buffer].into_iter().flatten() {
            self.withdraw(layers).await?;
        }
        self.open()?.load.forget_unfinished();
        Ok(())
    }
}
