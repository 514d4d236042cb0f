//! A transaction's wait for a table lock or a schema change.

use std::collections::BTreeSet;
use std::time::Duration;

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
    /// `behind` finds those. `has_run` is `false` if the transaction holds advisory locks at most.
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
        let mut next_search = if has_run { FIRST_SEARCH } else { SEARCH_EVERY };
        let mut suspect = None;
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
                if waited >= next_search {
                    next_search = waited + waited.min(SEARCH_EVERY);
                    if !behind().await?.contains(&first) {
                        suspect = None;
                    } else if suspect.replace(first) == Some(first) {
                        courtesy = Courtesy::None;
                        continue;
                    } else {
                        // A change may still show its wait for this session's last transaction. A deadlock stays.
                        let farthest = self.shared.kv.geography().farthest_round_trip();
                        next_search = begun.elapsed() + STALE_WAIT + STALE_WAIT_TRIPS * farthest;
                    }
                }
                let _unsignalled = tokio::time::timeout(LOOK_EVERY, changed).await;
            }
        });
        let listed = listed.await;
        self.info.lock().waits_for.clear();
        listed?
    }
}
