//! Statements that the session carries out itself.

use std::sync::Arc;

use meridian_catalog::TableRef;
use meridian_datum::{Batch, CastContext, DataType, Datum, SqlError, SqlState, can_cast, cast};
use meridian_exec::Deferred;
use meridian_kv_api::{LockWait, Locking, Newer, ReadLock};
use meridian_plan::StatementPlan;
use meridian_plan::session::{Discard, Listening, SessionStatement, TransactionModes};
use meridian_types::Timestamp;

use crate::api::{CommandTag, Flow, ResultSink, RowDescription, Severity};
use crate::block::Mark;
use crate::extended::Prepared;
use crate::modes::{Modes, isolation_name, isolation_of};
use crate::session::Session;

fn no_transaction() -> SqlError {
    SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress")
}

#[cold]
pub(crate) fn only_in_block(what: &str) -> SqlError {
    SqlError::new(
        SqlState::NO_ACTIVE_SQL_TRANSACTION,
        format!("{what} can only be used in transaction blocks"),
    )
}

#[cold]
pub(crate) fn not_in_block(what: &str) -> SqlError {
    SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} cannot run inside a transaction block"))
}

/// `2026-01-31 10:00:00.123456789+00`: the form that AS OF SYSTEM TIME reads back exactly.
pub(crate) fn timestamp_text(t: Timestamp) -> String {
    let nanos = t.as_nanos();
    let micros =
        (nanos / 1_000_000_000) as i64 * 1_000_000 - crate::settings::staleness::POSTGRES_EPOCH_MICROS;
    let text = meridian_datum::to_text(
        &meridian_datum::EvalContext::default(),
        &Datum::TimestampTz(micros),
        &DataType::TimestampTz,
    );
    let whole = text.trim_end_matches("+00");
    format!("{whole}.{:09}+00", nanos % 1_000_000_000)
}

impl Session {
    /// Carries a statement out.
    pub(crate) async fn run_control(
        &mut self,
        (statement, params): (&SessionStatement, Vec<Datum>),
        describes: bool,
        rows: Option<&Arc<RowDescription>>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        self.take_up_read_only();
        let tag = match statement {
            SessionStatement::Empty => {
                sink.empty_query();
                return Ok(Flow::Done);
            }
            SessionStatement::Show(name) => {
                let value = self.show(name)?;
                self.send_texts(&[vec![value]], describes, rows, sink)?;
                "SHOW"
            }
            SessionStatement::ShowCluster(name) => {
                let value = self.shared.server.cluster.show(name)?;
                self.send_texts(&[vec![value]], describes, rows, sink)?;
                "SHOW"
            }
            SessionStatement::ShowAll => {
                let all = self.settings.lock().all();
                let lines: Vec<Vec<String>> =
                    all.into_iter().map(|(n, v)| vec![n, v, String::new()]).collect();
                self.send_texts(&lines, describes, rows, sink)?;
                "SHOW"
            }
            SessionStatement::Execute { name, args, types, explain } => {
                let named = (name.as_str(), explain.as_deref());
                return Box::pin(self.execute_prepared(named, (args, types), describes, rows, sink)).await;
            }
            SessionStatement::Subscription(statement) => {
                Box::pin(self.run_subscription(statement, sink)).await?;
                statement.tag()
            }
            SessionStatement::Do { block } => {
                Box::pin(self.run_do(block, sink)).await?;
                self.send_warnings(sink);
                "DO"
            }
            SessionStatement::Call { routine, args } => {
                let row = Box::pin(self.run_procedure(routine, args, params, sink)).await?;
                self.send_warnings(sink);
                if let Some(rows) = rows {
                    if describes {
                        sink.describe(rows);
                    }
                    let types: Vec<DataType> = rows.fields.iter().map(|f| f.data_type.clone()).collect();
                    let mut batch = Batch::with_capacity(&types, 1);
                    batch.push_row(&row);
                    sink.batch(rows, &batch, &self.eval_context())?;
                }
                "CALL"
            }
            SessionStatement::Fetch { name, direction, is_move } => {
                self.fetch_from((name, *direction, *is_move), describes, rows, sink).await?;
                return Ok(Flow::Done);
            }
            SessionStatement::Close(name) => self.close_cursor(name.as_deref())?,
            SessionStatement::Begin(modes) => self.begin_block(modes, sink)?,
            SessionStatement::Commit { chain } => self.commit_block(*chain, sink).await?,
            SessionStatement::Rollback { chain } => self.roll_back_block(*chain, sink).await?,
            SessionStatement::Savepoint(name) => self.savepoint(name)?,
            SessionStatement::Release(name) => self.release(name)?,
            SessionStatement::RollbackTo(name) => self.roll_back_to(name).await?,
            SessionStatement::SetTransaction(modes) => self.set_transaction(modes, sink)?,
            SessionStatement::SetSessionCharacteristics(modes) => self.set_characteristics(modes)?,
            SessionStatement::SetConstraints { constraints, is_deferred } => {
                self.set_constraints(constraints.as_deref(), *is_deferred, sink).await?
            }
            SessionStatement::Set { name, value, local } => {
                self.as_setter(|setter| setter.check(name, value.as_deref()))?;
                self.set(name, value.as_deref(), *local, sink)?
            }
            SessionStatement::Reset(name) => self.reset(name.as_deref())?,
            SessionStatement::Prepare { name, types, statement } => {
                self.prepare(name, types.clone(), statement.clone())?
            }
            SessionStatement::Deallocate(name) => self.deallocate(name.as_deref())?,
            SessionStatement::Discard(what) => {
                let tag = self.discard(*what)?;
                if *what == Discard::All {
                    self.deferred().listen(Listening::ToNothing);
                    self.locks.unlock_all().await;
                }
                tag
            }
            SessionStatement::LockTable { tables, exclusive, nowait } => {
                self.lock_tables(tables, *exclusive, *nowait).await?
            }
            SessionStatement::Maintenance { command, analyze, tables, columns } => {
                if *analyze {
                    let lease = self.transaction.as_ref().and_then(|t| t.lease.as_ref());
                    // Statistics would wait for the end of a transaction that has changed the catalog.
                    let has_changed = lease.is_some_and(|l| l.private().is_some());
                    let is_there = |table: &TableRef| {
                        !has_changed && lease.is_none_or(|l| l.committed().table(table.id).is_some())
                    };
                    let (there, new): (Vec<_>, Vec<_>) = tables.iter().cloned().partition(is_there);
                    // What this transaction has made is looked at when others see it.
                    new.iter().for_each(|table| self.shared.written.ask(table.id));
                    if let Some(catalog) = lease.and_then(|l| l.private()).filter(|_| tables.is_empty()) {
                        catalog.tables().for_each(|table| self.shared.written.ask(table.id));
                    } else if new.is_empty() || !there.is_empty() {
                        self.ddl_services().analyze(&self.database, &there, columns).await?;
                    }
                }
                command
            }
            SessionStatement::Listen(change) => {
                self.deferred().listen(change.clone());
                if matches!(change, Listening::To(_)) { "LISTEN" } else { "UNLISTEN" }
            }
            SessionStatement::Notify { channel, payload } => {
                self.deferred().notify(channel, payload)?;
                "NOTIFY"
            }
            SessionStatement::SetCluster { name, value } => {
                if self.transaction.as_ref().is_some_and(|t| t.is_explicit) {
                    return Err(not_in_block("SET CLUSTER SETTING"));
                }
                let shared = &self.shared;
                shared.server.cluster.set(&*shared.kv, name, value.as_deref()).await?;
                "SET"
            }
            SessionStatement::Job { action, job } => self.control_job(*action, *job).await?,
            SessionStatement::Backup(statement) => {
                Box::pin(self.run_backup(statement, describes, rows, sink)).await?
            }
            SessionStatement::Copy(_) => panic!("COPY is run by the executor"),
            SessionStatement::Declare { .. } => panic!("a cursor is declared with its parameters"),
        };
        sink.complete(CommandTag::Plain(tag));
        Ok(Flow::Done)
    }

    /// What the open transaction does when it commits.
    fn deferred(&self) -> &Deferred {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        &t.deferred
    }

    fn send_texts(
        &self,
        lines: &[Vec<String>],
        describes: bool,
        rows: Option<&Arc<RowDescription>>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let Some(rows) = rows else { return Ok(()) };
        if describes {
            sink.describe(rows);
        }
        let types = vec![DataType::Text; rows.fields.len()];
        let mut batch = Batch::with_capacity(&types, lines.len());
        for line in lines {
            let mut values: Vec<Datum> = line.iter().map(|s| Datum::from(s.as_str())).collect();
            values.resize(types.len(), Datum::Null);
            batch.push_row(&values);
        }
        sink.batch(rows, &batch, &self.eval_context())
    }

    fn show(&self, name: &str) -> Result<String, SqlError> {
        let shown = self.transaction.as_ref().and_then(|t| t.modes.show(name));
        if let Some(value) = shown {
            return Ok(value);
        }
        let lower = name.to_ascii_lowercase();
        Ok(match lower.as_str() {
            "commit_timestamp" | "spanner.commit_timestamp" => {
                self.commit_timestamp.map_or_else(String::new, timestamp_text)
            }
            "read_timestamp" | "spanner.read_timestamp" => {
                let open =
                    self.transaction.as_ref().and_then(|t| t.kv.as_ref()).and_then(|kv| kv.read_timestamp());
                open.or(self.read_timestamp).map_or_else(String::new, timestamp_text)
            }
            _ => self.settings.lock().show(name)?.1.to_string(),
        })
    }

    fn begin_block(
        &mut self,
        modes: &TransactionModes,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if t.is_explicit {
            let e =
                SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
            // What it says of the modes is for the block that there is.
            t.check_modes(modes)?;
            t.modes.apply(modes);
            self.note_modes();
            self.notice(sink, Severity::Warning, &e);
            return Ok(modes.tag());
        }
        t.check_modes(modes)?;
        // A snapshot that was taken for one statement alone does not serve a block.
        if t.kv_read_only && t.kv_is_spent {
            t.kv = None;
        }
        t.kv_is_spent = false;
        t.begin_block(modes, self.settings.lock().mark());
        self.note_modes();
        Ok(modes.tag())
    }

    async fn commit_block(
        &mut self,
        chain: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        let (explicit, failed, modes) = (t.is_explicit, t.is_failed, t.modes.clone());
        if !explicit {
            if chain {
                return Err(only_in_block("COMMIT AND CHAIN"));
            }
            self.notice(sink, Severity::Warning, &no_transaction());
        }
        let tag = if failed {
            self.roll_back().await;
            "ROLLBACK"
        } else {
            if let Err(e) = self.commit_journaled(sink).await {
                // An implicit transaction's owner may run it again, and must find its id.
                if explicit {
                    self.roll_back().await;
                }
                return Err(e);
            }
            "COMMIT"
        };
        if chain {
            self.chain(modes);
        }
        Ok(tag)
    }

    async fn roll_back_block(
        &mut self,
        chain: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        let (explicit, modes) = (t.is_explicit, t.modes.clone());
        if !explicit {
            if chain {
                return Err(only_in_block("ROLLBACK AND CHAIN"));
            }
            self.notice(sink, Severity::Warning, &no_transaction());
        }
        self.roll_back().await;
        if chain {
            self.chain(modes);
        }
        Ok("ROLLBACK")
    }

    /// AND CHAIN: a block with the modes of the one before.
    fn chain(&mut self, modes: Modes) {
        self.begin(true);
        let t = self.transaction.as_mut().expect("just begun");
        t.beginning.modes = modes.clone();
        t.modes = modes;
        self.note_modes();
    }

    fn savepoint(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("SAVEPOINT"));
        }
        self.mark(name);
        Ok("SAVEPOINT")
    }

    /// Marks a place in the open transaction.
    pub(crate) fn mark(&mut self, name: &str) {
        let settings = self.settings.lock().mark();
        let portals = self.portals.born();
        let temporary = self.temporary_mark();
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let kv = t.kv.as_ref().filter(|_| !t.kv_read_only).map(|kv| kv.savepoint());
        let catalog = t.lease.as_ref().and_then(|lease| lease.private().cloned());
        let changed_catalog = t.changed_catalog;
        let deferred = t.deferred.mark();
        t.savepoints.push(Mark {
            name: name.to_owned(),
            kv,
            settings,
            portals,
            changed_catalog,
            catalog,
            temporary,
            deferred,
            read_only: t.modes.read_only,
        });
    }

    fn release(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("RELEASE SAVEPOINT"));
        }
        self.forget_mark(name)?;
        Ok("RELEASE")
    }

    /// Forgets the last mark of a name, and those after it.
    pub(crate) fn forget_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let at = t.find_savepoint(name)?;
        if let (Some(kv), Some(mark)) = (&t.kv, t.savepoints[at].kv) {
            kv.release(mark);
        }
        t.modes.read_only = t.savepoints[at].read_only;
        t.savepoints.truncate(at);
        self.note_modes();
        Ok(())
    }

    async fn roll_back_to(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("ROLLBACK TO SAVEPOINT"));
        }
        self.back_to_mark(name).await?;
        Ok("ROLLBACK")
    }

    /// Undoes what came after the last mark of a name. The mark stays.
    pub(crate) async fn back_to_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let at = t.find_savepoint(name)?;
        t.savepoints.truncate(at + 1);
        let mark = &t.savepoints[at];
        let (settings, portals) = (mark.settings.clone(), mark.portals);
        let outcome = match (&t.kv, mark.kv) {
            _ if t.kv_read_only => Ok(()),
            (Some(kv), Some(to)) => kv.rollback_to(to).await,
            // The store's transaction began after the mark: nothing written before it is to be kept.
            (Some(kv), None) => {
                let age = kv.id();
                kv.rollback().await;
                t.kv = None;
                t.retry_of = age;
                Ok(())
            }
            (None, _) => Ok(()),
        };
        outcome.map_err(meridian_exec::sql_error)?;
        t.changed_catalog = mark.changed_catalog;
        t.deferred.restore(&mark.deferred);
        if let Some(lease) = &mut t.lease {
            lease.set_private(mark.catalog.clone());
        }
        if let Some(temporary) = &mut self.temporary {
            temporary.restore(mark.temporary.clone());
        }
        t.is_failed = false;
        t.modes.read_only = mark.read_only;
        self.note_modes();
        self.portals.retain(|portal| portal.outlives() || portal.born <= portals);
        self.settings.lock().restore(&settings);
        self.bump_settings();
        Ok(())
    }

    fn set_transaction(
        &mut self,
        modes: &TransactionModes,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if !t.is_block() {
            self.notice(sink, Severity::Warning, &only_in_block("SET TRANSACTION"));
            return Ok("SET");
        }
        self.change_modes(modes)
    }

    fn change_modes(&mut self, modes: &TransactionModes) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        t.check_modes(modes)?;
        t.modes.apply(modes);
        self.note_modes();
        Ok("SET")
    }

    fn set_characteristics(&mut self, modes: &TransactionModes) -> Result<&'static str, SqlError> {
        if modes.as_of.is_some() {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME as a session characteristic"));
        }
        let mut settings = self.settings.lock();
        if let Some(i) = modes.isolation {
            settings.set("default_transaction_isolation", Some(isolation_name(i)), false)?;
        }
        if let Some(r) = modes.read_only {
            settings.set("default_transaction_read_only", Some(if r { "on" } else { "off" }), false)?;
        }
        if let Some(d) = modes.deferrable {
            settings.set("default_transaction_deferrable", Some(if d { "on" } else { "off" }), false)?;
        }
        Ok("SET")
    }

    fn set(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let modes = TransactionModes::default();
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" => {
                let level = value.unwrap_or("serializable").to_ascii_lowercase();
                // The setting knows which values there are.
                let mark = self.settings.lock().mark();
                let mut settings = self.settings.lock();
                let checked = settings.set(name, Some(&level), true);
                settings.restore(&mark);
                drop(settings);
                checked?;
                return self.change_modes(&TransactionModes { isolation: isolation_of(&level), ..modes });
            }
            name @ ("transaction_read_only" | "transaction_deferrable") => {
                let wanted = value.map_or(Some(false), crate::settings::parse_bool).ok_or_else(|| {
                    SqlError::invalid_parameter(format!("parameter \"{name}\" requires a Boolean value"))
                })?;
                let modes = match name {
                    "transaction_read_only" => TransactionModes { read_only: Some(wanted), ..modes },
                    _ => TransactionModes { deferrable: Some(wanted), ..modes },
                };
                return self.change_modes(&modes);
            }
            _ => {}
        }
        let is_block = self.transaction.as_ref().is_some_and(|t| t.is_block());
        if local && !is_block {
            self.notice(sink, Severity::Warning, &only_in_block("SET LOCAL"));
        }
        self.settings.lock().set(name, value, local)?;
        self.bump_settings();
        self.note_superuser();
        Ok("SET")
    }

    fn reset(&mut self, name: Option<&str>) -> Result<&'static str, SqlError> {
        match name {
            None => self.settings.lock().reset_all(),
            Some(name) => {
                self.as_setter(|setter| setter.check(name, None))?;
                self.settings.lock().set(name, None, false)?;
            }
        }
        self.bump_settings();
        self.note_superuser();
        Ok("RESET")
    }

    fn prepare(
        &mut self,
        name: &str,
        types: Vec<DataType>,
        parsed: Arc<meridian_plan::ParsedStatement>,
    ) -> Result<&'static str, SqlError> {
        if self.statements.contains_key(name) {
            return Err(duplicate_statement(name));
        }
        let plan = Arc::new(self.plan(&parsed, &types)?);
        let text = parsed.text.clone();
        self.statements.insert(
            name.to_owned(),
            Arc::new(Prepared::new(text, Some(parsed), types, plan, true, self.now())),
        );
        self.note_prepared();
        Ok("PREPARE")
    }

    async fn execute_prepared(
        &mut self,
        (name, explain): (&str, Option<&meridian_plan::ParsedStatement>),
        (args, types): (&[meridian_plan::Expr], &[DataType]),
        describes: bool,
        asked: Option<&Arc<RowDescription>>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let prepared = self.find_statement(name)?;
        self.check_ends(name)?;
        if let Some(parsed) = &prepared.parsed {
            self.look_back(parsed).await?;
        }
        let mut plan = self.current_plan(&prepared)?;
        let wanted = plan.planned.param_types.clone();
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
        let refused = types.iter().zip(&wanted).position(|(from, to)| {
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
        if !args.is_empty() {
            let statement = self.statement(&plan.planned, Vec::new())?;
            for ((arg, from), to) in args.iter().zip(types).zip(&wanted) {
                let value = statement.ctx().constant(arg).await?;
                params.push(cast(&statement.eval, value, from, to, CastContext::Assignment)?);
            }
        }
        // In the formats that Bind has asked for, where it knew the result.
        let is_asked = |own: &RowDescription, asked: &RowDescription| {
            let types =
                |rows: &RowDescription| rows.fields.iter().map(|f| f.data_type.clone()).collect::<Vec<_>>();
            types(own) == types(asked)
        };
        let rows = match (&plan.rows, asked) {
            (Some(own), Some(asked)) if is_asked(own, asked) => Some(asked.clone()),
            (own, _) => own.clone(),
        };
        let plan = self.plan_for(plan, &params)?;
        Box::pin(self.run_plan(&plan, params, rows, describes, sink)).await
    }

    /// Parse takes an EXECUTE of a statement that leads back to it.
    fn check_ends(&self, name: &str) -> Result<(), SqlError> {
        let next = |name: &str| {
            let plan = self.statements.get(name)?.plan.lock().planned.clone();
            match &plan.plan {
                StatementPlan::Session(s) => match s.as_ref() {
                    SessionStatement::Execute { name, .. } => Some(name.clone()),
                    _ => None,
                },
                _ => None,
            }
        };
        let mut named = name.to_owned();
        for _ in 0..=self.statements.len() {
            match next(&named) {
                Some(name) => named = name,
                None => return Ok(()),
            }
        }
        Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"))
    }

    fn deallocate(&mut self, name: Option<&str>) -> Result<&'static str, SqlError> {
        let tag = match name {
            None => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            Some(name) if self.statements.remove(name).is_some() => "DEALLOCATE",
            Some(name) => return Err(unknown_statement(name)),
        };
        self.note_prepared();
        Ok(tag)
    }

    fn discard(&mut self, what: Discard) -> Result<&'static str, SqlError> {
        Ok(match what {
            Discard::All => {
                self.sequences.discard();
                self.portals.clear();
                self.statements.clear();
                self.note_prepared();
                self.plans.clear();
                self.discard_temporary();
                self.settings.lock().discard_all();
                self.bump_settings();
                self.note_superuser();
                "DISCARD ALL"
            }
            Discard::Plans => {
                self.plans.clear();
                "DISCARD PLANS"
            }
            Discard::Sequences => {
                self.sequences.discard();
                "DISCARD SEQUENCES"
            }
            Discard::Temp => {
                let in_block = self.transaction.as_ref().is_some_and(|t| t.is_explicit);
                match self.temporary.as_mut().filter(|_| in_block) {
                    // ROLLBACK brings them back.
                    Some(temporary) => temporary.restore(None),
                    None => self.discard_temporary(),
                }
                "DISCARD TEMP"
            }
        })
    }

    async fn lock_tables(
        &mut self,
        tables: &[meridian_catalog::TableRef],
        exclusive: bool,
        nowait: bool,
    ) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        if !t.is_block() {
            return Err(only_in_block("LOCK TABLE"));
        }
        let locking = Locking {
            lock: if exclusive { ReadLock::Exclusive } else { ReadLock::Shared },
            wait: if nowait { LockWait::NoWait } else { LockWait::Wait },
            newer: Newer::Fits,
        };
        let planned = Arc::new(crate::execute::write_placeholder());
        let statement = self.statement(&planned, Vec::new())?;
        for table in tables {
            meridian_exec::lock_table(&statement, table, locking).await?;
        }
        Ok("LOCK TABLE")
    }
}

/// 42P05.
#[cold]
pub(crate) fn duplicate_statement(name: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_PREPARED_STATEMENT,
        format!("prepared statement \"{name}\" already exists"),
    )
}

/// 26000.
#[cold]
pub(crate) fn unknown_statement(name: &str) -> SqlError {
    let message = if name.is_empty() {
        "unnamed prepared statement does not exist".to_owned()
    } else {
        format!("prepared statement \"{name}\" does not exist")
    };
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}
