//! Change streams: transactions log their changes to published tables, and subscribers read that log
//! (docs/decisions/0065).
//!
//! ```text
//!   statement --capture, table_log--> pending --commit--> the log --log_reader--> decoder --> messages
//! ```
//! A cluster below version 3 has no log. Its changes are derived from the [`versions`] of rows, and a stream turns to
//! the log at the timestamp from which all transactions write it.
//!
//! Invariant: a subscriber that goes on at [`ChangeStream::seen`] gets the same messages from every node.

mod capture;
mod decoder;
mod details;
mod families;
mod log_reader;
mod names;
mod pending;
mod record;
mod relation;
mod table_log;
mod trim;
mod versions;

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use meridian_catalog::{CatalogCache, CatalogSnapshot, CatalogStore, DatabaseId, WHOLE_LOG};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::{ChangesRequest, Kv};
use meridian_stream::{Merge, Output, Plugin, StreamMessage};
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};

use crate::kv_error::sql_error;
pub(crate) use capture::Written;
pub(crate) use families::logging_families;
use log_reader::LogReader;
pub(crate) use pending::LogState;
pub use pending::PendingLog;
pub use table_log::TableLog;
pub use trim::{record_logging_families, trim_change_log};
use versions::VersionReader;
pub(crate) use versions::{WrittenTables, rows_span};

/// A transaction commits at most this long after the time in the key of its head. It is a part of the format.
const COMMIT_WINDOW: Duration = Duration::from_secs(60);

/// The greatest message that a plugin may make of a whole transaction.
const HELD_BYTES_MAX: usize = 256 << 20;

tunable! {
    /// About so much is read at once.
    const PIECE_BYTES: usize = 16 << 20, small = 256;
}

/// The changes that a subscriber asks for.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// The database of its slot.
    pub database: DatabaseId,
    /// Names of publications in that database, or [`WHOLE_LOG`] alone.
    pub publications: Vec<String>,
    /// It also wants the messages of `pg_logical_emit_message`.
    pub messages: bool,
    /// It also wants the hidden column with each row's region.
    pub regions: bool,
    /// Rows get the places just before their commit. Nodes of release 0.3 give them others.
    pub has_near_places: bool,
}

impl Wanted {
    fn is_whole_log(&self) -> bool {
        self.publications == [WHOLE_LOG]
    }
}

/// The committed changes for one subscriber, in the order of their commits.
pub struct ChangeStream {
    stream: Stream,
    /// `None` once the stream has reached the beginning of the log.
    versions: Option<VersionReader>,
    log: LogReader,
    /// The goal of the last call, if it has returned early with nothing to send.
    paused: Option<Timestamp>,
}

/// The state that both readers share.
struct Stream {
    kv: Arc<dyn Kv>,
    catalog: Arc<CatalogCache>,
    wanted: Wanted,
    output: Output,
    seen: Timestamp,
}

/// The outcome of a reader's step.
enum Progress {
    /// It has read so many bytes, and has more to do.
    Read(usize),
    CaughtUp,
}

impl ChangeStream {
    /// A stream of the commits after a moment.
    pub fn new(
        kv: Arc<dyn Kv>,
        catalog: Arc<CatalogCache>,
        wanted: Wanted,
        after: Timestamp,
        plugin: Box<dyn Plugin>,
    ) -> Self {
        let stream = Stream { kv, catalog, wanted, output: Output::new(plugin), seen: after };
        ChangeStream {
            stream,
            versions: Some(VersionReader::default()),
            log: LogReader::default(),
            paused: None,
        }
    }

    /// All commits up to this timestamp have been given out.
    pub fn seen(&self) -> Timestamp {
        self.stream.seen
    }

    /// The plugin's warnings since the last call.
    pub fn take_warnings(&mut self) -> impl Iterator<Item = SqlError> + use<> {
        self.stream
            .output
            .take_warnings()
            .into_iter()
            .map(|message| SqlError::new(SqlState::WARNING, message))
    }

    /// The next messages; `None` once all commits up to `until`, which has passed, are out. The list is empty where much
    /// was read and nothing is sent, so that the caller can show the subscriber a sign of life.
    ///
    /// # Errors
    /// 72000 where the changes are gone, 42704 where a publication is.
    pub fn next(&mut self, until: Timestamp) -> BoxFuture<'_, Result<Option<Vec<StreamMessage>>>> {
        Box::pin(async move {
            let until = self.paused.take().unwrap_or(until);
            // A subscriber must not get a commit that a failover could take back.
            self.stream.kv.await_answerable(until).await.map_err(sql_error)?;
            let mut unsent_bytes = 0;
            while !PIECE_BYTES.is_reached_by(unsent_bytes) {
                self.versions.take_if(|versions| versions.has_reached_log());
                let progress = match &mut self.versions {
                    Some(versions) => versions.step(&mut self.stream, until).await?,
                    None => self.log.step(&mut self.stream, until).await?,
                };
                let Progress::Read(bytes) = progress else { return Ok(None) };
                if self.stream.output.held_bytes() > HELD_BYTES_MAX {
                    let message =
                        format!("a transaction needs a message of more than {} MB", HELD_BYTES_MAX >> 20);
                    return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                        .with_hint("Use the option write-in-chunks, or format-version 2."));
                }
                let messages = self.stream.output.take();
                if !messages.is_empty() {
                    return Ok(Some(messages));
                }
                unsent_bytes += bytes;
            }
            self.paused = Some(until);
            Ok(Some(Vec::new()))
        })
    }
}

impl Stream {
    /// The catalog of the commits just after a timestamp.
    async fn catalog_after(&self, at: Timestamp) -> Result<Arc<CatalogSnapshot>> {
        self.catalog.at(at.next()).await.map_err(|e| e.into_sql(sql_error))
    }

    /// The last timestamp of each version of the catalog that ends between the stream's place and `until`.
    async fn catalog_changes(&self, until: Timestamp) -> Result<Vec<Timestamp>> {
        CatalogStore::moments(&*self.kv, self.seen, until).await.map_err(|e| e.into_sql(sql_error))
    }

    async fn read_pages(&self, merge: &mut Merge, requests: Vec<(usize, ChangesRequest)>) -> Result<()> {
        let reads = requests
            .into_iter()
            .map(|(source, request)| async move { (source, self.kv.changes(request).await) });
        for (source, page) in join_all(reads).await {
            merge.answer(source, page.map_err(sql_error)?);
        }
        Ok(())
    }
}

#[cold]
fn undefined_publication(name: &str) -> SqlError {
    if name == WHOLE_LOG {
        return SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "the database has stopped logging all tables",
        )
        .with_hint("Drop the slot, make it anew and copy the tables again.");
    }
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"))
}

#[cold]
fn trimmed() -> SqlError {
    SqlError::new(SqlState::SNAPSHOT_TOO_OLD, "the change log has been trimmed")
}
