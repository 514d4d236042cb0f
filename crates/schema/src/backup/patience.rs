//! How jobs wait for a store that is away. Hours of work must not be lost to an outage of minutes.

use std::time::Duration;

use meridian_datum::{SqlError, SqlState};
use tokio::time::Instant;

use crate::jobs::Running;

/// A job fails that has got no further for so long.
const LIMIT: Duration = Duration::from_secs(3_600);
/// The pause before a job begins again. Each of its requests is repeated for half a minute besides.
const PAUSE: Duration = Duration::from_secs(1);
/// Tells the error from others about files, which have the same SQLSTATE.
const HINT: &str =
    "Look whether the store runs, and whether the nodes reach it at the address in their environment.";
const KEY_HINT: &str = "Look whether the key service runs and is unsealed, and whether the nodes reach it at the address in their environment.";

/// The error for a key service that is away.
pub(super) fn key_away(message: String) -> SqlError {
    SqlError::new(SqlState::IO_ERROR, message).with_hint(KEY_HINT)
}

/// The error for a store that is away.
pub(super) fn away(message: String) -> SqlError {
    SqlError::new(SqlState::IO_ERROR, message).with_hint(HINT)
}

/// `true` for the error of a store or a key service that is away.
pub(crate) fn is_away(error: &SqlError) -> bool {
    matches!(error.hint.as_deref(), Some(HINT | KEY_HINT))
}

/// The most rows that a job had done when its store was away, and when that was first.
#[derive(Default)]
pub(super) struct Patience(Option<(u64, Instant)>);

impl Patience {
    /// Whether a job shall begin again after an error. If so, it returns after a pause.
    pub(super) async fn outlasts(&mut self, running: &Running, error: &SqlError) -> bool {
        if !self.lasts(error, running.job().rows_done, Instant::now()) {
            return false;
        }
        tracing::warn!(error = %error.message, "a job waits for the store or the key of its backup");
        tokio::time::sleep(PAUSE).await;
        true
    }

    fn lasts(&mut self, error: &SqlError, rows: u64, now: Instant) -> bool {
        let (most, since) = self.0.filter(|(most, _)| rows <= *most).unwrap_or((rows, now));
        self.0 = Some((most, since));
        is_away(error) && now.duration_since(since) < LIMIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_waits_only_for_a_store_that_is_away_and_anew_after_progress() {
        let (start, error, mut patience) = (Instant::now(), away(String::new()), Patience::default());
        assert!(patience.lasts(&error, 5, start));
        assert!(!patience.lasts(&SqlError::new(SqlState::IO_ERROR, "permission denied"), 5, start));
        assert!(patience.lasts(&error, 0, start + LIMIT / 2));
        assert!(!patience.lasts(&error, 5, start + LIMIT));
        assert!(patience.lasts(&error, 6, start + LIMIT));
    }
}
