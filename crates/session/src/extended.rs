//! The extended query protocol: prepared statements and portals.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::{
    CodePage, DataType, Datum, EvalContext, SqlError, SqlState, client_text, parse_binary, parse_text,
};
use meridian_exec::is_retry;
use meridian_plan::planned::CommandTag as Tag;
use meridian_plan::{ParsedStatement, StatementPlan};

use crate::api::{BindParams, CommandTag, Flow, Format, ResultSink, RowDescription, StatementDescription};
use crate::cache::CachedPlan;
use crate::execute::command_tag;
use crate::portal::{Portal, PortalState};
use crate::running::Running;
use crate::session::Session;
use crate::statements::{Prepared, duplicate_statement};
use crate::txn::in_failed_transaction;
use crate::txn::journal::{Call, LoneRequest};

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
        let text = self.watch_parse(sql);
        self.begin_statement(text.clone());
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
        let declared =
            param_oids.iter().map(|&oid| self.declared_type(oid)).collect::<Result<Vec<_>, _>>()?;
        let text = self.conforming(text)?;
        let (parsed, plan) = match self.cached(&text, &declared) {
            Some((parsed, plan)) => (Some(parsed), plan),
            None => {
                let mut statements = self.parse_text(&text).map_err(|e| self.unless_failed(e))?;
                if statements.len() > 1 {
                    return Err(cannot_insert_several());
                }
                match statements.pop().map(Arc::new) {
                    None => (None, Arc::new(CachedPlan::empty())),
                    Some(parsed) if self.is_planned_late(&parsed) => {
                        let plan = Arc::new(CachedPlan::late(&parsed, &declared));
                        (Some(parsed), plan)
                    }
                    Some(parsed) => {
                        self.load_past_catalog(&parsed).await?;
                        let plan = self.plan(&parsed, &declared).map_err(|e| self.unless_failed(e))?;
                        let plan = self.cache_plan(&text, &declared, &parsed, plan);
                        (Some(parsed), plan)
                    }
                }
            }
        };
        self.check_failed(&plan.planned)?;
        let prepared = Prepared::new(text, parsed, plan, false, self.now());
        self.statements.by_name.insert(name.to_owned(), Arc::new(prepared));
        if !name.is_empty() {
            self.note_prepared();
        }
        Ok(())
    }

    /// `true` if planning waits until Execute. A deferred schema change is planned at once, because Describe must
    /// report its `job_id` column.
    fn is_planned_late(&self, parsed: &ParsedStatement) -> bool {
        parsed.is_planned_late() && !parsed.is_scheduled() && !self.settings.effective().defers_schema_changes
    }

    /// The plan of a prepared statement, replaced if it is outdated.
    pub(crate) fn current_plan(&self, prepared: &Prepared) -> Result<Arc<CachedPlan>, SqlError> {
        let mut plan = prepared.plan.lock();
        if self.is_current(&plan) || self.is_failed() {
            return Ok(plan.clone());
        }
        let fresh = self.refresh(&plan)?;
        *plan = fresh;
        Ok(plan.clone())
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
            rows: plan.rows.clone(),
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
        self.cancel.reset();
        self.start_timeout();
        let result = self.bind_inner(portal, statement, params).await;
        if result.is_err()
            && let Ok(prepared) = self.statements.find(statement)
        {
            // The error belongs to this statement, and not to the one that ran last.
            self.info.lock().query = prepared.text().clone();
        }
        self.end_message(result).await
    }

    /// The existing plan, if Bind can use it without a schema lease. Outside a transaction, Execute takes the lease and
    /// checks the plan again. Parameters such as `regclass` need the catalog at Bind.
    fn plan_without_lease(&mut self, prepared: &Prepared) -> Option<Arc<CachedPlan>> {
        if self.transaction.is_some() {
            return None;
        }
        self.past.current = None;
        let plan = prepared.plan.lock().clone();
        (self.is_current(&plan) && !plan.planned.param_types.iter().any(DataType::is_oid_like))
            .then_some(plan)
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
            self.portals.remove("");
        } else if self.portals.get(portal).is_some() {
            return Err(duplicate_portal(portal));
        } else if !Session::runs_in_failed_block(&prepared.plan.lock().planned) {
            self.check_held()?;
        }
        if self.transaction.as_ref().is_some_and(|t| t.is_failed)
            && !Session::runs_in_failed_block(&prepared.plan.lock().planned)
        {
            return Err(in_failed_transaction());
        }
        if let Some(parsed) = &prepared.parsed {
            self.load_past_catalog(parsed).await?;
        }
        let plan = match known.filter(|_| self.past.current.is_none()) {
            Some(plan) => plan,
            None if prepared.is_late() => prepared.plan.lock().clone(),
            None => self.current_plan(&prepared)?,
        };
        let types = &plan.planned.param_types;
        if bind.parameters.len() != types.len() {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement \"{statement}\" requires {}",
                bind.parameters.len(),
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let columns = plan.rows.as_ref().map_or(0, |r| r.fields.len());
        if bind.result_formats.len() > 1 && bind.result_formats.len() != columns {
            let message = format!(
                "bind message has {} result formats but query has {columns} columns",
                bind.result_formats.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let params = if types.is_empty() {
            Vec::new()
        } else {
            meridian_datum::interruptible(usize::MAX, || self.decode_params(types, bind))?
        };
        let rows = plan.rows_as(bind.result_formats);
        self.portals.insert(portal, Portal::new(prepared, plan, params, rows));
        Ok(())
    }

    fn decode_params(&self, types: &[DataType], bind: BindParams<'_>) -> Result<Vec<Datum>, SqlError> {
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
        let clock = self.volatile.clock(now, self.transaction.as_ref().map(|t| t.started));
        let profile = self.settings.effective().profile.clone();
        let eval = meridian_exec::RunContext { profile, clock }.eval(0);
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
            out.push(match (recoded.as_deref().or(*value), format) {
                (None, _) => Datum::Null,
                (Some(bytes), Format::Binary) => parse_binary(bytes, ty)?,
                (Some(bytes), Format::Text) => self.text_param(&eval, client_text(bytes)?, ty)?,
            });
        }
        Ok(out)
    }

    /// Decodes a text parameter. Object names are looked up in the catalog.
    fn text_param(&self, eval: &EvalContext, text: &str, ty: &DataType) -> Result<Datum, SqlError> {
        let is_name = ty.is_oid_like() && *ty != DataType::Oid;
        if !is_name {
            return parse_text(eval, text, ty);
        }
        let path = self.settings.effective().search_path.clone();
        let snapshot = self.snapshot();
        let oid =
            meridian_introspection::parse_reg(&snapshot, &self.database, &path, &self.role(), text, ty)?;
        Ok(Datum::Int(i64::from(oid)))
    }

    /// Describe of a portal.
    ///
    /// # Errors
    /// 34000 for an unknown name.
    pub fn describe_portal(&self, name: &str) -> Result<Option<Arc<RowDescription>>, SqlError> {
        self.portals.get(name).map(|p| p.rows.clone()).ok_or_else(|| unknown_portal(name))
    }

    /// Closes a statement; an unknown name is not an error. Its portals stay open. PostgreSQL does the same, although
    /// its manual says otherwise.
    pub fn close_statement(&mut self, name: &str) {
        if self.statements.by_name.remove(name).is_some() && !name.is_empty() {
            self.note_prepared();
        }
    }

    /// Closes a portal; an unknown name is not an error.
    pub fn close_portal(&mut self, name: &str) {
        self.portals.remove(name);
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
            self.send_notices_before(error, sink);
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
            return Err(if self.is_failed() { in_failed_transaction() } else { unknown_portal(name) });
        };
        self.watch_execute(portal.prepared.text());
        self.begin_statement(portal.prepared.text().clone());
        if !matches!(portal.state, PortalState::New) && self.is_failed() && !portal.is_held_over() {
            self.portals.insert(name, portal);
            return Err(in_failed_transaction());
        }
        if let Some(admitted) =
            crate::admission::enter(self, Some(&*portal.plan.planned), portal.prepared.text())
        {
            admitted.await?;
        }
        if let PortalState::New = portal.state {
            if crate::sent::may_send(self)
                && let Some(request) = crate::sent::of_portal(self, &portal, max_rows, sink)
                && request.send(self, sink).await?
            {
                return Ok(Flow::Done);
            }
            if self.transaction.is_none() {
                self.begin(false);
            } else {
                self.begin_pipeline(sink);
                self.keep_leading_commands();
            }
            self.lease().await?;
            let has_more = !self.sync_follows;
            let t = self.transaction.as_mut().expect("the transaction is open");
            t.has_more = has_more;
            if let Some(parsed) = &portal.prepared.parsed {
                if !t.is_failed {
                    t.check_alone(parsed)?;
                }
                self.load_past_catalog(parsed).await?;
            }
            portal.plan = self.plan_for(self.current_plan(&portal.prepared)?, &portal.params)?;
            // pgJDBC sends a limit of 1 with every write. It means nothing for a statement without rows.
            let is_limited = max_rows > 0 && portal.rows.is_some();
            let can_suspend = is_limited && matches!(portal.plan.planned.plan, StatementPlan::Query(_));
            if !can_suspend || crate::walk::applies(self, &portal.plan) {
                return self.execute_whole(name, portal, sink).await;
            }
            self.check_failed(&portal.plan.planned)?;
        } else {
            self.begin_pipeline(sink);
        }
        let lone = portal.unopened().filter(|_| self.is_lone(&portal.plan.planned)).map(|opens| {
            self.begin_lone(LoneRequest::Fetch { portal: name.to_owned(), max_rows, opens }, sink)
        });
        let result = self.execute_part(name, portal, max_rows, sink).await;
        self.end_lone(lone, result, sink).await
    }

    /// Sends up to `max_rows` rows of a portal, with statistics, audit log and journal.
    #[boxed]
    pub(crate) async fn execute_part(
        &mut self,
        name: &str,
        portal: Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let (plan, begins) = (portal.plan.clone(), matches!(portal.state, PortalState::New));
        let audited = begins.then(|| crate::audit::begin(self, &plan.planned, || plan.text())).transpose()?;
        let begun = self.clock.begin_run();
        let start = sink.position();
        crate::trips::begin_fetch(self);
        let result = self.fetch_journaled(name, portal, max_rows, sink).await;
        let result = crate::trips::check_statement(self, &plan, result, start, sink);
        if let Some(shape) = &plan.shape {
            let other = self.shared.statistics.of_other_application(shape, &self.clock.application);
            let shape = other.as_ref().unwrap_or(shape);
            let took = self.clock.end_run(begun, shape, self.transaction.as_ref());
            shape.note(&result, begins, self.clock.row_count, took);
            shape.note_under(plan.counts.as_deref(), &result, begins, took, self.clock.started);
            shape.results.set_reason(Some(meridian_services::results::Reason::Portal));
        }
        if let Some(audited) = audited {
            crate::audit::end(self, audited, result.as_ref().err(), false);
        }
        result.map(|()| Flow::Done)
    }

    /// Runs a portal to completion.
    async fn execute_whole(
        &mut self,
        name: &str,
        mut portal: Portal,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let params = std::mem::take(&mut portal.params);
        let lone = self.is_lone(&portal.plan.planned).then(|| {
            let (plan, rows) = (portal.plan.clone(), portal.rows.clone());
            self.begin_lone(
                LoneRequest::Run(Call { plan, params: params.clone(), rows, describes: false }),
                sink,
            )
        });
        let result = self.run_plan(&portal.plan, params, portal.rows.clone(), false, sink).await;
        let flow = self.end_lone(lone, result, sink).await?;
        // Control statements may have ended the transaction and all portals with it.
        let tag = command_tag(&portal.plan.planned.tag, 0, 0);
        portal.state = PortalState::Done(tag);
        if flow == Flow::Done && self.transaction.is_some() {
            self.portals.insert(name, portal);
        }
        Ok(flow)
    }

    /// Starts the query of a new portal.
    pub(crate) async fn open_portal(&mut self, portal: &mut Portal) -> Result<(), SqlError> {
        let is_query =
            matches!(portal.plan.planned.plan, StatementPlan::Query(_) | StatementPlan::PointSelect(_));
        if !matches!(portal.state, PortalState::New) || !is_query {
            return Ok(());
        }
        crate::carry::before_portal(self, &portal.plan.planned).await?;
        portal.plan = self.refresh(&portal.plan)?;
        let planned = portal.plan.planned.clone();
        self.check_room(&planned)?;
        self.note_commits_apart(&planned);
        self.preserve_cursors(&planned).await?;
        let statement = Arc::new(self.statement(&planned, portal.params.clone())?);
        let reliance = crate::carry::begin_portal(self, &planned);
        let mut running = self.serve(std::pin::pin!(Running::start(statement, Some(false)))).await?;
        // As in PostgreSQL, a write is complete before its first row is sent. Drivers may never fetch the others.
        if planned.tag != Tag::Select {
            self.serve(std::pin::pin!(running.finish())).await?;
        }
        running.reliance = reliance;
        portal.state = PortalState::Running(Box::new(running));
        Ok(())
    }

    /// Sends up to `max_rows` rows of a portal. A new one is started first, and restarted alone if the store allows that.
    pub(crate) async fn fetch(
        &mut self,
        name: &str,
        portal: &mut Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let start = sink.position();
        loop {
            let drawn = matches!(portal.state, PortalState::New).then(|| self.begin_restartable());
            match (self.send_rows(name, portal, max_rows, sink).await, drawn) {
                (Err(e), Some(drawn)) if self.restart_statement(&e, drawn) && sink.rewind(start) => {
                    portal.state = PortalState::New;
                }
                (outcome, _) => return outcome,
            }
        }
    }

    async fn send_rows(
        &mut self,
        name: &str,
        portal: &mut Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let is_first = !portal.is_suspended();
        self.open_portal(portal).await?;
        let running = match &mut portal.state {
            PortalState::Running(r) => r,
            PortalState::Failed => return Err(cannot_be_run(name)),
            PortalState::Done(tag) => {
                sink.complete(*tag);
                return Ok(());
            }
            PortalState::New => unreachable!("the portal was just started"),
        };
        let rows = portal.rows.clone().unwrap_or_default();
        let mut left = if max_rows == 0 { usize::MAX } else { max_rows as usize };
        let mut sent = 0u64;
        loop {
            let batch =
                self.serve_to(std::pin::pin!(running.next(true, left as u64)), Some(&mut *sink)).await?;
            if sent == 0 {
                self.check_read()?;
            }
            let Some(batch) = batch else { break };
            left -= batch.len();
            sent += batch.len() as u64;
            sink.batch(&rows, &batch, running.statement.present_eval())?;
            self.drain(sink).await?;
            if left == 0 {
                if is_first && running.reliance.is_some() {
                    self.serve(std::pin::pin!(running.end_reliance_if_done())).await?;
                }
                self.clock.row_count = sent;
                // PostgreSQL does not look ahead: the portal is suspended even when no row is left.
                self.send_warnings(sink);
                sink.suspended();
                return Ok(());
            }
        }
        let tag = command_tag(&portal.plan.planned.tag, sent, running.statement.affected());
        self.complete(sink, tag);
        let done = match &portal.plan.planned.tag {
            Tag::Select => CommandTag::Select(0),
            other => command_tag(other, 0, 0),
        };
        // A cursor may still go back.
        if !portal.is_scrollable() {
            portal.state = PortalState::Done(done);
        }
        Ok(())
    }

    /// Handles Sync: commits the implicit transaction.
    ///
    /// # Errors
    /// The commit's error, after all possible retries.
    #[boxed]
    pub async fn sync(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.clock.resume_watch();
        let end = sink.position();
        // The wait for the client's Sync does not count against the commit.
        self.start_timeout();
        let result = match self.end_implicit(sink).await {
            Err(e) if is_retry(&e) => Box::pin(self.retry_at_sync(e, end, sink)).await.map(drop),
            result => result,
        };
        if let Err(e) = &result {
            self.note_error(e);
            Box::pin(self.fail()).await;
        }
        self.report_settings(sink);
        self.note_idle();
        result.map_err(|e| self.for_client(e))
    }

    /// Fails the transaction because the caller could not decode a message, such as text that is not UTF-8.
    #[boxed]
    pub async fn refuse(&mut self) {
        crate::audit::fail(self, &SqlError::new(SqlState::PROTOCOL_VIOLATION, "invalid message"));
        self.fail().await;
    }

    /// The type that a client declared by its oid.
    fn declared_type(&self, oid: u32) -> Result<DataType, SqlError> {
        if matches!(oid, 0 | 705) {
            return Ok(DataType::Unknown);
        }
        let ty = DataType::from_oid(oid, -1).or_else(|| self.snapshot().user_type(oid).map(|ty| ty.base()));
        ty.ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist"))
        })
    }

    /// Ends a message of the extended protocol. An error fails the transaction.
    async fn end_message<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        if let Err(e) = &result {
            self.note_error(e);
            Box::pin(self.fail()).await;
        }
        self.pause_watch();
        result.map_err(|e| self.for_client(e))
    }
}
