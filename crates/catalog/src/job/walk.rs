//! The stored state of partitioned DML: a job that *walks* the primary key of a table in batches.

use bytes::Bytes;
use meridian_keys::{JobId, SystemKey};
use meridian_kv_api::{KvTxn, KvWrite, Locking, ScanRequest};
use meridian_types::{Key, Span};
use prost::Message;

use super::codec::SpanRecord;
use crate::store::CatalogError;

/// A walk's statement beside its text: the value of [`Job::plan`](super::Job::plan).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WalkPlan {
    /// `$1`, `$2`, ...
    #[prost(message, repeated, tag = "1")]
    pub parameters: Vec<WalkParameter>,
    /// The tables and columns that the statement used at the start, with the columns' types.
    #[prost(string, tag = "2")]
    pub signature: String,
    /// The storage of each walked table at the start, by the table's id. The checkpoint has keys of these storages.
    #[prost(btree_map = "uint32, uint32", tag = "3")]
    pub storages: std::collections::BTreeMap<u32, u32>,
    /// The client's `lock_timeout` in milliseconds; 0 for none.
    #[prost(uint64, tag = "4")]
    pub lock_timeout: u64,
}

/// A parameter of a walk's statement.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WalkParameter {
    /// The oid of its type.
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    /// Its value in the binary format of the protocol; `None` for NULL.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub value: Option<Vec<u8>>,
}

impl WalkPlan {
    /// The record's bytes.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Reads the plan of a job.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn of(job: &super::Job) -> Result<WalkPlan, CatalogError> {
        WalkPlan::decode(&job.plan[..]).map_err(|e| corrupt(&SystemKey::Job(job.id).encode(), &e))
    }
}

/// How far a walk has come. It is stored for as long as the job's record.
///
/// A writer that moves a row across the checkpoint leaves a *note* on the new key, which reverses the checkpoint's
/// verdict: a noted key ahead is done, and a noted key behind is due.
///
/// Invariant (J-1): a row has yet to be changed exactly if its key is either ahead or noted, but not both. Batches
/// change the checkpoint under an exclusive lock, and writers change notes under a shared lock on it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The end of the table is not known yet. No key is ahead, and every row is due.
    pub is_starting: bool,
    /// The keys to visit: ascending, disjoint and not empty.
    pub ahead: Vec<Span>,
    /// The keys visited so far.
    pub rows_seen: u64,
    /// The rows updated or deleted so far.
    pub rows_changed: u64,
}

#[derive(Clone, PartialEq, Message)]
struct CheckpointRecord {
    #[prost(bool, tag = "1")]
    is_starting: bool,
    #[prost(message, repeated, tag = "2")]
    ahead: Vec<SpanRecord>,
    #[prost(uint64, tag = "3")]
    rows_seen: u64,
    #[prost(uint64, optional, tag = "4")]
    rows_changed: Option<u64>,
}

fn corrupt(key: &Key, error: &dyn std::fmt::Display) -> CatalogError {
    CatalogError::Corrupt {
        key: meridian_keys::Pretty(key.as_bytes()).to_string(),
        detail: error.to_string(),
    }
}

impl Checkpoint {
    /// Reads a job's checkpoint; `None` if the job has not begun, or is forgotten.
    pub async fn get(txn: &dyn KvTxn, job: JobId, locking: Locking) -> Result<Option<Self>, CatalogError> {
        let key = SystemKey::Checkpoint(job).encode();
        let Some(bytes) = txn.get(key.clone(), locking).await? else { return Ok(None) };
        let record = CheckpointRecord::decode(bytes).map_err(|e| corrupt(&key, &e))?;
        Ok(Some(Checkpoint {
            is_starting: record.is_starting,
            ahead: record.ahead.into_iter().map(SpanRecord::span).collect(),
            rows_seen: record.rows_seen,
            rows_changed: record.rows_changed.unwrap_or_default(),
        }))
    }

    /// The write that stores it.
    pub fn write(&self, job: JobId) -> KvWrite {
        let record = CheckpointRecord {
            is_starting: self.is_starting,
            ahead: self.ahead.iter().map(SpanRecord::of).collect(),
            rows_seen: self.rows_seen,
            rows_changed: Some(self.rows_changed),
        };
        KvWrite { key: SystemKey::Checkpoint(job).encode(), value: Some(record.encode_to_vec().into()) }
    }

    /// `true` if the walk has yet to pass the key.
    pub fn is_ahead(&self, key: &Key) -> bool {
        let after = self.ahead.partition_point(|span| span.start <= *key);
        self.ahead[..after].last().is_some_and(|span| span.contains(key.as_bytes()))
    }

    /// The key of the note on a row's key.
    pub fn note_key(job: JobId, key: &Key) -> Key {
        SystemKey::Moved { job, key: key.clone() }.encode()
    }

    /// The write that adds or removes the note on a row's key.
    pub fn note(job: JobId, key: &Key, is_noted: bool) -> KvWrite {
        KvWrite { key: Checkpoint::note_key(job, key), value: is_noted.then(|| Bytes::from_static(&[1])) }
    }

    /// The first `most` noted keys of rows, within `rows` or else anywhere.
    pub async fn noted_keys(
        txn: &dyn KvTxn,
        job: JobId,
        rows: Option<&Span>,
        most: usize,
    ) -> Result<Vec<Key>, CatalogError> {
        let prefix = Checkpoint::note_key(job, &Key::MIN);
        let mut rest = Some(match rows {
            None => Span::prefix(&prefix),
            Some(rows) => {
                let end = rows.end.as_ref().map(|end| Checkpoint::note_key(job, end));
                Span::new(Checkpoint::note_key(job, &rows.start), end.or_else(|| prefix.prefix_end()))
            }
        });
        let mut keys = Vec::new();
        while let Some(span) = rest.filter(|_| keys.len() < most) {
            let limit = (most - keys.len()).min(meridian_types::limits::SCAN_PAGE_ROWS);
            let page =
                txn.scan(ScanRequest { span, reverse: false, limit, locking: Locking::SHARED }).await?;
            keys.extend(page.rows.iter().map(|(key, _)| Key::copy_from(&key[prefix.as_bytes().len()..])));
            rest = page.resume;
        }
        Ok(keys)
    }
}
