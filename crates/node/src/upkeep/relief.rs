//! What a node does about a disk that fills up.
//!
//! ```text
//!   every 100 ms   looks at the disk, and which groups are to take no new rows
//!   every 500 ms   Short:  TransferLeader to a voter whose disk has more room
//!                  stuck:  Resign, where such a voter is there: what is under way can't be applied here
//!   every 30 s     logs keep fewer entries
//!   every second   space of dropped tables goes back to a disk of which less than a quarter is free
//!                  an engine that waits to be opened again, and room: the node fails, so that its process starts anew
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_keys::version;
use meridian_paxos::MemberKind;
use meridian_shard::{Input, Replica, Request, ShardDescriptor};
use meridian_storage::{Family, Room, StorageError};
use meridian_types::{Key, NodeId, Span, SpanSet};
use tokio::sync::oneshot;

use super::Upkeep;
use super::jobs::Job;
use crate::background::Hurry;
use crate::disk::room::Saving;
use crate::host::Host;
use crate::replicas::cell::{Cell, Phase};

/// How many rounds of housekeeping lie between two attempts to give leadership away.
const GIVE_AWAY_EVERY: u64 = 5;

/// A disk counts as full, whatever it says, when a write has waited for room in so many rounds.
const FULL_ROUNDS: u64 = 5;

/// How many rounds lie between two looks for space to be given back.
const RECLAIM_EVERY: u64 = 10;

/// The size of a span is an estimate, so less than this may belong to its neighbours.
const GARBAGE_BYTES_MIN: u64 = 16 << 20;

/// After so many rounds in which a write has waited for room, a leader resigns.
const STUCK_ROUNDS: u64 = 10;

/// How many rounds lie between two truncations of the logs, which then keep fewer entries than usual.
const SHORTEN_EVERY: u64 = 300;
const LOG_RETAIN_SHORT: u64 = 64;

/// How many rounds lie between two looks whether an engine may be opened again.
const REOPEN_EVERY: u64 = 10;

impl Upkeep {
    /// One look, as a disk job.
    pub(crate) fn look_for_room(self: &Arc<Self>, host: &dyn Host) {
        let (looks, stuck) = &mut *self.room_looks.lock();
        *looks += 1;
        let round = *looks;
        self.disk.look_for_throttling();
        let mut space = self.disk.measure_space();
        let is_waiting = self.disk.rooms().is_waited_for();
        *stuck = if is_waiting || space.room == Room::Full { *stuck + 1 } else { 0 };
        if is_waiting && *stuck >= FULL_ROUNDS {
            space.room = Room::Full;
        }
        let room = space.room;
        self.disk.rooms().set_space(space);
        if round.is_multiple_of(RECLAIM_EVERY) {
            // The space of deleted rows only once the disk begins to fill.
            self.reclaim(host, room != Room::Ample || space.free < space.total / 4);
        }
        self.choose_savers(host, room);
        if room == Room::Ample {
            if self.has_short_logs.swap(false, Ordering::Relaxed) {
                self.retain_log(host, self.options.log_retain);
            }
            return;
        }
        if !self.has_short_logs.swap(true, Ordering::Relaxed) || round.is_multiple_of(SHORTEN_EVERY) {
            self.retain_log(host, LOG_RETAIN_SHORT.min(self.options.log_retain));
            self.truncate_logs(host, 1);
            self.shortened.store(true, Ordering::Release);
        }
        if round.is_multiple_of(GIVE_AWAY_EVERY) {
            self.give_leadership_away(host, room, *stuck >= STUCK_ROUNDS);
        }
        if round.is_multiple_of(REOPEN_EVERY) && self.disk.needs_reopening() {
            let detail = "there is room again, and the engine has to be opened anew".to_owned();
            host.disk_failed(&StorageError::Io { detail });
        }
    }

    /// Lets logs keep so many applied entries, and drop what is more.
    fn retain_log(&self, host: &dyn Host, entries: u64) {
        for cell in host.cells().all() {
            let mut core = cell.core.lock();
            core.replica.set_log_retain(entries);
            let durable = core.durable;
            drop(core);
            host.step(&cell, Input::DataDurable(durable));
        }
    }

    /// Looks between two rounds when much was written since the last look: a quick disk would be full before the next one.
    pub(crate) fn look_after_writes(self: &Arc<Self>, host: &dyn Host) {
        let written = self.counters.log_bytes.get();
        let seen = self.looked_at.load(Ordering::Relaxed);
        let every = self.disk.rooms().look_every.load(Ordering::Relaxed);
        if every == 0 || written.wrapping_sub(seen) < every {
            return;
        }
        let is_mine = self.looked_at.compare_exchange(seen, written, Ordering::Relaxed, Ordering::Relaxed);
        if is_mine.is_ok() {
            self.start(host, Job::EarlyRoom, |upkeep, host| {
                let room = upkeep.disk.measure_space().room;
                if room > upkeep.disk.rooms().room() {
                    upkeep.choose_savers(host, room);
                }
            });
        }
    }

    /// Finds the groups that take no new rows. Groups that others lead count too, because this node may become their
    /// leader before the next round.
    fn choose_savers(&self, host: &dyn Host, room: Room) {
        self.disk.rooms().set_saving(if room >= Room::Short {
            Saving::All
        } else if self.disk.rooms().is_scarce_elsewhere() {
            let lacks_room =
                |cell: &&Arc<Cell>| !self.has_roomy_quorum(host, cell.core.lock().replica.descriptor());
            Saving::Groups(host.cells().all().iter().filter(lacks_room).map(|cell| cell.group).collect())
        } else {
            Saving::None
        });
    }

    /// True unless it is for want of room that a group has no quorum that stores new rows.
    fn has_roomy_quorum(&self, host: &dyn Host, descriptor: &ShardDescriptor) -> bool {
        let voting = descriptor.replicas.iter().filter(|(_, kind)| kind.votes());
        let (mut all, mut stores, mut scarce) = (0, 0, 0);
        for (node, _) in voting {
            all += 1;
            if *node == self.node {
                stores += 1;
            } else if host.is_live(*node) {
                let is_scarce = self.disk.rooms().of_peer(*node) >= Room::Scarce;
                *if is_scarce { &mut scarce } else { &mut stores } += 1;
            }
        }
        scarce == 0 || 2 * stores > all
    }

    /// The voter with most room, among those that could lead and have more than this node's `room`. Leadership thus
    /// never goes back and forth.
    fn successor(&self, host: &dyn Host, replica: &Replica, room: Room) -> Option<NodeId> {
        let room_of = |node: &NodeId| self.disk.rooms().of_peer(*node);
        let is_fit = |node: &NodeId| {
            // A voter may have room only because it lags behind.
            *node != self.node && host.is_live(*node) && room_of(node) < room && replica.keeps_up(*node)
        };
        let voters = replica.descriptor().replicas.iter().filter(|(_, kind)| *kind == MemberKind::Voter);
        voters.map(|(node, _)| *node).filter(is_fit).min_by_key(room_of)
    }

    fn give_leadership_away(&self, host: &dyn Host, room: Room, is_stuck: bool) {
        for cell in host.cells().leading() {
            let core = cell.core.lock();
            let successor =
                self.successor(host, &core.replica, room).filter(|_| core.phase == Phase::Serving);
            drop(core);
            let Some(to) = successor else { continue };
            if is_stuck {
                tracing::warn!(group = cell.group.get(), "the disk is full: this node resigns as leader");
                host.step(&cell, Input::Resign);
                continue;
            }
            // Asked for again where it does not succeed: nobody waits for the answer.
            let (sender, _) = oneshot::channel();
            let request = Request::TransferLeader { to };
            let _begun = host.request(&cell, request, sender);
        }
    }

    /// True if a span of versions has no rows, and still takes space.
    fn holds_only_garbage(&self, span: &Span) -> bool {
        self.disk.bytes_in(span) >= GARBAGE_BYTES_MIN
            && self.disk.reader().cursor(Family::Data, span).first() == Ok(false)
    }

    /// Notes the erased rows between the replicas, at the start: the last process may not have given their space back.
    pub(crate) fn find_garbage(&self, host: &dyn Host) {
        let mut held = SpanSet::default();
        for cell in host.cells().in_any_order() {
            let core = cell.core.lock();
            if core.replica.holds_data() {
                held.insert(core.replica.descriptor().span.clone());
            }
        }
        let (mut between, mut start) = (Vec::new(), Some(Key::MIN));
        for shards in held.iter() {
            between.extend(start.map(|start| Span::new(start, Some(shards.start))));
            start = shards.end;
        }
        between.extend(start.map(|start| Span::new(start, None)));
        let versions = between.iter().filter(|keys| !keys.is_empty()).map(version::versions_in);
        versions
            .filter(|span| self.holds_only_garbage(span))
            .for_each(|span| self.disk.rooms().note_deleted(&span));
    }

    /// Gives the space of snapshots that were received back to the disk, in the background, and perhaps that of deleted rows.
    fn reclaim(self: &Arc<Self>, host: &dyn Host, with_rows: bool) {
        if self.is_reclaiming.swap(true, Ordering::AcqRel) {
            return;
        }
        // No others: to rewrite rows that stay takes room.
        let spans = if with_rows { self.disk.rooms().take_deleted() } else { Vec::new() };
        let has_shortened = self.shortened.swap(false, Ordering::AcqRel);
        let has_discarded = self.disk.rooms().discarded.swap(false, Ordering::AcqRel);
        if spans.is_empty() && !has_shortened && !has_discarded {
            return self.is_reclaiming.store(false, Ordering::Release);
        }
        let upkeep = self.clone();
        host.in_background("reclaim".to_owned(), Hurry::None, move |host| async move {
            // First, as it takes no room.
            if has_discarded && !host.is_stopped() {
                upkeep.disk.reclaim(Family::Node, &Span::ALL);
            }
            for span in spans {
                if !host.is_stopped() {
                    upkeep.disk.reclaim(Family::Data, &span);
                    // A compaction fails while another one has filled the disk, so it is tried again.
                    if upkeep.holds_only_garbage(&span) {
                        upkeep.disk.rooms().note_deleted(&span);
                    }
                }
            }
            if has_shortened && !host.is_stopped() {
                upkeep.disk.reclaim_logs(host.cells().all().iter().map(|cell| cell.group));
            }
            tracing::debug!(
                free = upkeep.disk.measure_space().free,
                "the space of deleted rows was given back"
            );
            upkeep.is_reclaiming.store(false, Ordering::Release);
        });
    }
}
