//! The scopes of [`meridian_budget`] with SQL errors.

use meridian_budget::Stop;

use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// Runs a computation that a cancellation or a lack of memory may stop at any tick.
///
/// # Errors
/// The errors of the work, 57014, and 53200, also when the work holds more than `allowance` bytes.
pub fn interruptible<T>(allowance: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
    attempt(allowance, work)?.ok_or_else(exceeded)
}

/// Like [`interruptible`], but gives `None` beyond the allowance, for callers that have a slower way with less memory.
///
/// # Errors
/// The errors of the work, 57014, and 53200 when the node has no memory.
pub fn attempt<T>(allowance: usize, work: impl FnOnce() -> Result<T>) -> Result<Option<T>> {
    match meridian_budget::scope(allowance, work) {
        Ok(done) => done.map(Some),
        Err(Stop::Exceeded) => Ok(None),
        Err(Stop::Refused(error)) => {
            Err(*error.downcast().expect("the checks of SQL refuse with a SqlError"))
        }
    }
}

/// Computes a constant for the planner. After an error the planner leaves the expression to the executor, which knows the
/// statement's limit.
///
/// # Errors
/// The errors of [`interruptible`], with an allowance of 16 MB.
pub fn fold<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    meridian_budget::shielded(|| interruptible(16 << 20, work)).inspect_err(|_| {
        // A cancellation ends the planning, too.
        meridian_budget::tick(usize::MAX);
    })
}

/// `items.contains(item)` with a tick, for searches inside of a loop.
pub(crate) fn is_among<T: PartialEq>(item: &T, items: &[T]) -> bool {
    meridian_budget::tick(items.len());
    items.contains(item)
}

#[cold]
fn exceeded() -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail("An expression needs more memory than its statement may have.")
        .with_hint("Raise statement_memory_limit, or compute smaller values.")
}
