//! The interface between the protocol server and a session: requests in, rows out.
//!
//! The server decodes each message and calls one method of [`Session`](crate::Session). The session passes typed
//! batches to a [`ResultSink`], which encodes them directly into the connection's buffer.
//!
//! # Calls
//!
//! ```text
//! let factory = SessionFactory::new(kv, cluster, catalog, ServerSettings::default());
//! let mut session = factory.open(SessionParams { .. }).await?;        // FATAL error -> ErrorResponse and close
//! session.parameter_status(|name, value| ..);                     // ParameterStatus messages of start-up
//! let cancel = session.cancel_handle();                           // CancelRequest calls cancel.cancel()
//!
//! Query            session.simple_query(sql, &mut sink).await     -> Result<Flow>, then ReadyForQuery(status)
//! Parse            session.parse(name, sql, &param_oids).await    -> Result<()>
//! Bind             session.bind(portal, statement, BindParams{..}).await -> Result<()>
//! Describe 'S'     session.describe_statement(name)               -> Result<StatementDescription>
//! Describe 'P'     session.describe_portal(name)                  -> Result<Option<Arc<RowDescription>>>
//! Execute          session.execute(portal, max_rows, &mut sink).await -> Result<Flow>
//! Close            session.close_statement(name) / session.close_portal(name)
//! Sync             session.sync(&mut sink).await                  -> Result<()>, then ReadyForQuery(status)
//! CopyData         session.copy_data(&bytes, &mut sink).await     -> Result<()>
//! CopyDone         session.copy_done(&mut sink).await             -> Result<Flow>
//! CopyFail         session.copy_fail(&message).await              -> Result<Flow> (always an error: 57014)
//! Terminate, EOF   session.terminate().await
//! ```
//!
//! A method that returns an error has already failed the block or rolled back the implicit transaction. The server
//! sends ErrorResponse and, in the extended protocol, skips to Sync. In a simple query it sends ReadyForQuery instead.
//!
//! After [`Flow::CopyIn`] the server flushes and passes on CopyData; `copy_done` continues the query string. After
//! [`Flow::CopyBoth`] it calls `next_changes` until the client ends the stream, and passes the client's messages to
//! `heed_subscriber`.
//!
//! # Commit and Sync
//! Outside a block, the statements between two Syncs form one implicit transaction, which `sync` commits. That commit
//! may meet a conflict. The session then withdraws the buffered answer with [`ResultSink::rewind`] and retries.

use std::sync::Arc;

use async_trait::async_trait;
use meridian_datum::{Batch, DataType, EvalContext, SqlError};
pub use meridian_services::notices::Severity;

/// The parameters of a new session, from the start-up packet.
#[derive(Clone, Debug, Default)]
pub struct SessionParams {
    /// The role, already authenticated.
    pub user: String,
    /// The database.
    pub database: String,
    /// `application_name`, `client_encoding`, `options` and the other settings of the start-up packet, as sent.
    pub settings: Vec<(String, String)>,
    /// The peer, for `meridian.sessions` and `inet_client_addr()`.
    pub client_address: Option<std::net::SocketAddr>,
    /// `BackendKeyData`'s process id, for `pg_backend_pid()`.
    pub backend_pid: i32,
    /// `SYSTEM_USER`: the method of authentication, a colon, and the name that was proven.
    pub system_user: Option<String>,
    /// The client may also send replication commands.
    pub replicates: bool,
}

/// The byte of ReadyForQuery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionStatus {
    /// `I`
    Idle,
    /// `T`
    InBlock,
    /// `E`
    Failed,
}

impl TransactionStatus {
    /// The byte on the wire.
    pub fn byte(self) -> u8 {
        match self {
            TransactionStatus::Idle => b'I',
            TransactionStatus::InBlock => b'T',
            TransactionStatus::Failed => b'E',
        }
    }
}

/// The encoding of a value on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    /// Text, code 0.
    #[default]
    Text,
    /// Binary, code 1.
    Binary,
}

/// One column of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Field {
    /// The column's name.
    pub name: Arc<str>,
    /// The table that the column comes from, or 0.
    pub table_oid: u32,
    /// The column's number in that table, or 0.
    pub column_number: i16,
    /// The column's type; `oid()`, `len()` and `type_modifier()` give the rest of RowDescription.
    pub data_type: DataType,
    /// Replaces the type's modifier for a type such as `timestamp(0)`, whose values have the exact type.
    pub time_modifier: Option<i32>,
    /// The encoding that the client asked for.
    pub format: Format,
}

/// The columns of a result.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowDescription {
    /// In order.
    pub fields: Vec<Field>,
    /// The place of each field among the plan's columns, if a schema change has added some since the client was told.
    /// A sink gets only the fields.
    pub(crate) picked: Option<Box<[usize]>>,
}

/// The answer to Describe of a statement.
#[derive(Clone, Debug)]
pub struct StatementDescription {
    /// Parameter types in order.
    pub parameters: Arc<[DataType]>,
    /// The columns (formats are all text), or `None` for NoData.
    pub rows: Option<Arc<RowDescription>>,
}

/// The contents of a Bind message.
#[derive(Clone, Copy, Debug)]
pub struct BindParams<'a> {
    /// None (all text), one (for all), or one per parameter.
    pub parameter_formats: &'a [Format],
    /// The values, as sent; `None` is NULL.
    pub parameters: &'a [Option<&'a [u8]>],
    /// None (all text), one (for all), or one per column.
    pub result_formats: &'a [Format],
}

/// The tag of CommandComplete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandTag {
    /// `SELECT n`
    Select(u64),
    /// `INSERT 0 n`
    Insert(u64),
    /// `UPDATE n`
    Update(u64),
    /// `DELETE n`
    Delete(u64),
    /// `MERGE n`
    Merge(u64),
    /// `COPY n`
    Copy(u64),
    /// `FETCH n`
    Fetch(u64),
    /// `MOVE n`
    Move(u64),
    /// A tag without a count: `BEGIN`, `CREATE TABLE`.
    Plain(&'static str),
}

impl CommandTag {
    /// The row count, or 0 for a tag without one.
    pub fn rows(self) -> u64 {
        match self {
            CommandTag::Select(n)
            | CommandTag::Insert(n)
            | CommandTag::Update(n)
            | CommandTag::Delete(n)
            | CommandTag::Merge(n)
            | CommandTag::Copy(n)
            | CommandTag::Fetch(n)
            | CommandTag::Move(n) => n,
            CommandTag::Plain(_) => 0,
        }
    }

    /// Appends the tag's text.
    pub fn write(self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let words = match self {
            CommandTag::Select(_) => "SELECT ",
            CommandTag::Insert(_) => "INSERT 0 ",
            CommandTag::Update(_) => "UPDATE ",
            CommandTag::Delete(_) => "DELETE ",
            CommandTag::Merge(_) => "MERGE ",
            CommandTag::Copy(_) => "COPY ",
            CommandTag::Fetch(_) => "FETCH ",
            CommandTag::Move(_) => "MOVE ",
            CommandTag::Plain(s) => return out.write_str(s),
        };
        out.write_str(words)?;
        // Each statement has a tag, and `write!` takes twice as long for it.
        out.write_str(itoa::Buffer::new().format(self.rows()))
    }
}

impl std::fmt::Display for CommandTag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.write(f)
    }
}

/// The header of CopyInResponse and CopyOutResponse. The overall format and those of all columns are the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyHeader {
    /// The number of columns.
    pub columns: u16,
    /// The binary format.
    pub is_binary: bool,
}

/// The protocol state after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// The request is answered.
    Done,
    /// The client was told to send COPY data.
    CopyIn,
    /// A change stream has begun, and the server polls it.
    CopyBoth,
}

/// The client went away while results were being sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the client closed the connection")]
pub struct SinkClosed;

/// Receives results. All methods that are not `async` work on a buffer of protocol messages and do not wait.
#[async_trait]
pub trait ResultSink: Send {
    /// RowDescription. Called in simple queries only; in the extended protocol the client asks with Describe.
    fn describe(&mut self, rows: &RowDescription);

    /// DataRows. `rows` has one field per column of `batch`, with the format that the client asked for; `context` has
    /// the session's time zone and output settings.
    ///
    /// # Errors
    /// A value that cannot be encoded; it fails the statement.
    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError>;

    /// `true` if the sink implements [`ResultSink::encoded`]. All such sinks of a node must encode rows alike.
    fn takes_encoded(&self) -> bool {
        false
    }

    /// Cached DataRows: the bytes that [`ResultSink::batch`] has appended to this sink or another.
    fn encoded(&mut self, _rows: &[u8]) {}

    /// CommandComplete.
    fn complete(&mut self, tag: CommandTag);

    /// EmptyQueryResponse.
    fn empty_query(&mut self);

    /// PortalSuspended.
    fn suspended(&mut self);

    /// NoticeResponse with the fields of an error.
    fn notice(&mut self, severity: Severity, notice: &SqlError);

    /// Sends a NOTICE about running work at once. It is no part of the statement's answer, so a retry need not repeat
    /// it. The work goes on if the client has left.
    async fn progress(&mut self, notice: &SqlError) {
        self.notice(Severity::Notice, notice);
        let _gone = self.flush().await;
    }

    /// Sends the buffered notices at once, and then `pending`, which the session will pass to [`ResultSink::notice`]
    /// later. They stay a part of the buffer, but the client gets none of them twice, not even from a retry.
    async fn send_notices_ahead(&mut self, _pending: &[(Severity, SqlError)]) {}

    /// ParameterStatus.
    fn parameter_status(&mut self, name: &str, value: &str);

    /// CopyInResponse.
    fn copy_in(&mut self, header: CopyHeader);

    /// CopyOutResponse.
    fn copy_out(&mut self, header: CopyHeader);

    /// CopyBothResponse.
    fn copy_both(&mut self);

    /// CopyData: whole lines.
    fn copy_data(&mut self, data: &[u8]);

    /// CopyDone of COPY TO.
    fn copy_out_done(&mut self);

    /// Bytes appended since the connection began, flushed ones included.
    fn position(&self) -> u64;

    /// Drops the bytes from `position` on. Returns `false` and drops nothing if some of them were flushed.
    fn rewind(&mut self, position: u64) -> bool;

    /// The bytes from `position` on, for the journal's digest. `None` if some of them were flushed.
    fn appended(&self, position: u64) -> Option<&[u8]>;

    /// True when so much is buffered that the producer should call [`ResultSink::flush`] before it goes on.
    fn is_full(&self) -> bool;

    /// Sends the buffer, waiting for the client to take it.
    ///
    /// # Errors
    /// The client is gone.
    async fn flush(&mut self) -> Result<(), SinkClosed>;
}
