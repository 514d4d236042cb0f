//! One database's log and tentative state on this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use meridian_available::{Context, Dot, Gossip, Log, Message, VersionVector, Write};
use meridian_catalog::DatabaseId;
use meridian_kv_api::{CopyHost, LogChange, LogWritten};
use meridian_types::{Key, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

use super::lock_wait::Holder;
use super::monitor::Counters;
use super::own::Proposal;
use super::state::State;
use super::{follow, gossip, own};
use crate::node::Services;

/// Gossip beyond this many waiting messages is dropped. Anti-entropy repairs the loss.
const INBOX: usize = 1024;

/// A copy, or the hints of a node that is none.
pub struct LocalCopy {
    pub database: DatabaseId,
    pub host: Arc<dyn CopyHost>,
    pub(super) core: Mutex<Core>,
    /// `None` unless the node serves available transactions. Also signals changes of `core`.
    pub(super) state: watch::Sender<Option<Arc<State>>>,
    /// Held from reading `state` until replacing it.
    pub(super) replacing: tokio::sync::Mutex<()>,
    /// The node has a base from its last run, but no state yet.
    pub(super) is_starting: AtomicBool,
    /// Wakes `follow`.
    pub(super) work: Notify,
    /// The statements that wait for a later state.
    pub(super) waiters: AtomicUsize,
    /// The newest catalog version for which a statement has waited in vain.
    pub unreached_version: AtomicU64,
    /// Each session has one proposal at most.
    pub proposals: mpsc::UnboundedSender<Proposal>,
    pub(super) inbox: mpsc::Sender<(NodeId, Message)>,
    /// Queues of the transactions that have met a conflict, by its key.
    pub(super) turns: Mutex<BTreeMap<Key, Arc<tokio::sync::Mutex<()>>>>,
    pub(super) counters: Arc<Counters>,
    /// The strict transaction that this node's committer waits for.
    pub(super) lock_holder: Mutex<Option<Holder>>,
}

pub(super) struct Core {
    pub(super) log: Log,
    pub(super) gossip: Gossip,
    /// The database's copies, this node included if it is one.
    pub(super) copies: Vec<NodeId>,
}

/// Counts a statement among the waiters, also if it is cancelled.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn log_key(dot: Dot) -> Bytes {
    [dot.origin.0.to_be_bytes(), dot.number.to_be_bytes()].concat().into()
}

impl LocalCopy {
    /// Starts the tasks of a log. They end when the returned set is dropped.
    pub(super) fn start(
        shared: &Arc<Services>,
        host: Arc<dyn CopyHost>,
        database: DatabaseId,
        log: Log,
    ) -> (Arc<LocalCopy>, JoinSet<()>) {
        let (proposals, proposed) = mpsc::unbounded_channel();
        let (inbox, received) = mpsc::channel(INBOX);
        let set = host.databases().into_iter().find(|set| set.database == u64::from(database.0));
        let copy = Arc::new(LocalCopy {
            database,
            is_starting: AtomicBool::new(set.as_ref().is_some_and(|set| set.base.is_some())),
            core: Mutex::new(Core {
                log,
                gossip: Gossip::new(host.token()),
                copies: set.map(|set| set.nodes).unwrap_or_default(),
            }),
            host,
            state: watch::Sender::new(None),
            replacing: Default::default(),
            work: Notify::new(),
            waiters: AtomicUsize::new(0),
            unreached_version: AtomicU64::new(0),
            proposals,
            inbox,
            turns: Mutex::default(),
            counters: shared.copies.counters.clone(),
            lock_holder: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(own::run(shared.clone(), copy.clone(), proposed));
        tasks.spawn(follow::run(shared.clone(), copy.clone()));
        tasks.spawn(gossip::run(copy.clone(), received));
        (copy, tasks)
    }

    /// The database's id for the store.
    pub(super) fn id(&self) -> u64 {
        self.database.0.into()
    }

    pub(super) fn current(&self) -> Option<Arc<State>> {
        self.state.borrow().clone()
    }

    /// Wakes all who wait for a quorum or a state.
    pub(super) fn note_change(&self) {
        self.state.send_modify(|_| {});
    }

    /// Waits until `look` finds something. It looks again after each change.
    pub(super) async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(found) = look() {
                return found;
            }
            changes.changed().await.expect("the copy has the sender");
        }
    }

    /// Hurries the copy to a state that `fits`. `None` if the node has stopped being a copy.
    pub async fn await_state(&self, fits: impl Fn(&State) -> bool + Send + Sync) -> Option<Arc<State>> {
        let look = || Some(self.current()).filter(|state| state.as_deref().is_none_or(&fits));
        if let Some(state) = look() {
            return state;
        }
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiters);
        self.work.notify_one();
        self.until(look).await
    }

    /// Like [`LocalCopy::await_state`], for a state that shows all of a context.
    pub async fn await_context(&self, context: &Context) -> Option<Arc<State>> {
        self.await_state(|state| state.covers(context)).await
    }

    pub(super) fn persist(&self, writes: &[Arc<Write>]) -> LogWritten {
        let records =
            writes.iter().map(|write| LogChange { key: log_key(write.dot), value: Some(write.encode()) });
        self.host.write_log(self.id(), records.collect())
    }

    /// Removes the writes that the log has dropped from the disk.
    pub(super) fn collect_garbage(&self) {
        // The lock keeps a removal from overtaking a later record of the same write.
        let mut core = self.core.lock();
        let garbage = core.log.take_garbage();
        if !garbage.is_empty() {
            let removals = garbage.into_iter().map(|dot| LogChange { key: log_key(dot), value: None });
            drop(self.host.write_log(self.id(), removals.collect()));
        }
    }

    /// See [`Log::pending`].
    pub(super) fn pending(&self, applied: &VersionVector, most: usize, bytes_max: usize) -> Vec<Arc<Write>> {
        self.core.lock().log.pending(applied, most, bytes_max)
    }

    /// True if the log has writes that are not known to be committed.
    pub(super) fn has_pending(&self) -> bool {
        let log = &self.core.lock().log;
        log.last_dots().any(|dot| !log.committed().contains(dot))
    }

    /// Counts the outcomes of one transaction of the committer.
    pub(super) fn note_committed(&self, committed: u64, rejected: u64) {
        self.counters.committed.fetch_add(committed, Ordering::Relaxed);
        self.counters.rejected.fetch_add(rejected, Ordering::Relaxed);
    }
}

impl LocalCopy {
    /// One of the keys for which retried transactions queue. A new transaction must not overtake them.
    pub fn contended(&self, keys: &[Key]) -> Option<Key> {
        let turns = self.turns.lock();
        keys.iter().find(|key| turns.get(*key).is_some_and(|queue| Arc::strong_count(queue) > 1)).cloned()
    }

    pub fn queue_of(&self, key: Key) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock();
        turns.retain(|_, queue| Arc::strong_count(queue) > 1);
        turns.entry(key).or_default().clone()
    }
}
