//! The parts of EXPLAIN that the planner cannot know: times, settings, and the run of ANALYZE.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, virtual_table};
use meridian_datum::{Batch, DataType, Datum, Result, write_binary, write_text};
use meridian_kv_api::trips::Trips;
use meridian_plan::planned::Explain;
use meridian_plan::{
    Facts, Form, Outcome, ParsedStatement, PlanContext, PlanStats, PlannedStatement, Planning, Serialize,
    Serialized, StatementPlan,
};

use crate::context::Statement;
use crate::point::CompiledPoint;
use crate::run::Execution;

/// The settings that plans depend on, besides those whose names begin with `enable_`.
const PLANNER_SETTINGS: [&str; 3] = ["plan_cache_mode", "search_path", "work_mem"];

/// Plans a statement. For an EXPLAIN it also measures the time and the memory of that.
///
/// # Errors
/// Those of planning.
pub fn plan_statement(ctx: &PlanContext<'_>, statement: &ParsedStatement) -> Result<PlannedStatement> {
    if !statement.is_explain() {
        return meridian_plan::plan_statement(ctx, statement);
    }
    let (begun, held) = (Instant::now(), meridian_budget::thread_bytes());
    let mut planned = meridian_plan::plan_statement(ctx, statement)?;
    if let StatementPlan::Explain(explain) = &mut planned.plan {
        let bytes = u64::try_from(meridian_budget::thread_bytes().wrapping_sub(held)).unwrap_or(0);
        explain.planning = Some(Planning { took: begun.elapsed(), bytes });
    }
    Ok(planned)
}

/// A statement that has run, with what was measured.
pub struct Analyzed {
    planned: Arc<PlannedStatement>,
    catalog: Arc<CatalogSnapshot>,
    form: Form,
    planning: Option<Planning>,
    settings: Vec<(String, String)>,
    stats: PlanStats,
    outcome: Outcome,
    verdict: Option<String>,
}

impl Analyzed {
    /// The lines of EXPLAIN ANALYZE. The session supplies the trips, because those of the commit come later.
    pub fn lines(&self, trips: &Trips, spans_regions: bool) -> Vec<String> {
        let outcome = Outcome {
            trips: spans_regions.then(|| trips.clone()),
            spread: Some(trips.spread),
            ..self.outcome.clone()
        };
        let facts = Facts {
            run: Some((&self.stats, &outcome)),
            cache: self.verdict.as_deref(),
            planning: self.planning,
            settings: &self.settings,
        };
        meridian_plan::explain(&self.planned, self.form, &self.catalog, &facts)
    }
}

impl Statement {
    /// The lines of an EXPLAIN without ANALYZE. `cache` is the verdict of the result cache.
    pub fn explain_lines(&self, explain: &Explain, cache: Option<&str>) -> Vec<String> {
        let form = explain.form;
        if cache.is_none() && !form.settings && !form.summary && !form.memory {
            return explain.lines.clone();
        }
        let settings = self.changed_settings(form);
        let facts = Facts { run: None, cache, planning: explain.planning, settings: &settings };
        meridian_plan::explain(&explain.statement, form, &self.catalog, &facts)
    }

    /// The planner's settings that differ from their built-in values, if the form asks for them.
    fn changed_settings(&self, form: Form) -> Vec<(String, String)> {
        let Some(table) = virtual_table("pg_catalog", "pg_settings").filter(|_| form.settings) else {
            return Vec::new();
        };
        let mut changed = Vec::new();
        for row in self.session.settings_rows(&table) {
            let [name, value, unit, built_in] = ["name", "setting", "unit", "boot_val"].map(|column| {
                let at = table.columns.iter().position(|c| c.name == column);
                at.and_then(|at| row.get(at)?.expect_str()).unwrap_or_default()
            });
            if value != built_in && (name.starts_with("enable_") || PLANNER_SETTINGS.contains(&name)) {
                changed.push((name.to_owned(), format!("{value}{unit}")));
            }
        }
        changed
    }

    /// Converts rows as the protocol would, and counts the time and the bytes.
    fn serialize(
        &self,
        batch: &Batch,
        types: &[DataType],
        format: Serialize,
        sum: &mut Serialized,
    ) -> Result<()> {
        let (begun, eval, mut text) = (Instant::now(), self.present_eval(), Vec::<u8>::new());
        sum.bytes += eval.interruptible(|| {
            // A message has the number of its values, and the length of each.
            let mut bytes = batch.len() * (2 + 4 * types.len());
            for (column, ty) in batch.columns().iter().zip(types) {
                for row in 0..batch.len() {
                    text.clear();
                    match (column.get(row), format) {
                        (Datum::Null, _) => {}
                        (value, Serialize::Text) => write_text(eval, &value, ty, &mut text),
                        (value, Serialize::Binary) => write_binary(&value, ty, &mut text),
                    }
                    bytes += text.len();
                }
            }
            Ok(bytes as u64)
        })?;
        sum.took += begun.elapsed();
        Ok(())
    }

    /// Runs the statement and discards its rows. Returns the plan with the measured statistics, and with the
    /// result cache's `verdict`, which is asked for after the run.
    pub fn explain_analyze(
        self,
        explain: &Explain,
        verdict: Box<dyn FnOnce() -> Option<String> + Send>,
    ) -> BoxFuture<'static, Result<Analyzed>> {
        let (form, planning, stmt) = (explain.form, explain.planning, Arc::new(self.measured()));
        Box::pin(async move {
            let started = Instant::now();
            let traffic = || form.buffers.then(|| stmt.txn.take_traffic());
            let (mut rows, mut written, _earlier) = (0, 0, traffic());
            let types: Vec<DataType> =
                stmt.planned.columns.iter().flat_map(|all| all.iter()).map(|c| c.ty.clone()).collect();
            let mut serialized = Serialized::default();
            let mut take = |batch: &Batch| {
                rows += batch.len() as u64;
                form.serialize.map_or(Ok(()), |format| stmt.serialize(batch, &types, format, &mut serialized))
            };
            if let StatementPlan::Query(_) = &stmt.planned.plan {
                let mut execution = Execution::start(stmt.clone());
                while let Some(batch) = execution.next().await? {
                    take(&batch)?;
                }
                written = execution.affected();
            } else if let Some(point) = CompiledPoint::new(&stmt.planned.plan, &stmt.catalog)? {
                let (batch, affected) = point.run(&stmt).await?;
                batch.as_ref().map_or(Ok(()), &mut take)?;
                written = affected;
            }
            let mut traffic = traffic();
            traffic.iter_mut().for_each(|traffic| traffic.remote_bytes += stmt.distribution.received());
            let outcome = Outcome {
                rows,
                written,
                took: started.elapsed(),
                traffic,
                trips: None,
                spread: None,
                serialized,
            };
            let (planned, catalog, settings) =
                (stmt.planned.clone(), stmt.catalog.clone(), stmt.changed_settings(form));
            Ok(Analyzed {
                planned,
                catalog,
                form,
                planning,
                settings,
                stats: stmt.stats(),
                outcome,
                verdict: verdict(),
            })
        })
    }
}
