//! PREPARE, EXECUTE and DEALLOCATE.

use std::sync::Arc;

use meridian_datum::{CastContext, DataType, SqlError, SqlState, can_cast, cast};
use meridian_plan::planned::CommandTag;
use meridian_plan::session::ArgumentCalls;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::unattended::write_placeholder;

use crate::api::{Flow, ResultSink, RowDescription};
use crate::client::Client;
use crate::protocol::statements::{Prepared, PreparedStatements, duplicate_statement, unknown_statement};
use crate::run::portal::may_suspend;
use crate::run::statement::Task;
use crate::session::Session;
use crate::txn::journal::{Call, Request};

/// `true` if the statement can read at the sight of its arguments. One that changes or locks rows needs their newest
/// versions, or it would overwrite what the arguments have written.
fn is_plain_query(planned: &PlannedStatement) -> bool {
    matches!(planned.plan, StatementPlan::Query(_) | StatementPlan::PointSelect(_))
        && planned.tag == CommandTag::Select
        && !planned.writes_in_with
        && !planned.locks_rows
        && planned.as_of.is_none()
}

impl Session {
    pub(super) fn prepare(
        &mut self,
        name: &str,
        types: &[DataType],
        parsed: Arc<meridian_plan::ParsedStatement>,
    ) -> Result<&'static str, SqlError> {
        if self.statements.by_name.contains_key(name) {
            return Err(duplicate_statement(name));
        }
        let plan = Arc::new(self.plan(&parsed, types)?);
        self.txn.note_changed_statements();
        self.txn.note_parameters(&plan.planned);
        let text = parsed.query_string();
        let prepared = Prepared::new(text, Some(parsed), plan, true, self.client.now());
        self.client.add_prepared(&mut self.statements, name, prepared);
        Ok("PREPARE")
    }

    pub(super) async fn execute_prepared(
        &mut self,
        (name, explain): (&str, Option<&meridian_plan::ParsedStatement>),
        (args, types, calls): (&[meridian_plan::Expr], &[DataType], ArgumentCalls),
        outer: &Call,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let prepared = self.statements.find(name)?;
        self.statements.check_no_cycle(name)?;
        // An EXECUTE that begins a pipeline starts no journal.
        if self.txn.journal.lost().is_some() {
            let weakest = self.client.shared.server.cluster.weakest_isolation();
            self.txn.read_without_journal(&self.client.settings.effective(), weakest);
        }
        if let Some(parsed) = &prepared.parsed {
            self.load_past_catalog(parsed).await?;
        }
        let mut plan = self.current_plan(&prepared)?;
        let wanted = plan.planned.param_types.clone();
        // The plan checks a parameter's domain, so its value needs only the base type.
        let bases: Vec<DataType> = wanted
            .iter()
            .enumerate()
            .map(|(at, ty)| plan.planned.wire_types.modified_param(at).unwrap_or(ty).base())
            .collect();
        if let Some((explain, parsed)) = explain.zip(prepared.parsed.as_ref()) {
            plan = Arc::new(self.plan(&Arc::new(explain.of(parsed)?), &wanted)?);
        }
        if args.len() != wanted.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_detail(format!(
                "Expected {} parameters but got {}.",
                wanted.len(),
                args.len()
            )));
        }
        let refused = types.iter().zip(&bases).position(|(from, to)| {
            *from != DataType::Unknown && !can_cast(from, to, CastContext::Assignment)
        });
        if let Some(at) = refused {
            let (number, from, to) = (at + 1, &types[at], &wanted[at]);
            let message =
                format!("parameter ${number} of type {from} cannot be coerced to the expected type {to}");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression."));
        }
        let mut params = Vec::with_capacity(args.len());
        let mut arguments = None;
        if !args.is_empty() {
            let had_run = self.txn.attempt.has_run;
            let had_kv = self.txn.attempt.kv.is_some();
            // The transaction that a query would begin for itself may be too narrow for the functions.
            let planned = if calls == ArgumentCalls::Absent || !plan.planned.is_read_only {
                plan.planned.clone()
            } else {
                let writes_by_calls = calls == ArgumentCalls::Write;
                Arc::new(PlannedStatement {
                    is_read_only: !writes_by_calls,
                    writes_by_calls,
                    calls_volatile: writes_by_calls,
                    ..write_placeholder()
                })
            };
            let statement = self.statement(&planned, Vec::new())?;
            if args.iter().any(meridian_plan::Expr::has_effects) {
                // A stable function among the arguments must not see the writes of the others.
                statement.open_sight();
            }
            for ((arg, from), to) in args.iter().zip(types).zip(&bases) {
                let ctx = statement.ctx();
                let value = self.serve(std::pin::pin!(ctx.constant(arg))).await?;
                params.push(cast(&statement.eval, value, from, to, CastContext::Assignment)?);
            }
            if calls == ArgumentCalls::Write && is_plain_query(&plan.planned) {
                arguments = Some(Arc::new(statement));
            }
            // The arguments are no earlier statement, which partitioned DML and AS OF SYSTEM TIME would refuse.
            let (is_walk, is_past) =
                (crate::walk::applies(&self.client, &self.txn, &plan), plan.planned.as_of.is_some());
            if let Some(t) = self.txn.open_mut().filter(|_| is_walk || is_past) {
                t.attempt.has_run = had_run;
                if is_past && !had_kv && t.attempt.kv_read_only {
                    (t.attempt.kv, t.attempt.kv_is_spent) = (None, false);
                }
            }
        }
        // The arguments may have changed the schema.
        if calls == ArgumentCalls::Write && !self.is_current(&plan) {
            for (ty, _) in wanted.iter().zip(&params).filter(|(_, value)| !value.is_null()) {
                self.snapshot().check_fields_kept(ty)?;
            }
            plan = match explain.zip(prepared.parsed.as_ref()) {
                Some((explain, parsed)) => Arc::new(self.plan(&Arc::new(explain.of(parsed)?), &wanted)?),
                None => self.current_plan(&prepared)?,
            };
        }
        // In the formats that Bind has asked for, where it knew the result.
        let is_asked = |own: &RowDescription, asked: &RowDescription| {
            let types =
                |rows: &RowDescription| rows.fields.iter().map(|f| f.data_type.clone()).collect::<Vec<_>>();
            types(own) == types(asked)
        };
        let rows = match (&plan.rows, &outer.rows) {
            (Some(own), Some(asked)) if is_asked(own, asked) => Some(asked.clone()),
            (own, _) => own.clone(),
        };
        let plan = self.plan_for(plan, &params)?;
        // The query's functions may run the same query by an EXECUTE of their own, which then has no such sight.
        self.txn.calls.executed = arguments.as_ref().map(|own| (plan.planned.clone(), Arc::downgrade(own)));
        if self.txn.calls.is_nested() {
            // The journal has the statement that has called the routine.
            self.txn.attempt.has_nested_execute = true;
            let audited = crate::audit::begin(self, &plan.planned, || plan.text())?;
            let result = self.run_nested(Task::Call(&Call::new(plan.clone(), params, rows)), sink).await;
            self.txn.calls.executed = None;
            crate::audit::end(&self.client, audited, result.as_ref().err(), false);
            return result;
        }
        // The prepared statement ends by itself, so that it can run again alone after a schema change.
        if calls != ArgumentCalls::Absent {
            self.client.take_late_locks(&self.txn).await?;
            crate::carry::end_work(self).await;
        }
        self.txn.calls.takes_late_locks = false;
        let suspends = outer.suspends.clone().filter(|limit| may_suspend(&plan.planned, limit.max_rows));
        let call = Call { describes: outer.describes, suspends, ..Call::new(plan, params, rows) };
        let result = Box::pin(self.submit(Request::Run(call), sink)).await;
        // A portal may keep the arguments alive, but their sight is not for the query's next run.
        self.txn.calls.executed = None;
        result
    }
}

impl Client {
    pub(super) fn deallocate(
        &mut self,
        statements: &mut PreparedStatements,
        name: Option<&str>,
    ) -> Result<&'static str, SqlError> {
        match name {
            None => {
                self.remove_all_prepared(statements);
                Ok("DEALLOCATE ALL")
            }
            Some(name) if self.remove_prepared(statements, name) => Ok("DEALLOCATE"),
            Some(name) => Err(unknown_statement(name)),
        }
    }
}
