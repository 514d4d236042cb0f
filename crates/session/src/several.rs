//! Query strings of several statements.
//!
//! Outside a block they form one transaction. If any of them may write, all run in a read-write transaction, so that
//! the earlier reads still hold at the commit. Otherwise all read one snapshot. To find out, each statement is planned
//! once more before the first runs.
//!
//! That forecast, the [`Outlook`], can be wrong: the string may replace a prepared statement, for example. A write
//! after snapshot reads is then a conflict, and the retry reads under locks. So the forecast affects cost, never
//! correctness.
//!
//! A conflict first replays the journal. If that fails and all answers are still buffered, the transaction restarts
//! from scratch.
//!
//! A schema change joins the transaction, unless it is the last statement and nothing has run before it. Then it runs
//! online.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlanContext, StatementPlan};

use crate::api::{Flow, ResultSink};
use crate::rerun::Work;
use crate::session::Session;
use crate::step_kind::Kind;
use crate::txn::journal::Lost;
use crate::txn::store::Outlook;

/// One statement's contribution to the [`Outlook`].
enum Effect {
    Reads,
    MayWrite,
    /// COMMIT or ROLLBACK.
    Ends,
}

/// The statements of a query string.
pub(crate) struct QueryString {
    statements: Vec<Arc<ParsedStatement>>,
    /// Index of the first statement that has not run.
    next: usize,
}

impl Session {
    /// Runs the statements. Those outside explicit blocks form implicit transactions.
    pub(crate) fn run_several<'a>(
        &'a mut self,
        statements: Vec<Arc<ParsedStatement>>,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Flow, SqlError>> {
        Box::pin(async move {
            let mut query = QueryString { statements, next: 0 };
            while query.next < query.statements.len() {
                let (first, start) = (query.next, sink.position());
                // Only a transaction that begins here can be restarted from here.
                let begins = self.transaction.is_none();
                if begins {
                    self.begin(false);
                    self.transaction.as_mut().expect("just begun").begin_implicit_block();
                }
                let flow = match self.try_statements(&mut query, first, sink).await {
                    Err(e) if begins && is_retry(&e) => {
                        self.retry(e, Work::Several { query: &mut query, first }, Some(start), sink).await?
                    }
                    result => result?,
                };
                if flow == Flow::CopyIn {
                    let copy = self.copy.as_mut().expect("COPY has begun");
                    copy.rest = query.statements.split_off(query.next);
                    copy.is_simple = true;
                    return Ok(flow);
                }
            }
            Ok(Flow::Done)
        })
    }

    /// Runs statements from index `first` until the transaction ends or a COPY awaits data. At the end of the query
    /// string, commits an implicit transaction.
    pub(crate) async fn try_statements(
        &mut self,
        query: &mut QueryString,
        first: usize,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        query.next = first;
        while query.next < query.statements.len() {
            let (flow, count) = self.run_next(&query.statements[query.next..], sink).await?;
            query.next += count;
            if flow != Flow::Done || self.transaction.is_none() {
                return Ok(flow);
            }
        }
        self.end_implicit(sink).await.map(|()| Flow::Done)
    }

    /// Runs the first statement of `left`. Returns how many it has consumed, since consecutive CREATE INDEX statements
    /// merge.
    async fn run_next(
        &mut self,
        left: &[Arc<ParsedStatement>],
        sink: &mut dyn ResultSink,
    ) -> Result<(Flow, usize), SqlError> {
        let statement = &left[0];
        self.start_timeout();
        self.lease().await?;
        let t = self.transaction.as_ref().expect("the transaction is open");
        if !t.is_explicit && !t.has_run && t.outlook == Outlook::Unknown {
            let outlook = self.outlook(left);
            self.transaction.as_mut().expect("the transaction is open").outlook = outlook;
        }
        self.load_past_catalog(statement).await?;
        let plan = self.plan(statement, &[]).map_err(|e| self.unless_failed(e))?;
        let (plan, more) = self.merge_following_indexes(plan, &left[1..]);
        let plan = Arc::new(plan);
        self.transaction.as_mut().expect("the transaction is open").has_more = left.len() > 1 + more;
        let kind = self.kind(&plan);
        let result = self.run_in_transaction(&plan, Vec::new(), sink).await;
        if let Some(t) = &mut self.transaction {
            t.has_lasting_effects |= match kind {
                Kind::Step => false,
                // These have had no effect if they meet a conflict.
                Kind::NoStep | Kind::Once(Lost::SchemaChange) => result.is_ok(),
                Kind::Once(_) => true,
            };
        }
        Ok((result?, 1 + more))
    }

    /// Forecasts whether the transaction that begins with these statements will write.
    fn outlook(&self, statements: &[Arc<ParsedStatement>]) -> Outlook {
        for statement in statements {
            match self.effect(statement) {
                Effect::Reads => {}
                Effect::MayWrite => return Outlook::MayWrite,
                Effect::Ends => break,
            }
        }
        Outlook::Reads
    }

    fn effect(&self, statement: &ParsedStatement) -> Effect {
        // A read of the past writes nothing, and cannot be planned on the present catalog.
        if statement.has_as_of() {
            return Effect::Reads;
        }
        let plan = |ctx: PlanContext<'_>| meridian_plan::plan_statement(&ctx, statement);
        // Planning may fail only because the earlier statements have not run yet.
        let Ok(planned) = self.context().plan(&self.snapshot(), &self.database, plan) else {
            return Effect::MayWrite;
        };
        match &planned.plan {
            StatementPlan::Session(s) => self.control_effect(s, planned.is_read_only),
            _ if planned.is_read_only => Effect::Reads,
            _ => Effect::MayWrite,
        }
    }

    fn control_effect(&self, statement: &SessionStatement, is_read_only: bool) -> Effect {
        match statement {
            SessionStatement::Commit { .. }
            | SessionStatement::PrepareTransaction(_)
            | SessionStatement::Rollback { .. } => Effect::Ends,
            SessionStatement::Execute { calls: meridian_plan::session::ArgumentCalls::Write, .. } => {
                Effect::MayWrite
            }
            SessionStatement::Execute { name, .. } => {
                let found = self.statements.by_name.get(name);
                let only_reads = found.is_some_and(|prepared| prepared.plan.lock().planned.is_read_only);
                if only_reads { Effect::Reads } else { Effect::MayWrite }
            }
            SessionStatement::Set { .. }
            | SessionStatement::Reset(_)
            | SessionStatement::Show(_)
            | SessionStatement::ShowCluster(_)
            | SessionStatement::ShowAll
            | SessionStatement::SetSessionCharacteristics(_)
            | SessionStatement::Prepare { .. }
            | SessionStatement::Deallocate(_)
            | SessionStatement::Fetch { .. }
            | SessionStatement::Close(_)
            | SessionStatement::Empty => Effect::Reads,
            _ if is_read_only => Effect::Reads,
            _ => Effect::MayWrite,
        }
    }
}
