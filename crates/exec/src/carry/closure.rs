//! A schema change's view of the transactions that rely on its tables (docs/decisions/0165).

use async_trait::async_trait;

/// Which reliances count.
#[derive(Clone, Debug, Default)]
pub struct Heeded {
    /// The pids of the sessions that the change does not wait for.
    pub ignored: Vec<i32>,
    /// Routines that compute their statements count as users of every table of their database.
    pub fears_dynamic_sql: bool,
    /// The change passes over open writers, whose transactions then fail.
    pub passes_over_writers: bool,
}

/// Closes the objects of one attempt at a schema change on all nodes. Dropping it opens them.
#[async_trait]
pub trait Closure: Send + Sync {
    /// Makes new reliances wait, and gives the present ones a moment to end. Returns the pids of those that remain.
    async fn close(&self, heeded: &Heeded) -> Vec<i32>;

    /// Lets new reliances in again. Returns those of the pids from [`Closure::close`] that are still in the way.
    async fn reopen(&self, heeded: &Heeded) -> Vec<i32>;
}
