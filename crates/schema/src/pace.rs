//! How fast schema changes go: they give way where the node is busy, and to an operator's throttle, which takes effect on
//! jobs that run already; and they are announced no further ahead than the cluster needs.
//!
//! Their jobs have threads of their own, where the node has such: a page of rows is computed for longer than a whole
//! statement, and one that came behind it on its thread would wait for that. These threads give way by themselves. In a
//! node without them a job rests now and then, and longer where the node turns out to be busy.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use meridian_kv_api::JobWaits;
use meridian_types::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::afar::Announcements;
use crate::holds::KnownHolders;
use crate::jobs::crew::Worker;

/// The least rest, which tells how busy the node is: a timer on an idle machine is late by less than [`LATE`].
const REST_MIN: Duration = Duration::from_millis(1);
/// Tokio's timers have a resolution of a millisecond; more is time that a statement would have waited for a thread, too.
const LATE: Duration = Duration::from_millis(3);
/// So much longer than it was late a job rests, so that it leaves most of a busy machine to others,
const REST_FACTOR: u32 = 4;
/// and no longer than this, so that it ends all the same.
const REST_MAX: Duration = Duration::from_millis(200);

/// Pages between two looks at how busy the node is: some ten milliseconds of work.
const PAGES_PER_REST: usize = 8;

/// A lane of a job keeps about so many threads busy.
const THREADS_PER_LANE: usize = 4;
/// More lanes would fill a peer's queue with their files, ahead of the commits.
const LANES_MAX: usize = 4;

/// What an activation is expected to need until one has been seen: two commits and two rounds of messages.
const NEEDED_AT_FIRST: Duration = Duration::from_millis(20);
/// An activation is announced half as far again as the last ones needed, and at least this far: what comes too late has to be
/// announced again.
const AHEAD_MIN: meridian_types::Duration = meridian_types::Duration::from_micros(1_500);
/// The usual need is the median of so many activations.
const RECENT: usize = 5;
/// Shorter waits for an activation use a thread, because a timer's lateness would be much of the statement's time.
const SHORT_WAIT: Duration = Duration::from_millis(5);

/// The default of `schema_changes.small_table_rows`: so many rows are read and written in about a millisecond.
const SMALL_TABLE_ROWS: usize = 100;

/// The default of `backups.bytes_per_second`.
const BACKUP_RATE: u64 = 32 << 20;

/// The pace of a node's schema changes. Clones share it.
#[derive(Clone, Debug)]
pub struct Pace(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Nanoseconds that jobs rest after each page of rows.
    rest: AtomicU64,
    /// Bytes that a backup reads in a second.
    backup_rate: AtomicU64,
    /// `backup_rate` is for all nodes together, and not for each.
    caps_all_backup_tasks: AtomicBool,
    worker: Worker,
    job_waits: JobWaits,
    /// Nanoseconds that the slowest of the last activations needed from its announcement to its commit. Fades, so that
    /// one bad moment is not paid for forever.
    needed: AtomicU64,
    /// Nanoseconds that each of the last activations needed.
    recent: Mutex<VecDeque<u64>>,
    announcements: Mutex<Announcements>,
    /// The regions that have failed a recall of their leases, until they answer again.
    absent_regions: Mutex<BTreeSet<String>>,
    holders: Mutex<KnownHolders>,
    /// The catalog version at the last search for jobs to adopt.
    searched_version: AtomicU64,
    /// A table with fewer rows is changed in one step.
    small_table_rows: AtomicUsize,
    /// Where jobs run; `None` beside the statements.
    threads: Option<Handle>,
}

/// An activation that was announced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Activation {
    /// When it takes effect.
    pub(crate) at: Timestamp,
    /// How long before that it was announced.
    pub(crate) ahead: meridian_types::Duration,
    /// It lies no further ahead than such changes were expected to need. Otherwise it waits for a time of the user's choice, or
    /// for a silent node's lease.
    pub(crate) tells_need: bool,
    /// The nodes have read its fence from the store. Otherwise they were told.
    pub(crate) is_stored: bool,
}

/// Keeps a backup at its rate.
#[derive(Debug)]
pub(crate) struct Throttle {
    pace: Pace,
    /// When all that was read is paid for.
    due: Instant,
}

impl Throttle {
    /// So many bytes were read: waits until that is as the rate allows.
    pub(crate) async fn spend(&mut self, bytes: usize) {
        let rate = self.pace.0.backup_rate.load(Ordering::Relaxed);
        // A slow stretch is not made up for: that would be the burst that the rate is to prevent.
        let now = Instant::now();
        self.due = now.max(self.due + Duration::from_secs_f64(bytes as f64 / rate as f64));
        if self.due > now {
            tokio::time::sleep_until(self.due).await;
        }
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::on(None)
    }
}

impl Pace {
    /// The pace of jobs that run on these threads, or beside the statements.
    pub fn on(threads: Option<Handle>) -> Self {
        let needed = AtomicU64::new(NEEDED_AT_FIRST.as_nanos() as u64);
        Pace(Arc::new(Shared {
            rest: AtomicU64::new(0),
            backup_rate: AtomicU64::new(BACKUP_RATE),
            caps_all_backup_tasks: AtomicBool::new(false),
            worker: Worker::default(),
            job_waits: JobWaits::default(),
            needed,
            recent: Mutex::default(),
            announcements: Mutex::default(),
            absent_regions: Mutex::default(),
            holders: Mutex::default(),
            searched_version: AtomicU64::new(0),
            small_table_rows: AtomicUsize::new(SMALL_TABLE_ROWS),
            threads,
        }))
    }

    /// The threads for what nobody is held up by.
    ///
    /// # Panics
    /// Outside of a runtime, where jobs have no threads of their own.
    pub fn threads(&self) -> Handle {
        self.0.threads.clone().unwrap_or_else(Handle::current)
    }

    /// The factor by which a job multiplies its readers, writes or tasks here, so that it uses a large machine. It is 1
    /// under a throttle, because each lane rests by itself.
    pub(crate) fn lanes(&self) -> usize {
        if self.is_throttled() { 1 } else { self.scale() }
    }

    /// How many times the bulk work of a small machine this node can do at once.
    pub fn scale(&self) -> usize {
        let threads = self.0.threads.as_ref();
        threads.map_or(1, |threads| (threads.metrics().num_workers() / THREADS_PER_LANE).clamp(1, LANES_MAX))
    }

    /// Sets the rest.
    pub fn set(&self, rest: meridian_types::Duration) {
        self.0.rest.store(rest.as_nanos(), Ordering::Relaxed);
    }

    /// Sets how many bytes a backup reads in a second.
    pub fn set_backup_rate(&self, bytes: u64) {
        self.0.backup_rate.store(bytes.max(1), Ordering::Relaxed);
    }

    /// Sets whether that rate is for all nodes together, as it is once an operator has chosen it.
    pub fn cap_all_backup_tasks(&self, caps: bool) {
        self.0.caps_all_backup_tasks.store(caps, Ordering::Relaxed);
    }

    pub(crate) fn caps_all_backup_tasks(&self) -> bool {
        self.0.caps_all_backup_tasks.load(Ordering::Relaxed)
    }

    /// The node's tasks for the jobs of other nodes.
    pub(crate) fn worker(&self) -> &Worker {
        &self.0.worker
    }

    /// The waits of the jobs that run on this node.
    pub fn job_waits(&self) -> &JobWaits {
        &self.0.job_waits
    }

    /// For a backup that begins now.
    pub(crate) fn of_backup(&self) -> Throttle {
        Throttle { pace: self.clone(), due: Instant::now() }
    }

    /// Sets how many rows a table must have for its changes to become jobs.
    pub fn set_small_table_rows(&self, rows: usize) {
        self.0.small_table_rows.store(rows, Ordering::Relaxed);
    }

    pub(crate) fn small_table_rows(&self) -> usize {
        self.0.small_table_rows.load(Ordering::Relaxed)
    }

    pub(crate) fn announcements(&self) -> MutexGuard<'_, Announcements> {
        self.0.announcements.lock()
    }

    pub(crate) fn absent_regions(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.absent_regions.lock()
    }

    pub(crate) fn known_holders(&self) -> MutexGuard<'_, KnownHolders> {
        self.0.holders.lock()
    }

    /// Forgets which jobs a catalog version had, because its number may be used again.
    pub fn forget_versions(&self) {
        *self.known_holders() = KnownHolders::default();
    }

    /// Notes a search for jobs to adopt. Returns `true` if the catalog has changed since the one before.
    pub(crate) fn has_new_version(&self, version: u64) -> bool {
        self.0.searched_version.swap(version, Ordering::Relaxed) != version
    }

    /// `true` if an operator has slowed jobs down.
    pub(crate) fn is_throttled(&self) -> bool {
        self.0.rest.load(Ordering::Relaxed) > 0
    }

    /// Sleeps until an activation. A node without threads of its own is simulated, and so is its time.
    pub(crate) async fn sleep(&self, pause: Duration) {
        let is_short = self.0.threads.is_some() && pause < SHORT_WAIT;
        if !is_short || tokio::task::spawn_blocking(move || std::thread::sleep(pause)).await.is_err() {
            tokio::time::sleep(pause).await;
        }
    }

    /// How far ahead an activation is announced if a miss costs only another attempt.
    pub(crate) fn usually_ahead(&self) -> meridian_types::Duration {
        let mut recent: Vec<u64> = self.0.recent.lock().iter().copied().collect();
        recent.sort_unstable();
        let Some(needed) = recent.get(recent.len().saturating_sub(1) / 2) else { return self.ahead() };
        meridian_types::Duration::from_nanos(needed + needed / 2).max(AHEAD_MIN)
    }

    /// How far ahead an activation is announced that should not be missed.
    pub(crate) fn ahead(&self) -> meridian_types::Duration {
        let needed = self.0.needed.load(Ordering::Relaxed);
        meridian_types::Duration::from_nanos(needed.saturating_add(needed / 2)).max(AHEAD_MIN)
    }

    /// The commit of a change has happened, which has to come before its activation.
    pub(crate) fn note(&self, activation: Activation, committed: Timestamp) {
        if activation.tells_need {
            self.note_needed(committed.since(activation.at.saturating_sub(activation.ahead)));
        }
    }

    /// Like [`Pace::note`], for a commit that always ends at its activation and so says nothing about the lead time
    /// needed. It is estimated from the announcement, which has ended `now`, and has included a commit if it is stored.
    pub(crate) fn note_announced(&self, activation: Activation, now: Timestamp) {
        let taken = activation.ahead.saturating_sub(activation.at.since(now));
        let commit = if activation.is_stored { taken.as_nanos() / 2 } else { taken.as_nanos() * 2 };
        self.note(activation, now + meridian_types::Duration::from_nanos(commit));
    }

    /// An activation was committed so long after its announcement was begun.
    fn note_needed(&self, needed: meridian_types::Duration) {
        let mut recent = self.0.recent.lock();
        recent.truncate(RECENT - 1);
        recent.push_front(needed.as_nanos());
        let faded = |before: u64| Some(needed.as_nanos().max(before / 4 * 3));
        // Always stores: the closure always answers.
        self.0.needed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, faded).ok();
    }

    /// Rests before the page after so many: each time where an operator wants it, else now and then, which tells how busy the
    /// node is.
    pub(crate) async fn before_page(&self, pages: usize) {
        if self.is_throttled() || pages.is_multiple_of(PAGES_PER_REST) {
            self.rest().await;
        }
    }

    /// Rests for as long as an operator wants, and in front of others.
    pub(crate) async fn rest(&self) {
        let wanted = Duration::from_nanos(self.0.rest.load(Ordering::Relaxed));
        if self.0.threads.is_some() {
            return if wanted.is_zero() {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(wanted).await;
            };
        }
        let wanted = wanted.max(REST_MIN);
        let begun = Instant::now();
        tokio::time::sleep(wanted).await;
        let late = begun.elapsed().saturating_sub(wanted);
        if late > LATE {
            tokio::time::sleep((late * REST_FACTOR).min(REST_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> meridian_types::Duration {
        meridian_types::Duration::from_millis(n)
    }

    #[test]
    fn the_next_activation_has_more_time_than_the_slowest_of_the_last_ones() {
        let pace = Pace::default();
        assert_eq!(pace.ahead(), ms(30));
        pace.clone().note_needed(ms(300));
        assert_eq!(pace.ahead(), ms(450), "a slow one counts at once, and for all clones");
        let mut before = pace.ahead();
        for _ in 0..60 {
            pace.note_needed(ms(1));
            assert!(pace.ahead() <= before, "a quick one never asks for more");
            before = pace.ahead();
        }
        assert_eq!(pace.ahead(), AHEAD_MIN, "quick ones bring it down, to the least");
    }

    #[test]
    fn lanes_follow_the_threads_of_jobs_unless_those_are_throttled() {
        assert_eq!(Pace::default().lanes(), 1);
        for (threads, lanes) in [(2, 1), (8, 2), (16, 4), (24, 4)] {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(threads).build().unwrap();
            let pace = Pace::on(Some(runtime.handle().clone()));
            assert_eq!(pace.lanes(), lanes);
            pace.set(ms(1));
            assert_eq!(pace.lanes(), 1);
        }
    }

    #[test]
    fn one_slow_activation_leaves_the_usual_lead_time_alone() {
        let pace = Pace::default();
        [2, 2, 300].into_iter().for_each(|needed| pace.note_needed(ms(needed)));
        assert_eq!((pace.usually_ahead(), pace.ahead()), (ms(3), ms(450)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_keeps_its_rate_and_does_not_make_up_for_a_pause() {
        let pace = Pace::default();
        pace.set_backup_rate(1_000);
        let (mut throttle, begun) = (pace.of_backup(), Instant::now());
        throttle.spend(500).await;
        throttle.spend(1_500).await;
        assert_eq!(begun.elapsed().as_secs(), 2);
        tokio::time::sleep(Duration::from_secs(60)).await;
        pace.set_backup_rate(100);
        throttle.spend(100).await;
        throttle.spend(300).await;
        assert_eq!(begun.elapsed().as_secs(), 65);
    }

    #[test]
    fn no_moment_is_so_slow_that_it_is_paid_for_for_ever() {
        let pace = Pace::default();
        pace.note_needed(ms(8_000));
        let mut changes = 0;
        while pace.ahead() > ms(100) {
            let ahead = pace.ahead();
            let at = Timestamp::ZERO + ms(60_000);
            let committed = Timestamp::ZERO + (ms(60_005).saturating_sub(ahead));
            pace.note(Activation { at, ahead, tells_need: true, is_stored: true }, committed);
            changes += 1;
            assert!(changes < 20);
        }
        pace.note(
            Activation {
                at: Timestamp::ZERO + ms(9_000),
                ahead: ms(9_000),
                tells_need: false,
                is_stored: true,
            },
            Timestamp::ZERO + ms(5_000),
        );
        assert!(pace.ahead() <= ms(100), "what waited for a lease says nothing");
    }
}
