//! Remembers what a pipeline has read without locks, for [`crate::run::unlocked_reads`] to validate.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_plan::PlannedStatement;
use meridian_types::{Span, Timestamp};

/// The tables that a pipeline has read at its shared snapshot.
#[derive(Default)]
pub(crate) struct UnlockedReads {
    /// Also has the ids of other objects that the plans use.
    tables: BTreeSet<TableId>,
    /// A routine may have read any table of the database.
    has_run_routines: bool,
    /// The timestamp of the snapshot, from the moment that the pipeline leaves it until the reads are validated.
    pub(crate) since: Option<Timestamp>,
}

impl UnlockedReads {
    pub(crate) fn add(&mut self, planned: &PlannedStatement) {
        self.tables.extend(planned.uses.iter().map(|id| TableId(id.0)));
        self.has_run_routines |= planned.runs_routines;
    }

    pub(crate) fn spans(&self, catalog: &CatalogSnapshot, database: &str) -> Vec<Span> {
        let mut ids = self.tables.clone();
        for id in self.tables.iter().filter(|id| catalog.table(**id).is_some()) {
            ids.extend(catalog.descendants(*id).into_iter().map(|table| table.id));
        }
        if self.has_run_routines {
            let database = catalog.database(database).map(|d| d.id);
            let own =
                catalog.tables().filter(|t| catalog.schema_by_id(t.schema).map(|s| s.database) == database);
            ids.extend(own.map(|table| table.id));
        }
        let shared = ids.into_iter().filter(|id| !id.is_temporary());
        shared.filter_map(|id| catalog.table(id)).flat_map(|table| table.storage_spans()).collect()
    }
}
