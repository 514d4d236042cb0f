//! A transaction over one tentative state. It takes no locks, and its writes stay in its buffer.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_available::{Context, WRITE_BYTES_MAX};
use meridian_kv_api::{
    KvError, KvTxn, KvWrite, Locking, RetryReason, Savepoint, ScanPage, ScanRequest, Sight, WriteBuffer,
};
use meridian_types::{Key, NodeId, Timestamp, TxnId};
use parking_lot::Mutex;

use super::LocalCopy;
use super::state::State;
use crate::settings::available::AvailableSettings;

/// Stops a statement early whose write could never fit. The buffer also has index entries, which a write has not.
const BUFFER_BYTES_MAX: usize = 32 * WRITE_BYTES_MAX;

pub struct CopyTxn {
    /// The state, and whether anything was read from it.
    snapshot: Mutex<(Arc<State>, bool)>,
    buffer: Mutex<WriteBuffer>,
    user: User,
}

/// The quorum reads of all attempts of a transaction. A retry begins on a repaired state, and need not ask again.
#[derive(Default)]
pub struct Asked {
    quorum: u32,
    needed: Context,
}

/// The work that a transaction serves.
pub enum User {
    /// The copy applies a write, or reads the rows that one has replaced.
    Copy,
    /// A client's available transaction.
    Client { copy: Arc<LocalCopy>, settings: AvailableSettings, asked: Arc<Mutex<Asked>> },
    /// A strict session that is cut off. It may call functions such as `set_config`, but gets no row.
    CutOff,
}

impl CopyTxn {
    pub fn new(state: Arc<State>, user: User) -> CopyTxn {
        let mut buffer = WriteBuffer::new();
        if !matches!(user, User::Copy) {
            buffer.limit_bytes(BUFFER_BYTES_MAX);
        }
        CopyTxn { snapshot: Mutex::new((state, false)), buffer: Mutex::new(buffer), user }
    }

    pub fn over(state: Arc<State>) -> CopyTxn {
        CopyTxn::new(state, User::Copy)
    }

    pub fn state(&self) -> Arc<State> {
        self.snapshot.lock().0.clone()
    }

    /// Moves to a later state, unless reads or plans tie the transaction to its own.
    pub fn move_to(&self, later: Arc<State>) -> bool {
        let (state, was_read) = &mut *self.snapshot.lock();
        let is_free = !*was_read && Arc::ptr_eq(&state.base.schema, &later.base.schema);
        if is_free {
            *state = later;
        }
        is_free
    }

    pub fn written_keys(&self) -> Vec<Key> {
        self.buffer.lock().iter().map(|(key, _)| key.clone()).collect()
    }

    pub fn take_writes(&self) -> WriteBuffer {
        std::mem::take(&mut *self.buffer.lock())
    }

    fn is_of_successor(&self, key: &Key) -> bool {
        self.snapshot.lock().0.base.schema.is_of_successor(key)
    }

    fn check_connected(&self) -> Result<(), KvError> {
        match self.user {
            User::CutOff => Err(KvError::Unavailable { detail: "this node reaches no majority".to_owned() }),
            User::Copy | User::Client { .. } => Ok(()),
        }
    }

    /// The state from which to read a key, once the read quorum of its table has answered.
    async fn state_for(&self, key: &Key) -> Result<Arc<State>, KvError> {
        self.check_connected()?;
        let of_table = self.snapshot.lock().0.base.schema.quorums_of(key)?.read;
        if let User::Client { copy, settings, asked } = &self.user {
            let quorum = settings.read_quorum.unwrap_or(of_table);
            if quorum > asked.lock().quorum.max(1) {
                let (needed, repaired) = Box::pin(copy.read_quorum(quorum, settings.timeout)).await?;
                self.move_to(repaired);
                let mut asked = asked.lock();
                asked.quorum = asked.quorum.max(quorum);
                asked.needed.merge(&needed);
            }
            if quorum > 1 && !self.state().covers(&asked.lock().needed) {
                return Err(KvError::Retry { reason: RetryReason::Changed });
            }
        }
        let mut snapshot = self.snapshot.lock();
        snapshot.1 = true;
        Ok(snapshot.0.clone())
    }
}

#[async_trait]
impl KvTxn for CopyTxn {
    /// The executor writes only in a transaction with an id. No shard ever sees this one.
    fn id(&self) -> Option<TxnId> {
        Some(TxnId { first_start: self.snapshot.lock().0.base.at, node: NodeId::default(), seq: 0 })
    }

    /// No snapshot of the store has the tentative rows.
    fn read_timestamp(&self) -> Option<Timestamp> {
        None
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        let own = self.buffer.lock().seen(&key, locking.sight).cloned();
        match own {
            Some(value) => Ok(value),
            None if self.is_of_successor(&key) => Ok(None),
            None => self.state_for(&key).await?.get(key).await,
        }
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            values.push(self.get(key, locking).await?);
        }
        Ok(values)
    }

    async fn lock_free(&self, _: Vec<Key>, _: Locking, _: usize) -> Result<Vec<Option<Bytes>>, KvError> {
        Err(KvError::NeedsMajority { what: "SKIP LOCKED".to_owned() })
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        let ScanRequest { span, reverse, limit, locking } = request;
        if span.is_empty() || self.is_of_successor(&span.start) {
            return Ok(ScanPage::default());
        }
        let page = self.state_for(&span.start).await?.scan(&span, reverse, limit).await?;
        Ok(self.buffer.lock().overlay(page, &span, reverse, limit, locking.sight))
    }

    async fn write(&self, mut writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.check_connected()?;
        let state = self.state();
        writes.retain(|write| !state.base.schema.is_of_successor(&write.key));
        for write in &writes {
            state.base.schema.quorums_of(&write.key)?;
        }
        self.buffer.lock().write(writes)
    }

    fn open_sight(&self) -> Sight {
        Sight::Before(self.buffer.lock().open_sight())
    }

    fn close_sight(&self, sight: Sight) {
        if let Sight::Before(end) = sight {
            self.buffer.lock().close_sight(end);
        }
    }

    fn savepoint(&self) -> Savepoint {
        self.buffer.lock().savepoint()
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.buffer.lock().rollback_to(savepoint);
        Ok(())
    }

    fn limit_commit_timestamp(&self, _: Timestamp) {}

    fn raise_commit_timestamp(&self, _: Timestamp) {}

    fn written_bytes(&self) -> usize {
        self.buffer.lock().bytes()
    }

    fn held_bytes(&self) -> usize {
        self.buffer.lock().held_bytes()
    }

    /// The session has logged the writes and taken them out by now.
    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        assert!(self.buffer.lock().is_empty(), "tentative writes are committed through their copy");
        Ok(None)
    }

    async fn rollback(&self) {
        self.take_writes();
    }
}
