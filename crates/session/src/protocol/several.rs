//! Query strings of several statements.
//!
//! Outside a block they form one transaction. If any of them may write, all run in a read-write transaction, so that
//! the earlier reads still hold at the commit. Otherwise all read one snapshot, or at READ COMMITTED one each. To find
//! out, each statement is planned once more before the first runs.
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

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlanContext, StatementPlan};

use crate::api::{Flow, ResultSink};
use crate::protocol::statements::PreparedStatements;
use crate::run::step_kind::Kind;
use crate::session::Session;
use crate::txn::journal::{Lost, Request};
use crate::txn::redo::Effect;
use crate::txn::store::Outlook;

/// One statement's contribution to the [`Outlook`].
enum Access {
    Reads,
    MayWrite,
    /// COMMIT or ROLLBACK.
    Ends,
}

/// The statements of a query string.
#[derive(Default)]
pub(crate) struct Script {
    statements: Arc<[Arc<ParsedStatement>]>,
    /// Index of the first statement that has not run.
    next: usize,
}

impl Script {
    pub(crate) fn new(statements: Vec<Arc<ParsedStatement>>) -> Script {
        Script { statements: statements.into(), next: 0 }
    }
}

impl Session {
    /// Runs the rest of the query string. Statements outside explicit blocks form implicit transactions.
    #[boxed]
    pub(crate) async fn run_script(&mut self, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        while let Some(script) = self.script.as_ref().filter(|script| script.next < script.statements.len()) {
            // Only a transaction that begins here can be restarted from here.
            let (first, begins) = (script.next, self.txn.is_idle());
            if begins {
                self.client.open_txn(&mut self.txn, &self.temporary, &self.portals);
                self.txn.begin_implicit_block();
            }
            if self.submit(Request::Script { first, begins }, sink).await? == Flow::CopyIn {
                return Ok(Flow::CopyIn);
            }
        }
        self.script = None;
        Ok(Flow::Done)
    }

    /// Runs statements from index `next` until the transaction ends or a COPY awaits data. At the end of the query
    /// string, commits an implicit transaction.
    #[boxed]
    pub(crate) async fn run_statements(
        &mut self,
        mut next: usize,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let statements = self.script.as_ref().map(|script| script.statements.clone()).unwrap_or_default();
        while next < statements.len() {
            let (flow, count) = self.run_next(&statements[next..], sink).await?;
            next += count;
            self.script.iter_mut().for_each(|script| script.next = next);
            if flow != Flow::Done || self.txn.is_idle() {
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
        self.client.start_timeout();
        self.lease().await?;
        let t = &self.txn;
        if !t.is_explicit() && !t.attempt.has_run && t.outlook == Outlook::Unknown {
            let outlook = self.outlook(left);
            self.txn.outlook = outlook;
        }
        self.load_past_catalog(statement).await?;
        let plan = self.plan(statement, &[]).map_err(|e| self.txn.unless_failed(e))?;
        let (plan, more) = self.merge_following_indexes(plan, &left[1..]);
        let plan = Arc::new(plan);
        self.txn.has_more = left.len() > 1 + more;
        let kind = self.txn.kind_of(&self.portals, &plan, || self.snapshot());
        let call = self.call_without_values(plan)?;
        let result = self.submit(Request::Run(call), sink).await;
        let lasts = match kind {
            Kind::Step => false,
            // These have had no effect if they meet a conflict.
            Kind::NoStep | Kind::Once(Lost::SchemaChange) => result.is_ok(),
            Kind::Once(_) => true,
        };
        if lasts && !self.txn.is_idle() {
            self.txn.effects.add(Effect::Session);
        }
        Ok((result?, 1 + more))
    }

    /// Forecasts whether the transaction that begins with these statements will write.
    fn outlook(&self, statements: &[Arc<ParsedStatement>]) -> Outlook {
        for statement in statements {
            match self.effect(statement) {
                Access::Reads => {}
                Access::MayWrite => return Outlook::MayWrite,
                Access::Ends => break,
            }
        }
        Outlook::Reads
    }

    fn effect(&self, statement: &ParsedStatement) -> Access {
        // A read of the past writes nothing, and cannot be planned on the present catalog.
        if statement.has_as_of() {
            return Access::Reads;
        }
        let plan = |ctx: PlanContext<'_>| meridian_plan::plan_statement(&ctx, statement);
        // Planning may fail only because the earlier statements have not run yet.
        let Ok(planned) = self.client.context(&self.txn).plan(&self.snapshot(), &self.client.database, plan)
        else {
            return Access::MayWrite;
        };
        match &planned.plan {
            StatementPlan::Session(s) => self.statements.control_effect(s, planned.is_read_only),
            _ if planned.is_read_only => Access::Reads,
            _ => Access::MayWrite,
        }
    }
}

impl PreparedStatements {
    fn control_effect(&self, statement: &SessionStatement, is_read_only: bool) -> Access {
        match statement {
            SessionStatement::Commit { .. }
            | SessionStatement::PrepareTransaction(_)
            | SessionStatement::Rollback { .. } => Access::Ends,
            SessionStatement::Execute { calls: meridian_plan::session::ArgumentCalls::Write, .. } => {
                Access::MayWrite
            }
            SessionStatement::Execute { name, .. } => {
                let found = self.by_name.get(name);
                let only_reads = found.is_some_and(|prepared| prepared.plan.lock().planned.is_read_only);
                if only_reads { Access::Reads } else { Access::MayWrite }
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
            | SessionStatement::Empty => Access::Reads,
            _ if is_read_only => Access::Reads,
            _ => Access::MayWrite,
        }
    }
}
