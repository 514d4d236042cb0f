//! Decides which logs keep their truncated entries on disk for absent members (docs/decisions/0182).

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_shard::Input;
use meridian_storage::Room;
use meridian_types::{Duration, NodeId, Slot, Timestamp};

use super::Upkeep;
use super::log_shares::level;
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::Cell;

/// A follower cannot tell when a member has caught up, so it keeps its archive for this time after the return.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(60);

/// An archive may be as large as its shard, or this large: the estimate of a small shard's size is too coarse.
const ARCHIVE_BYTES_MIN: u64 = 4 << 20;

/// All archives take at most this part of the space that would be free without them.
const FREE_PART: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Live,
    /// Away, or back only lately.
    Missed,
    /// Away for so long that its replicas are replaced.
    Dead,
}

/// The recent absences of other nodes.
#[derive(Default)]
pub(super) struct Absences {
    /// `None` until the cluster's settings are known.
    dead_after: Option<Duration>,
    since: BTreeMap<NodeId, Timestamp>,
    returned_at: BTreeMap<NodeId, Timestamp>,
}

impl Absences {
    fn look(&mut self, node: NodeId, is_live: bool, now: Timestamp) -> Presence {
        if !is_live {
            let time = now.since(*self.since.entry(node).or_insert(now));
            return if self.dead_after.is_some_and(|limit| time >= limit) {
                Presence::Dead
            } else {
                Presence::Missed
            };
        }
        if self.since.remove(&node).is_some() {
            self.returned_at.insert(node, now);
        }
        self.returned_at.retain(|_, at| now.since(*at) < CATCH_UP_WITHIN);
        if self.returned_at.contains_key(&node) { Presence::Missed } else { Presence::Live }
    }
}

impl Upkeep {
    pub(crate) fn archive_for(&self, time: Duration) {
        self.absences.lock().dead_after = Some(time);
    }

    /// Sets the limit of each archive, and shortens those that exceed it.
    pub(super) fn limit_archives(&self, host: &dyn Host, cells: &[Arc<Cell>]) {
        let (now, space, mut seen) = (self.clock.mono(), self.disk.rooms().space(), BTreeMap::new());
        let may_keep =
            self.options.archives_logs && space.room == Room::Ample && !host.has(Planted::ArchiveNothing);
        let mut presence = |node| match *seen
            .entry(node)
            .or_insert_with(|| self.absences.lock().look(node, host.is_live(node), now))
        {
            Presence::Dead if host.has(Planted::ArchiveForEver) => Presence::Missed,
            presence => presence,
        };
        // For each archive that is needed, the size that the next truncation can give it.
        let demand = |cell: &Arc<Cell>| {
            let core = cell.core.lock();
            let replica = &core.replica;
            let is_needed = replica.others().any(|node| presence(node) == Presence::Missed)
                || replica.laggards().any(|node| presence(node) != Presence::Dead);
            (may_keep && is_needed && replica.holds_data())
                .then(|| replica.archive_bytes() as usize + replica.log_bytes())
        };
        let demands: Vec<Option<usize>> = cells.iter().map(demand).collect();
        let sizes: Vec<usize> = demands.iter().flatten().copied().collect();
        let budget = (space.free / FREE_PART) as usize + sizes.iter().sum::<usize>() / FREE_PART as usize;
        let share = if space.total == 0 { u64::MAX } else { level(sizes, budget).0 as u64 };
        for (cell, demand) in cells.iter().zip(demands) {
            let limit = demand.map_or(0, |_| self.bytes_of(cell).max(ARCHIVE_BYTES_MIN).min(share));
            let mut core = cell.core.lock();
            core.replica.limit_archive(limit);
            let is_too_large = core.replica.archive_bytes() > limit;
            drop(core);
            // This needs no sync of the data, which a full disk would refuse.
            if is_too_large {
                host.step(cell, Input::DataDurable(Slot::ZERO));
            }
        }
    }
}
