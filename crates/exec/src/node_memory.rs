//! The memory of all statements of a node, and the admission of those that are long.
//!
//! Each statement's account draws on the node's. When three quarters are taken, operators that can spill do so. Beyond the
//! limit a statement that holds more than [`SMALL`] gets 53200, and smaller ones go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meridian_datum::{Result, SqlError, SqlState};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cancel::CancelHandle;

/// A statement that holds no more than this is never refused or made to spill for the sake of others.
pub(crate) const SMALL: usize = 4 << 20;

/// What a long statement uses beside its account: pages that are read ahead, batches under way, buffers of files.
const OVERHEAD: usize = 64 << 20;

/// A statement that has waited so long for its place begins without one. Those that have the places may be waiting for its
/// locks, or for clients that do not read.
const PATIENCE: Duration = Duration::from_secs(30);

/// The account of a node.
#[derive(Debug)]
pub struct NodeMemory {
    limit: usize,
    used: AtomicUsize,
    places: Arc<Semaphore>,
}

impl Default for NodeMemory {
    /// An account without a limit.
    fn default() -> Self {
        NodeMemory::new(usize::MAX)
    }
}

impl NodeMemory {
    /// An account of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        let places = (limit / OVERHEAD).clamp(4, Semaphore::MAX_PERMITS);
        NodeMemory { limit, used: AtomicUsize::new(0), places: Arc::new(Semaphore::new(places)) }
    }

    /// The bytes that statements hold.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn take(&self, bytes: usize) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether operators should spill before they take `more` bytes.
    pub(crate) fn is_short(&self, more: usize) -> bool {
        self.used().saturating_add(more) > self.limit / 4 * 3
    }

    /// Refuses a statement that holds `own` bytes and wants `more`, where the node has no room for them.
    pub(crate) fn check(&self, own: usize, more: usize) -> Result<()> {
        if own.saturating_add(more) <= SMALL || self.used().saturating_add(more) <= self.limit {
            return Ok(());
        }
        let detail = format!(
            "The statements of this node need more than the {} MB that it has for them.",
            self.limit >> 20
        );
        Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Run fewer large statements at a time, or give the node more memory."))
    }

    /// Waits for a place among the long statements.
    pub(crate) async fn admit(&self, cancel: &CancelHandle) -> Result<Option<OwnedSemaphorePermit>> {
        let place = tokio::time::timeout(PATIENCE, self.places.clone().acquire_owned());
        Ok(cancel.guard(place).await?.ok().and_then(std::result::Result::ok))
    }
}
