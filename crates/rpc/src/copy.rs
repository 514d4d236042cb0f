//! Messages between the copies of available tables. No copy exists before `Gate::Catalog3` opens.

use bytes::Bytes;
use meridian_types::{GroupId, Slot, Timestamp};

/// A message that concerns no single group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CopyMessage {
    /// For the SQL layer of the receiver.
    Gossip(Bytes),
    /// Asks a copy of the database for [`CopyMessage::Base`].
    AskBase { database: u64 },
    /// The sender has applied these slots, and no later one has a commit at or below `base`.
    Base { base: Timestamp, slots: Vec<(GroupId, Slot)> },
    /// Asks for the log records above a stored key. With `erase`, the receiver first removes all its records.
    AskLog { id: u64, after: Bytes, erase: bool },
    /// A page of stored keys and values, which is empty at the end.
    Log { id: u64, records: Vec<(Bytes, Bytes)> },
}

impl CopyMessage {
    /// About how many bytes it takes.
    pub fn weight(&self) -> usize {
        match self {
            CopyMessage::Gossip(bytes) | CopyMessage::AskLog { after: bytes, .. } => bytes.len(),
            CopyMessage::AskBase { .. } => 0,
            CopyMessage::Base { slots, .. } => 16 * slots.len(),
            CopyMessage::Log { records, .. } => {
                records.iter().map(|(key, value)| key.len() + value.len()).sum()
            }
        }
    }
}
