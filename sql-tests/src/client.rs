//! sqllogictest over the Postgres protocol.

use std::path::Path;

use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType, Record, Runner};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::records::run_record;
use crate::routes::{Relay, Route};

/// Stands for the SQLSTATE where the connection has failed.
const NO_CONNECTION: &str = "?????";

/// An error with its SQLSTATE, so that test files can name the code.
#[derive(Debug, thiserror::Error)]
#[error("{code}: {message}{detail}")]
pub struct SltError {
    /// The SQLSTATE, or `?????` where the connection failed.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// ` (detail)`, or nothing: it says why a transaction has to be retried.
    pub detail: String,
}

impl From<tokio_postgres::Error> for SltError {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(db) => SltError {
                code: db.code().code().to_string(),
                message: db.message().to_string(),
                detail: db.detail().map(|detail| format!(" ({detail})")).unwrap_or_default(),
            },
            None => {
                SltError { code: NO_CONNECTION.into(), message: error.to_string(), detail: String::new() }
            }
        }
    }
}

/// A connection of the runner. It reports the engine name `postgresql`, so that files written for several engines run
/// the records that apply to PostgreSQL.
pub struct SltClient {
    client: Client,
}

impl SltClient {
    /// Connects; `url` is a tokio-postgres connection string.
    pub async fn connect(url: &str) -> Result<Self, SltError> {
        Ok(SltClient { client: crate::connect(url).await? })
    }
}

#[foreign_async_trait::async_trait]
impl AsyncDB for SltClient {
    type Error = SltError;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, SltError> {
        let mut rows = Vec::new();
        let mut types = None;
        let mut count = 0;
        for message in self.client.simple_query(sql).await? {
            match message {
                SimpleQueryMessage::RowDescription(columns) => {
                    types = Some(vec![DefaultColumnType::Any; columns.len()]);
                    rows.clear();
                }
                SimpleQueryMessage::Row(row) => {
                    let values = (0..row.len()).map(|i| match row.get(i) {
                        None => "NULL".to_string(),
                        Some("") => "(empty)".to_string(),
                        Some(text) => text.to_string(),
                    });
                    rows.push(values.collect());
                }
                SimpleQueryMessage::CommandComplete(n) => count = n,
                _ => {}
            }
        }
        Ok(match types {
            Some(types) => DBOutput::Rows { types, rows },
            None => DBOutput::StatementComplete(count),
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "postgresql"
    }

    async fn sleep(duration: std::time::Duration) {
        tokio::time::sleep(duration).await;
    }

    fn error_sql_state(error: &SltError) -> Option<String> {
        Some(error.code.clone())
    }
}

/// The records of a file. SQLite's own files have remarks behind their conditions, which the parser does not know.
pub(crate) fn read_file(path: &Path) -> Result<Vec<Record<DefaultColumnType>>, String> {
    if path.extension().is_none_or(|e| e != "test") {
        return sqllogictest::parse_file(path).map_err(|e| e.to_string());
    }
    let text = std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let line = |l: &str| match l.split_once(" #") {
        Some((condition, _)) if l.starts_with("onlyif ") || l.starts_with("skipif ") => condition.to_owned(),
        _ => l.to_owned(),
    };
    let plain: Vec<String> = text.lines().map(line).collect();
    let name = path.display().to_string();
    sqllogictest::parse_with_name(&(plain.join("\n") + "\n"), name).map_err(|e| e.to_string())
}

/// SQLite's own files give one value a line, and a hash for more than eight.
pub(crate) async fn sqlite_format<M>(runner: &mut Runner<SltClient, M>) -> Result<(), sqllogictest::TestError>
where
    M: sqllogictest::MakeConnection<Conn = SltClient>,
{
    let mode = sqllogictest::parse::<DefaultColumnType>("control resultmode valuewise\n");
    for record in mode.expect("a control record") {
        runner.run_async(record).await?;
    }
    runner.with_hash_threshold(8);
    Ok(())
}

/// Runs one file to its end by its [route](Route::of), and returns how many records it had.
///
/// # Errors
/// The records that failed, with their places in the file, up to a lost connection. A file below `sql-tests` is refused
/// if an expected error lacks its SQLSTATE. Other projects' suites are taken as they are.
pub async fn run_file(url: &str, path: &Path) -> Result<usize, String> {
    let records = read_file(path)?;
    // A file whose statements mean something else on a route says so in a comment.
    let is_unfit = |route: &Route| {
        std::fs::read_to_string(path).is_ok_and(|text| text.contains(&format!("# Not {}:", route.name())))
    };
    let route = Some(Route::of(path)).filter(|route| !is_unfit(route)).unwrap_or(Route::Simple);
    let relay = Relay::start(&in_version_of(path, url), route).await;
    let url = relay.url.clone();
    let mut runner = Runner::new(move || {
        let url = url.clone();
        async move { SltClient::connect(&url).await }
    });
    runner.add_label(&route.name());
    if path.extension().is_some_and(|e| e == "test") {
        sqlite_format(&mut runner).await.map_err(|e| e.display(false).to_string())?;
    }
    if path.canonicalize().is_ok_and(|path| path.iter().any(|part| part == "sql-tests")) {
        crate::records::require_sqlstates(&records)?;
    }
    let mut count = 0;
    let mut failures = Vec::new();
    for record in records {
        let counted = matches!(record, Record::Statement { .. } | Record::Query { .. });
        if matches!(record, Record::Halt { .. }) {
            break;
        }
        count += usize::from(counted);
        if let Err(error) = run_record(&mut runner, record).await {
            failures.push(format!("MERIDIAN_ROUTE={}: {error}", route.name()));
            if error.contains(&format!("{NO_CONNECTION}: ")) {
                break;
            }
        }
    }
    if failures.is_empty() { Ok(count) } else { Err(failures.join("\n\n")) }
}

/// The connection string for a file. One that is named `NAME.pg18.slt` runs under version 18. PostgreSQL accepts the
/// setting under this name, too.
pub(crate) fn in_version_of(path: &Path, url: &str) -> String {
    match path.to_string_lossy().ends_with(".pg18.slt") {
        true => with_setting(url, "meridian.postgres_version=18"),
        false => url.to_owned(),
    }
}

/// Adds `name=value` to the options of a connection string.
pub(crate) fn with_setting(url: &str, setting: &str) -> String {
    match url.split_once("options='") {
        Some((before, after)) => format!("{before}options='-c {setting} {after}"),
        None => format!("{url} options='-c {setting}'"),
    }
}
