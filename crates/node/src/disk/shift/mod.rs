//! Time shifts: the way back for a cluster that has committed in the future (docs/decisions/0124).
//!
//! ```text
//!   an operator, or a peer with a greater total --> ordered --> the process starts anew --> Shifter --> made
//! ```
//! A shift subtracts one duration from every timestamp of a folder. Orders name the *total* of all shifts so far, so an
//! order that is repeated, late or relayed by a peer does no more than the first.
//!
//! Invariants: the total that a folder has made is at most the ordered one, and neither falls. A node opens only when
//! both are equal, and heeds only peers with its own total (`peers::marks`).

mod shifter;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use meridian_keys::local::{NODE_SHIFT, NODE_SHIFT_ORDERED};
use meridian_shard::shift::UNIT;
use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};
use meridian_types::{Duration, Timestamp};

pub use self::shifter::Shifter;
use crate::disk::Disk;

/// The greatest total. Timestamps count from 1970, and the oldest ones must stay above zero.
pub const TOTAL_MAX: Duration = Duration::from_secs(50 * 365 * 86_400);

/// Covers the leases and the unacknowledged entries that lie beyond a node's stored past.
const MARGIN: Duration = Duration::from_secs(60);

fn corrupt(what: &str) -> StorageError {
    StorageError::Corruption { detail: format!("malformed {what}") }
}

fn read_total(log: &dyn Reader, key: &[u8]) -> Result<Duration, StorageError> {
    let Some(record) = log.get(Family::Node, key)? else { return Ok(Duration::ZERO) };
    let nanos = <[u8; 8]>::try_from(&record[..]).map_err(|_| corrupt("total of time shifts"))?;
    Ok(Duration::from_nanos(u64::from_be_bytes(nanos)))
}

fn put_total(batch: &mut WriteBatch, key: &'static [u8], total: Duration) {
    batch.put(Family::Node, key, total.as_nanos().to_be_bytes().to_vec());
}

/// The total of the shifts that the folder of this log has made.
pub fn made(log: &dyn Reader) -> Result<Duration, StorageError> {
    read_total(log, NODE_SHIFT)
}

/// The total that the folder has to reach.
pub fn ordered(log: &dyn Reader) -> Result<Duration, StorageError> {
    read_total(log, NODE_SHIFT_ORDERED)
}

/// True if the node has to start anew, and run a [`Shifter`] before it opens.
pub fn is_due(log: &dyn Reader) -> Result<bool, StorageError> {
    Ok(ordered(log)? > made(log)?)
}

/// The total that a folder needs, which has `made` shifts and whose past lies `ahead` of the true time.
pub fn needed(made: Duration, ahead: Duration) -> Duration {
    if ahead == Duration::ZERO {
        return made;
    }
    let units = (ahead + MARGIN).as_nanos().div_ceil(UNIT.as_nanos());
    made + Duration::from_nanos(units.saturating_mul(UNIT.as_nanos()))
}

/// True for a total that may be ordered.
pub fn is_possible(total: Duration) -> bool {
    total <= TOTAL_MAX && total.as_nanos().is_multiple_of(UNIT.as_nanos())
}

/// The batch that records an order; `None` if the order is impossible, or the folder has reached it. A shift may be
/// halfway while one is due, so a further order has to come again afterwards.
fn order_batch(log: &dyn Reader, total: Duration) -> Result<Option<WriteBatch>, StorageError> {
    let mut batch = WriteBatch::new();
    put_total(&mut batch, NODE_SHIFT_ORDERED, total);
    Ok((is_possible(total) && total > made(log)? && !is_due(log)?).then_some(batch))
}

/// Orders the folder to reach a [possible](is_possible) total, unless a shift [is due](is_due) already.
pub fn order(log: &dyn Engine, total: Duration) -> Result<(), StorageError> {
    order_batch(log, total)?.map_or(Ok(()), |batch| log.write(batch, Durability::Synced))
}

/// The latest time that the clock of a stopped node has stored. Commits may lie a few seconds beyond it.
pub fn stored_past(log: &dyn Reader) -> Result<Timestamp, StorageError> {
    Ok(crate::clock::past::load(log)?.past)
}

/// The newest version of a key in a data engine. It needs neither a clock nor a leader, and may be out of date.
pub fn newest_version(data: &dyn Reader, key: &[u8]) -> Result<Option<(Timestamp, Bytes)>, StorageError> {
    meridian_mvcc::get(data, key, Timestamp::MAX)
}

/// Takes the greatest total that a peer has told as an order, so that a node which has missed the command follows.
pub(crate) fn follow(disk: &Disk, total: Duration) -> Result<(), StorageError> {
    let Some(batch) = order_batch(disk.log_reader(), total)? else { return Ok(()) };
    tracing::warn!(?total, "the cluster has shifted its time back: this node follows");
    match disk.write_log(&batch) {
        // Again in a second.
        Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => Ok(()),
        written => written,
    }
}
