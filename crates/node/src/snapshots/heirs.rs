//! Chooses the groups that come along with a snapshot which skips over their splits.
//!
//! The receiver erases all its old rows. So an *heir* must come along if its group may still need the receiver's copy
//! for a quorum. That is not so in two cases:
//!
//! - The sender has no replica of it. A change of members has then come after the split, in which the receiver, still
//!   behind the split, took no part. That proves nothing for an heir with a witness if only the left half has changed
//!   (docs/internals/destruction.md).
//! - It has applied an entry, and has no witness. A quorum of replicas with data has then stored that entry, and the
//!   receiver was not among them.
//!
//! Heirs of the second kind come along only while the snapshot is small, since the receiver needs room for all of it
//! twice. The others find their replicas missing afterwards, and send them one by one. If the sender lacks sound rows
//! of an heir that must come along, the snapshot fails.

use meridian_paxos::MemberKind;
use meridian_rpc::peer::SnapshotPart;
use meridian_storage::{Family, Reader};
use meridian_tuning::tunable;
use meridian_types::{GroupId, NodeId, Slot, Span};

use super::Snapshots;
use super::send::{StreamError, part_of};
use crate::disk::groups;
use crate::disk::snapshot_rows::Contents;

tunable! {
    /// Heirs that could come later join a snapshot only below this size.
    const TOGETHER_BYTES: u64 = 8 << 20, small = 0;
}

/// True if an heir has shown a quorum with data, to which a node without its replica does not belong.
fn stands_alone(heir: &SnapshotPart) -> bool {
    heir.applied > Slot::ZERO && heir.descriptor.replicas.iter().all(|(_, kind)| *kind != MemberKind::Witness)
}

impl Snapshots {
    /// The heirs within `span` that go to node `to` with a snapshot of `group`, which has so many `bytes` by itself.
    pub(super) fn heirs(
        &self,
        reader: &dyn Reader,
        (group, mut bytes): (GroupId, u64),
        span: &Span,
        to: NodeId,
    ) -> Result<Vec<(SnapshotPart, Contents)>, StreamError> {
        let mut found = Vec::new();
        for other in groups(reader, Family::State)?.into_iter().filter(|other| *other != group) {
            let Some(heir) = part_of(reader, other)? else { continue };
            let is_member = heir.descriptor.replicas.iter().any(|(node, _)| *node == to);
            if !is_member || !span.contains_span(&heir.descriptor.span) {
                continue;
            }
            let contents = match Contents::of(reader, &heir, self.node, to) {
                // Beside a witness, the receiver's old rows may be the heir's only other copy.
                Err(StreamError::NoData | StreamError::Odd) if stands_alone(&heir) => continue,
                contents => contents?,
            };
            let together = bytes + contents.approximate_bytes(&self.disk);
            if !(stands_alone(&heir) && TOGETHER_BYTES.is_reached_by(together)) {
                bytes = together;
                found.push((heir, contents));
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use meridian_shard::ShardDescriptor;

    use super::*;

    #[test]
    fn an_heir_needs_the_receiver_before_its_first_entry_and_beside_a_witness() {
        let heir = |applied, third| {
            let replicas =
                (1..).map(NodeId::new).zip([MemberKind::Voter, MemberKind::Voter, third]).collect();
            let descriptor =
                ShardDescriptor { group: GroupId::new(2), span: Span::ALL, generation: 2, replicas };
            SnapshotPart { descriptor, applied: Slot::new(applied) }
        };
        assert!(stands_alone(&heir(1, MemberKind::Voter)));
        assert!(!stands_alone(&heir(0, MemberKind::Voter)));
        assert!(!stands_alone(&heir(9, MemberKind::Witness)));
    }
}
