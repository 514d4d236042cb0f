//! `BACKUP`, `RESTORE` and their kin as statements of the session.

use std::sync::Arc;

use meridian_datum::{Batch, DataType, Datum, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_plan::backup::{BackupAction, BackupStatement};
use meridian_plan::planned::AsOf;
use meridian_schema::{BackupPlace, DdlServices, Names};
use meridian_services::modes::read_only_violation;
use meridian_services::settings::staleness::parse_duration;
use meridian_types::{Duration, Timestamp};

use crate::api::{ResultSink, RowDescription, Severity};
use crate::client::Client;
use crate::commands::control::not_in_block;
use crate::factory::SessionFactory;
use crate::txn::Txn;

impl Client {
    /// Runs the statement, and tells the client how far its job is.
    pub(crate) async fn run_backup(
        &mut self,
        services: DdlServices,
        txn: &mut Txn,
        statement: &BackupStatement,
        describes: bool,
        rows: Option<&Arc<RowDescription>>,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let tag = statement.tag();
        let makes = matches!(statement.action, BackupAction::Restore { .. } | BackupAction::Undrop { .. });
        let is_job = matches!(
            statement.action,
            BackupAction::Write(_)
                | BackupAction::Schedule { .. }
                | BackupAction::Unschedule(_)
                | BackupAction::Alter { .. }
        );
        if makes || is_job {
            if txn.is_block() || txn.attempt.has_run {
                return Err(not_in_block(tag));
            }
            // BACKUP changes nothing that exists.
            if txn.modes.read_only && !matches!(statement.action, BackupAction::Write(_)) {
                return Err(read_only_violation(tag));
            }
            // The change that ends a restore waits for transactions on the old catalog, of which this one must not be
            // one.
            txn.release_lease().await;
        }
        let at = self.moment_of(statement.as_of)?;
        let (notices, mut said) = tokio::sync::mpsc::unbounded_channel();
        let (warnings, mut warned) = tokio::sync::mpsc::unbounded_channel();
        let default_key = match (&statement.place, &statement.key) {
            (Some(_), None) => self.shared.server.cluster.backups_key(&*self.shared.kv).await?,
            _ => None,
        };
        let place = BackupPlace {
            url: statement.place.as_deref().unwrap_or_default(),
            named_key: statement.key.as_deref(),
            default_key: default_key.as_deref(),
            warnings: &warnings,
        };
        let statement_text = self.info.lock().query.clone();
        let services = DdlServices { statement_text, notices: Some(notices), ..services };
        let found = {
            let effective = self.settings.effective().into_owned();
            let database = self.database.clone();
            let names =
                Names { database: &database, search_path: &effective.search_path, user: &effective.role };
            let sessions = self.factory.clone();
            let work = run(&sessions, &services, statement, &place, at, &names);
            tokio::pin!(work);
            loop {
                tokio::select! {
                    biased;
                    found = &mut work => break found,
                    Some(text) = warned.recv() => self.say(Severity::Warning, text, sink),
                    Some(text) = said.recv() => self.say(Severity::Notice, text, sink),
                }
                // A client that has gone away does not stop the job, and hears of it no more.
                let _ = sink.flush().await;
            }
        };
        for (severity, mut texts) in [(Severity::Warning, warned), (Severity::Notice, said)] {
            while let Ok(text) = texts.try_recv() {
                self.say(severity, text, sink);
            }
        }
        let (found, Some(rows)) = (found?, rows) else { return Ok(tag) };
        if describes {
            sink.describe(rows);
        }
        let types: Vec<DataType> = rows.fields.iter().map(|f| f.data_type.clone()).collect();
        let mut batch = Batch::with_capacity(&types, found.len());
        found.iter().for_each(|row| batch.push_row(row));
        sink.batch(rows, &batch, &self.eval_context(txn))?;
        Ok(tag)
    }

    fn say(&self, severity: Severity, text: String, sink: &mut dyn ResultSink) {
        let state = if matches!(severity, Severity::Warning) {
            SqlState::WARNING
        } else {
            SqlState::SUCCESSFUL_COMPLETION
        };
        self.notice(sink, severity, &SqlError::new(state, text));
    }

    fn moment_of(&self, as_of: Option<AsOf>) -> Result<Option<Timestamp>, SqlError> {
        Ok(match as_of {
            None => None,
            Some(AsOf::At(at)) => Some(at),
            Some(AsOf::Ago(nanos)) => {
                let now = self.shared.kv.now().map_err(sql_error)?;
                Some(now.earliest().saturating_sub(Duration::from_nanos(nanos)))
            }
        })
    }
}

fn duration(text: &str) -> Result<Duration, SqlError> {
    parse_duration(text).ok_or_else(|| {
        SqlError::invalid_parameter(format!("invalid length of time: \"{text}\""))
            .with_hint("Write '1 hour', '1 day' or '90 minutes'.")
    })
}

async fn run(
    sessions: &SessionFactory,
    services: &DdlServices,
    statement: &BackupStatement,
    place: &BackupPlace<'_>,
    at: Option<Timestamp>,
    names: &Names<'_>,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let from = statement.place.is_some().then_some(place);
    match &statement.action {
        BackupAction::Write(things) => Ok(vec![services.back_up(things, place, at, names).await?]),
        BackupAction::Restore { things, name } => {
            Ok(vec![services.restore(things, from, at, name.as_deref(), names).await?])
        }
        BackupAction::Undrop { table, name } => {
            let (row, parts) = services.undrop(table, name.as_deref(), names).await?;
            sessions.runner()?.add_parts(sessions, services, parts).await?;
            Ok(vec![row])
        }
        BackupAction::Schedule { name, things, every, keep } => {
            let every = duration(every)?;
            let keep = keep.as_deref().map(duration).transpose()?;
            services
                .schedule(name, &things.backup_text(place.url, place.named_key), place, every, keep)
                .await?;
            Ok(Vec::new())
        }
        BackupAction::Unschedule(name) => {
            services.unschedule(name).await?;
            Ok(Vec::new())
        }
        BackupAction::Alter { key, adds } => {
            services.alter_backup(place, key, *adds).await.map(|()| Vec::new())
        }
        BackupAction::ListSchedules => services.list_schedules().await,
        BackupAction::List => services.list_backups(place).await,
        BackupAction::Show => services.show_backup(place, at).await,
        BackupAction::Check => services.check_backup(place, at).await,
    }
}
