//! The archive: truncated entries that stay on disk, so that a member that was away needs no snapshot.
//!
//! ```text
//!   1 ... after | ... truncated | ... last
//!   gone        | on disk alone | on disk and in memory
//! ```
//! No promise or vote depends on the archive, so it may be dropped at any time.

use meridian_types::{NodeId, Slot};

use crate::core::Core;
use crate::replica::Replica;
use crate::{Archive, Outputs, Persist, Recall};

impl Core {
    /// Drops the entries up to `slot` from memory. They join the archive if it has room; otherwise it goes with them.
    pub(crate) fn cut_log(&mut self, slot: Slot, out: &mut Outputs) {
        let (before, held) = (self.log.truncated(), self.log.bytes());
        if slot <= before && !self.is_archive_too_large() {
            return;
        }
        self.log.truncate(slot);
        let old = self.archive.unwrap_or(Archive { after: before, through: before, bytes: 0 });
        assert_eq!(old.through, before, "the archive does not reach the log");
        let (through, bytes) = (self.log.truncated(), old.bytes + (held - self.log.bytes()) as u64);
        self.archive = (bytes <= self.archive_bytes_max).then_some(Archive { through, bytes, ..old });
        out.persist.push(self.archive.map_or(Persist::Truncate(through), Persist::Archive));
    }

    fn is_archive_too_large(&self) -> bool {
        self.archive.is_some_and(|archive| archive.bytes > self.archive_bytes_max)
    }

    /// Only members get archived entries, since a former one may have no right to the data (W-1).
    pub(crate) fn recall(&self, to: NodeId, from_slot: Slot) -> Option<Recall> {
        self.membership.kind(to)?;
        let archive = self.archive.filter(|archive| archive.after < from_slot)?;
        Some(Recall { to, from_slot, through: archive.through, chosen: self.log.chosen() })
    }
}

impl Replica {
    /// Adopts the last [`Persist::Archive`] after a restart, unless a snapshot has overtaken it.
    pub fn recover_archive(&mut self, archive: Option<Archive>) {
        self.core.archive = archive.filter(|archive| archive.through == self.core.log.truncated());
        self.core.archive_bytes_max = self.archive_bytes();
    }

    /// The size of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.core.archive.map_or(0, |archive| archive.bytes)
    }

    /// Bounds the archive; zero keeps none. It takes effect with the next [`Input::Truncate`](crate::Input::Truncate).
    pub fn limit_archive(&mut self, bytes: u64) {
        self.core.archive_bytes_max = bytes;
    }

    /// True if any truncation would drop the archive.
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
    fn an_archive_ends_at_its_limit_and_at_a_snapshot() {
        let snapshot = Input::SnapshotInstalled { applied: Slot::new(20), membership: members() };
        for (input, slot) in [(Input::Truncate(Slot::new(7)), 7), (snapshot, 20)] {
            let mut replica = archiving();
            assert!(step(&mut replica, input).persist.contains(&Persist::Truncate(Slot::new(slot))));
            assert!(!recalls(&mut replica, 2, 1));
        }
    }
}
