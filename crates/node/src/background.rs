//! Work beside the node's loops: snapshots, erasures.
//!
//! It is written as futures, which the [driver](crate::Driver) gives a thread or a task. Each ends by itself once the
//! node has stopped.

use crate::inner::Inner;

/// Whether anything may be waiting for the end of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hurry {
    /// Replication or a commit may be.
    Some,
    /// Nothing is, so the work leaves the processors to other threads.
    None,
    /// A statement of low priority is.
    Low,
}

impl Inner {
    /// Starts `work`.
    pub(crate) fn in_background(
        &self,
        name: String,
        hurry: Hurry,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.driver.spawn(name, hurry, Box::pin(work));
    }
}
