//! EXPLAIN ANALYZE.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::Result;
use meridian_kv_api::trips::Trips;
use meridian_plan::{Form, Outcome, PlanStats, PlannedStatement, StatementPlan, explain_with_stats};

use crate::context::Statement;
use crate::point::CompiledPoint;
use crate::run::Execution;

/// A statement that has run, with what was measured.
pub struct Analyzed {
    planned: Arc<PlannedStatement>,
    catalog: Arc<CatalogSnapshot>,
    form: Form,
    stats: PlanStats,
    outcome: Outcome,
    verdict: Option<String>,
}

impl Analyzed {
    /// The lines of EXPLAIN ANALYZE. The session supplies the trips, because those of the commit come later.
    pub fn lines(&self, trips: Option<Trips>) -> Vec<String> {
        let stats = Some((&self.stats, Outcome { trips, ..self.outcome.clone() }));
        explain_with_stats(&self.planned, self.form, &self.catalog, stats, self.verdict.as_deref())
    }
}

impl Statement {
    /// Runs the statement and discards its rows. Returns the plan with the measured statistics, and with the
    /// result cache's `verdict`, which is asked for after the run.
    pub fn explain_analyze(
        self,
        form: Form,
        verdict: Box<dyn FnOnce() -> Option<String> + Send>,
    ) -> BoxFuture<'static, Result<Analyzed>> {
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
            let outcome = Outcome { rows, written, took: started.elapsed(), traffic, trips: None };
            let (planned, catalog) = (stmt.planned.clone(), stmt.catalog.clone());
            Ok(Analyzed { planned, catalog, form, stats: stmt.stats(), outcome, verdict: verdict() })
        })
    }
}
