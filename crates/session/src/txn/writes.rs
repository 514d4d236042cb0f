//! The tables that a transaction writes, as schema changes see them (docs/decisions/0118).

use meridian_catalog::{CatalogSnapshot, ObjectId};
use meridian_services::planted::{Bug, has};
use meridian_services::reliances::registry::Reliance;
use meridian_types::Gate;
use smallvec::SmallVec;

/// Lasts through all attempts, because a replay repeats writes that the client was told of.
///
/// Invariant (M-5): the transaction commits only under a catalog in which each object of `answered` has that number of
/// write barriers.
#[derive(Default)]
pub(crate) struct Writes {
    /// Written tables and views, and tables with locked rows. Schema changes wait for it.
    pub(crate) listed: Option<Reliance>,
    /// The views of statements that write.
    pub(crate) views: Vec<ObjectId>,
    answered: SmallVec<[(ObjectId, u64); 2]>,
    /// A replay must repeat all reads, because the client may have computed a write from values that are converted now.
    pub(crate) binds_reads: bool,
    /// The rows of so many of the first locks by FOR UPDATE or FOR SHARE were also written (O-2).
    pub(crate) written_locks: usize,
}

impl Writes {
    /// Records that the client is told of a write that has happened under `catalog`.
    pub(crate) fn note_answered(&mut self, object: ObjectId, catalog: &CatalogSnapshot) {
        if self.answered.iter().all(|(known, _)| *known != object) {
            self.answered.extend(catalog.write_barriers(object).map(|barriers| (object, barriers)));
        }
    }

    /// `true` if a change has passed over one of the answered writes.
    pub(crate) fn is_barred(&self, catalog: &CatalogSnapshot) -> bool {
        self.answered.iter().any(|(object, barriers)| catalog.write_barriers(*object) != Some(*barriers))
            && catalog.has(Gate::Migrations5)
            && !has(Bug::BarrierIsCrossed)
    }

    /// Lets changes go on that wait for the transaction.
    pub(crate) fn unlist(&mut self) {
        self.listed = None;
    }
}
