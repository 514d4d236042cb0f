//! The messages between a sender and its visit, and the stored answer. They need `Gate::Regions4`.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_datum::{SqlError, SqlState};
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct Call {
    /// Names the visit, and is the key of its answer.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The visit may not commit above this timestamp, or above a later one of another call.
    #[prost(fixed64, tag = "2")]
    pub max_ts: u64,
    /// Set in the first call.
    #[prost(message, optional, tag = "3")]
    pub errand: Option<Errand>,
    /// The sender is alive, but its client takes no more output yet.
    #[prost(bool, tag = "4")]
    pub pauses: bool,
    #[prost(bool, tag = "5")]
    pub cancels: bool,
}

/// A client's request, with the parts of its session that a statement can see.
#[derive(Clone, PartialEq, Message)]
pub struct Errand {
    #[prost(string, tag = "1")]
    pub text: String,
    /// Set for an Execute.
    #[prost(message, optional, tag = "2")]
    pub portal: Option<Bound>,
    #[prost(string, tag = "3")]
    pub user: String,
    #[prost(bool, tag = "4")]
    pub is_unlisted: bool,
    #[prost(string, tag = "5")]
    pub database: String,
    #[prost(int32, tag = "6")]
    pub pid: i32,
    #[prost(string, tag = "7")]
    pub client: String,
    /// The start of the sender's session, in microseconds of the PostgreSQL epoch.
    #[prost(int64, tag = "8")]
    pub started: i64,
    #[prost(uint64, tag = "9")]
    pub catalog_version: u64,
    /// Without this the sender repeats a lost request without a look at the key.
    #[prost(bool, tag = "10")]
    pub may_write: bool,
    #[prost(message, optional, tag = "11")]
    pub state: Option<State>,
    /// The visit must draw from sequences with a cache only the values that the state has.
    #[prost(bool, tag = "12")]
    pub draws_only_spare: bool,
}

/// The contents of a portal.
#[derive(Clone, PartialEq, Message)]
pub struct Bound {
    /// The types that Parse has declared.
    #[prost(uint32, repeated, tag = "1")]
    pub declared: Vec<u32>,
    #[prost(message, repeated, tag = "2")]
    pub parameters: Vec<Parameter>,
    #[prost(message, repeated, tag = "3")]
    pub columns: Vec<Column>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Parameter {
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    /// In the binary format.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub value: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Column {
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    #[prost(bool, tag = "2")]
    pub is_binary: bool,
}

/// The state of a session that a statement can change.
#[derive(Clone, PartialEq, Message)]
pub struct State {
    #[prost(btree_map = "string, string", tag = "1")]
    pub defaults: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub settings: BTreeMap<String, String>,
    /// `currval`, by sequence.
    #[prost(btree_map = "uint32, int64", tag = "3")]
    pub current_values: BTreeMap<u32, i64>,
    #[prost(uint32, optional, tag = "4")]
    pub last_sequence: Option<u32>,
    /// The values that the session has drawn ahead, by counter. Older nodes get none.
    #[prost(btree_map = "uint32, message", tag = "5")]
    pub spare_values: BTreeMap<u32, SpareValues>,
}

/// Values of a sequence, in the order in which the session gives them.
#[derive(Clone, PartialEq, Message)]
pub struct SpareValues {
    #[prost(sint64, repeated, tag = "1")]
    pub values: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    /// Bytes for the client.
    #[prost(bytes = "bytes", tag = "1")]
    pub output: Bytes,
    /// `output` ends within a message of the client's protocol.
    #[prost(bool, tag = "2")]
    pub is_partial: bool,
    /// Set in the last reply.
    #[prost(message, optional, tag = "3")]
    pub ending: Option<Ending>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum Verdict {
    /// The visit may have committed.
    Unknown = 0,
    /// The request has succeeded or failed, as it would have at the sender.
    Ran = 1,
    /// The visit has not committed and never will.
    Declined = 2,
    /// The same, because the statement needs the sender's session.
    NeedsSession = 3,
}

#[derive(Clone, PartialEq, Message)]
pub struct Ending {
    #[prost(enumeration = "Verdict", tag = "1")]
    pub verdict: i32,
    #[prost(message, optional, tag = "2")]
    pub error: Option<Error>,
    /// The error has left a failed block.
    #[prost(bool, tag = "3")]
    pub is_in_block: bool,
    /// `None` if the state has not changed.
    #[prost(message, optional, tag = "4")]
    pub state: Option<State>,
    #[prost(fixed64, optional, tag = "5")]
    pub commit_ts: Option<u64>,
    #[prost(fixed64, optional, tag = "6")]
    pub read_ts: Option<u64>,
    /// The row count of each statement that has completed.
    #[prost(uint64, repeated, tag = "7")]
    pub rows: Vec<u64>,
    /// The objects that the transaction has used.
    #[prost(uint32, repeated, tag = "8")]
    pub used: Vec<u32>,
    /// The region of each further trip that the visit has waited for; empty if it is not known.
    #[prost(string, repeated, tag = "9")]
    pub trips: Vec<String>,
}

impl Ending {
    pub fn of(verdict: Verdict) -> Self {
        Ending { verdict: verdict as i32, ..Ending::default() }
    }
}

/// The fields of an error that reach a client.
#[derive(Clone, PartialEq, Message)]
pub struct Error {
    #[prost(string, tag = "1")]
    code: String,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(string, optional, tag = "3")]
    detail: Option<String>,
    #[prost(string, optional, tag = "4")]
    hint: Option<String>,
    #[prost(uint32, optional, tag = "5")]
    position: Option<u32>,
    #[prost(string, optional, tag = "6")]
    schema: Option<String>,
    #[prost(string, optional, tag = "7")]
    table: Option<String>,
    #[prost(string, optional, tag = "8")]
    column: Option<String>,
    #[prost(string, optional, tag = "9")]
    data_type: Option<String>,
    #[prost(string, optional, tag = "10")]
    constraint: Option<String>,
    #[prost(string, optional, tag = "11")]
    context: Option<String>,
}

impl Error {
    pub fn of(error: &SqlError) -> Self {
        Error {
            code: error.state.code().to_owned(),
            message: error.message.to_string(),
            detail: error.detail.as_deref().map(str::to_owned),
            hint: error.hint.as_deref().map(str::to_owned),
            position: error.position,
            schema: error.schema.clone(),
            table: error.table.clone(),
            column: error.column.clone(),
            data_type: error.data_type.clone(),
            constraint: error.constraint.clone(),
            context: error.context.clone(),
        }
    }

    pub fn into_sql(self) -> SqlError {
        let is_code = self.code.len() == 5 && self.code.is_ascii();
        let state = if is_code { SqlState::of_user(&self.code) } else { SqlState::INTERNAL_ERROR };
        let mut error = SqlError::new(state, self.message.clone());
        error = match (self.schema, self.table) {
            (Some(schema), Some(table)) => error.with_table(schema, table),
            (None, Some(table)) => error.of_damaged_table(self.message, table),
            (_, None) => error,
        };
        error = self.detail.into_iter().fold(error, SqlError::with_detail);
        error = self.hint.into_iter().fold(error, SqlError::with_hint);
        error = self.position.into_iter().fold(error, SqlError::with_position);
        error = self.column.into_iter().fold(error, SqlError::with_column);
        error = self.data_type.into_iter().fold(error, SqlError::with_data_type);
        error = self.constraint.into_iter().fold(error, SqlError::with_constraint);
        self.context.into_iter().fold(error, |error, context| error.with_context(|| context))
    }
}

/// The value of an answer's key.
#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    /// The sweep spares the key until this timestamp.
    #[prost(fixed64, tag = "1")]
    pub keep_until: u64,
    /// `None` if the sender has filled the key.
    #[prost(message, optional, tag = "2")]
    pub ending: Option<Ending>,
    /// The position in the visit's output at which `output` begins.
    #[prost(uint64, tag = "3")]
    pub from: u64,
    /// The rest of the output; `None` if it is too long to store.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub output: Option<Bytes>,
}
