//! EXPLAIN ANALYZE.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::Result;
use meridian_plan::{Form, Outcome, StatementPlan, explain_with_stats};

use crate::context::Statement;
use crate::point::CompiledPoint;
use crate::run::Execution;

impl Statement {
    /// Runs the statement and discards its rows. Returns the plan with the measured statistics, and with the
    /// result cache's `verdict`, which is asked for after the run.
    pub fn explain_analyze(
        self,
        form: Form,
        verdict: Box<dyn FnOnce() -> Option<String> + Send>,
    ) -> BoxFuture<'static, Result<Vec<String>>> {
        let stmt = Arc::new(self.measured());
        Box::pin(async move {
            let started = std::time::Instant::now();
            let traffic = || form.buffers.then(|| stmt.txn.take_traffic());
            let (mut rows, mut written, _earlier) = (0, 0, traffic());
            if let StatementPlan::Query(_) = &stmt.planned.plan {
                let mut execution = Execution::start(stmt.clone());
                while let Some(batch) = execution.next().await? {
                    rows += batch.len() as u64;
                }
                written = execution.affected();
            } else if let Some(point) = CompiledPoint::new(&stmt.planned.plan, &stmt.catalog)? {
                let (batch, affected) = point.run(&stmt).await?;
                (rows, written) = (batch.map_or(0, |b| b.len() as u64), affected);
            }
            let mut traffic = traffic();
            traffic.iter_mut().for_each(|traffic| traffic.remote_bytes += stmt.distribution.received());
            let outcome = Outcome { rows, written, took: started.elapsed(), traffic };
            Ok(explain_with_stats(
                &stmt.planned,
                form,
                &stmt.catalog,
                Some((&stmt.stats(), outcome)),
                verdict().as_deref(),
            ))
        })
    }
}
