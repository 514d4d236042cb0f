//! The memory of all statements of a node, and the admission of those that are long.
//!
//! Each statement's account draws on the node's. When three quarters are taken, operators that can spill do so. Beyond the
//! limit a statement that holds more than [`SMALL`] gets 53200, and smaller ones go on.
//!
//! The account holds estimates, and only of the memory that code declares. The measured memory of the process corrects it:
//!
//! ```text
//!   0 ------------- 5/8 ----------------- 3/4 ------------------ 7/8 ------------------ all
//!                    | operators spill     | requests get 53200,  | so do sessions that have
//!                    |                     | the largest first    | grown in small steps
//! ```

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Awaited;
use meridian_types::Priority;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::admission::RoleAccount;
use crate::cancel::CancelHandle;

/// A statement that holds no more than this is never refused or made to spill for the sake of others.
pub(crate) const SMALL: usize = 4 << 20;

/// What a long statement uses beside its account: pages that are read ahead, batches under way, buffers of files.
const OVERHEAD: usize = 64 << 20;

/// A statement that has waited so long for its place begins without one. Those that have the places may be waiting for its
/// locks, or for clients that do not read.
const PATIENCE: Duration = Duration::from_secs(30);

/// A [`Holding`] counts in these steps, so that short statements leave the counter that all cores share alone.
const GRAIN: usize = 64 << 10;

/// A session that has allocated no more than this is served however full the process is.
const SMALL_SESSION: usize = 16 << 20;

/// The measured memory of the process.
pub trait ProcessMemory: std::fmt::Debug + Send + Sync {
    /// The bytes that the process may use.
    fn limit(&self) -> usize;

    /// The bytes in use, after those that can be spared were given up where memory is short.
    fn used(&self) -> usize;
}

/// Bytes on the node's account that count against no statement's limit. They are given back when it is dropped.
#[derive(Debug)]
pub struct Holding {
    node: Arc<NodeMemory>,
    role: Option<Arc<RoleAccount>>,
    bytes: AtomicUsize,
}

impl Holding {
    /// Counts memory that is allocated already.
    pub fn set(&self, bytes: usize) {
        let bytes = bytes / GRAIN * GRAIN;
        if self.bytes.load(Ordering::Relaxed) != bytes {
            let before = self.bytes.swap(bytes, Ordering::Relaxed);
            self.node.used.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
            if let Some(role) = &self.role {
                role.memory.take((bytes as u64).wrapping_sub(before as u64));
            }
        }
    }

    /// Asks for memory.
    ///
    /// # Errors
    /// 53200 when the holding grows and the node or the role has no room.
    pub fn resize(&self, bytes: usize) -> Result<()> {
        let held = self.bytes.load(Ordering::Relaxed);
        if bytes >= held.saturating_add(GRAIN) {
            self.role.iter().try_for_each(|role| role.check_memory(bytes - held))?;
            self.node.check(held, bytes - held)?;
        }
        self.set(bytes);
        Ok(())
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The account of a node.
#[derive(Debug)]
pub struct NodeMemory {
    limit: usize,
    used: AtomicUsize,
    /// For each priority, so that none waits behind another.
    places: [Arc<Semaphore>; 3],
    process: OnceLock<Box<dyn ProcessMemory>>,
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
        NodeMemory {
            limit,
            used: AtomicUsize::new(0),
            places: [places / 2, places, places / 2].map(|places| Arc::new(Semaphore::new(places.max(4)))),
            process: OnceLock::new(),
        }
    }

    /// Lets measurements correct the account. The first call counts.
    pub fn measure_by(&self, process: Box<dyn ProcessMemory>) {
        self.process.get_or_init(|| process);
    }

    /// An empty holding.
    pub fn holding(self: &Arc<Self>) -> Holding {
        Holding { node: self.clone(), role: None, bytes: AtomicUsize::new(0) }
    }

    /// An empty holding that also counts against a role's limit.
    pub fn holding_of(self: &Arc<Self>, role: &Arc<RoleAccount>) -> Holding {
        Holding { node: self.clone(), role: Some(role.clone()), bytes: AtomicUsize::new(0) }
    }

    /// The bytes that statements hold.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The bytes that a cache may have on this account, of which it holds `own`. It gets `percent` of the process's
    /// memory, and less once statements need the room.
    pub fn room_for_cache(&self, percent: usize, own: usize) -> usize {
        let whole = self.process.get().map_or(self.limit.min(1 << 30), |process| process.limit());
        let free = (self.limit / 2).saturating_sub(self.used().saturating_sub(own));
        if self.is_above(6, 0) { 0 } else { free.min(whole / 100 * percent) }
    }

    pub(crate) fn take(&self, bytes: usize) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether operators should spill before they take `more` bytes.
    pub(crate) fn is_short(&self, more: usize) -> bool {
        self.used().saturating_add(more) > self.limit / 4 * 3 || self.is_above(5, more)
    }

    /// `true` if `more` bytes would take the process beyond so many eighths of its memory.
    fn is_above(&self, eighths: usize, more: usize) -> bool {
        self.process
            .get()
            .is_some_and(|process| process.used().saturating_add(more) > process.limit() / 8 * eighths)
    }

    /// Refuses a request that has allocated `own` bytes and wants `more`, where the process is full. A request must leave as much
    /// free as it has taken, up to an eighth, so that the largest ones are refused first.
    pub(crate) fn check_process(&self, own: usize, more: usize) -> Result<()> {
        let Some(process) = self.process.get().filter(|_| own.saturating_add(more) > SMALL) else {
            return Ok(());
        };
        if self.is_above(7, more.saturating_add(own.min(process.limit() / 8))) {
            Err(process_is_full())
        } else {
            Ok(())
        }
    }

    /// Refuses a session that has allocated `own` bytes over all its requests, where the process is full.
    pub(crate) fn check_session(&self, own: usize) -> Result<()> {
        if own > SMALL_SESSION && self.is_above(7, 0) { Err(process_is_full()) } else { Ok(()) }
    }

    /// Refuses a statement that holds `own` bytes and wants `more`, where the node has no room for them.
    ///
    /// # Errors
    /// 53200.
    pub fn check(&self, own: usize, more: usize) -> Result<()> {
        if own.saturating_add(more) <= SMALL {
            return Ok(());
        }
        if self.used().saturating_add(more) <= self.limit {
            return self.check_process(own, more);
        }
        let detail = format!(
            "The statements of this node need more than the {} MB that it has for them.",
            self.limit >> 20
        );
        Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Run fewer large statements at a time, or give the node more memory."))
    }

    /// The number of long statements that have a place or wait for one. Each holds a reference to the semaphore.
    pub(crate) fn long_statements(&self, priority: Priority) -> usize {
        Arc::strong_count(&self.places[priority as usize]) - 1
    }

    /// Waits for a place among the long statements.
    pub(crate) fn admit<'a>(
        &self,
        priority: Priority,
        cancel: &'a CancelHandle,
    ) -> BoxFuture<'a, Result<Option<OwnedSemaphorePermit>>> {
        let places = self.places[priority as usize].clone();
        Box::pin(async move {
            let place = tokio::time::timeout(PATIENCE, places.acquire_owned());
            let account = crate::supervisor::current_account();
            let place = match &account {
                Some(account) => account.wait(Awaited::LongStatement, cancel, place).await?,
                None => cancel.guard(place).await?,
            };
            Ok(place.ok().and_then(std::result::Result::ok))
        })
    }
}

#[cold]
fn process_is_full() -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail("The memory of this node is nearly used up.")
        .with_hint("Run fewer large statements at a time, or give the node more memory.")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many megabytes of 800.
    #[derive(Debug)]
    struct Using(usize);

    impl ProcessMemory for Using {
        fn limit(&self) -> usize {
            800 << 20
        }

        fn used(&self) -> usize {
            self.0 << 20
        }
    }

    #[test]
    fn a_process_that_fills_spills_first_and_then_refuses_the_largest() {
        let at = |used| {
            let node = NodeMemory::default();
            node.measure_by(Box::new(Using(used)));
            (node.is_short(0), [500, 20, 1].iter().filter(|own| node.check(**own << 20, 0).is_err()).count())
        };
        assert_eq!([400, 550, 650, 790].map(at), [(false, 0), (true, 0), (true, 1), (true, 2)]);
    }
}
