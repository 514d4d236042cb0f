//! The latest timestamp in a replica, below which its node's clock must not start (docs/decisions/0122).

use meridian_paxos::LogEntry;
use meridian_types::Timestamp;

use crate::Recovered;
use crate::command::{Command, PrepareRecord};

impl Recovered {
    /// The greatest timestamp of a commit or a prepare here, applied or only in the log. An acknowledged commit is in
    /// the synced logs of a quorum, so this covers it without a write of its own.
    pub fn latest_commit(&self) -> Timestamp {
        let logged = self.entries.iter().filter(|entry| entry.slot > self.applied).filter_map(timestamp_of);
        let prepared =
            self.prepared.iter().filter_map(|(_, record)| PrepareRecord::decode(record.clone()).ok());
        let prepared = prepared.map(|record| record.prepare_ts);
        logged.chain(prepared).fold(self.last_commit.max(self.gc_horizon), Timestamp::max)
    }
}

fn timestamp_of(entry: &LogEntry) -> Option<Timestamp> {
    let meridian_paxos::Command::Normal(bytes) = &entry.command else { return None };
    match Command::decode(bytes.clone()).ok()?.1 {
        // A commit in one round is acknowledged once all of its participants have prepared.
        Command::Prepare(record) => Some(record.prepare_ts),
        command => command.gate(),
    }
}
