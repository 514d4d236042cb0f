//! The services that a site needs from the layers above it.

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::KvError;
use meridian_types::{KeyVersion, Span, Timestamp};
use serde_json::{Map, Value};

/// Keys with a name for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedSpan {
    /// For example `table shop.public.orders`.
    pub name: String,
    /// The keys.
    pub span: Span,
}

/// The meaning of keys. Implementations read past the gateway's gate, so they also work at a closed site.
#[async_trait]
pub trait SqlLayer: Send + Sync {
    /// The rows and index entries that statements can read at `at`. Spans that are being filled, or were dropped, may
    /// differ between the sites and are left out.
    async fn public_spans(&self, at: Timestamp) -> Result<Vec<NamedSpan>, KvError>;

    /// A reader of the versions that were committed between the two timestamps.
    async fn describer(&self, after: Timestamp, until: Timestamp) -> Result<Box<dyn Describe>, KvError>;

    /// The tentative writes that a deposed site has not committed, each as an object of JSON.
    async fn tentative_writes(&self) -> Result<Vec<Value>, KvError>;

    /// Erases those writes from all nodes.
    async fn erase_tentative_writes(&self) -> Result<(), KvError>;

    /// Makes available transactions strict from now until a time, which replaces that of an earlier call.
    async fn pause_copies(&self, until: Timestamp) -> Result<(), KvError>;

    /// Returns once all copies heed that pause, and their writes are committed. The caller limits the wait.
    async fn await_tentative_writes(&self) -> Result<(), KvError>;
}

/// Makes versions readable.
#[async_trait]
pub trait Describe: Send + Sync {
    /// The fields `table` and `row` for a line of JSON, if the version is a row of a table.
    async fn describe(&mut self, version: &KeyVersion) -> Result<Option<Map<String, Value>>, KvError>;
}

/// Stores the changes that a rejoining site gives up.
#[async_trait]
pub trait LostFiles: Send + Sync {
    /// Durably writes a whole file into the folder at `url`, and replaces one of that name.
    ///
    /// # Errors
    /// A sentence for the operator.
    async fn put(&self, url: &str, name: &str, content: Bytes) -> Result<(), String>;
}
