//! Limits on waiting for a shard's reply.
//!
//! Two things end a wait early. In both cases the client must hear what really happened at the shard:
//!
//! - *`lock_timeout`*: when the time is up, the gateway sends `CancelWaits`. Only the shard knows whether the request
//!   is waiting for a lock. If it is not, it completes normally.
//! - *A cancelled commit* (statement timeout, cancel request) ends at once if nothing was sent, or the request was
//!   refused. Otherwise the gateway queries the outcome, as after a lost reply. That logs an abort unless the commit is
//!   already decided.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_kv_api::KvError;
use meridian_types::TxnId;
use tokio::sync::Notify;

use crate::heartbeat::LiveTxn;

/// The cancellation flag of a commit. It is never reset.
#[derive(Debug, Default)]
pub(crate) struct Stop {
    is_requested: AtomicBool,
    wake: Notify,
}

impl Stop {
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Ordering::Release);
        self.wake.notify_waiters();
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Acquire)
    }

    async fn requested(&self) {
        loop {
            let woken = self.wake.notified();
            if self.is_requested() {
                return;
            }
            woken.await;
        }
    }
}

/// The conditions that end a request's wait early. The default has none.
#[derive(Clone, Default)]
pub(crate) struct WaitLimits {
    /// The transaction, and how long its requests wait for locks.
    pub(crate) locks: Option<(TxnId, Duration)>,
    /// The transaction whose [`Stop`] flag interrupts the wait.
    pub(crate) commit: Option<Arc<LiveTxn>>,
}

impl WaitLimits {
    /// Fails if the commit was cancelled.
    pub(crate) fn check(&self) -> Result<(), KvError> {
        if self.commit.as_ref().is_some_and(|txn| txn.stop.is_requested()) {
            Err(KvError::Stopped)
        } else {
            Ok(())
        }
    }

    /// Records the commit wait that remained after replication.
    pub(crate) fn note_commit_wait(&self, time: meridian_types::Duration) {
        if let Some(txn) = &self.commit {
            txn.waited.note_commit(time.into());
        }
    }

    /// Records a commit's wait for the locks of other transactions.
    pub(crate) fn note_blocked(&self, time: Duration) {
        if let Some(txn) = self.commit.as_ref().filter(|_| !time.is_zero()) {
            txn.waited.note_locks(time);
            meridian_kv_api::trips::note_blocked(time);
        }
    }

    /// Resolves when the commit is cancelled. Never resolves outside a commit.
    pub(crate) async fn stopped(&self) {
        match &self.commit {
            Some(txn) => txn.stop.requested().await,
            None => std::future::pending().await,
        }
    }

    /// Runs `future`, and drops it if the commit is cancelled first.
    pub(crate) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Result<T, KvError> {
        tokio::select! {
            biased;
            done = future => Ok(done),
            () = self.stopped() => Err(KvError::Stopped),
        }
    }
}
