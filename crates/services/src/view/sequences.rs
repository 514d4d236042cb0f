//! The version of a sequence that a statement uses.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, SequenceDesc};
use meridian_types::Gate;

use super::View;

impl View {
    /// Replaces a sequence by its latest version if another transaction has given it a new counter or other options,
    /// since a sequence's values belong to no snapshot. Returns the catalog of that version.
    pub(super) fn follow_change(
        &self,
        of: &mut Arc<SequenceDesc>,
        catalog: &CatalogSnapshot,
    ) -> Option<Arc<CatalogSnapshot>> {
        let latest =
            (self.shared.catalog.version() != catalog.version()).then(|| self.shared.catalog.latest())?;
        let newest = latest.sequence(of.head.id)?.clone();
        // The transaction's own change of options marks the counter as its own, once that gate is open. A job's
        // session has no such mark for the new type in its draft.
        let may_follow = newest.ty == of.ty || latest.version() > catalog.version();
        let has_other_options = may_follow && !newest.counts_like(of) && catalog.has(Gate::Migrations5);
        let has_changed = has_other_options || newest.counter_id() != of.counter_id();
        if !has_changed || self.sequences.is_own_counter(of.counter_id()) {
            return None;
        }
        *of = newest;
        Some(latest)
    }
}
