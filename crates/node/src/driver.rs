//! The seam between a node and whatever carries out its work: [threads](crate::Threads) in production, and
//! [a seed](crate::Simulated) in simulations. A driver decides when and where work runs, but never which.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_rpc::peer::{Links, Transport};
use meridian_storage::StorageError;
use meridian_types::Duration;

use crate::actions::Work;
use crate::background::Hurry;

/// A turn's deputy takes over once the turn's own thread has been in an engine for so long.
pub(crate) const DEPUTY_AFTER: Duration = Duration::from_millis(10);

/// A kind of work that waits for a disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskOp {
    /// A synced write of the log.
    LogWrite,
    /// A buffered write of small batches to the data engine.
    Apply,
    /// A write of one large batch, with a sync for a split or a merge.
    LargeApply,
    /// A read of the data engine.
    Read,
    /// The same for a statement of low priority.
    LowRead,
    /// Other work in the log engine.
    LogJob,
    /// Other work in the data engine.
    DataJob,
}

/// A part of a node that sleeps while it has no work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Worker {
    /// The turn of this number.
    Turn(usize),
    /// It makes the log writes that no turn makes in place.
    LogWriter,
    /// It writes the batches that no turn applies in place.
    Applier,
}

/// Carries out the work of one node. [`crate::Node::open`] calls `prepare` and `start` once each, and
/// [`crate::Node::stop`] calls `stop`.
pub trait Driver: Send + Sync {
    /// Gets ready for so many turns, and opens the transport's links for them.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    fn prepare(
        &self,
        turns: usize,
        transport: &dyn Transport,
    ) -> Result<Option<Box<dyn Links>>, StorageError>;

    /// Begins to run the node, which has recovered its replicas.
    fn start(self: Arc<Self>, work: Work);

    /// Ends a worker's sleep, or its next one. Never blocks, and never calls back.
    fn wake(&self, worker: Worker);

    /// Runs a job that waits for a disk, outside of the caller's stack. Jobs of one kind run side by side, and do not
    /// wait for those of another. The caller bounds their number. Those that have not begun at the stop are dropped.
    fn disk_job(&self, op: DiskOp, job: Box<dyn FnOnce() + Send>);

    /// Starts background work, which may block. It must end by itself once the node has stopped.
    fn spawn(&self, name: String, hurry: Hurry, work: BoxFuture<'static, ()>);

    /// The number of cores that background work may count on.
    fn cores(&self) -> usize;

    /// The used share of the processor time that was to be had since the last call, in per cent: by the whole process,
    /// or by its busiest worker if that is more.
    fn processor_share(&self) -> u64;

    /// Ends the workers of a node that has stopped. Returns once no disk job runs, and background work `is_quiet`
    /// or cannot run beside the caller.
    fn stop(&self, is_quiet: &dyn Fn() -> bool);
}
