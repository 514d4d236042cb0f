//! The schedules of pg_cron: reads `cron.job`, and logs each run in `cron.job_run_details`.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableRef};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_schema::{Declaration, Running, ScheduleSource};
use meridian_session::{CommandTag, LoginBehind, OnBehalf, Origin, SearchPath, Session, SessionFactory};

use super::run_statement;
use crate::sink::NoSink;

/// The scheduler's own statements run as `root`, so they must call no code of users: no trigger, and nothing from a
/// search path.
const SETTINGS: [(&str, &str); 2] = [("result_cache", "off"), ("session_replication_role", "replica")];

/// The extension's tables in one database.
pub(super) struct CronTables<'a> {
    factory: &'a SessionFactory,
    database: String,
    /// `cron.job`
    jobs: TableRef,
}

fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''").replace('\0', ""))
}

impl<'a> CronTables<'a> {
    /// Those of all databases.
    pub(super) fn all(factory: &'a SessionFactory, catalog: &CatalogSnapshot) -> Vec<Self> {
        let of = |name: &String| {
            Some(CronTables { factory, database: name.clone(), jobs: catalog.cron(name)?.jobs()? })
        };
        catalog.databases().filter_map(|database| of(&database.name)).collect()
    }

    pub(super) fn declares(&self, source: ScheduleSource) -> bool {
        matches!(source, ScheduleSource::Cron(table, _) if table == self.jobs.id)
    }

    async fn query(&self, sql: &str) -> Result<Vec<Vec<Datum>>> {
        let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut session =
            self.factory.open_on_behalf(OnBehalf::of_node(self.database.clone(), settings)).await?;
        let mut sink = NoSink { kept: Some(Vec::new()), ..NoSink::default() };
        let asked = session.simple_query(sql, &mut sink).await;
        session.terminate().await;
        asked.map(|_| sink.kept.unwrap_or_default())
    }

    /// The active jobs, or the one with this id. A copy of the database under another name has none: they would run
    /// twice in the databases that they name.
    pub(super) async fn declarations(&self, id: Option<i64>) -> Result<Vec<Declaration>> {
        let only = id.map(|id| format!(" AND jobid = {id}")).unwrap_or_default();
        let sql = format!(
            "SELECT jobid, coalesce(jobname::text, jobid::text), schedule, command, username, database FROM cron.job \
             WHERE active AND cron.database_name() = current_database()::text{only}"
        );
        let declaration = |row: Vec<Datum>| {
            let text = |at: usize| row[at].expect_str().map(str::to_owned);
            Some(Declaration {
                source: ScheduleSource::Cron(self.jobs.id, row[0].expect_int()?),
                name: format!("cron {}.{}", self.database, text(1)?),
                times: text(2)?,
                statement: text(3)?,
                user: text(4)?,
                database: text(5)?,
            })
        };
        Ok(self.query(&sql).await?.into_iter().filter_map(declaration).collect())
    }

    /// Ends the log entry of a run whose node has stopped, in pg_cron's words.
    pub(super) async fn end_interrupted(&self, id: i64) -> Result<()> {
        let sql = format!(
            "UPDATE cron.job_run_details SET status = 'failed', return_message = 'server restarted' \
             WHERE jobid = {id} AND status = 'running'"
        );
        self.query(&sql).await.map(drop)
    }

    /// Runs a job once, and returns the result of its command.
    ///
    /// # Errors
    /// The run cannot be logged.
    pub(super) async fn run(&self, running: &Arc<Running>, job: &Declaration) -> Result<Result<()>> {
        let ScheduleSource::Cron(_, id) = job.source else {
            return Err(SqlError::internal("no job of pg_cron"));
        };
        let [database, user, command] = [&job.database, &job.user, &job.statement].map(|text| literal(text));
        let begin = format!(
            "INSERT INTO cron.job_run_details (jobid, database, username, command, status, start_time) \
             VALUES ({id}, {database}, {user}, {command}, 'running', now()) RETURNING runid"
        );
        let run = self.query(&begin).await?.first().and_then(|row| row.first()?.expect_int());
        let run = run.ok_or_else(|| SqlError::internal("a run has got no number"))?;
        let ran =
            run_statement(self.log_in(job, super::origin_of(running)).await, running, &job.statement).await;
        let (status, message) = match &ran {
            Ok(Some(CommandTag::Select(1))) => ("succeeded", "1 row".to_owned()),
            Ok(Some(CommandTag::Select(rows))) => ("succeeded", format!("{rows} rows")),
            Ok(tag) => ("succeeded", tag.map(|tag| tag.to_string()).unwrap_or_default()),
            Err(error) => {
                let detail =
                    error.detail.as_ref().map(|text| format!("DETAIL:  {text}\n")).unwrap_or_default();
                ("failed", format!("ERROR:  {}\n{detail}", error.message))
            }
        };
        let end = format!(
            "UPDATE cron.job_run_details SET status = '{status}', return_message = {}, end_time = now() \
             WHERE runid = {run} AND status = 'running'",
            literal(&message)
        );
        self.query(&end).await?;
        Ok(ran.map(drop))
    }

    /// A session as a client of the job's role would get it.
    async fn log_in(&self, job: &Declaration, origin: Origin) -> Result<Session> {
        let (role, database) = (job.user.clone(), job.database.clone());
        let settings = vec![("application_name".to_owned(), "pg_cron".to_owned())];
        let behalf = OnBehalf {
            role,
            login: LoginBehind::Client,
            database,
            search_path: SearchPath::OfSettings,
            settings,
            origin,
        };
        let session = self.factory.open_on_behalf(behalf).await?;
        // A name without a role is a superuser, which a dropped role must not become. An owner cannot be dropped.
        if session.view().is_unlisted && job.user != self.jobs.owner {
            let message = format!("role \"{}\" does not exist", job.user);
            return Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message));
        }
        Ok(session)
    }
}
