//! The cache's line in EXPLAIN. Under ANALYZE the query itself always runs, and its result is not kept.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::Statement;
use meridian_plan::planned::{CommandTag, Explain};
use meridian_services::results::look::{Look, look};
use meridian_services::results::notes::Inputs;
use meridian_services::results::store::Entry;
use meridian_services::results::{COSTLY, Mode, Reason};
use meridian_services::statistics::{Class, Sender};
use tokio::time::Instant;

use crate::cache::CachedPlan;
use crate::catalog_access::PastCatalog;
use crate::client::Client;
use crate::commands::control::timestamp_text;
use crate::session::Session;
use crate::txn::Txn;

/// Gives the line once the query has run.
type Verdict = Box<dyn FnOnce() -> Option<String> + Send>;

fn not_cached(reason: Reason) -> String {
    format!("not cached, because {}", reason.text())
}

fn validity(entry: &Entry) -> String {
    let [from, through] = [entry.from, entry.through()].map(timestamp_text);
    format!("valid from {from} through {through}")
}

impl Session {
    /// The lines of a plain EXPLAIN. It asks no shard, so it cannot tell whether a kept result still holds. `COSTS OFF`
    /// leaves the cache out, like all else that differs from run to run.
    pub(crate) fn explain_without_running(
        &self,
        plan: &CachedPlan,
        explain: &Explain,
        outer: &Statement,
    ) -> Vec<String> {
        let query = &explain.statement;
        if !explain.form.costs || query.tag != CommandTag::Select || query.uses.is_empty() {
            return outer.explain_lines(explain, None);
        }
        let verdict = match self
            .cache_mode(plan, query)
            .and_then(|_| self.client.kept_result(&self.txn, plan, outer))
        {
            Ok(entry) => format!("kept, {}", validity(&entry)),
            Err(reason) => not_cached(reason),
        };
        outer.explain_lines(explain, Some(&verdict))
    }

    /// Prepares the execution of the statement that `outer` explains.
    pub(crate) async fn explained(
        &mut self,
        plan: &CachedPlan,
        explain: &Explain,
        outer: &Statement,
    ) -> Result<(Statement, Verdict), SqlError> {
        let planned = Arc::new(explain.statement.clone());
        let statement = self.statement(&planned, outer.params.clone())?;
        let mode = match self.cache_mode(plan, &planned) {
            Ok(mode) => mode,
            Err(reason) => {
                let line = (planned.tag == CommandTag::Select).then(|| not_cached(reason));
                return Ok((statement, Box::new(move || line)));
            }
        };
        let statement = self.txn.on_own_snapshot(statement);
        let known = self.client.describe_entry(&self.txn, &self.past, plan, &statement).await?;
        let (inputs, txn, notices) =
            (Arc::new(Inputs::default()), statement.txn.clone(), self.client.view.notices.clone());
        let (statement, begun) = (statement.observed(txn, Some(inputs.clone())), Instant::now());
        let verdict = move || {
            Some(known.unwrap_or_else(|| match inputs.unfit.get() {
                Some(reason) => not_cached(*reason),
                None if notices.has_warnings() => not_cached(Reason::Notice),
                None if mode == Mode::Auto && begun.elapsed() < COSTLY.get() => not_cached(Reason::Cheap),
                None => "would miss, no result is kept yet".to_owned(),
            }))
        };
        Ok((statement, Box::new(verdict)))
    }
}

impl Client {
    /// The result of the explained query, or why the last execution of its shape has left none.
    fn kept_result(&self, txn: &Txn, plan: &CachedPlan, statement: &Statement) -> Result<Arc<Entry>, Reason> {
        let (parsed, _) = plan.source.as_ref().ok_or(Reason::Parameters)?;
        let (profile, application) = (&*self.context(txn).profile, &*self.clock.application);
        let sender = Sender { catalog: &statement.catalog, database: &self.database, profile, application };
        let habits = &self.shared.statistics.shape(parsed.identity()[0], Class::Select, &sender).results;
        let (key, _) = self.result_key(txn, plan, statement, None, habits).ok_or(Reason::Parameters)?;
        self.shared.results.peek(&key).ok_or_else(|| habits.reason().unwrap_or(Reason::New))
    }

    async fn describe_entry(
        &mut self,
        txn: &Txn,
        past: &PastCatalog,
        plan: &CachedPlan,
        statement: &Statement,
    ) -> Result<Option<String>, SqlError> {
        let Ok(entry) = self.kept_result(txn, plan, statement) else { return Ok(None) };
        let (freshness, _earlier) = (self.freshness(txn, past)?, statement.txn.take_traffic());
        Ok(Some(match look(&entry, statement, freshness).await? {
            Look::Holds(_) => {
                let shards = statement.txn.take_traffic().shards;
                let plural = if shards == 1 { "" } else { "s" };
                format!("would hit, {}, {shards} shard{plural} to ask", validity(&entry))
            }
            Look::Changed => "would miss, its rows may have changed".to_owned(),
            Look::Later => not_cached(Reason::OlderSnapshot),
        }))
    }
}
