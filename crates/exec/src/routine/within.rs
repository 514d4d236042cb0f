//! Functions within a statement: they read and write in its transaction.

use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::RoutineDesc;
use meridian_datum::{Datum, Input, Result, SqlError, SqlState};
use meridian_kv_api::{KvTxn, Savepoint, Sight};
use meridian_plan::planned::CommandTag;
use meridian_plan::routine::Routine;
use meridian_plan::routine::syntax::{Block, Level};
use meridian_plan::session::SessionStatement;
use meridian_plan::{Expr, PlannedStatement, StatementPlan};

use super::definer::AsOwner;
use super::{Call, Command, Host, Outcome, Query, Rest, Row, SchemaBefore, SessionMark, Wanted, only_reads};
use crate::context::{Environment, Statement};
use crate::current_of::CursorScan;
use crate::dml::NestedMark;
use crate::foreign_keys::DeferredMark;
use crate::kv_error::sql_error;
use crate::run::Execution;
use crate::sight::StatementSight;

/// What a held row is charged besides its values.
pub(super) const ROW_BYTES: usize = 48;

/// The host of a function that a statement calls.
pub(crate) struct Within<'s> {
    /// The function's own context. `outer` serves until the function needs another role, catalog or depth.
    own: Option<Box<Statement>>,
    trigger_depth: u32,
    outer: &'s Statement,
    marks: Vec<Mark>,
    /// Why it may not write.
    only_reads: bool,
    /// Keeps the function's SET clauses in force.
    call: Option<Call>,
}

/// The state at the start of a block with exception handlers.
struct Mark {
    /// Has its transaction, because the wrapper for temporary tables numbers savepoints anew.
    savepoint: (Arc<dyn KvTxn>, Savepoint),
    deferred: DeferredMark,
    nested_writes: NestedMark,
    settings: SessionMark,
    advisory_locks: u64,
    schema: SchemaBefore,
}

impl<'s> Within<'s> {
    pub(super) fn new(outer: &'s Statement, desc: &RoutineDesc) -> Result<Self> {
        let mut host = Within {
            own: None,
            trigger_depth: outer.trigger_depth,
            outer,
            marks: Vec::new(),
            only_reads: only_reads(desc),
            call: Call::enter(outer, desc)?,
        };
        if let Some(owner) = host.call.as_ref().and_then(|call| call.owner.clone()) {
            let session = Arc::new(AsOwner { session: outer.session.clone(), owner });
            let environment = Environment { session, ..outer.within(Vec::new()) };
            host.adopt(outer.nested(outer.planned.clone(), environment, outer.depth));
        }
        Ok(host)
    }

    /// Puts a statement at the depth of the function. Only a volatile function sees more than its caller.
    fn placed(&self, mut statement: Statement) -> Statement {
        statement.sight =
            StatementSight::given(if self.only_reads { self.outer.sight() } else { Sight::Latest });
        (statement.depth, statement.trigger_depth) = (self.outer.depth + 1, self.trigger_depth);
        statement
    }

    /// The same for a function that a trigger calls.
    pub(super) fn of_trigger(mut self) -> Self {
        self.trigger_depth += 1;
        if let Some(own) = &mut self.own {
            own.trigger_depth += 1;
        }
        self
    }
}

impl Drop for Within<'_> {
    /// Settings that the function has changed hold for the rest of the calling statement.
    fn drop(&mut self) {
        self.call = None;
        if !self.only_reads || self.outer.later_formats.are_in_force() {
            self.outer.follow_settings();
        }
    }
}

/// Runs a statement that needs no session: its rows.
pub async fn run_statement(statement: Arc<Statement>, query: &Query, wanted: Wanted) -> Result<Outcome> {
    let planned = &query.planned;
    let mut outcome = Outcome { scan: CursorScan::begin(&statement), ..Outcome::default() };
    if let StatementPlan::Query(_) = &planned.plan {
        let enough = match wanted {
            Wanted::First(rows) if planned.tag == CommandTag::Select && !planned.writes_in_with => rows,
            _ => usize::MAX,
        };
        let mut memory = statement.memory.reservation();
        let mut execution = Execution::start_for(statement.clone(), enough);
        if let Some(postponed) = query.postponed.as_deref().filter(|postponed| postponed.rejects()) {
            Box::pin(super::untested::read(&statement, &mut execution, postponed, &mut outcome)).await?;
            outcome.scan.iter().for_each(|scan| scan.note_read(&statement));
            return Ok(outcome);
        }
        while outcome.rows.len() < enough
            && let Some(batch) = execution.next().await?
        {
            if matches!(wanted, Wanted::AsAsked | Wanted::AsFetched)
                && planned.is_read_only
                && !planned.has_effects
            {
                execution.leave_place();
                outcome.rest = Some(Box::new(Rest { execution, first: Some(batch), callers: None }));
                outcome.scan.iter().for_each(|scan| scan.note_read(&statement));
                return Ok(outcome);
            }
            memory.grow(batch.heap_size() + batch.len() * ROW_BYTES)?;
            outcome.rows.extend((0..batch.len().min(enough)).map(|row| batch.row(row)));
        }
        outcome.affected = execution.affected();
    } else {
        let point = query.point(&statement.catalog)?;
        let (batch, affected) = point.compiled.run(&statement).await?;
        if let Some(batch) = batch {
            outcome.rows.extend((0..batch.len()).map(|row| batch.row(row)));
        }
        outcome.affected = affected;
    }
    outcome.scan.iter().for_each(|scan| scan.note_read(&statement));
    if planned.tag == CommandTag::Select {
        outcome.affected = outcome.rows.len() as u64;
    }
    Ok(outcome)
}

/// Runs the CALL `stmt` like a call of a function. Its row has the values of the output parameters.
async fn call_at_turn(stmt: &Statement, routine: &Arc<Routine>, args: &[Expr]) -> Result<Outcome> {
    if args.iter().any(Expr::has_effects) {
        // A stable function among the arguments must not see the writes of the others.
        stmt.open_sight();
    }
    let mut values = Vec::with_capacity(args.len());
    for arg in args {
        values.push(stmt.ctx().constant(arg).await?);
    }
    stmt.close_sight();
    let mut rows = super::run(stmt, routine, values).await?;
    let row = rows.pop().filter(|_| !routine.columns.is_empty());
    Ok(Outcome { rows: row.into_iter().collect(), ..Outcome::default() })
}

/// Runs the block of the DO `stmt` like the body of a volatile function.
async fn do_at_turn(stmt: &Statement, block: &Block) -> Result<Outcome> {
    super::check_depth(stmt.depth + 1)?;
    let mut host = Within {
        own: None,
        trigger_depth: stmt.trigger_depth,
        outer: stmt,
        marks: Vec::new(),
        only_reads: false,
        call: None,
    };
    super::grown(super::run_block(&mut host, block)).await?;
    Ok(Outcome::default())
}

/// The statement's name in messages.
pub(crate) fn name_of(planned: &PlannedStatement) -> &'static str {
    match &planned.tag {
        CommandTag::Select => "SELECT",
        CommandTag::Insert => "INSERT",
        CommandTag::Update => "UPDATE",
        CommandTag::Delete => "DELETE",
        CommandTag::Merge => "MERGE",
        CommandTag::Copy => "COPY",
        CommandTag::Plain(name) => name,
    }
}

#[async_trait]
impl Host for Within<'_> {
    fn statement(&self) -> &Statement {
        self.own.as_deref().unwrap_or(self.outer)
    }

    fn adopt(&mut self, mut own: Statement) {
        let (outer, used) = (self.outer, self.statement());
        // The caller's sight hides the entries of a later index or storage, so the function must not plan with those.
        if self.only_reads
            && outer.sight() != Sight::Latest
            && !Arc::ptr_eq(&used.catalog, &own.catalog)
            && let Some(catalog) = outer.deferred.commands().catalog_at_sight(&outer.catalog, &own.catalog)
        {
            if Arc::ptr_eq(&catalog, &used.catalog) {
                return;
            }
            // The statement stays behind, so that a volatile function which it calls writes under the true catalog.
            own.commands_seen = used.commands_seen;
            own = own.with_read_catalog(catalog);
        }
        self.own = Some(Box::new(self.placed(own)));
    }

    async fn compute(&mut self, expr: &Expr, variables: Row<'_>) -> Result<Datum> {
        if self.own.is_none() {
            let outer = self.outer;
            self.adopt(outer.nested(outer.planned.clone(), outer.within(Vec::new()), outer.depth));
        }
        self.statement().ctx().value(expr, variables).await
    }

    async fn run(&mut self, query: &Query, params: Vec<Datum>, wanted: Wanted) -> Result<Outcome> {
        let Query { text, planned, .. } = query;
        self.statement().deferred.check_tentative(planned)?;
        // At a turn, the statements within CALL and DO note their own inputs.
        let is_routine = self.outer.turn.is_some()
            && matches!(&planned.plan, StatementPlan::Session(command)
                if matches!(**command, SessionStatement::Call { .. } | SessionStatement::Do { .. }));
        if !is_routine && !matches!(planned.plan, StatementPlan::Query(_) | StatementPlan::PointSelect(_)) {
            self.outer.eval.note(Input::Session);
        }
        if let StatementPlan::Session(statement) = &planned.plan {
            let deferred = &self.statement().deferred;
            match statement.as_ref() {
                SessionStatement::Notify { channel, payload } => {
                    deferred.notify(channel, payload)?;
                    return Ok(Outcome::default());
                }
                SessionStatement::Listen(change) => {
                    deferred.listen(change.clone());
                    return Ok(Outcome::default());
                }
                _ => {}
            }
        }
        let is_command = match &planned.plan {
            StatementPlan::Explain(explain) if !explain.analyze => {
                return Ok(Outcome::of_explain(&self.statement().explain_lines(explain, None)));
            }
            StatementPlan::Explain(_) | StatementPlan::Ddl(_) | StatementPlan::Session(_) => true,
            _ => false,
        };
        let name = name_of(planned);
        let is_of_session = matches!(planned.plan, StatementPlan::Session(_));
        let writes = !planned.is_read_only && !planned.writes_by_calls && !is_of_session;
        if self.only_reads && (writes || is_command) {
            let message = format!("{name} is not allowed in a non-volatile function");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let stmt = self.statement();
        // No session takes commands at a write's turn. Settings need none, as `set_config` shows.
        if let (Some(_), StatementPlan::Session(command)) = (&stmt.turn, &planned.plan) {
            let change = match command.as_ref() {
                SessionStatement::Set { name, value, local } => Some((name, value.as_deref(), *local)),
                SessionStatement::Reset(Some(name)) => Some((name, None, false)),
                _ => None,
            };
            if let Some((name, value, local)) = change {
                stmt.session.set_setting_as(None, name, value, local)?;
                return Ok(Outcome::default());
            }
        }
        // A transaction that can't write has no id.
        if writes
            && (stmt.txn.id().is_none() || stmt.session.is_read_only())
            && !planned.writes_only_temporary()
        {
            let name = if name == "SELECT" { "SELECT FOR UPDATE" } else { name };
            let message = format!("cannot execute {name} in a read-only transaction");
            return Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        stmt.deferred.check_pending_reads(planned, &stmt.catalog)?;
        stmt.deferred.note_used(&planned.uses);
        stmt.note_needs(&planned.needs);
        let mut environment = stmt.within(params);
        if planned.locks_rows {
            environment.txn = stmt.deferred.listing_locks(environment.txn, &planned.uses);
        }
        if !self.only_reads {
            stmt.deferred.footprint(|footprint| {
                footprint.has_later_snapshots = true;
                footprint.may_hold_locks |= writes;
            });
        }
        let statement = Arc::new(self.placed(stmt.nested(planned.clone(), environment, stmt.depth)));
        // CALL and DO need no session either, since they can't end the transaction here.
        if let (Some(_), StatementPlan::Session(command)) = (&stmt.turn, &planned.plan) {
            match command.as_ref() {
                SessionStatement::Call { routine, args, .. } => {
                    return Box::pin(call_at_turn(&statement, routine, args)).await;
                }
                SessionStatement::Do { block } => return Box::pin(do_at_turn(&statement, block)).await,
                _ => {}
            }
        }
        if is_command {
            return stmt.deferred.commands().ask(name, Command::Run(text.clone(), statement)).await;
        }
        stmt.session.audit_nested(query, &stmt.catalog)?;
        if self.only_reads {
            return run_statement(statement, query, wanted).await;
        }
        statement.lock_targets().await?;
        // At READ COMMITTED each statement of a volatile function has its own snapshot, as in PostgreSQL. A function
        // that takes a lock and then reads must see the writes of the lock's last holder.
        let callers = stmt.txn.swap_snapshot(None);
        let mut outcome = run_statement(statement, query, wanted).await;
        if let Ok(Outcome { rest: Some(rest), .. }) = &mut outcome {
            rest.callers = Some((stmt.txn.clone(), callers));
        } else {
            stmt.txn.swap_snapshot(callers);
        }
        outcome
    }

    async fn mark(&mut self) -> Result<()> {
        // The savepoint must cover the rows of a temporary table that has just been created.
        let newer = self.statement().caught_up();
        let stmt = newer.as_ref().unwrap_or(self.statement());
        let mark = Mark {
            savepoint: (stmt.txn.clone(), stmt.txn.savepoint()),
            deferred: stmt.deferred.mark(),
            nested_writes: stmt.nested_writes.mark(),
            settings: stmt.session.mark_settings(),
            advisory_locks: stmt.session.mark_advisory_locks(),
            schema: stmt.deferred.commands().before_next(),
        };
        self.marks.push(mark);
        Ok(())
    }

    async fn undo(&mut self) -> Result<()> {
        let mark = self.marks.pop().expect("a mark was set");
        let stmt = self.statement();
        stmt.deferred.roll_back_to(&mark.deferred);
        mark.nested_writes.roll_back();
        stmt.session.restore_settings(&mark.settings);
        let (txn, savepoint) = mark.savepoint;
        txn.rollback_to(savepoint).await.map_err(sql_error)?;
        txn.release(savepoint);
        if mark.schema.get().is_some() {
            stmt.deferred.commands().ask("ROLLBACK", Command::Undo(mark.schema)).await?;
        }
        stmt.session.roll_back_advisory_locks(mark.advisory_locks).await;
        Ok(())
    }

    async fn keep(&mut self) -> Result<()> {
        let (txn, savepoint) = self.marks.pop().expect("a mark was set").savepoint;
        txn.release(savepoint);
        Ok(())
    }

    async fn end(&mut self, _: bool, _: bool) -> Result<()> {
        Err(SqlError::new(SqlState::INVALID_TRANSACTION_TERMINATION, "invalid transaction termination"))
    }

    fn tell(&mut self, level: Level, message: SqlError) {
        self.outer.session.tell(level, message);
    }
}

impl Statement {
    /// What a statement within this one runs in.
    pub(crate) fn within(&self, params: Vec<Datum>) -> Environment {
        Environment {
            txn: self.txn.clone(),
            kv: self.kv.clone(),
            cluster: self.cluster.clone(),
            catalog: self.catalog.clone(),
            session: self.session.clone(),
            cancel: self.cancel.clone(),
            memory: self.memory.clone(),
            eval: self.present_eval().within(),
            params,
            deferred: self.deferred.clone(),
        }
    }
}
