//! The notifications of one database, as a node has read them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use meridian_catalog::DatabaseId;
use meridian_catalog::advisory::Holder;
use meridian_catalog::notify::{Notification, UnreadableQueue};
use meridian_exec::CancelHandle;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, first_rows};
use meridian_tuning::tunable;
use meridian_types::{Timestamp, limits};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::channels::{Channels, Waking, enlist};
use super::merge::Merged;

tunable! {
    /// The latest notifications are kept for the sessions of the node up to this size. Who is further behind reads the queue.
    pub(super) const RECENT_BYTES_MAX: usize = 1 << 20, small = 128;

    /// So many notifications are handed to a session at once.
    const PAGE: usize = 256, small = 2;
}

/// How far a session has read.
#[derive(Debug)]
pub struct Place {
    next: AtomicU64,
    /// Changes under the lock of the feed's `recent`.
    is_asleep: AtomicBool,
    woken: Notify,
    /// Ends the session.
    cancel: CancelHandle,
}

impl Place {
    /// The first number that it has yet to read.
    pub(super) fn next(&self) -> u64 {
        self.next.load(Ordering::Acquire)
    }

    /// Ends the session, which has missed notifications.
    pub(super) fn lose(&self) {
        self.cancel.terminate();
    }

    /// Moves a sleeping session to `next`. Returns `false` if it was awake.
    fn wake(&self, next: u64) -> bool {
        let was_asleep = self.is_asleep.swap(false, Ordering::AcqRel);
        if was_asleep {
            self.next.fetch_max(next, Ordering::AcqRel);
        }
        was_asleep
    }

    pub(super) fn pass(&self, count: usize) {
        self.next.fetch_add(count as u64, Ordering::AcqRel);
    }
}

/// The latest notifications.
#[derive(Debug)]
struct Recent {
    /// The number of the first.
    first: u64,
    all: VecDeque<Arc<Notification>>,
    bytes: usize,
    channels: Channels<Place>,
}

impl Recent {
    /// The first number that the node has yet to read.
    fn end(&self) -> u64 {
        self.first + self.all.len() as u64
    }
}

/// What a node has read of a database's queue.
#[derive(Debug)]
pub struct Feed {
    pub(super) database: DescriptorId,
    /// The node as a listener.
    pub(super) holder: Holder,
    /// The database's lanes, of which there may be none.
    pub merged: Merged,
    lease_end: AtomicU64,
    /// The first number that the queue keeps for the node.
    reported: AtomicU64,
    recent: Mutex<Recent>,
    /// Makes readings serial.
    reading: tokio::sync::Mutex<()>,
    places: Mutex<Vec<Weak<Place>>>,
}

/// What is stored is not what was written.
pub(super) fn corrupt(error: UnreadableQueue) -> KvError {
    KvError::Internal { detail: error.to_string() }
}

fn size(notification: &Notification) -> usize {
    size_of::<Notification>() + notification.channel.len() + notification.payload.len()
}

/// Reads notifications from a number on: at most `limit`.
async fn entries(
    kv: &dyn Kv,
    database: DescriptorId,
    from: u64,
    limit: usize,
) -> Result<Vec<(u64, Arc<Notification>)>, KvError> {
    let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
    let span = SystemKey::notifications(database, from..u64::MAX);
    let page = first_rows(&*txn, span, limit, Locking::PLAIN).await?;
    let mut found = Vec::with_capacity(page.rows.len());
    for (key, value) in page.rows {
        let Ok(SystemKey::Notification { number, .. }) = SystemKey::decode(key.as_bytes()) else {
            return Err(KvError::Internal { detail: format!("{key:?} is no notification's") });
        };
        found.push((number, Arc::new(Notification::of_row(&value).map_err(corrupt)?)));
    }
    Ok(found)
}

impl Feed {
    pub(super) fn new(database: DescriptorId, holder: Holder, lease_end: Timestamp, next: u64) -> Self {
        Feed {
            database,
            holder,
            merged: Merged::new(DatabaseId(database.get() as u32), holder.start),
            lease_end: AtomicU64::new(lease_end.as_nanos()),
            reported: AtomicU64::new(next),
            recent: Mutex::new(Recent {
                first: next,
                all: VecDeque::new(),
                bytes: 0,
                channels: Channels::default(),
            }),
            reading: tokio::sync::Mutex::default(),
            places: Mutex::default(),
        }
    }

    /// Until when the queue keeps what the node has yet to read, for certain.
    pub(super) fn lease_end(&self) -> Timestamp {
        Timestamp::from_nanos(self.lease_end.load(Ordering::Acquire))
    }

    pub(super) fn set_lease_end(&self, end: Timestamp) {
        self.lease_end.fetch_max(end.as_nanos(), Ordering::AcqRel);
    }

    pub(super) fn set_reported(&self, read: u64) {
        self.reported.fetch_max(read, Ordering::AcqRel);
    }

    /// `true` if the queue keeps at least `count` notifications that all sessions have read.
    pub(super) fn has_unreported(&self, count: u64) -> bool {
        let least = self.reported.load(Ordering::Acquire) + count;
        // The first comparison spares most calls a look at every session.
        let end = self.recent.lock().end();
        end >= least && self.read_by_all().is_none_or(|read| read >= least)
    }

    pub(super) fn set_listener(&self, channel: &str, session: u64, place: Option<&Arc<Place>>) {
        self.recent.lock().channels.set(channel, session, place);
    }

    /// Returns when the queue may have something for the session.
    pub(super) async fn wait(&self, place: &Place) {
        {
            let recent = self.recent.lock();
            if place.next() < recent.end() {
                return;
            }
            place.is_asleep.store(true, Ordering::Release);
        }
        let _waking = Waking(|| {
            let recent = self.recent.lock();
            place.wake(recent.end());
        });
        place.woken.notified().await;
    }

    /// Adds a session that hears what comes from a number on.
    pub(super) fn add(&self, next: u64, cancel: CancelHandle) -> Arc<Place> {
        let place = Arc::new(Place {
            next: AtomicU64::new(next),
            is_asleep: false.into(),
            woken: Notify::new(),
            cancel,
        });
        enlist(&mut self.places.lock(), &place);
        place
    }

    /// The first number that somebody here has yet to read; `None` when no session listens any more.
    pub(super) fn read_by_all(&self) -> Option<u64> {
        let recent = self.recent.lock();
        let next = |place: Arc<Place>| {
            if place.is_asleep.load(Ordering::Acquire) {
                recent.end()
            } else {
                place.next().min(recent.end())
            }
        };
        self.places.lock().iter().filter_map(Weak::upgrade).map(next).min()
    }

    /// Something may have been missed: the sessions end, so that their clients look for themselves.
    pub(super) fn lose(&self) {
        for place in self.places.lock().iter().filter_map(Weak::upgrade) {
            place.lose();
        }
    }

    /// Reads what is new in the queue.
    pub(super) async fn read(&self, kv: &dyn Kv) -> Result<(), KvError> {
        let _serial = self.reading.lock().await;
        loop {
            let from = self.recent.lock().end();
            let page = entries(kv, self.database, from, limits::SCAN_PAGE_ROWS).await?;
            if page.is_empty() {
                return Ok(());
            }
            let count = page.len() as u64;
            if page.iter().map(|(number, _)| *number).ne(from..from + count) {
                // The lease has ended unnoticed, and what was to be read is gone.
                self.lose();
                return Ok(());
            }
            let mut recent = self.recent.lock();
            for place in recent.channels.listeners(page.iter().map(|(_, sent)| &*sent.channel).collect()) {
                if place.wake(from) {
                    place.woken.notify_one();
                }
            }
            for (_, notification) in page {
                recent.bytes += size(&notification);
                recent.all.push_back(notification);
                while RECENT_BYTES_MAX.is_exceeded_by(recent.bytes) {
                    let oldest = recent.all.pop_front().expect("what has a size is there");
                    recent.bytes -= size(&oldest);
                    recent.first += 1;
                }
            }
        }
    }

    /// The next notifications from a number on that the node has read.
    pub(super) async fn page(&self, kv: &dyn Kv, from: u64) -> Result<Vec<Arc<Notification>>, KvError> {
        let end = self.recent.lock().end();
        let left = PAGE.cap(usize::try_from(end.saturating_sub(from)).unwrap_or(usize::MAX));
        if left == 0 {
            return Ok(Vec::new());
        }
        {
            let recent = self.recent.lock();
            if let Some(skipped) = from.checked_sub(recent.first) {
                return Ok(recent.all.iter().skip(skipped as usize).take(left).cloned().collect());
            }
        }
        let page = entries(kv, self.database, from, left).await?;
        Ok(page.into_iter().map(|(_, notification)| notification).collect())
    }
}
