//! The time of day that SQL tells: `now()`, `clock_timestamp()`, the times in `pg_stat_activity`.
//!
//! Programs subtract these from each other, so they come from one clock: the middle of TrueTime's interval.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::SystemTime;

use meridian_kv_api::{Kv, KvError};
use meridian_types::{Duration, Timestamp};

use crate::settings::staleness::POSTGRES_EPOCH_MICROS;

/// Returns when `at` has certainly passed.
pub async fn wait_past(kv: &dyn Kv, at: Timestamp) -> Result<(), KvError> {
    loop {
        let now = kv.now()?.earliest();
        if now > at {
            return Ok(());
        }
        tokio::time::sleep((at.since(now) + Duration::from_nanos(1_000)).into()).await;
    }
}

/// Tells the time in microseconds of the PostgreSQL epoch. Invariant: while TrueTime is sure it never goes back, although
/// the middle of the interval may, by less than epsilon, at a poll of the time masters.
pub struct WallClock {
    kv: Arc<dyn Kv>,
    last: AtomicI64,
}

impl WallClock {
    pub(crate) fn new(kv: Arc<dyn Kv>) -> Self {
        WallClock { kv, last: AtomicI64::new(i64::MIN) }
    }

    /// The time now, by the machine's clock where the node has not even an estimate.
    pub fn now(&self) -> i64 {
        match self.kv.estimate() {
            Ok(interval) => {
                let middle = (interval.midpoint().as_nanos() / 1_000) as i64 - POSTGRES_EPOCH_MICROS;
                self.last.fetch_max(middle, Ordering::Relaxed).max(middle)
            }
            Err(_) => {
                let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                i64::try_from(since.as_micros()).unwrap_or(i64::MAX) - POSTGRES_EPOCH_MICROS
            }
        }
    }

    /// [`Kv::trusted_time`] in the same unit; the start of 1970 while the clock is unsure.
    pub(crate) fn trusted(&self) -> i64 {
        (self.kv.trusted_time().unwrap_or_default().as_nanos() / 1_000) as i64 - POSTGRES_EPOCH_MICROS
    }
}
