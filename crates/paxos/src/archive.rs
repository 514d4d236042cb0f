//! The archive: truncated entries that stay on disk, so that a member that was away needs no snapshot.
//!
//! ```text
//!   1 ... after | ... truncated | ... last
//!   gone        | on disk alone | on disk and in memory
//! ```
//! No promise or vote depends on the archive, so it may be dropped at any time.

use meridian_types::{NodeId, Slot};

use crate::core::Core;
use crate::log::entry_bytes;
use crate::replica::Replica;
use crate::{Archive, Outputs, Persist, Recall};

/// A full archive has about so many pieces.
const PIECES: u64 = 16;

impl Core {
    /// Moves the entries up to `slot` from memory to the archive. A full archive drops its oldest pieces: they may be
    /// from before the absence, since a follower does not know how far the absent member has come.
    pub(crate) fn cut_log(&mut self, slot: Slot, out: &mut Outputs) {
        let (before, most) = (self.log.truncated(), self.archive_bytes_max);
        if slot <= before && !self.is_archive_too_large() {
            return;
        }
        for entry in self.log.from(before.next()).take_while(|entry| most > 0 && entry.slot <= slot) {
            let (through, bytes) = (entry.slot, entry_bytes(entry) as u64);
            match self.archive.back_mut().filter(|piece| piece.bytes + bytes <= most / PIECES) {
                Some(piece) => *piece = Archive { through, bytes: piece.bytes + bytes, ..*piece },
                None => self.archive.push_back(Archive { after: through.prev(), through, bytes }),
            }
        }
        self.log.truncate(slot);
        let mut bytes: u64 = self.archive.iter().map(|piece| piece.bytes).sum();
        while bytes > most
            && let Some(oldest) = self.archive.pop_front()
        {
            bytes -= oldest.bytes;
        }
        let (archive, through) = (self.whole_archive(), self.log.truncated());
        assert!(archive.is_none_or(|kept| kept.through == through), "the archive does not reach the log");
        out.persist.push(archive.map_or(Persist::Truncate(through), Persist::Archive));
    }

    fn whole_archive(&self) -> Option<Archive> {
        self.archive.iter().copied().reduce(|older, newer| {
            assert_eq!(older.through, newer.after, "the archive has a gap");
            Archive { after: older.after, through: newer.through, bytes: older.bytes + newer.bytes }
        })
    }

    fn is_archive_too_large(&self) -> bool {
        self.whole_archive().is_some_and(|archive| archive.bytes > self.archive_bytes_max)
    }

    /// Only members get archived entries, since a former one may have no right to the data (W-1).
    pub(crate) fn recall(&self, to: NodeId, from_slot: Slot) -> Option<Recall> {
        self.membership.kind(to)?;
        let archive = self.whole_archive().filter(|archive| archive.after < from_slot)?;
        Some(Recall { to, from_slot, through: archive.through, chosen: self.log.chosen() })
    }
}

impl Replica {
    /// Adopts the last [`Persist::Archive`] after a restart, unless a snapshot has overtaken it.
    pub fn recover_archive(&mut self, archive: Option<Archive>) {
        self.core.archive =
            archive.into_iter().filter(|archive| archive.through == self.core.log.truncated()).collect();
        self.core.archive_bytes_max = self.archive_bytes();
    }

    /// The size of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.core.whole_archive().map_or(0, |archive| archive.bytes)
    }

    /// Bounds the archive; zero keeps none. It takes effect with the next [`Input::Truncate`](crate::Input::Truncate).
    pub fn limit_archive(&mut self, bytes: u64) {
        self.core.archive_bytes_max = bytes;
    }

    /// True if any truncation would shorten the archive.
    pub fn is_archive_too_large(&self) -> bool {
        self.core.is_archive_too_large()
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::{Ballot, GroupId, Timestamp};

    use super::*;
    use crate::{Command, Config, HardState, Input, LogEntry, Membership, Message, Now, Recovered};

    const NOW: Now = Now { mono: Timestamp::ZERO, tt: None };

    fn members() -> Membership {
        Membership::of_voters([1, 2, 3].map(NodeId::new))
    }

    fn step(replica: &mut Replica, input: Input) -> Outputs {
        let mut out = Outputs::default();
        replica.step(input, NOW, &mut out);
        out
    }

    /// Node 1, which has applied ten entries and archived the first five.
    fn archiving() -> Replica {
        let entry = |slot| LogEntry { slot: Slot::new(slot), ballot: Ballot::ZERO, command: Command::Noop };
        let recovered = Recovered {
            hard: HardState::default(),
            truncated: Slot::ZERO,
            entries: (1..=10).map(entry).collect(),
            membership: members(),
            applied: Slot::new(10),
        };
        let mut replica = Replica::new(Config::new(GroupId::new(1), NodeId::new(1), 1), recovered, NOW);
        replica.limit_archive(300);
        step(&mut replica, Input::Truncate(Slot::new(5)));
        replica
    }

    fn recalls(replica: &mut Replica, node: u32, slot: u64) -> bool {
        let message = Message::CatchUp { from_slot: Slot::new(slot) };
        !step(replica, Input::Receive { from: NodeId::new(node), message }).recalls.is_empty()
    }

    #[test]
    fn only_members_that_ask_for_entries_get_them() {
        assert!(recalls(&mut archiving(), 2, 1));
        assert!(!recalls(&mut archiving(), 4, 1), "W-1");
        assert!(!recalls(&mut archiving(), 2, 0), "it asks for a snapshot");
    }

    #[test]
    fn a_full_archive_keeps_its_newest_entries() {
        let mut replica = archiving();
        replica.limit_archive(replica.archive_bytes());
        step(&mut replica, Input::Truncate(Slot::new(7)));
        assert_eq!([2, 3].map(|slot| recalls(&mut replica, 2, slot)), [false, true]);
    }

    #[test]
    fn an_archive_ends_without_room_and_at_a_snapshot() {
        let snapshot = Input::SnapshotInstalled { applied: Slot::new(20), membership: members() };
        for (input, slot, limit) in [(Input::Truncate(Slot::new(7)), 7, 0), (snapshot, 20, 300)] {
            let mut replica = archiving();
            replica.limit_archive(limit);
            assert!(step(&mut replica, input).persist.contains(&Persist::Truncate(Slot::new(slot))));
            assert!(!recalls(&mut replica, 2, 1));
        }
    }
}
