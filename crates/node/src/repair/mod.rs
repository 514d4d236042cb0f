//! Finds the bad blocks of the data engine, and fills their holes from other replicas (docs/decisions/0121).
//!
//! ```text
//!   bad block --> hole (`disk::damage`) --> piece by piece from any replica that has it (`fill`, `source`) --> sound
//!                   +--> no replica here has the keys: forgotten (`strays`)
//!                   +--> no source: lost, until one comes back, the keys are dropped, or an operator gives them up
//! ```
//! A replica with holes votes, applies and leads as before. A read that meets a hole is refused as overload, so the
//! gateway asks the leader, or asks again. Only a leader whose hole is lost answers [`ShardError::Damaged`].
//!
//! A replica whose state can't be read at the start is *unloaded*. Its peers take it for absent and send a snapshot.
//! Its rows stay until that has arrived.

mod fill;
mod pace;
mod source;
mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_keys::version;
use meridian_rpc::{PieceAnswer, RepairMessage};
use meridian_shard::{Fetch, Input, Request, ShardError};
use meridian_storage::{Family, Hole, Holes, Scope, StorageError};
use meridian_types::{ClusterVersion, Duration, Gate, GroupId, Key, NodeId, Span, Timestamp, Version};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::background::Hurry;
use crate::disk::Disk;
use crate::host::Host;
use crate::replicas::cell::Cell;
use crate::{Counters, NodeClock};

/// The pause between two passes over the files.
const PASS_PAUSE: Duration = Duration::from_secs(600);

/// The pause between two rounds over the holes, and the one while all of them are lost.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const LOST_PAUSE: Duration = Duration::from_secs(1);

/// The damage of a node's data that is not repaired yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Damage {
    /// Spans of keys that bad blocks have taken.
    pub holes: u64,
    /// Holes for which no sound copy is found.
    pub lost: u64,
    /// Replicas whose state can't be read, and that wait for a snapshot.
    pub unloaded: u64,
}

/// Monotonic times at which work is due.
#[derive(Default)]
struct Due {
    verification: Timestamp,
    round: Timestamp,
}

/// The verification and the repairs of one node. One task at a time does both.
pub(crate) struct Repairs {
    node: NodeId,
    disk: Arc<Disk>,
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    /// The cluster's version, and that of the folder at the start.
    versions: OnceLock<(Arc<ClusterVersion>, Version)>,
    is_running: AtomicBool,
    /// A read has met a bad block that is no hole yet.
    has_met_block: AtomicBool,
    due: Mutex<Due>,
    /// The holes that the last round could not fill, with the monotonic time of their first failure.
    stalled: Mutex<BTreeMap<Hole, Timestamp>>,
    lost: Mutex<Holes>,
    unloaded: Mutex<BTreeSet<GroupId>>,
    /// Fetches that have failed. They are answered a moment later, because a replica may repeat one at once.
    failed_fetches: Mutex<Vec<(Arc<Cell>, Input)>>,
    next_id: AtomicU64,
    /// The request under way: its id, its source, and the way for its answer.
    asked: Mutex<Option<(u64, NodeId, oneshot::Sender<PieceAnswer>)>>,
    /// Requests of other nodes that are being answered.
    serving: AtomicUsize,
}

impl Repairs {
    /// Ids must not repeat after a restart, so `seed` differs on each start.
    pub(crate) fn new(
        (node, seed): (NodeId, u64),
        disk: Arc<Disk>,
        clock: Arc<NodeClock>,
        counters: Arc<Counters>,
    ) -> Repairs {
        Repairs {
            node,
            disk,
            clock,
            counters,
            versions: OnceLock::new(),
            is_running: false.into(),
            has_met_block: false.into(),
            due: Mutex::default(),
            stalled: Mutex::default(),
            lost: Mutex::default(),
            unloaded: Mutex::default(),
            failed_fetches: Mutex::default(),
            next_id: AtomicU64::new(seed << 20),
            asked: Mutex::default(),
            serving: 0.into(),
        }
    }

    pub(crate) fn set_versions(&self, cluster: Arc<ClusterVersion>, folder: Version) {
        assert!(self.versions.set((cluster, folder)).is_ok(), "a node has one cluster version");
    }

    /// True if all nodes understand repairs. The cluster's version is a row, which may itself lie in a hole, so the
    /// folder's counts too: it is raised only when all nodes speak that version.
    fn is_gate_open(&self) -> bool {
        let gate = Gate::Machines4;
        self.versions.get().is_some_and(|(cluster, folder)| cluster.has(gate) || *folder >= gate.version())
    }

    /// Verifies the records that the replicas are about to be loaded from.
    pub(crate) fn prepare(&self) -> Result<(), StorageError> {
        if self.disk.mend(Scope::Records)?.is_complete {
            self.due.lock().verification = self.clock.mono() + PASS_PAUSE;
        }
        Ok(())
    }

    /// Notes a replica whose state can't be loaded. Returns other errors.
    pub(crate) fn note_unloaded(&self, group: GroupId, error: StorageError) -> Result<(), StorageError> {
        if !matches!(error, StorageError::Damaged { .. } | StorageError::Corruption { .. }) {
            return Err(error);
        }
        if !self.disk.has_left(group)? {
            tracing::error!(group = group.get(), %error, "the data is damaged: a replica waits for a snapshot");
            self.unloaded.lock().insert(group);
        }
        Ok(())
    }

    /// The answer to a request for a replica that is not listed.
    pub(crate) fn refuse_unlisted(&self, host: &dyn Host, group: GroupId, request: &Request) -> ShardError {
        if self.unloaded.lock().contains(&group) && !host.has_peers() {
            return ShardError::Damaged { key: request.first_key_read().unwrap_or(Key::MIN) };
        }
        ShardError::UnknownGroup { group }
    }

    pub(crate) fn damage(&self) -> Damage {
        let holes = self.disk.fence().holes();
        let lost = self.lost.lock().clone();
        Damage {
            holes: holes.list().len() as u64,
            lost: holes.list().iter().filter(|hole| lost.overlaps(hole.family, &hole.span)).count() as u64,
            unloaded: self.unloaded.lock().len() as u64,
        }
    }

    /// Handles an error of a read of `cell`'s data, and returns the answer for its client.
    pub(crate) fn read_failed(
        self: &Arc<Self>,
        host: &dyn Host,
        cell: &Arc<Cell>,
        error: &StorageError,
    ) -> ShardError {
        match error {
            StorageError::Damaged { family, key } => {
                if self.disk.fence().holes().check(*family, key.as_bytes()).is_ok() {
                    self.has_met_block.store(true, Ordering::Release);
                    self.start(host);
                }
                let is_lost = self.lost.lock().check(*family, key.as_bytes()).is_err();
                if is_lost && cell.core.lock().is_leading && (self.is_gate_open() || !host.has_peers()) {
                    let key = if *family == Family::Data {
                        version::user_key_around(key.as_bytes())
                    } else {
                        Key::MIN
                    };
                    return ShardError::Damaged { key };
                }
                ShardError::Overloaded
            }
            // The checksums were right, so nothing tells which keys are wrong.
            StorageError::Corruption { .. } => {
                tracing::error!(group = cell.group.get(), %error, "the data is damaged: a record makes no sense");
                rebuild(host, cell);
                if host.has_peers() { ShardError::Overloaded } else { ShardError::Damaged { key: Key::MIN } }
            }
            // Running out of file descriptors is temporary, so the disk is not marked as failed.
            StorageError::NoFiles { .. } => {
                tracing::warn!(%error, "a read found no file to spare");
                ShardError::Unfit { reason: meridian_shard::UnfitReason::Disk }
            }
            _ => {
                host.disk_failed(error);
                ShardError::Unfit { reason: meridian_shard::UnfitReason::Disk }
            }
        }
    }

    /// Like [`Repairs::read_failed`], for the fetch of a step.
    pub(crate) fn fetch_failed(
        self: &Arc<Self>,
        host: &dyn Host,
        cell: &Arc<Cell>,
        fetch: &Fetch,
        error: &StorageError,
    ) {
        let failed = fetch.failed(self.read_failed(host, cell, error));
        self.failed_fetches.lock().push((cell.clone(), Input::Fetched(failed)));
    }

    /// One round of housekeeping. It touches no file.
    pub(crate) fn look(self: &Arc<Self>, host: &dyn Host) {
        let failed = std::mem::take(&mut *self.failed_fetches.lock());
        failed.into_iter().for_each(|(cell, input)| host.step(&cell, input));
        self.unloaded.lock().retain(|group| host.cells().get(*group).is_none());
        if self.has_suspects() || self.is_verification_due() || self.is_round_due() {
            self.start(host);
        }
    }

    fn has_suspects(&self) -> bool {
        self.has_met_block.load(Ordering::Acquire) || self.disk.has_suspects()
    }

    fn is_verification_due(&self) -> bool {
        self.clock.mono() >= self.due.lock().verification && !self.disk.health().is_late()
    }

    fn is_round_due(&self) -> bool {
        let fence = self.disk.fence();
        (fence.has_holes() || fence.has_record()) && self.clock.mono() >= self.due.lock().round
    }

    fn start(self: &Arc<Self>, host: &dyn Host) {
        if self.versions.get().is_none()
            || self.disk.has_failed()
            || self.is_running.swap(true, Ordering::AcqRel)
        {
            return;
        }
        let repairs = self.clone();
        // The task takes the replicas' locks, so it must not have a low priority.
        host.in_background("repair".to_owned(), Hurry::Some, move |host| async move {
            match repairs.work(&*host).await {
                Ok(()) | Err(StorageError::Damaged { .. }) => {}
                Err(error @ (StorageError::NoSpace { .. } | StorageError::NoFiles { .. })) => {
                    tracing::warn!(%error, "bad blocks can't be looked for or repaired at present");
                }
                Err(error) => host.disk_failed(&error),
            }
            repairs.is_running.store(false, Ordering::Release);
        });
    }

    async fn work(&self, host: &dyn Host) -> Result<(), StorageError> {
        if host.is_stopped() {
            return Ok(());
        }
        let mut removed = 0;
        if self.has_suspects() {
            self.has_met_block.store(false, Ordering::Release);
            removed += self.disk.mend(Scope::Suspects)?.removed;
        }
        if self.is_verification_due() {
            // Set first, so that a step that fails is not repeated at once.
            self.due.lock().verification = self.clock.mono() + LOST_PAUSE;
            let (rate, begun) = (pace::rate(self.disk.bytes_in(&Span::ALL)), self.clock.mono());
            let verified = self.disk.mend(Scope::Next(rate))?;
            let paced = pace::pause(rate, verified.bytes, self.clock.mono().since(begun));
            self.due.lock().verification =
                self.clock.mono() + if verified.is_complete { paced + PASS_PAUSE } else { paced };
            removed += verified.removed;
        }
        if removed == 0 && !self.is_round_due() {
            return Ok(());
        }
        self.due.lock().round = self.clock.mono() + LOST_PAUSE;
        self.forget_strays(host)?;
        self.fill_holes(host).await?;
        if host.is_stopped() {
            return Ok(());
        }
        self.disk.record_repairs()?;
        let Damage { holes, lost, unloaded } = self.damage();
        let pause = if holes > lost && unloaded == 0 { ROUND_PAUSE } else { LOST_PAUSE };
        self.due.lock().round = self.clock.mono() + pause;
        Ok(())
    }

    pub(crate) fn receive(self: &Arc<Self>, host: &dyn Host, from: NodeId, message: RepairMessage) {
        match message {
            RepairMessage::Ask { id, wanted } => self.serve(host, from, id, wanted),
            RepairMessage::Answer { id, answer } => {
                let asked = self.asked.lock().take_if(|(asked, source, _)| (*asked, *source) == (id, from));
                if let Some((_, _, waiter)) = asked {
                    // The task may have stopped waiting.
                    waiter.send(answer).ok();
                }
            }
        }
    }
}

/// Has a snapshot replace the whole replica, which serves nothing until then. It refuses if it is the only voter.
///
/// Unlike a scrub's verdict, this is not stored. All replicas may have the same damage, and it is found again anyway.
fn rebuild(host: &dyn Host, cell: &Arc<Cell>) {
    host.step(cell, Input::Distrust);
}
