//! Ends the holes in keys that no replica of this node has. A block spans the gaps between shards, too.

use meridian_keys::{local, version};
use meridian_storage::{Durability, Family, Holes, StorageError, WriteBatch};
use meridian_types::Span;

use super::Repairs;
use crate::disk::groups;
use crate::host::Host;

/// The families whose keys begin with their group.
const BY_GROUP: [Family; 3] = [Family::State, Family::Staged, Family::Files];

impl Repairs {
    /// While a snapshot is installed, rows are in place that no listed replica and no descriptor stands for.
    pub(super) fn forget_strays(&self, host: &dyn Host) -> Result<(), StorageError> {
        let drops_chunks = self.disk.fence().holes().overlaps(Family::Node, &Span::ALL);
        host.between_snapshots(drops_chunks, &|| {
            let mut strays = Holes::clone(&self.disk.fence().holes());
            let mut batch = WriteBatch::new();
            // Chunks are sent again. The other records of the node are found again, as after the loss of all data.
            for span in strays.within(Family::Node, &Span::ALL) {
                batch.delete_span(Family::Node, span);
            }
            strays.remove(Family::Node, &Span::ALL);

            let mut kept = self.unloaded.lock().clone();
            kept.extend(host.cells().in_any_order().iter().map(|cell| cell.group));
            for span in kept.iter().map(|group| local::group_span(*group)) {
                BY_GROUP.into_iter().for_each(|family| strays.remove(family, &span));
            }
            if BY_GROUP.into_iter().any(|family| strays.overlaps(family, &Span::ALL)) {
                // A lost deletion may have brought back the records of a replica that was removed.
                for group in self.disk.stored_groups()?.into_iter().filter(|group| !kept.contains(group)) {
                    let span = local::group_span(group);
                    if strays.overlaps(Family::State, &span) && self.disk.has_left(group)? {
                        BY_GROUP.into_iter().for_each(|family| batch.delete_span(family, span.clone()));
                    }
                }
            }
            if !batch.is_empty() {
                self.disk.write_data(&batch, Durability::Buffered)?;
            }

            self.keep_owned_versions(host, &mut strays);
            strays.list().iter().for_each(|hole| self.disk.fence().unmark(hole.family, &hole.span));
            Ok(())
        })
    }

    /// Takes the versions of all replicas out of `strays`.
    fn keep_owned_versions(&self, host: &dyn Host, strays: &mut Holes) {
        for cell in host.cells().in_any_order() {
            let core = cell.core.lock();
            if core.replica.holds_data() {
                strays.remove(Family::Data, &version::versions_in(&core.replica.descriptor().span));
            }
        }
        if !strays.overlaps(Family::Data, &Span::ALL) {
            return;
        }
        // Splits and merges pass keys from cell to cell in several steps, but from descriptor to descriptor in one.
        let mut by_descriptors = || -> Result<(), StorageError> {
            let view = self.disk.snapshot();
            for group in groups(&*view, Family::State)? {
                if let Some(stored) = meridian_shard::stored_position(&*view, group)?.filter(|s| s.holds_data)
                {
                    strays.remove(Family::Data, &version::versions_in(&stored.descriptor.span));
                }
            }
            Ok(())
        };
        if by_descriptors().is_err() {
            // A replica whose descriptor is damaged may have any of the keys.
            strays.remove(Family::Data, &Span::ALL);
        }
    }
}
