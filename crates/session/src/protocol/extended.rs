//! The extended query protocol: prepared statements and portals.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{
    CastContext, CodePage, DataType, Datum, SqlError, SqlState, cast, client_text, parse_binary, parse_text,
};
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};

use crate::api::{BindParams, Flow, Format, ResultSink, RowDescription, StatementDescription};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::protocol::statements::{Prepared, duplicate_statement};
use crate::run::answer::command_tag;
use crate::run::portal::{Portal, PortalState};
use crate::run::replan::plan_again;
use crate::session::Session;
use crate::txn::journal::Request;
use crate::txn::{Txn, in_failed_transaction};

fn cannot_insert_several() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement")
}

/// `42P03`
pub(crate) fn duplicate_portal(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists"))
}

/// `55000`
pub(crate) fn cannot_be_run(name: &str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
}

pub(crate) fn unknown_portal(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}

impl Session {
    /// Handles Parse. Parameter types that are 0 or missing are inferred.
    ///
    /// # Errors
    /// Errors of parsing and planning; 42P05 for a name in use.
    #[boxed]
    pub async fn parse(&mut self, name: &str, sql: &str, param_oids: &[u32]) -> Result<(), SqlError> {
        let text = self.client.watch_parse(sql);
        self.client.begin_statement(text.clone());
        let result = match self.fresh_catalog().await {
            Ok(()) => self.parse_inner(name, text, param_oids).await,
            Err(e) => Err(e),
        };
        self.end_message(result).await
    }

    /// Prepares the statement that answers a FunctionCall message.
    ///
    /// # Errors
    /// 42883 for an unknown function, and those of [`Session::parse`].
    #[boxed]
    pub async fn parse_call(&mut self, name: &str, function: u32) -> Result<(), SqlError> {
        let Some((function, types)) = meridian_introspection::callable(&self.snapshot(), function) else {
            self.fail().await;
            return Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("function with OID {function} does not exist"),
            ));
        };
        let arguments: Vec<String> = (1..=types.len()).map(|number| format!("${number}")).collect();
        self.parse(name, &format!("SELECT {function}({})", arguments.join(", ")), &types).await
    }

    async fn parse_inner(&mut self, name: &str, text: Arc<str>, param_oids: &[u32]) -> Result<(), SqlError> {
        if name.is_empty() {
            self.statements.by_name.remove("");
        } else if self.statements.by_name.contains_key(name) {
            return Err(duplicate_statement(name));
        } else {
            self.check_held()?;
        }
        let declared = param_oids
            .iter()
            .map(|&oid| self.client.declared_type(&self.snapshot(), oid))
            .collect::<Result<Vec<_>, _>>()?;
        let text = self.client.conforming(text)?;
        let (parsed, plan) = match self.cached(&text, &declared) {
            Some((parsed, plan)) => (Some(parsed), plan),
            None => {
                let mut statements = self.client.parse_text(&text).map_err(|e| self.txn.unless_failed(e))?;
                if statements.len() > 1 {
                    return Err(cannot_insert_several());
                }
                match statements.pop().map(Arc::new) {
                    None => (None, Arc::new(CachedPlan::empty())),
                    Some(parsed) if self.client.is_planned_late(&parsed) => {
                        let plan = Arc::new(CachedPlan::late(&parsed, &declared));
                        (Some(parsed), plan)
                    }
                    Some(parsed) => {
                        self.load_past_catalog(&parsed).await?;
                        let plan = self.plan(&parsed, &declared).map_err(|e| self.txn.unless_failed(e))?;
                        let plan = self.cache_plan(&text, &declared, &parsed, plan);
                        (Some(parsed), plan)
                    }
                }
            }
        };
        self.check_failed(&plan.planned)?;
        self.txn.note_parameters(&plan.planned);
        if plan.has_read_clock && self.txn.is_idle() {
            self.client.clock.told.get_or_insert(self.client.clock.started);
        }
        let mut prepared = Prepared::new(text, parsed, plan, false, self.client.now());
        prepared.round = Some(self.statements.round);
        self.client.add_prepared(&mut self.statements, name, prepared);
        Ok(())
    }

    /// The plan of a prepared statement, replaced if it is outdated.
    pub(crate) fn current_plan(&self, prepared: &Prepared) -> Result<Arc<CachedPlan>, SqlError> {
        let mut plan = prepared.plan.lock();
        if self.is_current(&plan) || self.txn.is_failed() {
            return Ok(plan.clone());
        }
        let fresh = self.refresh(&plan)?;
        *plan = fresh;
        Ok(plan.clone())
    }

    /// FETCH and EXECUTE have the columns of the cursor or statement that bears their name at Bind.
    fn with_present_result(
        &self,
        prepared: &Prepared,
        plan: Arc<CachedPlan>,
    ) -> Result<Arc<CachedPlan>, SqlError> {
        let StatementPlan::Session(command) = &plan.planned.plan else { return Ok(plan) };
        let present = match &**command {
            SessionStatement::Fetch { name, is_move: false, .. } => self.txn.cursor_rows(&self.portals, name),
            SessionStatement::Execute { name, explain: None, .. } => {
                self.statements.by_name.get(name).and_then(|named| named.plan.lock().rows.clone())
            }
            _ => None,
        };
        if present.is_none() || present == plan.rows {
            return Ok(plan);
        }
        let Some(fresh) = plan_again(self, &plan)?.map(Arc::new) else { return Ok(plan) };
        *prepared.plan.lock() = fresh.clone();
        Ok(fresh)
    }

    /// `true` if the statement was parsed in this transaction, and the session has not changed what its text means.
    /// PostgreSQL lets no other session change its result then.
    fn is_just_parsed(&self, prepared: &Prepared) -> bool {
        prepared.round == Some(self.statements.round)
            && !self.txn.has_draft()
            && prepared.plan.lock().is_on_path(&self.client.settings.effective().profile)
    }

    /// The current plan of a portal that is about to start. A statement that was just parsed keeps its columns.
    fn plan_of_portal(&self, portal: &mut Portal) -> Result<Arc<CachedPlan>, SqlError> {
        let error = match self.current_plan(&portal.prepared) {
            Err(error) if self.is_just_parsed(&portal.prepared) => error,
            current => return current,
        };
        let Some(fresh) = plan_again(self, &portal.plan)? else { return Err(error) };
        let (told, new) = portal.rows.as_ref().zip(fresh.rows.as_ref()).ok_or(error)?;
        portal.rows = Some(told.within(new)?);
        Ok(Arc::new(fresh))
    }

    /// The columns for a Describe. As in PostgreSQL, a failed block describes only statements without rows.
    fn described(&self, rows: Option<&Arc<RowDescription>>) -> Result<Option<Arc<RowDescription>>, SqlError> {
        if rows.is_some() && self.txn.is_failed() { Err(in_failed_transaction()) } else { Ok(rows.cloned()) }
    }

    /// Describe of a statement.
    ///
    /// # Errors
    /// 26000 for an unknown name.
    pub fn describe_statement(&mut self, name: &str) -> Result<StatementDescription, SqlError> {
        let prepared = self.statements.find(name)?;
        let plan = prepared.plan.lock().clone();
        let types = plan.planned.param_types.iter().enumerate();
        Ok(StatementDescription {
            parameters: types.map(|(at, ty)| plan.planned.wire_types.param(at, ty)).collect(),
            rows: self.described(plan.rows.as_ref())?,
        })
    }

    /// Handles Bind.
    ///
    /// # Errors
    /// 26000 for an unknown statement, 42P03 for a portal in use, or an invalid parameter value.
    #[boxed]
    pub async fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        params: BindParams<'_>,
    ) -> Result<(), SqlError> {
        // A cancellation that came while the session was idle must not stop planning.
        self.client.cancel.reset();
        self.client.start_timeout();
        let result = self.bind_inner(portal, statement, params).await;
        if result.is_err()
            && let Ok(prepared) = self.statements.find(statement)
        {
            // The error belongs to this statement, and not to the one that ran last.
            self.client.info.lock().query = prepared.text().clone();
        }
        self.end_message(result).await
    }

    /// The existing plan, if Bind can use it without a schema lease. Outside a transaction, Execute takes the lease and
    /// checks the plan again. Parameters such as `regclass` need the catalog at Bind.
    fn plan_without_lease(&mut self, prepared: &Prepared) -> Option<Arc<CachedPlan>> {
        if !self.txn.is_idle() {
            return None;
        }
        self.past.current = None;
        let plan = prepared.plan.lock().clone();
        (self.is_current(&plan) && !plan.planned.param_types.iter().any(has_names)).then_some(plan)
    }

    async fn bind_inner(
        &mut self,
        portal: &str,
        statement: &str,
        bind: BindParams<'_>,
    ) -> Result<(), SqlError> {
        let prepared = self.statements.find(statement)?;
        let known = self.plan_without_lease(&prepared);
        if known.is_none() {
            self.fresh_catalog().await?;
        }
        if portal.is_empty() {
            self.close_portal("");
        } else if self.portals.get(portal).is_some() {
            return Err(duplicate_portal(portal));
        } else if !Session::runs_in_failed_block(&prepared.plan.lock().planned) {
            self.check_held()?;
        }
        if self.txn.is_failed() && !Session::runs_in_failed_block(&prepared.plan.lock().planned) {
            return Err(in_failed_transaction());
        }
        if let Some(parsed) = &prepared.parsed {
            self.load_past_catalog(parsed).await?;
        }
        let plan = match known.filter(|_| self.past.current.is_none()) {
            Some(plan) => plan,
            None if prepared.is_late() || self.is_just_parsed(&prepared) => prepared.plan.lock().clone(),
            None => self.current_plan(&prepared)?,
        };
        let plan = self.with_present_result(&prepared, plan)?;
        let types = &plan.planned.param_types;
        if bind.parameters.len() != types.len() {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement \"{statement}\" requires {}",
                bind.parameters.len(),
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        if let Some(columns) = plan.rows.as_ref().map(|rows| rows.fields.len())
            && bind.result_formats.len() > 1
            && bind.result_formats.len() != columns
        {
            let message = format!(
                "bind message has {} result formats but query has {columns} columns",
                bind.result_formats.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let params = if types.is_empty() {
            Vec::new()
        } else {
            let catalog = types.iter().any(has_names).then(|| self.snapshot());
            meridian_datum::interruptible(usize::MAX, || {
                self.client.decode_params(catalog.as_ref(), &self.txn, &plan.planned, bind)
            })?
        };
        let rows = plan.rows_as(bind.result_formats);
        self.portals.insert(portal, Portal::new(prepared, plan, params, rows));
        Ok(())
    }

    /// Describe of a portal.
    ///
    /// # Errors
    /// 34000 for an unknown name.
    pub fn describe_portal(&self, name: &str) -> Result<Option<Arc<RowDescription>>, SqlError> {
        self.described(self.portals.get(name).ok_or_else(|| unknown_portal(name))?.rows.as_ref())
    }

    /// Closes a statement; an unknown name is not an error. Its portals stay open. PostgreSQL does the same, although
    /// its manual says otherwise.
    pub fn close_statement(&mut self, name: &str) {
        if self.client.remove_prepared(&mut self.statements, name) && !name.is_empty() {
            self.txn.note_changed_statements();
        }
    }

    /// Closes a portal or a function's cursor; an unknown name is not an error.
    pub fn close_portal(&mut self, name: &str) {
        let portal = self.portals.remove(name);
        if name.is_empty() {
            if portal.is_some_and(|portal| portal.is_suspended()) {
                self.txn.journal.add_closed(name);
            }
            return;
        }
        let is_of_function =
            self.txn.open().is_some_and(|t| t.attempt.deferred.cursors(|cursors| cursors.close(Some(name))));
        if is_of_function || portal.is_some() {
            self.txn.journal.add_closed(name);
            self.client.note_cursors(&self.txn, &self.portals);
        }
    }

    /// Tells the session whether Sync has already arrived after the next Execute. If not, more statements may join the
    /// transaction.
    pub fn expect_sync(&mut self, follows: bool) {
        self.sync_follows = follows;
    }

    /// Handles Execute. A `max_rows` of 0 means no limit.
    ///
    /// # Errors
    /// The statement's error.
    #[boxed]
    pub async fn execute(
        &mut self,
        portal: &str,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let result = self.execute_inner(portal, max_rows, sink).await;
        if let Err(error) = &result {
            self.client.send_notices_before(error, sink);
        }
        self.end_message(result).await
    }

    async fn execute_inner(
        &mut self,
        name: &str,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let Some(mut portal) = self.portals.remove(name) else {
            // The block's failure may have closed the portal.
            return Err(if self.txn.is_failed() { in_failed_transaction() } else { unknown_portal(name) });
        };
        self.client.watch_execute(portal.prepared.text());
        self.client.begin_statement(portal.prepared.text().clone());
        if !matches!(portal.state, PortalState::New) && self.txn.is_failed() {
            self.portals.insert(name, portal);
            return Err(in_failed_transaction());
        }
        if let Some(admitted) =
            crate::admission::enter(self, Some(&*portal.plan.planned), portal.prepared.text())
        {
            admitted.await?;
        }
        if !matches!(portal.state, PortalState::New) {
            self.portals.insert(name, portal);
            return Box::pin(self.submit(Request::Fetch { portal: name.to_owned(), max_rows }, sink)).await;
        }
        if crate::sent::may_send(&self.client, &self.txn, portal.plan.may_have_tenant)
            && let Some(request) = crate::sent::of_portal(self, &portal, max_rows, sink)
            && request.send(self, sink).await?
        {
            return Ok(Flow::Done);
        }
        if self.txn.is_idle() {
            self.client.open_txn(&mut self.txn, &self.temporary, &self.portals);
        }
        self.lease().await?;
        // As in PostgreSQL, a statement that no block may contain commits at once, also within a pipeline.
        let commits = !self.sync_follows && portal.plan.stands_alone();
        self.txn.has_more = !self.sync_follows && !commits;
        if let Some(parsed) = &portal.prepared.parsed {
            if !self.txn.is_failed() {
                self.txn.check_alone(parsed)?;
            }
            self.load_past_catalog(parsed).await?;
        }
        self.check_bound_objects(&portal.plan)?;
        let generic = self.plan_of_portal(&mut portal)?;
        portal.plan = self.plan_for(generic, &portal.params)?;
        let call = portal.call(name, max_rows);
        let suspends = call.suspends.is_some();
        let result = self.submit(Request::Run(call), sink).await;
        portal.state = match &result {
            Ok(Flow::Done) => PortalState::Done(command_tag(&portal.plan.planned.tag, 0, 0)),
            Err(_) if suspends => PortalState::Failed,
            _ => return result,
        };
        if commits && result.is_ok() {
            Box::pin(self.end_implicit(sink)).await?;
        }
        // A command may have ended the transaction, and all portals with it.
        if !self.txn.is_idle() && self.portals.get(name).is_none() {
            self.portals.insert(name, portal);
        }
        result
    }

    /// Handles Sync: commits the implicit transaction.
    ///
    /// # Errors
    /// The commit's error, after all possible retries.
    #[boxed]
    pub async fn sync(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.client.clock.resume_watch();
        self.client.clock.told = None;
        // Neither the wait for the client's Sync nor a cancel request during it counts against the commit.
        if !self.sync_follows {
            self.client.cancel.reset();
        }
        self.client.start_timeout();
        if self.txn.is_idle() {
            // No Execute has begun a transaction whose end would close them.
            self.client.close_portals(&self.txn, &mut self.portals, true);
        }
        let result = self.end_implicit(sink).await;
        if let Err(e) = &result {
            self.note_error(e);
            Box::pin(self.fail()).await;
        }
        self.client.report_settings(sink);
        self.statements.note_ready(&self.txn);
        self.note_idle();
        result.map_err(|e| self.client.for_client(e))
    }

    /// Fails the transaction because of an error that the caller reports, unless that has failed it already.
    #[boxed]
    pub async fn refuse(&mut self) {
        crate::audit::fail(self, &SqlError::new(SqlState::PROTOCOL_VIOLATION, "invalid message"));
        self.fail().await;
    }

    /// Ends a message of the extended protocol. An error fails the transaction.
    async fn end_message<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        if let Err(e) = &result {
            self.note_error(e);
            Box::pin(self.fail()).await;
        }
        self.pause_watch();
        result.map_err(|e| self.client.for_client(e))
    }
}

impl Client {
    /// `true` if planning waits until Execute. A deferred schema change is planned at once, because Describe must
    /// report its `job_id` column.
    fn is_planned_late(&self, parsed: &ParsedStatement) -> bool {
        parsed.is_planned_late() && !parsed.is_scheduled() && !self.settings.effective().defers_schema_changes
    }

    /// `catalog` is needed only if a parameter [may name its objects](has_names).
    fn decode_params(
        &mut self,
        catalog: Option<&Arc<CatalogSnapshot>>,
        txn: &Txn,
        planned: &PlannedStatement,
        bind: BindParams<'_>,
    ) -> Result<Vec<Datum>, SqlError> {
        let types = &planned.param_types;
        if bind.parameter_formats.len() > 1 && bind.parameter_formats.len() != types.len() {
            let message = format!(
                "bind message has {} parameter formats but {} parameters",
                bind.parameter_formats.len(),
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        // No statement has begun yet, so `'now'` is the start of the transaction or else the present.
        // Numbers and strings can't name the time, so they spare a reading of the clock.
        let is_timeless = types.iter().all(|ty| ty.is_number() || ty.is_string());
        let now = if is_timeless { self.clock.started } else { self.now() };
        let clock = self.volatile.clock(now, txn.open().map(|t| t.started).or(self.clock.told));
        let profile = self.settings.effective().profile.clone();
        let mut eval = meridian_exec::RunContext { profile, clock }.eval(0);
        if !is_timeless && let Some(catalog) = catalog {
            eval.names = Some(Arc::new(meridian_exec::CatalogNames {
                catalog: catalog.clone(),
                session: self.view.clone(),
            }));
        }
        let mut out = Vec::with_capacity(types.len());
        for (i, (ty, value)) in types.iter().zip(bind.parameters).enumerate() {
            let format = match bind.parameter_formats {
                [] => Format::Text,
                [one] => *one,
                many => many[i],
            };
            let recoded = match (eval.formats.page, value, format) {
                (Some(page), Some(bytes), Format::Text) => Some(page.decode(bytes)?),
                (Some(page), Some(bytes), Format::Binary) => {
                    Some(page.recode_binary(CodePage::decode, bytes, ty)?)
                }
                _ => None,
            };
            let modified = planned.wire_types.modified_param(i);
            // Only the modifiers of times, which their values lack, bear on how a text is read.
            let read_as = modified.filter(|base| base.of_values() != **base).unwrap_or(ty);
            let value = match (recoded.as_deref().or(*value), format) {
                (None, _) => Datum::Null,
                (Some(bytes), Format::Binary) => parse_binary(bytes, ty)?,
                (Some(bytes), Format::Text) => parse_text(&eval, client_text(bytes)?, read_as)?,
            };
            if let Some(base) = modified {
                // The plan fits the value, but its cast may be one that cuts.
                cast(&eval, value.clone(), ty, base, CastContext::Assignment)?;
            }
            out.push(value);
        }
        if eval.has_told_time() && txn.is_idle() {
            self.clock.told.get_or_insert(now);
        }
        Ok(out)
    }

    /// The type that a client declared by its oid.
    fn declared_type(&self, catalog: &Arc<CatalogSnapshot>, oid: u32) -> Result<DataType, SqlError> {
        if matches!(oid, 0 | 705) {
            return Ok(DataType::Unknown);
        }
        let ty = DataType::from_oid(oid, -1).or_else(|| catalog.user_type(oid));
        ty.filter(|_| !catalog.is_elsewhere(oid, &self.database)).ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist"))
        })
    }
}

/// `true` if the text of a parameter may name objects of the catalog.
pub(crate) fn has_names(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => has_names(element),
        DataType::User(_) => ty.base().names_objects() || ty.holds_names(),
        _ => ty.names_objects(),
    }
}
