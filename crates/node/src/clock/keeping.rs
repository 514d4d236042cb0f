//! The node's part in a cluster that keeps its own time: polls, the keeper's file and the stored set
//! (docs/decisions/0201).
//!
//! Polls travel as messages between peers, so they count only within one cluster, and once the marks agree. The set's
//! record in the log engine has the total of the folder's time shifts, and then the set.

use std::sync::Arc;

use meridian_keys::local;
use meridian_rpc::admin::{ClockSourceStatus, KeepingStatus};
use meridian_rpc::peer::PeerMessage;
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_truetime::{
    CEILING_LEAD, ClockInput, ClusterTime, KeeperMemory, KeeperStatus, KeepersStatus, Moment, SourceSet,
    TimeAnswer, TimeMessage,
};
use meridian_types::{NodeId, Timestamp, TtInterval};

use super::ceiling::CeilingStore;
use super::{NodeClock, past};
use crate::Node;
use crate::disk::Disk;
use crate::inner::Inner;
use crate::upkeep::jobs::Job;

/// Rounds of housekeeping between two rounds of polls.
const POLL_EVERY: u64 = 2;

/// A folder that has never heard of keepers has the default set.
fn load_set(log: &dyn Reader) -> Result<SourceSet, StorageError> {
    let Some(record) = log.get(Family::Node, local::NODE_TIME_SET)? else { return Ok(SourceSet::default()) };
    let malformed =
        || StorageError::Corruption { detail: "malformed record of the time's source".to_owned() };
    let (shift, set) = record.split_first_chunk::<8>().ok_or_else(malformed)?;
    let mut set = SourceSet::decode(set).ok_or_else(malformed)?;
    if u64::from_be_bytes(*shift) != crate::shift::made(log)?.as_nanos() {
        set.recovered_past = Timestamp::ZERO;
    }
    Ok(set)
}

/// True if the folder of this log has been part of a cluster on UTC, and has not seen that change.
pub fn needs_utc(log: &dyn Reader) -> Result<bool, StorageError> {
    let set = load_set(log)?;
    Ok(set.needs_utc() && (set.number > 0 || past::load(log)?.past > Timestamp::ZERO))
}

impl NodeClock {
    /// Gives the clock the file without which it can promise nothing as a keeper. It precedes [`Node::open`].
    pub fn keep_ceiling_in(&self, file: impl CeilingStore + 'static) {
        *self.ceiling.lock() = Some(Box::new(file));
    }

    /// Reads back the set and the keeper's record. `past` is the node's stored past.
    pub(super) fn resume_keeping(
        &self,
        node: NodeId,
        log: &dyn Reader,
        salt: u64,
        past: Timestamp,
    ) -> Result<(), StorageError> {
        let (set, shift) = (load_set(log)?, crate::shift::made(log)?);
        let mut memory = self.ceiling.lock().as_mut().and_then(|file| file.load(shift));
        if memory.is_none() && past > Timestamp::ZERO && set.keepers().any(|keeper| keeper == node) {
            tracing::warn!(
                "the file `clock` is missing or damaged: this keeper goes on from its stored past"
            );
            memory = Some(KeeperMemory {
                clock: past,
                ceiling: past + CEILING_LEAD,
                refused: None,
                is_quiet: false,
            });
        }
        self.with_clock(|clock, mono| clock.join(node, salt, set, memory, mono));
        Ok(())
    }

    /// Lends out the state machine, and publishes what has changed before another step can come.
    pub(super) fn with_cluster<T: Default>(&self, work: impl FnOnce(&mut ClusterTime, &Moment) -> T) -> T {
        let stepped = self.with_clock(|clock, mono| {
            let before = clock.cluster().set().number;
            let result = clock.with_cluster(self.time_of_day(), mono, work);
            let output = clock.step(ClockInput::Kept, mono);
            self.shared.publish(output.snapshot);
            let set = clock.cluster().set();
            (result, output.events, (set.number != before).then(|| set.clone()))
        });
        let Some((result, events, adopted)) = stepped else { return T::default() };
        if let Some(set) = adopted {
            tracing::info!(number = set.number, stage = ?set.stage, "the time comes from {}", set.current);
        }
        events.iter().for_each(|event| self.log(event));
        result
    }

    /// The cluster's sources of time, as far as this node has heard.
    pub fn sources(&self) -> SourceSet {
        self.with_clock(|clock, _| clock.cluster().set().clone()).unwrap_or_default()
    }

    /// See [`meridian_truetime::DisciplinedClock::guess`].
    pub fn guess(&self) -> Option<Timestamp> {
        self.with_clock(|clock, mono| clock.guess(mono)).flatten()
    }

    /// Goes on to a set that was decided, unless the node knows a later one. The other nodes learn it from this one.
    pub fn adopt(&self, set: SourceSet) {
        self.with_cluster(|cluster, moment| cluster.adopt(set, moment));
    }

    /// See [`ClusterTime::successor`].
    pub fn successor(&self, members: &[NodeId]) -> Option<SourceSet> {
        self.with_cluster(|cluster, moment| {
            cluster.successor(members, self.shared.now(moment.mono), moment.mono)
        })
    }

    /// See [`ClusterTime::awaited`].
    pub fn awaited(&self, members: &[NodeId]) -> Vec<NodeId> {
        self.with_cluster(|cluster, moment| cluster.awaited(members, moment.mono))
    }

    /// See [`ClusterTime::survey`].
    pub fn survey(&self, nodes: &[NodeId]) -> Vec<Option<TimeAnswer>> {
        self.with_cluster(|cluster, moment| cluster.survey(nodes, moment.mono))
    }

    pub(crate) fn is_set_unstored(&self) -> bool {
        self.with_clock(|clock, _| clock.cluster().unstored_set()).flatten().is_some()
    }

    /// Writes the set if it has changed. Returns the error of a full disk too.
    pub(super) fn store_set(&self, disk: &Disk) -> Result<(), StorageError> {
        // Two writers could leave the older set on the disk.
        let _turn = self.storing_set.lock();
        let Some(set) = self.with_clock(|clock, _| clock.cluster().unstored_set()).flatten() else {
            return Ok(());
        };
        let shift = crate::shift::made(disk.log_reader())?.as_nanos().to_be_bytes();
        let mut batch = WriteBatch::new();
        batch.put(Family::Node, local::NODE_TIME_SET, [&shift[..], &set.encode()[..]].concat());
        disk.write_log(&batch)?;
        self.with_cluster(|cluster, _| cluster.set_stored(set.number));
        Ok(())
    }

    /// Writes the keeper's record. After a failure the keeper promises only what its last ceiling allows.
    fn store_ceiling(&self) {
        let mut file = self.ceiling.lock();
        let Some(file) = file.as_mut() else { return };
        let Some(memory) = self.with_cluster(|cluster, moment| cluster.begin_store(moment.mono)) else {
            return;
        };
        match file.store(memory) {
            Ok(()) => self.with_cluster(|cluster, _| cluster.end_store(memory)),
            Err(error) => tracing::error!(%error, "the file `clock` can't be written"),
        }
    }

    /// Ends this keeper's promises, and lowers its ceiling to their end, so that the next start waits less.
    pub(crate) fn stop_keeping(&self) {
        // A write that hangs must not hold up the stop.
        if self.sources().has_keepers() && !self.ceiling.is_locked() {
            // The clock is unsure from here on, which is no news for the log.
            self.with_clock(|clock, mono| {
                clock.with_cluster(self.time_of_day(), mono, |cluster, _| cluster.stop(mono));
                self.shared.publish(clock.step(ClockInput::Kept, mono).snapshot);
            });
            self.store_ceiling();
        }
    }
}

impl Inner {
    /// Polls the keepers, and has this keeper's ceiling raised.
    pub(crate) fn keep_time(self: &Arc<Self>, round: u64) {
        let has_polls = self.clock.with_clock(|clock, mono| clock.cluster().has_polls(mono)) == Some(true);
        if has_polls && round.is_multiple_of(POLL_EVERY) {
            for (node, poll) in self.clock.with_cluster(ClusterTime::poll) {
                self.peers.send(node, PeerMessage::Time(poll));
            }
        }
        if has_polls && self.clock.with_clock(|clock, mono| clock.cluster().is_store_due(mono)) == Some(true)
        {
            let clock = self.clock.clone();
            self.upkeep.start(self, Job::Ceiling, move |_, _| clock.store_ceiling());
        }
    }

    pub(crate) fn on_time(&self, from: NodeId, message: TimeMessage) {
        if let Some(reply) = self.clock.with_cluster(|cluster, moment| cluster.receive(from, message, moment))
        {
            self.peers.send(from, PeerMessage::Time(reply));
        }
    }
}

impl Node {
    /// Begins a new cluster's own time with these keepers, durably.
    pub fn found_time(&self, keepers: impl IntoIterator<Item = NodeId>) -> Result<(), StorageError> {
        self.inner.clock.adopt(SourceSet::first(keepers));
        self.inner.clock.store_set(&self.inner.disk)
    }
}

/// `None` in a cluster that uses only UTC.
pub(super) fn keeping_status(status: &KeepersStatus) -> Option<KeepingStatus> {
    let KeepersStatus { set, silence, lead, .. } = status;
    set.has_keepers().then(|| KeepingStatus {
        keepers: set.current.keepers().to_vec(),
        next: set.next().map(|next| next.keepers().to_vec()),
        silence: silence.map(|why| why.to_string()).unwrap_or_default(),
        lead_ns: lead.as_nanos(),
    })
}

/// A keeper in the form of a time master, with its clock relative to the middle of the node's own.
pub(super) fn keeper_as_source(keeper: &KeeperStatus, now: Option<TtInterval>) -> ClockSourceStatus {
    let (low_ns, high_ns) = super::offsets(keeper.interval, now);
    let reason = match keeper.interval {
        _ if keeper.is_answering => "",
        Some(_) if keeper.failures == 0 => "promises nothing yet",
        _ => "no recent answer",
    };
    ClockSourceStatus {
        master: format!("keeper n{}", keeper.node),
        low_ns,
        high_ns,
        accepted: keeper.is_answering,
        reason: reason.to_owned(),
        round_trip_ns: keeper.round_trip.as_nanos(),
        uncertainty_ns: 0,
        age_ns: keeper.age.as_nanos(),
        failures: keeper.failures,
    }
}
