//! The listeners' side in a database with regions: a node merges the lanes by commit timestamp
//! (docs/decisions/0045).
//!
//! Invariant: a notification is handed out only when every lane that is not *silent* was read up to its timestamp. A
//! lane is silent from the moment it has not answered for [`SILENCE`], until it answers again. Its notifications then
//! come late, each once and in their own order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use meridian_catalog::notify::Notification;
use meridian_catalog::{CatalogSnapshot, DatabaseId};
use meridian_kv_api::{ChangePosition, ChangesPage, ChangesRequest, Kv, KvError};
use meridian_tuning::tunable;
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::channels::{Channels, Waking, enlist};
use super::feed::{RECENT_BYTES_MAX, corrupt};
use super::lanes::{COMMIT_WINDOW, Lane, regions_with_lanes};
use crate::planted::{self, Bug};

const SILENCE: Duration = Duration::from_secs(5);
/// The pause after a lane has refused a read.
const AGAIN: Duration = Duration::from_millis(100);
tunable! {
    /// The bytes that are read from a lane at once.
    const PAGE_BYTES: usize = 256 << 10, small = 64;
}
/// The lane of a new region is read from so long ago. A node that knows no later catalog has lost its place by then.
const NOTICED_WITHIN: Duration = Duration::from_secs(40);

/// How far each lane was read.
type Positions = BTreeMap<Lane, ChangePosition>;

/// A notification with its commit timestamp.
pub(super) type Committed = (Timestamp, Arc<Notification>);

/// The result of one step of a merge.
#[derive(Debug, Default)]
struct Step {
    notifications: Vec<Committed>,
    bytes: usize,
    /// The lanes that have not answered.
    silent: Vec<Lane>,
    /// The other lanes were read up to their targets.
    is_complete: bool,
}

/// The notifications of one step, and the positions before it.
#[derive(Debug)]
struct Batch {
    before: Positions,
    step: Step,
}

/// A session's place among the batches.
#[derive(Debug, Default)]
pub struct Cursor {
    place: Mutex<Place>,
    woken: Notify,
}

impl Cursor {
    /// Moves a sleeping session to the batch `next`. Returns `false` if it was awake.
    fn wake(&self, next: u64) -> bool {
        let mut place = self.place.lock();
        let was_asleep = place.is_asleep;
        if was_asleep {
            *place = Place { next, ..Place::default() };
        }
        was_asleep
    }
}

#[derive(Debug, Default)]
struct Place {
    /// The number of the next batch.
    next: u64,
    /// How far the session has read, if the node no longer has that batch. The session then merges by itself.
    behind: Option<Positions>,
    is_asleep: bool,
}

#[derive(Debug, Default)]
struct Recent {
    /// The number of the first batch.
    first: u64,
    batches: VecDeque<Batch>,
    /// Where each lane was first read from.
    starts: Positions,
    positions: Positions,
    cursors: Vec<Weak<Cursor>>,
    channels: Channels<Cursor>,
}

impl Recent {
    fn end(&self) -> u64 {
        self.first + self.batches.len() as u64
    }

    fn push(&mut self, batch: Batch) {
        for cursor in
            self.channels.listeners(batch.step.notifications.iter().map(|(_, sent)| &*sent.channel).collect())
        {
            if cursor.wake(self.end()) {
                cursor.woken.notify_one();
            }
        }
        self.batches.push_back(batch);
        while self.batches.len() > 1
            && RECENT_BYTES_MAX.is_exceeded_by(self.batches.iter().map(|b| b.step.bytes).sum())
        {
            let oldest = self.batches.pop_front().expect("there are two batches");
            for cursor in self.cursors.iter().filter_map(Weak::upgrade) {
                let mut place = cursor.place.lock();
                if place.next == self.first && place.behind.is_none() {
                    place.behind = Some(oldest.before.clone());
                }
            }
            self.first += 1;
        }
    }
}

/// The state of the node's own reading.
#[derive(Debug, Default)]
struct Reading {
    /// For each lane, a timestamp above all commits that the known catalogs let go into it.
    ends: BTreeMap<Lane, Timestamp>,
    /// A read of each silent lane, which tells whether the lane has answered.
    probes: BTreeMap<Lane, JoinHandle<bool>>,
}

/// The lanes of one database, as a node has merged them.
#[derive(Debug)]
pub struct Merged {
    database: DatabaseId,
    /// No session listens to earlier commits.
    start: Timestamp,
    recent: Mutex<Recent>,
    reading: tokio::sync::Mutex<Reading>,
}

/// Reads a page of a lane; `None` if the lane is silent.
async fn page_of(
    kv: &dyn Kv,
    lane: &Lane,
    after: ChangePosition,
    until: Timestamp,
) -> Result<Option<ChangesPage>, KvError> {
    let span = lane.during(after.snapshot().saturating_sub(COMMIT_WINDOW)..until.next());
    let request = ChangesRequest::new(span, after, until, PAGE_BYTES.get());
    let reading = async {
        loop {
            match kv.changes(request.clone()).await {
                Err(error) if !matches!(error, KvError::SnapshotTooOld { .. }) => {
                    tracing::debug!(%error, region = %lane.region, "a lane of notifications is read again");
                    tokio::time::sleep(AGAIN).await;
                }
                ended => return ended,
            }
        }
    };
    let patience = if planted::has(Bug::LiveLaneIsPassed) { AGAIN } else { SILENCE };
    let page = tokio::time::timeout(patience, reading).await.ok().transpose()?;
    if page.as_ref().is_some_and(|page| page.seen.at < until) {
        PAGE_BYTES.note_crossing();
    }
    Ok(page)
}

/// Reads a page of each lane that has a target, and advances `positions` to the least end of those pages.
async fn merge(kv: &dyn Kv, positions: &mut Positions, targets: &Positions) -> Result<Step, KvError> {
    let (mut open, mut reads) = (Vec::new(), Vec::new());
    for (lane, target) in targets {
        if positions[lane] < *target {
            open.push((lane, target));
            reads.push(page_of(kv, lane, positions[lane].clone(), target.at));
        }
    }
    let (mut step, mut pages) = (Step::default(), Vec::new());
    for ((lane, target), page) in open.into_iter().zip(join_all(reads).await) {
        match page? {
            Some(page) => pages.push((lane, target, page)),
            None => step.silent.push(lane.clone()),
        }
    }
    let limit = pages.iter().filter(|(_, target, page)| page.seen < **target).map(|(.., page)| &page.seen);
    let limit = limit.min().cloned();
    step.is_complete = limit.is_none();
    let mut changes = Vec::new();
    for (lane, target, page) in pages {
        let end = limit.as_ref().map_or(target, |limit| limit.min(target));
        changes
            .extend(page.changes.into_iter().filter(|change| end.includes(change.at, change.key.as_bytes())));
        positions.insert(lane.clone(), end.max(&positions[lane]).clone());
    }
    changes.sort_by(|a, b| (a.at, &a.key).cmp(&(b.at, &b.key)));
    for change in &changes {
        if let Some(row) = &change.value {
            step.bytes += change.bytes();
            step.notifications.push((change.at, Arc::new(Notification::of_row(row).map_err(corrupt)?)));
        }
    }
    Ok(step)
}

impl Merged {
    pub(super) fn new(database: DatabaseId, start: Timestamp) -> Self {
        let (recent, reading) = Default::default();
        Merged { database, start, recent, reading }
    }

    /// Adds a session that hears the batches from now on.
    pub(super) fn add(&self) -> Arc<Cursor> {
        let (mut recent, cursor) = (self.recent.lock(), Arc::new(Cursor::default()));
        cursor.place.lock().next = recent.end();
        enlist(&mut recent.cursors, &cursor);
        cursor
    }

    pub(super) fn set_listener(&self, channel: &str, session: u64, cursor: Option<&Arc<Cursor>>) {
        self.recent.lock().channels.set(channel, session, cursor);
    }

    /// Reads all that is committed by now.
    ///
    /// # Errors
    /// [`KvError::SnapshotTooOld`] if notifications are lost; the clock's.
    pub(super) async fn read(&self, kv: &Arc<dyn Kv>, catalog: &CatalogSnapshot) -> Result<(), KvError> {
        let mut reading = self.reading.lock().await;
        let until = kv.now()?.latest();
        let mut positions = self.note_lanes(&mut reading, catalog, until);
        // A lane that has answered again is read with the others. A probe that has failed is replaced below.
        let mut silent = Vec::new();
        reading.probes.retain(|lane, probe| match probe.now_or_never() {
            None => true,
            Some(Ok(true)) => false,
            Some(_) => {
                silent.push(lane.clone());
                false
            }
        });
        loop {
            for lane in silent {
                let (kv, read, after) = (kv.clone(), lane.clone(), positions[&lane].clone());
                let probe = async move { !matches!(page_of(&*kv, &read, after, until).await, Ok(None)) };
                reading.probes.insert(lane, tokio::spawn(probe));
            }
            let live = reading.ends.keys().filter(|lane| !reading.probes.contains_key(*lane));
            let targets: Positions = live.map(|lane| (lane.clone(), ChangePosition::end_of(until))).collect();
            let before = positions.clone();
            let mut step = merge(&**kv, &mut positions, &targets).await?;
            silent = std::mem::take(&mut step.silent);
            for lane in &silent {
                tracing::warn!(region = %lane.region, "a region does not answer; its notifications will come late");
            }
            let is_done = step.is_complete && silent.is_empty();
            self.publish(Batch { before, step }, &positions);
            if is_done {
                return Ok(());
            }
        }
    }

    /// Begins to read the lanes of new regions, and stops at the end of those of dropped ones. Returns the positions.
    fn note_lanes(&self, reading: &mut Reading, catalog: &CatalogSnapshot, now: Timestamp) -> Positions {
        let recent = &mut *self.recent.lock();
        let start = ChangePosition::end_of(self.start.max(now.saturating_sub(NOTICED_WITHIN.into())));
        for region in regions_with_lanes(catalog, self.database).into_iter().flat_map(|regions| &regions.all)
        {
            let lane = Lane { database: self.database, region: region.clone() };
            if reading.ends.insert(lane.clone(), now + COMMIT_WINDOW + SILENCE.into()).is_none() {
                recent.starts.entry(lane.clone()).or_insert_with(|| start.clone());
                let position = recent.positions.entry(lane).or_insert_with(|| start.clone());
                *position = start.clone().max(position.clone());
            }
        }
        reading.ends.retain(|lane, end| recent.positions[lane].at < *end);
        recent.positions.clone()
    }

    fn publish(&self, batch: Batch, positions: &Positions) {
        let mut recent = self.recent.lock();
        recent.positions.clone_from(positions);
        if !batch.step.notifications.is_empty() {
            recent.push(batch);
        }
    }

    /// Returns when [`Merged::page`] may have something for the session.
    pub(super) async fn wait(&self, cursor: &Cursor) {
        {
            let (recent, mut place) = (self.recent.lock(), cursor.place.lock());
            if place.next < recent.end() {
                return;
            }
            place.is_asleep = true;
        }
        let _waking = Waking(|| {
            let recent = self.recent.lock();
            cursor.wake(recent.end());
        });
        cursor.woken.notified().await;
    }

    /// The session's next notifications, perhaps none; `None` if it has all that the node has read.
    ///
    /// # Errors
    /// [`KvError::SnapshotTooOld`] if notifications are lost.
    pub(super) async fn page(&self, kv: &dyn Kv, cursor: &Cursor) -> Result<Option<Vec<Committed>>, KvError> {
        let (mut positions, targets, end) = {
            let recent = self.recent.lock();
            let mut place = cursor.place.lock();
            let Some(behind) = place.behind.clone() else {
                let batch = recent.batches.get((place.next - recent.first) as usize);
                place.next += u64::from(batch.is_some());
                return Ok(batch.map(|batch| batch.step.notifications.clone()));
            };
            let mut positions = recent.starts.clone();
            positions.extend(behind);
            (positions, recent.positions.clone(), recent.end())
        };
        let step = merge(kv, &mut positions, &targets).await?;
        let recent = self.recent.lock();
        let mut place = cursor.place.lock();
        if step.is_complete && step.silent.is_empty() && end >= recent.first {
            *place = Place { next: end, ..Place::default() };
        } else {
            place.behind = Some(positions);
        }
        // The session's client is served between the attempts at a silent lane.
        Ok(Some(step.notifications).filter(|page| !page.is_empty() || step.silent.is_empty()))
    }
}
