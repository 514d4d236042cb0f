//! Several statements of one message.
//!
//! Outside of a block they are one transaction. What its first statements read must still hold when a later one commits, so
//! they read under locks, as in a block. Where none can write, locks are of no use and all read one snapshot. Which of both
//! it is, is in the statements' plans: each is planned once more for that before the first one runs.
//!
//! A schema change is a part of the transaction when others follow it, or anything has happened before. One that comes last
//! and alone is made online.
//!
//! The plans may turn out to be others when the statements run (a prepared statement is replaced on the way). A write that
//! comes after reads of a snapshot is a conflict, after which all of them are run again under locks: [`Outlook`]
//! decides what is cheap, never what is right.
//!
//! ```text
//!   statement, statement, ... ──end of the message, COMMIT──> committed
//!        | 40001 that running it again with the same answers has not cured (`replay`)
//!        +── answers still buffered ──> dropped; the transaction begins anew under its age, with its first statement
//!        +── a part was sent ──> the client
//! ```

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

/// What one statement says about the transaction.
enum Effect {
    Reads,
    MayWrite,
    /// The transaction ends with it.
    Ends,
}

/// The statements of a query string.
pub(crate) struct QueryString {
    statements: Vec<Arc<ParsedStatement>>,
    /// Index of the first statement that has not run.
    next: usize,
}

impl Session {
    /// Runs statements as one implicit transaction, as far as they do not say otherwise.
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

    /// Runs the first of the statements that are left, and those that are done together with it; how many these are.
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
        let (plan, more) = self.with_indexes_that_follow(plan, &left[1..]);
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

    /// What the transaction that the first of these statements begins will do, as far as the others belong to it.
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
        // It is planned on the catalog of its moment, and writes nothing.
        if statement.has_as_of() {
            return Effect::Reads;
        }
        let snapshot = self.snapshot();
        let effective = self.settings.lock().effective().clone();
        let eval = self.eval_context();
        let context = PlanContext {
            snapshot: &snapshot,
            database: &self.database,
            user: &effective.role,
            session_user: &effective.session_user,
            row_security: effective.row_security,
            search_path: &effective.search_path,
            param_types: &[],
            eval: &eval,
            variables: &meridian_plan::NO_VARIABLES,
            random_serials: effective.random_serials,
            checks_bodies: effective.checks_bodies,
            steering: Default::default(),
        };
        // It may be fit for planning once the statements before it have run.
        let Ok(planned) = meridian_plan::plan_statement(&context, statement) else { return Effect::MayWrite };
        match &planned.plan {
            StatementPlan::Session(s) => self.control_effect(s, planned.is_read_only),
            _ if planned.is_read_only => Effect::Reads,
            _ => Effect::MayWrite,
        }
    }

    fn control_effect(&self, statement: &SessionStatement, is_read_only: bool) -> Effect {
        match statement {
            SessionStatement::Commit { .. } | SessionStatement::Rollback { .. } => Effect::Ends,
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
