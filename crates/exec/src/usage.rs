//! How statements add to the counts of the `pg_stat_*` views.

use meridian_catalog::{IndexId, TableDesc, TableId};
use meridian_kv_api::{Usage, Use};
use meridian_plan::physical::{Scan, Spans};

use crate::context::Statement;

impl Statement {
    /// Counts lookups in an index, and the rows that they found.
    pub(crate) fn note_lookups(&self, table: &TableDesc, index: IndexId, lookups: usize, rows: usize) {
        self.session.note_use(table.id, index.0, &[(Use::Scans, lookups as u64), (Use::Read, rows as u64)]);
    }

    /// The same of a scan. One of the whole primary index is what PostgreSQL calls sequential.
    pub(crate) fn note_scan(&self, scan: &Scan, begun: usize, rows: usize) {
        if let Some(stats) = &self.stats {
            stats.lock().add_rows_read(scan, rows as u64);
        }
        let is_whole = scan.index == IndexId::PRIMARY && matches!(scan.spans, Spans::All);
        self.note_lookups(
            &scan.table,
            if is_whole { IndexId(Usage::WHOLE) } else { scan.index },
            begun,
            rows,
        );
    }

    /// Counts [temporary files](Usage::TEMPORARY_FILES) or their bytes.
    pub(crate) fn note_temporary(&self, what: u32, count: usize) {
        if let Some(database) = self.catalog.database(self.session.database()) {
            self.session.note_use(TableId(database.id.0), what, &[(Use::Inserted, count as u64)]);
        }
    }

    /// Counts rows that are written.
    pub(crate) fn count_rows(&self, table: &TableDesc, what: Use, rows: usize) {
        self.session.note_use(table.id, Usage::WHOLE, &[(what, rows as u64)]);
        if rows > 0 {
            self.session.note_written(table.id, rows as u64);
            // A cascade may reach tables that the plan does not name.
            self.deferred.footprint(|footprint| footprint.note_written(table.id));
            self.deferred.note_written(&self.catalog, table);
        }
    }
}
