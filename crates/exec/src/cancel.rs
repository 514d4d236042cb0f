//! Cancellation of the statement that a session is running, and the end of the session by an administrator.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::{KvError, KvTxn};
use meridian_types::Timestamp;
use tokio::sync::Notify;

use crate::kv_error::sql_error;
use crate::table::outdated_plan;

const RUNNING: u8 = 0;
const BY_USER: u8 = 1;
const BY_TIMEOUT: u8 = 2;
/// The whole session ends, so this reason stays when the next statement begins.
const BY_ADMINISTRATOR: u8 = 3;
/// This reason ends the session, too.
const BY_TRANSACTION_TIMEOUT: u8 = 4;
/// So does this one.
const BY_DEMOTION: u8 = 5;
/// And this one.
const BY_SHUTDOWN: u8 = 6;

/// How long a cancelled statement waits for the outcome of a write that is under way.
const OUTCOME_WITHIN: Duration = Duration::from_secs(5);

/// Cancels the statement that a session is running (57014). Cheap to clone; outlives the session harmlessly.
///
/// The executor looks at it at batch boundaries, and everything that waits for the store gives up when it is set.
#[derive(Clone, Debug, Default)]
pub struct CancelHandle(Arc<CancelState>);

#[derive(Debug, Default)]
struct CancelState {
    reason: AtomicU8,
    /// Microseconds since the process began to count; 0 is none.
    deadline: AtomicU64,
    is_client_gone: AtomicBool,
    /// The client has been gone for longer than a statement may go on without it.
    is_client_overdue: AtomicBool,
    /// The running statement goes on if its client leaves.
    outlives_client: AtomicBool,
    wake: Notify,
}

impl CancelHandle {
    /// Cancels the statement that runs at this moment; without one, nothing happens.
    pub fn cancel(&self) {
        self.set(BY_USER);
    }

    /// Ends the session: the running statement, or the next one, fails with 57P01, after which the connection is closed.
    pub fn terminate(&self) {
        self.set(BY_ADMINISTRATOR);
    }

    /// Ends the session with 57P01, because its site is no longer the primary.
    pub fn end_by_demotion(&self) {
        self.set(BY_DEMOTION);
    }

    /// Ends the session with 57P01, because its node stops.
    pub fn end_by_shutdown(&self) {
        self.set(BY_SHUTDOWN);
    }

    /// Ends the session with 25P04, because its transaction has taken too long.
    pub fn time_transaction_out(&self) {
        self.set(BY_TRANSACTION_TIMEOUT);
    }

    /// Notes that the client has closed its connection. The running statement may still finish.
    pub fn note_client_gone(&self) {
        self.0.is_client_gone.store(true, Ordering::Release);
    }

    /// Ends the session because its client has left. If the running statement has a job, the next one ends it.
    pub fn end_by_lost_client(&self) {
        self.0.is_client_overdue.store(true, Ordering::Release);
        self.set_outlives_client(self.outlives_client());
    }

    /// Runs the commit that records a job. Unless that fails, the running statement goes on to its end without its
    /// client. A cancel, a timeout or an administrator still ends it.
    pub async fn record_job<T>(
        &self,
        commit: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        // Others can see the job before its commit returns.
        let had_job = self.0.outlives_client.swap(true, Ordering::AcqRel);
        commit.await.inspect_err(|_| self.set_outlives_client(had_job))
    }

    fn set_outlives_client(&self, outlives: bool) {
        self.0.outlives_client.store(outlives, Ordering::Release);
        if !outlives && self.0.is_client_overdue.load(Ordering::Acquire) {
            self.terminate();
        }
    }

    /// Whether the running statement has a job by [`Self::record_job`].
    fn outlives_client(&self) -> bool {
        self.0.outlives_client.load(Ordering::Acquire)
    }

    /// Whether the node stops, and no client is left to hear of it.
    pub fn is_stopped_unattended(&self) -> bool {
        self.0.reason.load(Ordering::Acquire) == BY_SHUTDOWN && self.0.is_client_gone.load(Ordering::Acquire)
    }

    /// Ends the session if its client has left. A statement that had to wait calls this, so that it takes no effect
    /// after its client has given up.
    pub fn check_client(&self) -> Result<(), SqlError> {
        if self.0.is_client_gone.load(Ordering::Acquire) && !self.outlives_client() {
            self.terminate();
        }
        self.check()
    }

    /// The error with which the session ends.
    pub fn termination(&self) -> SqlError {
        cancelled(self.0.reason.load(Ordering::Acquire).max(BY_ADMINISTRATOR))
    }

    /// Returns when the session is to end.
    pub async fn terminated(&self) {
        loop {
            let woken = self.0.wake.notified();
            if self.is_terminated() {
                return;
            }
            woken.await;
        }
    }

    /// Whether the session is to end.
    pub fn is_terminated(&self) -> bool {
        self.0.reason.load(Ordering::Acquire) >= BY_ADMINISTRATOR
    }

    /// Cancels the statement when this much time has passed; `None` takes an earlier deadline back.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        let deadline = timeout.map_or(0, |t| elapsed_micros().saturating_add(t.as_micros() as u64).max(1));
        self.0.deadline.store(deadline, Ordering::Release);
    }

    /// How long the statement may go on; `None` without a deadline.
    fn time_left(&self) -> Option<Duration> {
        match self.0.deadline.load(Ordering::Acquire) {
            0 => None,
            deadline => Some(Duration::from_micros(deadline.saturating_sub(elapsed_micros()))),
        }
    }

    fn set(&self, reason: u8) {
        // The greater reason wins, whichever comes first.
        self.0.reason.fetch_max(reason, Ordering::AcqRel);
        self.0.wake.notify_waiters();
    }

    /// Whether the running statement is to stop.
    pub fn is_cancelled(&self) -> bool {
        self.0.reason.load(Ordering::Acquire) != RUNNING
    }

    /// A statement begins, without the cancellation and the job of the last one.
    pub fn reset(&self) {
        self.forget_cancellation();
        self.set_outlives_client(false);
    }

    /// Forgets a cancellation and the deadline, but not the end of the session.
    pub fn forget_cancellation(&self) {
        let reason = self.0.reason.load(Ordering::Acquire);
        if reason != RUNNING && reason < BY_ADMINISTRATOR {
            // Fails only where an administrator has just ended the session.
            let _is_reset =
                self.0.reason.compare_exchange(reason, RUNNING, Ordering::AcqRel, Ordering::Acquire);
        }
        self.0.deadline.store(0, Ordering::Release);
    }

    /// The error of a cancelled statement.
    pub fn check(&self) -> Result<(), SqlError> {
        match self.0.reason.load(Ordering::Acquire) {
            RUNNING if self.time_left().is_none_or(|t| !t.is_zero()) => Ok(()),
            RUNNING => Err(cancelled(BY_TIMEOUT)),
            reason => Err(cancelled(reason)),
        }
    }

    /// Returns when the statement is cancelled.
    pub async fn cancelled(&self) {
        loop {
            let woken = self.0.wake.notified();
            if self.is_cancelled() {
                return;
            }
            woken.await;
        }
    }

    /// Runs a future unless the statement is cancelled first.
    pub async fn guard<T>(&self, future: impl Future<Output = T>) -> Result<T, SqlError> {
        let mut future = std::pin::pin!(future);
        // Most answers are there at the first poll; only waiting registers with the notifier.
        if let std::task::Poll::Ready(v) = futures::poll!(&mut future) {
            return Ok(v);
        }
        // Apart, so that the futures of all that read stay small.
        Box::pin(self.wait_for(future)).await
    }

    async fn wait_for<T>(
        &self,
        mut future: std::pin::Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, SqlError> {
        let Some(left) = self.time_left() else {
            return tokio::select! {
                biased;
                v = &mut future => Ok(v),
                () = self.cancelled() => Err(cancelled(self.0.reason.load(Ordering::Acquire))),
            };
        };
        tokio::select! {
            biased;
            v = &mut future => Ok(v),
            () = self.cancelled() => Err(cancelled(self.0.reason.load(Ordering::Acquire))),
            () = tokio::time::sleep(left) => Err(cancelled(BY_TIMEOUT)),
        }
    }

    /// Runs a future that commits by itself. Dropping it would not stop its commit, so a cancellation only limits the
    /// wait.
    ///
    /// # Errors
    /// The future's; 57014 if it has not begun; 40003 if its outcome does not come in time.
    pub async fn guard_write<T>(
        &self,
        write: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        self.check()?;
        let mut write = std::pin::pin!(write);
        match self.guard(&mut write).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let outcome = tokio::time::timeout(OUTCOME_WITHIN, write).await;
                outcome.unwrap_or_else(|_| Err(sql_error(KvError::Ambiguous)))
            }
        }
    }

    /// Commits, unless the statement is cancelled first. What may be durable already is waited for: the answer is the
    /// cancellation only when the transaction had no effect, and 40003 when that could not be learned.
    ///
    /// # Errors
    /// 57014, and those of the store.
    pub async fn commit(&self, txn: &dyn KvTxn) -> Result<Option<Timestamp>, SqlError> {
        self.commit_unless(txn, std::future::pending()).await
    }

    /// The same, where `unwanted` tells that the commit should make room for a schema change unless it is decided.
    ///
    /// # Errors
    /// Those above, and 40001.
    pub async fn commit_unless(
        &self,
        txn: &dyn KvTxn,
        unwanted: impl Future<Output = ()>,
    ) -> Result<Option<Timestamp>, SqlError> {
        self.check()?;
        let mut commit = std::pin::pin!(txn.commit());
        let waits = async {
            tokio::select! {
                biased;
                committed = &mut commit => Some(committed),
                () = unwanted => None,
            }
        };
        let stopped = match self.guard(waits).await {
            Ok(Some(committed)) => return committed.map_err(sql_error),
            Ok(None) => outdated_plan(),
            Err(cancelled) => cancelled,
        };
        txn.stop_commit();
        match commit.await {
            Err(KvError::Stopped) => Err(stopped),
            committed => committed.map_err(sql_error),
        }
    }
}

/// A monotonic clock that fits in an atomic.
fn elapsed_micros() -> u64 {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed().as_micros() as u64 + 1
}

#[cold]
fn cancelled(reason: u8) -> SqlError {
    match reason {
        BY_ADMINISTRATOR | BY_SHUTDOWN => session_terminated(),
        BY_DEMOTION => SqlError::new(
            SqlState::ADMIN_SHUTDOWN,
            "terminating connection because this site is no longer the primary",
        )
        .with_hint("Connect again. With target_session_attrs=read-write the driver finds the new primary."),
        BY_TRANSACTION_TIMEOUT => {
            SqlError::new(SqlState::TRANSACTION_TIMEOUT, "terminating connection due to transaction timeout")
        }
        BY_TIMEOUT => SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to statement timeout"),
        _ => SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to user request"),
    }
}

/// 57P01: an administrator, or the node's shutdown, ends the session.
fn session_terminated() -> SqlError {
    SqlError::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiting_statement_is_cancelled() {
        let handle = CancelHandle::default();
        let other = handle.clone();
        let waiting = tokio::spawn(async move { other.guard(std::future::pending::<()>()).await });
        tokio::task::yield_now().await;
        handle.cancel();
        assert_eq!(waiting.await.unwrap().unwrap_err().state, SqlState::QUERY_CANCELED);
        assert!(handle.check().is_err());
        handle.reset();
        assert_eq!(handle.guard(async { 7 }).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_session_that_is_to_end_does_not_forget_it() {
        let handle = CancelHandle::default();
        let other = handle.clone();
        let idle = tokio::spawn(async move { other.terminated().await });
        tokio::task::yield_now().await;
        handle.cancel();
        tokio::task::yield_now().await;
        assert!(!idle.is_finished(), "a cancelled statement does not end its session");
        handle.terminate();
        idle.await.unwrap();
        handle.cancel();
        handle.reset();
        assert_eq!(handle.check().unwrap_err().state, SqlState::ADMIN_SHUTDOWN);
    }

    #[tokio::test]
    async fn a_statement_needs_no_client_from_the_commit_of_its_job_on() {
        let cancel = CancelHandle::default();
        cancel.note_client_gone();
        let conflict = async || cancel.record_job(async { Err::<(), _>(outdated_plan()) }).await.unwrap_err();
        conflict().await;
        assert!(!cancel.outlives_client());
        cancel.record_job(async { cancel.check_client() }).await.unwrap();
        conflict().await;
        cancel.end_by_lost_client();
        cancel.forget_cancellation();
        cancel.check_client().unwrap();
        cancel.reset();
        assert_eq!(cancel.check().unwrap_err().state, SqlState::ADMIN_SHUTDOWN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_is_under_way_is_never_answered_as_cancelled() {
        let cancel = CancelHandle::default();
        let write = async |seconds: u64| -> Result<(), SqlError> {
            cancel.cancel();
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(())
        };
        let state =
            async |seconds: u64| cancel.guard_write(write(seconds)).await.map_err(|error| error.state);
        assert_eq!(state(1).await, Ok(()));
        assert_eq!(state(1).await, Err(SqlState::QUERY_CANCELED));
        cancel.reset();
        assert_eq!(state(60).await, Err(SqlState::STATEMENT_COMPLETION_UNKNOWN));
    }
}
