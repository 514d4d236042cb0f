//! The node's side: its place in the queues, and hints to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use meridian_catalog::CatalogCache;
use meridian_catalog::advisory::Holder;
use meridian_catalog::notify::{Notification, QUEUE_MAX, Queue};
use meridian_datum::SqlError;
use meridian_exec::{CancelHandle, queue_is_full, sql_error};
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{
    Attempts, Cluster, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, Signal,
    TransactError, transact,
};
use meridian_tuning::tunable;
use meridian_types::{Duration, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::feed::{Feed, corrupt};
use super::lanes::{Lane, LaneWriter};
use super::listening::Listening;
use crate::node::Services;

/// How long a queue keeps notifications for a node that it does not hear of.
const LEASE: Duration = Duration::from_secs(30);
/// How often the lease is extended, and what was read is deleted.
const EXTEND: std::time::Duration = std::time::Duration::from_secs(5);
/// A node that has read so many notifications says so at once, because they count as waiting until then.
const REPORT_AFTER: u64 = QUEUE_MAX / 10;

/// How often a node that listens looks into the queue without a hint: a hint may be lost.
const LOOK: std::time::Duration = std::time::Duration::from_secs(1);
/// How long another node may take to hear of a hint.
const TELL: std::time::Duration = std::time::Duration::from_secs(1);
/// The pause between a notifier's looks at who listens to lanes.
const FIND: std::time::Duration = std::time::Duration::from_millis(100);
tunable! {
    /// So many notifications are deleted in one transaction.
    const RELEASE: u64 = 1_000, small = 2;
}

/// What the sessions of a node share.
pub struct NodeNotifications {
    kv: Arc<dyn Kv>,
    cluster: Arc<dyn Cluster>,
    catalog: Arc<CatalogCache>,
    lanes: LaneWriter,
    /// The nodes that listened to each database's lanes at the last look.
    listeners: Mutex<BTreeMap<DescriptorId, Vec<NodeId>>>,
    /// Databases whose lanes were written since then.
    unsure: Mutex<BTreeSet<DescriptorId>>,
    has_unsure: Notify,
    /// There may be notifications in lanes.
    lanes_are_told: Notify,
    /// By database.
    feeds: Mutex<BTreeMap<DescriptorId, Arc<Feed>>>,
    /// Makes the beginnings and ends of feeds serial.
    begin: tokio::sync::Mutex<()>,
    /// Databases in which somebody listened when a session notified last.
    heard: Mutex<BTreeSet<DescriptorId>>,
    /// Nodes that are yet to be told of new notifications.
    hints: Mutex<BTreeSet<NodeId>>,
    /// There are hints.
    has_hints: Notify,
    /// There are notifications.
    is_told: Notify,
    /// A feed has begun.
    has_feeds: Notify,
    /// A feed has reached [`REPORT_AFTER`].
    has_unreported: Notify,
    /// Databases whose queues had more to delete than one transaction takes.
    untrimmed: Mutex<BTreeSet<DescriptorId>>,
    has_untrimmed: Notify,
}

/// Why notifications were not appended.
pub enum Unsent {
    /// The queue is full.
    Full,
    /// The store says so.
    Store(KvError),
}

impl From<KvError> for Unsent {
    fn from(error: KvError) -> Self {
        Unsent::Store(error)
    }
}

impl TransactError for Unsent {
    fn is_conflict(&self) -> bool {
        matches!(self, Unsent::Store(error) if error.is_conflict())
    }

    fn is_ambiguous(&self) -> bool {
        matches!(self, Unsent::Store(error) if error.is_ambiguous())
    }
}

impl From<Unsent> for SqlError {
    fn from(error: Unsent) -> Self {
        match error {
            Unsent::Full => queue_is_full(),
            Unsent::Store(error) => sql_error(error),
        }
    }
}

impl NodeNotifications {
    pub(crate) fn new(kv: Arc<dyn Kv>, cluster: Arc<dyn Cluster>, catalog: Arc<CatalogCache>) -> Arc<Self> {
        Arc::new(NodeNotifications {
            kv,
            lanes: LaneWriter::new(cluster.local_node()),
            cluster,
            catalog,
            listeners: Mutex::default(),
            unsure: Mutex::default(),
            has_unsure: Notify::new(),
            lanes_are_told: Notify::new(),
            feeds: Mutex::default(),
            begin: tokio::sync::Mutex::default(),
            heard: Mutex::default(),
            hints: Mutex::default(),
            has_hints: Notify::new(),
            is_told: Notify::new(),
            has_feeds: Notify::new(),
            has_unreported: Notify::new(),
            untrimmed: Mutex::default(),
            has_untrimmed: Notify::new(),
        })
    }

    pub fn kv(&self) -> &dyn Kv {
        &*self.kv
    }

    /// Appends notifications to a database's queue as a part of a transaction. The nodes that are to be told once it has
    /// committed: none where nobody listens, and then nothing is written. With a `lane` they go there in any case, and
    /// [`Self::tell_of_lane`] finds the nodes.
    ///
    /// # Errors
    /// 54000 for a queue that is full, and those of the store.
    pub async fn append(
        &self,
        txn: &dyn KvTxn,
        database: DescriptorId,
        lane: Option<&Lane>,
        pid: i32,
        notes: &[meridian_exec::Notification],
    ) -> Result<Vec<NodeId>, Unsent> {
        let stored = |(channel, payload): &meridian_exec::Notification| Notification {
            pid,
            channel: channel.to_string(),
            payload: payload.to_string(),
        };
        if let Some(lane) = lane {
            let notifications: Vec<Notification> = notes.iter().map(stored).collect();
            self.lanes.append(&*self.kv, txn, lane, notifications).await?;
            return Ok(Vec::new());
        }
        let key = SystemKey::NotificationQueue(database).encode();
        // Where nobody listens, those who notify need not wait for each other.
        let mut locking =
            if self.heard.lock().contains(&database) { Locking::EXCLUSIVE } else { Locking::SHARED };
        let (mut queue, now) = loop {
            let row = txn.get(key.clone(), locking).await?;
            let queue = Queue::decode(row.as_deref()).map_err(corrupt)?;
            let now = self.kv.now()?.earliest();
            if queue.heard_by(now).next().is_none() {
                self.heard.lock().remove(&database);
                return Ok(Vec::new());
            }
            if locking == Locking::EXCLUSIVE {
                break (queue, now);
            }
            self.heard.lock().insert(database);
            locking = Locking::EXCLUSIVE;
        };
        let numbers = queue.append(notes.len() as u64, now).ok_or(Unsent::Full)?;
        let entry = |(number, note): (u64, &meridian_exec::Notification)| {
            let key = SystemKey::Notification { database, number }.encode();
            KvWrite { key, value: Some(stored(note).to_row()) }
        };
        let mut writes: Vec<KvWrite> = numbers.zip(notes).map(entry).collect();
        writes.push(KvWrite { key, value: Some(queue.encode()) });
        txn.write(writes).await?;
        Ok(queue.heard_by(now).collect())
    }

    /// The same as a transaction of its own.
    pub async fn append_alone(
        &self,
        database: DescriptorId,
        lane: Option<&Lane>,
        pid: i32,
        notes: &[meridian_exec::Notification],
    ) -> Result<Vec<NodeId>, Unsent> {
        transact(&*self.kv, Attempts::ONCE, |txn| async move {
            let nodes = self.append(&*txn, database, lane, pid, notes).await?;
            txn.commit().await?;
            Ok(nodes)
        })
        .await
    }

    /// New notifications were committed: tells the nodes that listen.
    pub fn tell(&self, nodes: &[NodeId]) {
        let here = self.cluster.local_node();
        if nodes.contains(&here) {
            self.look();
        }
        let mut others = nodes.iter().copied().filter(|node| *node != here).peekable();
        if others.peek().is_some() {
            self.hints.lock().extend(others);
            self.has_hints.notify_one();
        }
    }

    /// New notifications were committed to a lane: tells the nodes that are known to listen, and looks for others.
    pub fn tell_of_lane(&self, database: DescriptorId) {
        let known = self.listeners.lock().get(&database).cloned().unwrap_or_default();
        self.tell(&known);
        self.lanes_are_told.notify_one();
        self.unsure.lock().insert(database);
        self.has_unsure.notify_one();
    }

    /// Learns which nodes listen to the lanes that this one writes. No notifier waits for that.
    async fn find_listeners(&self) {
        loop {
            self.has_unsure.notified().await;
            let databases = std::mem::take(&mut *self.unsure.lock());
            for database in databases {
                // A node that is not found looks by itself.
                let (Ok(queue), Ok(now)) = (self.queue(database).await, self.kv.now()) else { continue };
                let mut nodes: Vec<NodeId> = queue.heard_by(now.earliest()).collect();
                let known = self.listeners.lock().insert(database, nodes.clone()).unwrap_or_default();
                nodes.retain(|node| !known.contains(node));
                self.tell(&nodes);
            }
            tokio::time::sleep(FIND).await;
        }
    }

    /// Merges what is new in a database's lanes.
    pub(super) async fn read_lanes(&self, feed: &Feed) {
        match feed.merged.read(&self.kv, &self.catalog.latest()).await {
            Ok(()) => {}
            Err(KvError::SnapshotTooOld { .. }) => {
                let _serial = self.begin.lock().await;
                self.end(feed);
            }
            Err(error) => tracing::debug!(%error, "notifications are read later"),
        }
    }

    /// Merges the lanes whenever they may have something new. It does not wait for the queues, which lie far away.
    async fn read_all_lanes(&self) {
        loop {
            let feeds = self.feeds();
            let mut reads = Vec::with_capacity(feeds.len());
            for feed in &feeds {
                reads.push(self.read_lanes(feed));
            }
            join_all(reads).await;
            if feeds.is_empty() {
                self.lanes_are_told.notified().await;
            } else {
                let _told = tokio::time::timeout(LOOK, self.lanes_are_told.notified()).await;
            }
        }
    }

    /// There are notifications for sessions of this node.
    pub(crate) fn look(&self) {
        self.is_told.notify_one();
        self.lanes_are_told.notify_one();
    }

    /// Changes a queue. `change` says by when it has to be committed.
    async fn change<T>(
        &self,
        database: DescriptorId,
        change: impl Fn(&mut Queue) -> (T, Option<Timestamp>),
    ) -> Result<T, KvError> {
        let (key, change) = (&SystemKey::NotificationQueue(database).encode(), &change);
        transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let row = txn.get(key.clone(), Locking::EXCLUSIVE).await?;
            let mut queue = Queue::decode(row.as_deref()).map_err(corrupt)?;
            queue.expire(self.kv.now()?.earliest());
            let (result, until) = change(&mut queue);
            let entry = |number| SystemKey::Notification { database, number }.encode();
            let read = queue.release(RELEASE.get()).map(|number| KvWrite { key: entry(number), value: None });
            let mut writes: Vec<KvWrite> = read.collect();
            let has_more = writes.len() as u64 >= RELEASE.get();
            if has_more {
                RELEASE.note_crossing();
            }
            writes.push(KvWrite { key: key.clone(), value: Some(queue.encode()) });
            txn.write(writes).await?;
            until.into_iter().for_each(|until| txn.limit_commit_timestamp(until));
            txn.commit().await?;
            if has_more {
                self.untrimmed.lock().insert(database);
                self.has_untrimmed.notify_one();
            }
            Ok(result)
        })
        .await
    }

    /// Goes on deleting the notifications that all listeners have read. No lease waits for that.
    async fn trim_queues(&self) {
        loop {
            self.has_untrimmed.notified().await;
            let databases = std::mem::take(&mut *self.untrimmed.lock());
            for database in databases {
                if let Err(error) = self.change(database, |_| ((), None)).await {
                    tracing::debug!(%error, "old notifications are deleted later");
                }
            }
        }
    }

    async fn queue(&self, database: DescriptorId) -> Result<Queue, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let txn = self.kv.begin_read_only(options);
        let row = txn.get(SystemKey::NotificationQueue(database).encode(), Locking::PLAIN).await?;
        Queue::decode(row.as_deref()).map_err(corrupt)
    }

    /// How much of a queue is taken.
    pub(crate) async fn usage(&self, database: DescriptorId) -> Result<f64, KvError> {
        Ok(self.queue(database).await?.usage(self.kv.now()?.earliest()))
    }

    /// Makes a session hear what is committed from now on.
    pub async fn join(&self, database: DescriptorId, cancel: CancelHandle) -> Result<Listening, KvError> {
        let _serial = self.begin.lock().await;
        let known = self.feeds.lock().get(&database).cloned();
        let now = self.kv.now()?.latest();
        let (feed, next) = match known.filter(|feed| feed.lease_end() > now) {
            Some(feed) => {
                let next = self.queue(database).await?.next();
                (feed, next)
            }
            None => {
                let holder = Holder { node: self.cluster.local_node(), start: now };
                let until = now + LEASE;
                let join = |queue: &mut Queue| {
                    // An attempt before may have been committed after all.
                    if queue.listener(holder).is_none() {
                        queue.join(holder, until);
                    }
                    (queue.listener(holder).map_or(queue.next(), |l| l.read), Some(until))
                };
                let next = self.change(database, join).await?;
                let feed = Arc::new(Feed::new(database, holder, until, next));
                if let Some(lost) = self.feeds.lock().insert(database, feed.clone()) {
                    lost.lose();
                }
                self.has_feeds.notify_one();
                self.lanes_are_told.notify_one();
                (feed, next)
            }
        };
        Ok(Listening::new(feed.clone(), feed.add(next, cancel)))
    }

    /// Ends a feed and its sessions. Its database may have a newer one by now, which stays. The caller holds `begin`.
    fn end(&self, feed: &Feed) {
        feed.lose();
        self.feeds.lock().retain(|_, known| !std::ptr::eq(&**known, feed));
    }

    fn feeds(&self) -> Vec<Arc<Feed>> {
        self.feeds.lock().values().cloned().collect()
    }

    /// Reads what is new, whenever there may be something.
    async fn read_all(&self) {
        loop {
            let feeds = self.feeds();
            for feed in &feeds {
                if let Err(error) = feed.read(&*self.kv).await {
                    tracing::debug!(%error, "notifications are read later");
                } else if feed.has_unreported(REPORT_AFTER) {
                    self.has_unreported.notify_one();
                }
            }
            if feeds.is_empty() {
                self.is_told.notified().await;
            } else {
                let _told = tokio::time::timeout(LOOK, self.is_told.notified()).await;
            }
        }
    }

    /// Tells other nodes of what sessions of this one have committed. Each has one hint under way at most, and a far or
    /// silent one delays no other.
    async fn send_hints(&self) {
        let (mut under_way, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            self.hints.lock().retain(|node| {
                let is_free = busy.insert(*node);
                if is_free {
                    under_way.push(self.hint(*node));
                }
                !is_free
            });
            tokio::select! {
                () = self.has_hints.notified() => {}
                Some(node) = under_way.next() => {
                    busy.remove(&node);
                }
            }
        }
    }

    async fn hint(&self, node: NodeId) -> NodeId {
        // A node that does not hear of it looks by itself.
        let _heard = tokio::time::timeout(TELL, self.cluster.signal_session(node, 0, Signal::Notified)).await;
        node
    }

    /// Keeps the node's place in the queues while sessions listen.
    async fn keep_places(&self) {
        loop {
            let feeds = self.feeds();
            if feeds.is_empty() {
                self.has_feeds.notified().await;
            }
            let _is_due = tokio::time::timeout(EXTEND, self.has_unreported.notified()).await;
            for feed in self.feeds() {
                let _serial = self.begin.lock().await;
                let is_over = match self.keep_place(&feed).await {
                    Ok(is_kept) => !is_kept,
                    Err(error) => {
                        tracing::debug!(%error, "the place in a queue of notifications is kept later");
                        self.kv.now().is_ok_and(|now| now.earliest() > feed.lease_end())
                    }
                };
                if is_over {
                    self.end(&feed);
                }
            }
        }
    }

    /// Extends a lease, or gives it up where no session listens any more. False when the place is gone.
    async fn keep_place(&self, feed: &Feed) -> Result<bool, KvError> {
        let (holder, end) = (feed.holder, self.kv.now()?.latest() + LEASE);
        let read = feed.read_by_all();
        let keep = |queue: &mut Queue| {
            let Some(until) = queue.listener(holder).map(|l| l.until) else { return (false, None) };
            match read {
                Some(read) => queue.extend(holder, end, read),
                None => queue.leave(holder),
            }
            (read.is_some(), Some(until))
        };
        let is_kept = self.change(feed.database, keep).await?;
        if is_kept {
            feed.set_lease_end(end);
            feed.set_reported(read.unwrap_or_default());
        }
        Ok(is_kept)
    }
}

impl Services {
    /// Brings notifications to the sessions of this node that listen, until `shutdown` resolves. The server spawns it once per
    /// node. It sleeps while there are none.
    pub async fn deliver_notifications(self: Arc<Self>, shutdown: impl Future<Output = ()> + Send) {
        let notifications = self.notifications.clone();
        tokio::select! {
            () = shutdown => {}
            () = notifications.read_all() => {}
            () = notifications.read_all_lanes() => {}
            () = notifications.find_listeners() => {}
            () = notifications.lanes.trim(&*notifications.kv) => {}
            () = notifications.send_hints() => {}
            () = notifications.keep_places() => {}
            () = notifications.trim_queues() => {}
        }
    }
}
