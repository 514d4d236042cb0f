//! Session commands, which need no executor: transaction control, SET, SHOW, DISCARD and others.

mod batches;
mod lock_table;
mod prepared;
mod savepoints;
mod two_phase;

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, SqlError, SqlState};
use meridian_exec::Deferred;
use meridian_plan::session::{Discard, Listening, SessionStatement, TransactionModes};
use meridian_services::audit::switches_role;
use meridian_services::modes::{Modes, isolation_name, isolation_of};
use meridian_types::Timestamp;

use crate::api::{CommandTag, Flow, ResultSink, Severity};
use crate::client::Client;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::temporary::Temporaries;
use crate::txn::Txn;
use crate::txn::journal::Call;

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
    let micros = (nanos / 1_000_000_000) as i64 * 1_000_000
        - meridian_services::settings::staleness::POSTGRES_EPOCH_MICROS;
    let text = meridian_datum::to_text(
        &meridian_datum::EvalContext::default(),
        &Datum::TimestampTz(micros),
        &DataType::TimestampTz,
    );
    let whole = text.trim_end_matches("+00");
    format!("{whole}.{:09}+00", nanos % 1_000_000_000)
}

impl Session {
    /// Runs a session command and sends its tag.
    pub(crate) async fn run_control(
        &mut self,
        statement: &SessionStatement,
        call: &Call,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let (describes, rows) = (call.describes, call.rows.as_ref());
        self.client.adopt_read_only(&mut self.txn);
        self.client.check_command_on_standby(&self.txn, statement)?;
        // A write under the next role or custom setting would read the rest of a cursor, and choose another user's rows.
        let concerns_policies = match statement {
            SessionStatement::Set { name, .. } | SessionStatement::Reset(Some(name)) => {
                switches_role(name) || name.contains('.')
            }
            other => matches!(other, SessionStatement::Reset(None)),
        };
        if concerns_policies && self.portals.any(Portal::reads_under_policy) {
            Box::pin(self.read_cursors_ahead()).await?;
        }
        let tag = match statement {
            SessionStatement::Empty => {
                sink.empty_query();
                return Ok(Flow::Done);
            }
            SessionStatement::Show(name) => {
                let value = self.client.show(&self.txn, name)?;
                call.send([vec![value.as_str().into()]], &self.client.eval_context(&self.txn), sink)?;
                "SHOW"
            }
            SessionStatement::ShowCluster(name) => {
                let value = self.client.shared.server.cluster.show(name)?;
                call.send([vec![value.as_str().into()]], &self.client.eval_context(&self.txn), sink)?;
                "SHOW"
            }
            SessionStatement::ShowAll => {
                let mut all = self.client.settings.lock().all();
                for (name, value) in &mut all {
                    if let Some(mode) = self.txn.modes.show(name) {
                        *value = mode;
                    }
                }
                let lines = all.iter().map(|(name, value)| Vec::from([name, value, ""].map(Datum::from)));
                let lines: Vec<Vec<Datum>> = lines.collect();
                if let Some(suspension) = &call.suspends {
                    return self.suspend_listing(call, suspension, lines, sink).await.map(|()| Flow::Done);
                }
                call.send(lines, &self.client.eval_context(&self.txn), sink)?;
                "SHOW"
            }
            SessionStatement::Execute { name, args, types, calls, explain } => {
                let named = (name.as_str(), explain.as_deref());
                let args = (&args[..], &types[..], *calls);
                return Box::pin(self.execute_prepared(named, args, call, sink)).await;
            }
            SessionStatement::Subscription(statement) => {
                Box::pin(self.run_subscription(statement, sink)).await?;
                statement.tag()
            }
            SessionStatement::LargeObjects { oids, change, tag } => {
                Box::pin(crate::commands::event_triggers::around_large_objects(
                    self,
                    (oids, change, *tag),
                    sink,
                ))
                .await?;
                self.client.send_warnings(sink);
                *tag
            }
            SessionStatement::Do { block } => {
                Box::pin(self.run_do(block, sink)).await?;
                self.client.send_warnings(sink);
                "DO"
            }
            SessionStatement::Call { routine, args, .. } => {
                let row = Box::pin(self.run_procedure(routine, args, call.params.clone(), sink)).await?;
                self.client.send_warnings(sink);
                call.send_outputs(row, &self.client.eval_context(&self.txn), sink)?;
                "CALL"
            }
            SessionStatement::Fetch { name, direction, is_move } => {
                Box::pin(self.fetch_from((name, *direction, *is_move), call, sink)).await?;
                return Ok(Flow::Done);
            }
            SessionStatement::Close(name) => self.close_cursor(name.as_deref())?,
            SessionStatement::Begin(modes) => {
                if self.txn.attempt.kv_serves_reads {
                    self.txn.leave_snapshots()?;
                }
                self.client.begin_block(&mut self.txn, &self.temporary, &self.portals, modes, sink)?
            }
            SessionStatement::Commit { chain } => self.commit_block(*chain, sink).await?,
            SessionStatement::Rollback { chain } => self.roll_back_block(*chain, sink).await?,
            SessionStatement::Batch(step) => Box::pin(self.run_batch_step(*step, sink)).await?,
            SessionStatement::PrepareTransaction(gid) => Box::pin(self.prepare_block(gid, sink)).await?,
            SessionStatement::CommitPrepared(gid) => {
                Box::pin(self.client.finish_prepared(&self.snapshot(), &self.txn, gid, true)).await?
            }
            SessionStatement::RollbackPrepared(gid) => {
                Box::pin(self.client.finish_prepared(&self.snapshot(), &self.txn, gid, false)).await?
            }
            SessionStatement::Savepoint(name) => {
                self.client.savepoint(&mut self.txn, &self.temporary, &self.portals, name)?
            }
            SessionStatement::Release(name) => self.client.release(&mut self.txn, name)?,
            SessionStatement::RollbackTo(name) => {
                self.client.roll_back_to(&mut self.txn, &mut self.temporary, &mut self.portals, name).await?
            }
            SessionStatement::SetTransaction(modes) => {
                self.client.set_transaction(&mut self.txn, modes, sink)?
            }
            SessionStatement::SetSessionCharacteristics(modes) => self.client.set_characteristics(modes)?,
            SessionStatement::SetConstraints { constraints, is_deferred } => {
                self.set_constraints(constraints.as_deref(), *is_deferred, sink).await?
            }
            SessionStatement::Set { name, value, local } => {
                self.client.as_setter(&self.snapshot(), |setter| setter.check(name, value.as_deref()))?;
                self.client.set(&mut self.txn, name, value.as_deref(), *local, sink)?
            }
            SessionStatement::Reset(Some(name)) if self.txn.modes.show(name).is_some() => {
                self.client.set(&mut self.txn, name, None, false, sink)?;
                "RESET"
            }
            SessionStatement::Reset(name) => self.client.reset(&self.snapshot(), name.as_deref())?,
            SessionStatement::Prepare { name, types, statement } => {
                self.load_past_catalog(statement).await?;
                self.prepare(name, types, statement.clone())?
            }
            SessionStatement::Deallocate(name) => {
                self.txn.note_changed_statements();
                self.client.deallocate(&mut self.statements, name.as_deref())?
            }
            SessionStatement::Discard(what) => {
                let tag = self.discard(*what)?;
                if *what == Discard::All {
                    self.deferred().listen(Listening::ToNothing);
                    self.client.locks.unlock_all().await;
                }
                tag
            }
            SessionStatement::LockTable { tables, exclusive, awaits_writers, is_writer, nowait } => {
                Box::pin(self.lock_tables(tables, *exclusive, *awaits_writers, *is_writer, *nowait)).await?
            }
            SessionStatement::Maintenance { command, vacuum, analyze, tables, columns, indexes } => {
                if *vacuum {
                    let surveyed =
                        self.client.cancel.guard(self.client.shared.cluster.await_surveys()).await?;
                    surveyed.map_err(meridian_exec::sql_error)?;
                    self.client.shared.note_upkeep_of(
                        &self.client.database,
                        tables,
                        meridian_kv_api::Upkeep::Vacuum,
                    );
                }
                if *analyze {
                    Box::pin(self.analyze_tables(tables, columns)).await?;
                }
                if matches!(*command, "REINDEX" | "CLUSTER") && !tables.is_empty() {
                    Box::pin(crate::commands::ddl::guard_tables(
                        self,
                        tables.iter().map(|table| table.id).collect(),
                    ))
                    .await?;
                }
                if *command == "REINDEX" {
                    Box::pin(crate::commands::event_triggers::around_reindex(
                        self, indexes, &call.plan, sink,
                    ))
                    .await?;
                    self.client.send_warnings(sink);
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
                if self.txn.is_explicit() {
                    return Err(not_in_block("SET CLUSTER SETTING"));
                }
                crate::audit::set_cluster_setting(&mut self.client, name, value.as_deref()).await?;
                "SET"
            }
            SessionStatement::Job { action, job } => {
                crate::jobs::control_job(&self.ddl_services(), *action, *job).await?
            }
            SessionStatement::Backup(statement) => {
                Box::pin(self.client.run_backup(
                    self.ddl_services(),
                    &mut self.txn,
                    statement,
                    describes,
                    rows,
                    sink,
                ))
                .await?
            }
            SessionStatement::Copy(_) => panic!("COPY is run by the executor"),
            SessionStatement::Declare { name, options, query } => {
                let text = call
                    .plan
                    .source
                    .as_ref()
                    .map_or_else(|| call.plan.text(), |(parsed, _)| parsed.query_string());
                Box::pin(self.declare(name, *options, text, query, call.params.clone())).await?;
                "DECLARE CURSOR"
            }
        };
        sink.complete(CommandTag::Plain(tag));
        Ok(Flow::Done)
    }

    /// The work that the open transaction has deferred to its commit.
    fn deferred(&self) -> &Deferred {
        let t = &self.txn;
        &t.attempt.deferred
    }

    async fn commit_block(
        &mut self,
        chain: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = &self.txn;
        let (explicit, failed, modes) = (t.is_explicit(), t.is_failed(), t.modes_at_end(!t.is_failed()));
        if !explicit {
            if chain {
                return Err(only_in_block("COMMIT AND CHAIN"));
            }
            self.client.notice(sink, Severity::Warning, &no_transaction());
        }
        let tag = if failed {
            self.roll_back().await;
            "ROLLBACK"
        } else {
            if let Err(e) = self.commit_journaled(sink).await {
                // An implicit transaction stays open, because the caller may restart it from scratch.
                if explicit {
                    self.roll_back().await;
                }
                return Err(e);
            }
            "COMMIT"
        };
        if chain {
            self.client.chain(&mut self.txn, &self.temporary, &self.portals, modes);
        }
        Ok(tag)
    }

    async fn roll_back_block(
        &mut self,
        chain: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = &self.txn;
        let (explicit, modes) = (t.is_explicit(), t.modes_at_end(false));
        if !explicit {
            if chain {
                return Err(only_in_block("ROLLBACK AND CHAIN"));
            }
            self.client.notice(sink, Severity::Warning, &no_transaction());
        }
        self.roll_back().await;
        if chain {
            self.client.chain(&mut self.txn, &self.temporary, &self.portals, modes);
        }
        Ok("ROLLBACK")
    }

    fn discard(&mut self, what: Discard) -> Result<&'static str, SqlError> {
        Ok(match what {
            Discard::All => {
                self.client.sequences.discard();
                self.portals.clear();
                self.client.note_cursors(&self.txn, &self.portals);
                self.client.remove_all_prepared(&mut self.statements);
                self.plans.clear();
                self.discard_temporary();
                self.client.settings.lock().discard_all();
                self.client.info.lock().causes = Default::default();
                "DISCARD ALL"
            }
            Discard::Plans => {
                self.plans.clear();
                "DISCARD PLANS"
            }
            Discard::Sequences => {
                self.client.sequences.discard();
                "DISCARD SEQUENCES"
            }
            Discard::Temp => {
                // The commit of a pipeline may fail for a statement before this one.
                let may_roll_back = self.txn.is_block() || self.txn.has_more || self.txn.attempt.has_run;
                match self.temporary.as_mut().filter(|_| may_roll_back) {
                    // The rows are kept, so that ROLLBACK can restore the tables.
                    Some(temporary) => temporary.restore(None),
                    None => self.discard_temporary(),
                }
                "DISCARD TEMP"
            }
        })
    }
}

impl Txn {
    /// The modes for AND CHAIN. As in PostgreSQL, a rollback first undoes what was set since the first savepoint, and
    /// an error outside of savepoints has undone all that the block has set, also in its BEGIN.
    fn modes_at_end(&self, commits: bool) -> Modes {
        let mut modes = self.modes.clone();
        match (self.attempt.savepoints.first(), &self.start) {
            (Some((_, first)), _) if !commits => {
                (modes.read_only, modes.may_begin_writing) =
                    (first.modes.read_only, first.modes.may_begin_writing);
            }
            (None, Some(start)) if self.is_failed() => modes = start.modes.clone(),
            _ => {}
        }
        modes
    }
}

impl Client {
    fn show(&self, txn: &Txn, name: &str) -> Result<String, SqlError> {
        let shown = self.show_cut_off(txn, name).or_else(|| txn.open()?.modes.show(name));
        if let Some(value) = shown.or_else(|| self.show_causes(name)) {
            return Ok(value);
        }
        let lower = name.to_ascii_lowercase();
        Ok(match lower.as_str() {
            "commit_timestamp" | "spanner.commit_timestamp" => {
                self.last_timestamps.commit.map_or_else(String::new, timestamp_text)
            }
            "read_timestamp" | "spanner.read_timestamp" => {
                let open = txn.attempt.kv.as_ref().and_then(|kv| kv.read_timestamp());
                open.or(self.last_timestamps.read).map_or_else(String::new, timestamp_text)
            }
            "guarded_tables" => txn.open().map(|t| t.guards.names()).unwrap_or_default(),
            _ => self.settings.lock().show(name)?.1.to_string(),
        })
    }

    fn begin_block(
        &mut self,
        txn: &mut Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
        modes: &TransactionModes,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        if txn.is_explicit() {
            let e =
                SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
            // A nested BEGIN still applies its modes to the open block.
            txn.check_modes(modes)?;
            txn.modes.apply(modes);
            self.note_modes(txn);
            self.notice(sink, Severity::Warning, &e);
            return Ok(modes.tag());
        }
        txn.check_modes(modes)?;
        // A block cannot continue on a snapshot that was taken for one statement.
        if txn.attempt.kv_read_only && txn.attempt.kv_is_spent {
            txn.attempt.kv = None;
        }
        txn.attempt.kv_is_spent = false;
        txn.modes.apply(modes);
        self.open_block(txn, temporary, portals);
        Ok(modes.tag())
    }

    /// AND CHAIN: begins a block with the modes of the previous one.
    fn chain(&mut self, txn: &mut Txn, temporary: &Option<Temporaries>, portals: &Portals, modes: Modes) {
        self.open_txn(txn, temporary, portals);
        txn.modes = modes.chained();
        if let Some(start) = &mut txn.start {
            start.modes = txn.modes.clone();
        }
        self.open_block(txn, temporary, portals);
    }

    fn set_transaction(
        &mut self,
        txn: &mut Txn,
        modes: &TransactionModes,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        if !txn.is_block() {
            self.notice(sink, Severity::Warning, &only_in_block("SET TRANSACTION"));
            // Despite the warning, the modes hold for the rest of a pipeline, as in PostgreSQL.
            if !txn.has_more {
                return Ok("SET");
            }
        }
        self.change_modes(txn, modes)
    }

    fn change_modes(&mut self, txn: &mut Txn, modes: &TransactionModes) -> Result<&'static str, SqlError> {
        txn.check_modes(modes)?;
        txn.modes.apply(modes);
        self.note_modes(txn);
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
        txn: &mut Txn,
        name: &str,
        value: Option<&str>,
        local: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        self.settings.lock().check_reset(name, value)?;
        let modes = TransactionModes::default();
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" => {
                let default = Modes::new(&self.settings.effective()).isolation;
                if value.is_none() && txn.modes.isolation == default {
                    return Ok("SET");
                }
                let level = value.unwrap_or(&*default).to_ascii_lowercase();
                // A trial assignment validates the value.
                let mark = self.settings.lock().mark();
                let mut settings = self.settings.lock();
                let checked = settings.set(name, Some(&level), true);
                settings.restore(&mark);
                drop(settings);
                checked?;
                return self
                    .change_modes(txn, &TransactionModes { isolation: isolation_of(&level), ..modes });
            }
            name @ ("transaction_read_only" | "transaction_deferrable") => {
                let wanted =
                    value.map_or(Some(false), meridian_services::settings::parse_bool).ok_or_else(|| {
                        SqlError::invalid_parameter(format!("parameter \"{name}\" requires a Boolean value"))
                    })?;
                let modes = match name {
                    "transaction_read_only" => TransactionModes { read_only: Some(wanted), ..modes },
                    _ => TransactionModes { deferrable: Some(wanted), ..modes },
                };
                return self.change_modes(txn, &modes);
            }
            _ => {}
        }
        let is_block = txn.is_block();
        if local && !is_block {
            self.notice(sink, Severity::Warning, &only_in_block("SET LOCAL"));
        }
        let forbade_writes = self.settings.effective().forbids_writes;
        self.settings.lock().set(name, value, local)?;
        if forbade_writes && txn.modes.as_of.is_none() {
            // Drivers send BEGIN before the SET that allows writes again. After a query the transaction stays read-only.
            let modes = TransactionModes {
                read_only: Some(Modes::new(&self.settings.effective()).read_only),
                ..modes
            };
            if txn.check_modes(&modes).is_ok() {
                self.change_modes(txn, &modes)?;
            }
        }
        Ok("SET")
    }

    fn reset(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        name: Option<&str>,
    ) -> Result<&'static str, SqlError> {
        match name {
            None => {
                self.settings.lock().check_reset_all()?;
                self.settings.lock().reset_all();
            }
            Some(name) => {
                self.as_setter(catalog, |setter| setter.check(name, None))?;
                self.settings.lock().set(name, None, false)?;
            }
        }
        Ok("RESET")
    }
}
