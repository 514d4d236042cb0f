//! A replica that a scrub has found odd. Its verdict is stored before the scrub hears the answer, and its rows are
//! copied before a snapshot or a removal erases them (see [`crate::odd_rows`]).

use std::sync::Arc;
use std::time::Duration;

use meridian_shard::{Response, ShardError, UnfitReason};
use meridian_storage::StorageError;
use meridian_types::GroupId;

use super::{Parts, Replicas};
use crate::background::Hurry;
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Waiter};

/// The pause between two attempts to store a verdict on a full disk, and between two looks whether the node has stopped.
const PAUSE: Duration = Duration::from_millis(100);

/// A removal tries to copy the rows again after so many pauses. An attempt may write a whole shard in vain.
const PAUSES_BETWEEN_COPIES: u32 = 100;

impl Replicas {
    /// Stores the verdict on a replica that has just become distrusted, and then answers. The caller has counted this
    /// write among the queued batches, so a snapshot or a removal waits for it.
    pub(super) fn store_verdict(&self, host: &impl Parts, cell: &Arc<Cell>, waiter: Waiter) {
        let (cell, now) = (cell.clone(), self.clock.now());
        let found = now.tt.map_or(now.mono, |tt| tt.latest());
        // Ends with the write, or finds the node stopped.
        (host as &dyn Host).in_background("odd-replica".to_owned(), Hurry::Some, move |host| async move {
            let replicas = host.replicas();
            let span = cell.core.lock().replica.descriptor().span.clone();
            let answer = loop {
                if host.is_stopped() {
                    break Err(ShardError::UnknownGroup { group: cell.group });
                }
                match replicas.disk.mark_odd(replicas.node, cell.group, &span, found) {
                    Ok(()) => break Ok(Response::Done),
                    Err(StorageError::NoSpace { .. }) => tokio::time::sleep(PAUSE).await,
                    Err(error) => {
                        host.disk_failed(&error);
                        break Err(ShardError::Unfit { reason: UnfitReason::Disk });
                    }
                }
            };
            cell.core.lock().applies_queued -= 1;
            host.deliver(waiter, answer);
        });
    }

    /// Copies a group's rows if they are odd. Returns `false` if they must not be erased yet.
    pub(crate) fn keep_odd_rows(&self, host: &dyn Host, group: GroupId, cell: Option<&Arc<Cell>>) -> bool {
        if host.has(Planted::EraseOddRows) {
            return true;
        }
        self.disk.keep_odd_rows(group, &|| host.is_stopped()).unwrap_or_else(|error| {
            tracing::warn!(group = group.get(), %error, "an odd replica stays until its rows can be kept");
            match (&error, cell) {
                // The repair removes the bad block, and the next attempt gets past it.
                (StorageError::Damaged { .. }, Some(cell)) => drop(host.read_failed(cell, &error)),
                (
                    StorageError::Damaged { .. }
                    | StorageError::NoSpace { .. }
                    | StorageError::NoFiles { .. },
                    _,
                ) => {}
                _ => host.disk_failed(&error),
            }
            false
        })
    }

    /// Repeats [`Replicas::keep_odd_rows`] until it succeeds. Returns `false` if the node stops or its disk fails.
    pub(super) async fn until_kept(&self, host: &dyn Host, cell: &Arc<Cell>) -> bool {
        while !self.keep_odd_rows(host, cell.group, Some(cell)) {
            for _ in 0..PAUSES_BETWEEN_COPIES {
                if host.is_stopped() || self.disk.has_failed() {
                    return false;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        true
    }
}
