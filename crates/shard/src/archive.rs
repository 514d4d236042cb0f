//! The driver's control of the log's [archive](Archive).

use meridian_paxos::Archive;
use meridian_types::{NodeId, limits};

use crate::replica::Replica;

impl Replica {
    /// See [`meridian_paxos::Replica::recover_archive`].
    pub fn recover_archive(&mut self, archive: Option<Archive>) {
        self.paxos.recover_archive(archive);
    }

    /// The size of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.paxos.archive_bytes()
    }

    /// Bounds the archive from the next [`crate::Input::DataDurable`] on; zero keeps none.
    pub fn limit_archive(&mut self, bytes: u64) {
        self.paxos.limit_archive(bytes);
    }

    /// The members that lack truncated entries, or more than a pipeline. Only a leader knows any.
    pub fn laggards(&self) -> impl Iterator<Item = NodeId> {
        let recent = self.paxos.commit().get().saturating_sub(limits::PIPELINE_SLOTS_MAX);
        let least = recent.max(self.paxos.truncated().get());
        self.paxos.progress().into_iter().filter(move |(_, slot)| slot.get() < least).map(|(node, _)| node)
    }
}
