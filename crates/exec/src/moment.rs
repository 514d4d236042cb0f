//! Runs the parts of a statement that read another time than the statement itself.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::{Batch, Datum, Result, SqlError};
use meridian_kv_api::{KvTxn, ReadBound, ReadOnlyOptions};
use meridian_plan::moment::MomentQuery;
use parking_lot::Mutex;

use crate::context::{Environment, Statement};
use crate::foreign_keys::Deferred;
use crate::run::Execution;

impl Statement {
    /// A snapshot of the present, in which a read of the past looks rights up. All lookups of the statement share it.
    pub(crate) fn present_snapshot(&self) -> &Arc<dyn KvTxn> {
        self.present_rows.get_or_init(|| self.snapshot_at(ReadBound::Strong))
    }

    fn snapshot_at(&self, bound: ReadBound) -> Arc<dyn KvTxn> {
        self.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false }).into()
    }
}

/// The rows of a [`MomentQuery`], read batch by batch.
pub(crate) struct MomentRows {
    /// The mutex is never locked. It only makes the operator `Sync`.
    execution: Mutex<Execution>,
    batch: Batch,
    next: usize,
}

impl MomentRows {
    pub(crate) fn start(outer: &Statement, query: &MomentQuery, args: &[Datum]) -> Result<Self> {
        let shared = outer.params.get(..query.shared_params);
        let shared =
            shared.ok_or_else(|| SqlError::internal("a subquery lacks its statement's parameters"))?;
        let environment = Environment {
            txn: match query.moment.timestamp() {
                Some(at) => outer.snapshot_at(ReadBound::At(at)),
                None => outer.present_snapshot().clone(),
            },
            catalog: query.moment.catalog().clone(),
            // After a command such as SET, functions would otherwise go on in the session's transaction and catalog.
            deferred: Deferred::default(),
            ..outer.within([shared, args].concat())
        };
        let mut statement = Statement::new(query.planned().clone(), environment);
        statement.depth = outer.depth + 1;
        let execution = Mutex::new(Execution::start(Arc::new(statement)));
        Ok(MomentRows { execution, batch: Batch::default(), next: 0 })
    }

    /// `true` if [`Self::refill`] must precede the next [`Self::take`].
    pub(crate) fn is_spent(&self) -> bool {
        self.next == self.batch.len()
    }

    pub(crate) fn refill(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.batch = self.execution.get_mut().next().await?.unwrap_or_default();
            self.next = 0;
            Ok(())
        })
    }

    /// The next row of the batch.
    pub(crate) fn take(&mut self) -> Option<Vec<Datum>> {
        let row = (!self.is_spent()).then(|| self.batch.row(self.next))?;
        self.next += 1;
        Some(row)
    }
}
