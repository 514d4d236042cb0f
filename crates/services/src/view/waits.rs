//! A transaction's wait for a table lock or a schema change.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::OptionFuture;
use meridian_datum::SqlError;
use meridian_exec::{CancelHandle, sql_error};
use meridian_kv_api::KvError;
use tokio::time::Instant;

use super::View;
use crate::reliances::registry::{Courtesy, LOOK_EVERY};

/// A waiting transaction searches for a deadlock after this time, and then at intervals that double up to the longest.
const FIRST_SEARCH: Duration = Duration::from_millis(50);
const SEARCH_EVERY: Duration = Duration::from_secs(2);
/// A change that has closed its tables renews its list of sessions within this time and so many round trips. It pauses,
/// and the nodes wait for their reliances.
const STALE_WAIT: Duration = Duration::from_millis(300);
const STALE_WAIT_TRIPS: u32 = 3;

impl View {
    /// Waits until `try_list` names no session that goes first. A session that waits for this one lets it in, and
    /// `behind` finds those. `has_run` is `false` if the transaction has no locks yet.
    ///
    /// # Errors
    /// 55P03 after `lock_timeout`; a cancellation.
    pub async fn await_opening<F: Future<Output = Result<BTreeSet<i32>, SqlError>>>(
        &self,
        cancel: &CancelHandle,
        has_run: bool,
        mut try_list: impl FnMut(Courtesy) -> Option<i32>,
        behind: impl Fn() -> F,
    ) -> Result<(), SqlError> {
        let (begun, mut courtesy) = (Instant::now(), Courtesy::Closures);
        let may_be_awaited = has_run || self.locks.holds_any();
        let mut next_search = if may_be_awaited { FIRST_SEARCH } else { SEARCH_EVERY };
        let (mut search, mut suspect) = (None, None);
        let patience = self.settings.lock().effective().lock_timeout;
        let listed = cancel.guard(async {
            loop {
                let changed = self.shared.reliances.changed.notified();
                let Some(first) = try_list(courtesy) else { return Ok(()) };
                self.info.lock().waits_for = vec![first];
                let waited = begun.elapsed();
                if patience.is_some_and(|patience| waited >= patience) {
                    return Err(sql_error(KvError::LockTimeout));
                }
                if search.is_none() && waited >= next_search {
                    next_search = waited + waited.min(SEARCH_EVERY);
                    search = Some(Box::pin(behind()));
                }
                // The search asks every node. One that hangs must delay neither the opening nor the timeout.
                let found = tokio::select! {
                    biased;
                    Some(found) = OptionFuture::from(search.as_mut()) => found,
                    _ = tokio::time::timeout(LOOK_EVERY, changed) => continue,
                };
                search = None;
                let found =
                    found.inspect_err(|error| tracing::debug!(%error, "a search for a deadlock has failed"));
                if !found.is_ok_and(|behind| behind.contains(&first)) {
                    suspect = None;
                } else if suspect.replace(first) == Some(first) {
                    courtesy = Courtesy::None;
                } else {
                    // A change may still show its wait for this session's last transaction. A deadlock stays.
                    let farthest = self.shared.kv.geography().farthest_round_trip();
                    next_search = begun.elapsed() + STALE_WAIT + STALE_WAIT_TRIPS * farthest;
                }
            }
        });
        let listed = listed.await;
        self.info.lock().waits_for.clear();
        listed?
    }
}
