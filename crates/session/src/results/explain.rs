//! The cache's line in EXPLAIN ANALYZE. The query itself always runs, and its result is not kept.

use std::sync::Arc;

use meridian_datum::Result;
use meridian_exec::Statement;
use meridian_plan::planned::{CommandTag, Explain};
use tokio::time::Instant;

use super::look::{Look, look};
use super::notes::Inputs;
use super::{COSTLY, Mode, Reason};
use crate::cache::CachedPlan;
use crate::control::timestamp_text;
use crate::session::Session;
use crate::statistics::Class;

/// Gives the line once the query has run.
type Verdict = Box<dyn FnOnce() -> Option<String> + Send>;

fn not_cached(reason: Reason) -> String {
    format!("not cached, because {}", reason.text())
}

impl Session {
    /// Prepares the execution of the statement that `outer` explains.
    pub(crate) async fn explained(
        &mut self,
        plan: &CachedPlan,
        explain: &Explain,
        outer: &Statement,
    ) -> Result<(Statement, Verdict)> {
        let planned = Arc::new(explain.statement.clone());
        let statement = self.statement(&planned, outer.params.clone())?;
        let mode = match self.cache_mode(plan, &planned) {
            Ok(mode) => mode,
            Err(reason) => {
                let line = (planned.tag == CommandTag::Select).then(|| not_cached(reason));
                return Ok((statement, Box::new(move || line)));
            }
        };
        let known = self.describe_entry(plan, &statement).await?;
        let (inputs, txn, locks) = (Arc::new(Inputs::default()), statement.txn.clone(), self.locks.clone());
        let (statement, begun) = (statement.observed(txn, Some(inputs.clone())), Instant::now());
        let verdict = move || {
            Some(known.unwrap_or_else(|| match inputs.unfit.get() {
                Some(reason) => not_cached(*reason),
                None if locks.has_warnings() => not_cached(Reason::Notice),
                None if mode == Mode::Auto && begun.elapsed() < COSTLY => not_cached(Reason::Cheap),
                None => "would miss, no result is kept yet".to_owned(),
            }))
        };
        Ok((statement, Box::new(verdict)))
    }

    async fn describe_entry(&mut self, plan: &CachedPlan, statement: &Statement) -> Result<Option<String>> {
        let entry = plan.source.as_ref().and_then(|(parsed, _)| {
            let shape = self.shared.statistics.shape(parsed.identity()[0], Class::Select);
            self.shared.results.peek(&self.result_key(plan, statement, None, &shape.results)?.0)
        });
        let Some(entry) = entry else { return Ok(None) };
        let (freshness, _earlier) = (self.freshness()?, statement.txn.take_traffic());
        Ok(Some(match look(&entry, statement, freshness).await? {
            Look::Holds(_) => {
                let [from, through] = [entry.from, entry.through()].map(timestamp_text);
                let shards = statement.txn.take_traffic().shards;
                let plural = if shards == 1 { "" } else { "s" };
                format!("would hit, valid from {from} through {through}, {shards} shard{plural} to ask")
            }
            Look::Changed => "would miss, its rows may have changed".to_owned(),
            Look::Later => not_cached(Reason::OlderSnapshot),
        }))
    }
}
