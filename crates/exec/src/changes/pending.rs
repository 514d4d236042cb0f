//! The log of an open transaction.
//!
//! Full chunks become writes of the transaction as they come, so the log of a large one holds little memory, and a
//! rollback undoes them with the rows. The head is written just before the commit.
//!
//! A short log stays in memory if its transaction has written to a family. Its head then has all records, and lies in a
//! tenant's directory (docs/decisions/0198).

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::boxed;
use bytes::{Bytes, BytesMut};
use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::change_log::{self, Lane, Section};
use meridian_keys::home::{self, Home, Kind};
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, KvWrite, transact, write_bytes};
use meridian_tuning::tunable;
use meridian_types::{Duration, Gate, Key, Labels, Timestamp};
use prost::Message;

use super::COMMIT_WINDOW;
use super::families::Directory;
use super::record::{Apart, Head, MESSAGE_LABEL, Record, Row};
use super::table_log::TableLog;
use crate::kv_error::sql_error;

tunable! {
    /// Small, because the first write after a savepoint copies the unfinished chunk.
    const CHUNK_BYTES: usize = 16 << 10, small = 64;

    /// A row that lies apart is cut into chunks of this size.
    const APART_BYTES: usize = 256 << 10, small = 16;

    /// A longer log lies in a lane, and not in a directory.
    const HEAD_BYTES_MAX: usize = 256 << 10, small = 512;
}

/// The records of one transaction.
///
/// Invariant: the records are `written` chunks in the transaction, then `unwritten`, then `tail`.
#[derive(Clone, Debug)]
pub struct PendingLog {
    pub(crate) lane: Lane,
    /// The last description of each table in the log.
    described: BTreeMap<TableId, Bytes>,
    /// The time and the key prefix of the chunks, once one is written.
    chunks_at: Option<(Timestamp, Key)>,
    written: u64,
    /// The size of those chunks, as the store counts it.
    pub(super) written_bytes: usize,
    unwritten: Vec<Bytes>,
    tail: BytesMut,
    records: u64,
    /// The time and the common part of the keys of rows that lie apart, once one does.
    apart_at: Option<(Timestamp, Key)>,
    /// The number of their chunks.
    apart: u64,
    /// That of the first row in a family.
    pub(super) directory: Option<Directory>,
    /// Those of all records.
    labels: Labels,
    /// See [`Head::transaction`].
    transaction: Option<u32>,
}

impl PendingLog {
    pub(super) fn new(lane: Lane) -> Self {
        let (described, unwritten, tail) = Default::default();
        PendingLog {
            lane,
            described,
            chunks_at: None,
            written: 0,
            written_bytes: 0,
            unwritten,
            tail,
            records: 0,
            apart_at: None,
            apart: 0,
            transaction: None,
            directory: None,
            labels: Labels::default(),
        }
    }

    pub(super) fn label(&mut self, labels: impl Iterator<Item = u32>) {
        labels.for_each(|label| self.labels.insert(label));
    }

    /// `true` while the head could hold all records.
    fn is_short(&self) -> bool {
        self.written == 0 && self.apart == 0 && !HEAD_BYTES_MAX.is_exceeded_by(self.held_bytes())
    }

    /// `true` if the log has no directory, and could still lie in one.
    pub(super) fn seeks_directory(&self) -> bool {
        self.directory.is_none() && self.is_short()
    }

    /// The log with the id that subscribers are told.
    pub fn with_transaction(mut self: Arc<Self>, id: Option<i64>) -> Arc<Self> {
        if let Some(id) = id {
            Arc::make_mut(&mut self).set_transaction(id);
        }
        self
    }

    pub(crate) fn set_transaction(&mut self, id: i64) {
        self.transaction = Some(id as u32);
    }

    pub(super) fn push(&mut self, record: Record) {
        if matches!(record, Record::Message(_)) {
            self.labels.insert(MESSAGE_LABEL);
        }
        record.append_to(&mut self.tail);
        self.records += 1;
        while CHUNK_BYTES.is_reached_by(self.tail.len()) {
            self.unwritten.push(self.tail.split_to(CHUNK_BYTES.get()).freeze());
        }
    }

    fn date_apart(&mut self, kv: &dyn Kv, txn: &dyn KvTxn) -> Result<Key, KvError> {
        let (now, id) = (kv.now()?.earliest(), txn.id().expect("a transaction that writes has an id"));
        Ok(self.apart_at.get_or_insert_with(|| (now, change_log::apart_at(now, id))).1.clone())
    }

    /// Adds a reference to a row that must stay in its region. Returns the writes that store it there.
    pub(super) fn push_apart(
        &mut self,
        row: &Row,
        region: &str,
        kv: &dyn Kv,
        txn: &dyn KvTxn,
    ) -> Result<Vec<KvWrite>, KvError> {
        let (at, home) = (self.date_apart(kv, txn)?, Home::of_database(self.lane.database, region));
        let (bytes, first) = (Bytes::from(row.encode_to_vec()), self.apart);
        let mut writes = Vec::new();
        for chunk in bytes.chunks(APART_BYTES.piece_of(bytes.len())) {
            let (key, value) =
                (change_log::apart(home, at.as_bytes(), self.apart), Some(bytes.slice_ref(chunk)));
            self.written_bytes += write_bytes(&key, value.as_ref());
            self.apart += 1;
            writes.push(KvWrite { key, value });
        }
        self.push(Record::Apart(Apart { region: region.to_owned(), first, chunks: self.apart - first }));
        Ok(writes)
    }

    /// `true` for the keys that [`PendingLog::push_apart`] makes.
    pub(crate) fn is_apart(key: &Key) -> bool {
        home::parse(key.as_bytes()).is_some_and(|key| key.kind == Kind::Changes as i64)
    }

    /// Gives those writes of a detached log the present time, since they would be trimmed by their own.
    pub(crate) fn reattach_apart(
        &mut self,
        mut writes: Vec<KvWrite>,
        kv: &dyn Kv,
        txn: &dyn KvTxn,
    ) -> Result<Vec<KvWrite>, KvError> {
        for write in &mut writes {
            let key = change_log::apart_again(write.key.as_bytes(), self.date_apart(kv, txn)?.as_bytes());
            write.key =
                key.ok_or_else(|| KvError::Internal { detail: "a logged row has a damaged key".into() })?;
        }
        Ok(writes)
    }

    /// Describes a table, unless the log has this description of it already.
    pub(super) fn describe(&mut self, table: &TableLog) {
        if self.described.get(&table.id) != Some(&table.description) {
            self.described.insert(table.id, table.description.clone());
            self.push(Record::Table(table.description.clone()));
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.unwritten.len() * CHUNK_BYTES.get() + self.tail.len()
    }

    fn entry(&self, section: Section, kv: &dyn Kv, txn: &dyn KvTxn) -> Result<(Timestamp, Key), KvError> {
        let now = kv.now()?.earliest();
        Ok((now, self.lane.entry(section, now, txn.id().expect("a transaction that writes has an id"))))
    }

    /// Takes the full chunks, which the caller writes in `txn`.
    pub(super) fn take_chunks(&mut self, kv: &dyn Kv, txn: &dyn KvTxn) -> Result<Vec<KvWrite>, KvError> {
        if self.directory.is_some() && self.is_short() {
            return Ok(Vec::new());
        }
        self.directory = None;
        if self.chunks_at.is_none() && !self.unwritten.is_empty() {
            self.chunks_at = Some(self.entry(Section::Chunks, kv, txn)?);
        }
        let Some((_, prefix)) = &self.chunks_at else { return Ok(Vec::new()) };
        let write = |(chunk, number)| KvWrite {
            key: change_log::chunk(prefix.as_bytes(), number),
            value: Some(chunk),
        };
        let writes: Vec<KvWrite> = self.unwritten.drain(..).zip(self.written..).map(write).collect();
        self.written += writes.len() as u64;
        self.written_bytes += writes.iter().map(|w| write_bytes(&w.key, w.value.as_ref())).sum::<usize>();
        Ok(writes)
    }

    /// The lane and the records, for a transaction that commits much later. Its chunks are taken out of `writes`,
    /// because their keys have the present time and would be trimmed.
    pub(crate) fn detach(&self, writes: &mut Vec<KvWrite>) -> (Lane, Bytes) {
        let written = writes.extract_if(.., |write| change_log::contains(write.key.as_bytes()));
        let mut records = BytesMut::new();
        for chunk in written.filter_map(|write| write.value).chain(self.unwritten.iter().cloned()) {
            records.extend_from_slice(&chunk);
        }
        records.extend_from_slice(&self.tail);
        (self.lane, records.freeze())
    }

    /// The inverse of [`PendingLog::detach`].
    pub(crate) fn attach(lane: Lane, records: &Bytes) -> Self {
        let chunks = records.chunks_exact(CHUNK_BYTES.get());
        let tail = BytesMut::from(chunks.remainder());
        PendingLog {
            tail,
            unwritten: chunks.map(|chunk| records.slice_ref(chunk)).collect(),
            records: Record::count_in(records),
            ..PendingLog::new(lane)
        }
    }

    /// Writes the rest of the log. Without `catalog`, as [`PendingLog::seal`] defines it, the head lies in the lane and
    /// has no labels.
    pub(crate) async fn write(
        mut self,
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        catalog: Option<&CatalogSnapshot>,
    ) -> Result<(), KvError> {
        let catalog = catalog.filter(|catalog| catalog.has(Gate::Sql6));
        self.directory.take_if(|directory| !catalog.is_some_and(|catalog| directory.is_followed(catalog)));
        let mut writes = self.take_chunks(kv, txn)?;
        let (now, mut key) = self.entry(Section::Heads, kv, txn)?;
        if let Some(directory) = &self.directory {
            let id = txn.id().expect("a transaction that writes has an id");
            key = change_log::head_in(directory.prefix.as_bytes(), now, id);
        }
        let mut tail = self.tail.freeze();
        if !self.unwritten.is_empty() {
            self.unwritten.push(tail);
            tail = self.unwritten.concat().into();
        }
        let chunks_at = self.chunks_at.map(|(_, prefix)| prefix.into_bytes()).unwrap_or_default();
        let apart_at = self.apart_at.map(|(_, common)| common.into_bytes()).unwrap_or_default();
        let (chunks, records) = (self.written, self.records);
        let head = Head { chunks_at, chunks, tail, records, apart_at, transaction: self.transaction };
        let mut value = catalog.map(|_| self.labels.prefix()).unwrap_or_default();
        value.reserve_exact(head.encoded_len());
        head.encode(&mut value).expect("the buffer grows");
        writes.push(KvWrite { key, value: Some(value.into()) });
        // Readers look no further back for heads. A commit is never below the time of its last write.
        txn.limit_commit_timestamp(now + COMMIT_WINDOW);
        // All rows have passed `transactions.bytes_max` by now, and the log does not count against it.
        txn.limit_bytes(usize::MAX);
        txn.write(writes).await
    }

    /// Writes the rest of the log in its transaction, which commits next. `retention` is the setting `gc.ttl`.
    ///
    /// The caller gives a `catalog` only if the transaction's tables will be as there at its commit timestamp. It must not
    /// be carried afterwards, and must not change the schema.
    ///
    /// # Errors
    /// 72000 where the first chunks would be trimmed before subscribers have had time to read them.
    pub async fn seal(
        self: Arc<Self>,
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        retention: Duration,
        catalog: Option<&CatalogSnapshot>,
    ) -> Result<()> {
        let longest = COMMIT_WINDOW + Duration::from_nanos(retention.as_nanos() / 2);
        if let Some(first) = self.chunks_at.iter().chain(&self.apart_at).map(|(time, _)| *time).min()
            && kv.now().map_err(sql_error)?.earliest().since(first) > longest
        {
            let message = "the transaction has written to published tables for more than half of \"gc.ttl\"";
            return Err(SqlError::new(SqlState::SNAPSHOT_TOO_OLD, message)
                .with_hint("Raise the cluster setting \"gc.ttl\", or use shorter transactions."));
        }
        Arc::unwrap_or_clone(self).write(kv, txn, catalog).await.map_err(sql_error)
    }

    /// Commits a log that has only messages in a transaction of its own, and returns its timestamp.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn commit_alone(&self, kv: &dyn Kv) -> Result<Timestamp> {
        assert_eq!(self.written, 0, "chunks belong to the transaction that has written them");
        let committed = transact(kv, Attempts::ONCE, |txn| async move {
            self.clone().write(kv, &*txn, None).await?;
            txn.commit().await
        })
        .await;
        Ok(committed.map_err(sql_error)?.expect("a transaction that has written has a timestamp"))
    }
}

/// A transaction's log at one moment; `None` before its first record. Copies share the log until one of them grows.
pub(crate) type LogState = Option<Arc<PendingLog>>;
