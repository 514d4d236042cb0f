//! The counts of `pg_stat_user_tables` and `pg_stat_user_indexes`: how statements add to them, and their sums over all nodes.

use std::collections::BTreeMap;

use meridian_catalog::{IndexId, TableDesc, TableId, VirtualTable};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{Usage, Use};
use meridian_plan::physical::{Scan, Spans};

use crate::context::Statement;
use crate::session_view::Rows;

impl Statement {
    /// Counts lookups in an index, and the rows that they found.
    pub(crate) fn note_lookups(&self, table: &TableDesc, index: IndexId, lookups: usize, rows: usize) {
        self.session.note_use(table.id, index.0, &[(Use::Scans, lookups as u64), (Use::Read, rows as u64)]);
    }

    /// The same of a scan. One of the whole primary index is what PostgreSQL calls sequential.
    pub(crate) fn note_scan(&self, scan: &Scan, begun: usize, rows: usize) {
        let is_whole = scan.index == IndexId::PRIMARY && matches!(scan.spans, Spans::All);
        self.note_lookups(
            &scan.table,
            if is_whole { IndexId(Usage::WHOLE) } else { scan.index },
            begun,
            rows,
        );
    }

    /// Counts rows that are written.
    pub(crate) fn count_rows(&self, table: &TableDesc, what: Use, rows: usize) {
        self.session.note_use(table.id, Usage::WHOLE, &[(what, rows as u64)]);
        if rows > 0 {
            // A cascade may reach tables that the plan does not name.
            self.deferred.note_used(&[table.id.into()]);
            self.deferred.note_written(&self.catalog, table);
        }
    }
}

/// Fills the counts in, where the rows are those of a view that has any.
pub(crate) async fn fill(stmt: &Statement, view: &VirtualTable, rows: &mut Rows) -> Result<()> {
    let is_of_indexes = match view.name {
        "pg_stat_all_tables" | "pg_stat_user_tables" => false,
        "pg_stat_all_indexes" | "pg_stat_user_indexes" => true,
        _ => return Ok(()),
    };
    let mut sums: BTreeMap<(u32, u32), [u64; 5]> = BTreeMap::new();
    for usage in stmt.session.usage().into_iter().chain(stmt.wait(stmt.cluster.other_usage()).await?) {
        let sum = sums.entry((usage.table, usage.index)).or_default();
        sum.iter_mut().zip(usage.counts).for_each(|(sum, n)| *sum += n);
    }
    let tables: BTreeMap<i64, &TableDesc> =
        stmt.catalog.tables().map(|t| (i64::from(t.id.oid()), &**t)).collect();
    let count = |table: TableId, index: u32, what: Use| {
        sums.get(&(table.0, index)).map_or(0, |sum| sum[what as usize])
    };
    for row in rows {
        let Datum::Int(oid) = row[0] else { continue };
        let Some(table) = tables.get(&oid) else { continue };
        let index = table
            .all_indexes()
            .find(|index| matches!(row[1], Datum::Int(oid) if oid == i64::from(index.oid)));
        let whole = |what| count(table.id, Usage::WHOLE, what);
        let of_indexes = |what| {
            let indexes = table
                .all_indexes()
                .filter(|own| !is_of_indexes || index.is_some_and(|index| index.id == own.id));
            indexes.map(|own| count(table.id, own.id.0, what)).sum()
        };
        for (column, value) in view.columns.iter().zip(row) {
            let n = match column.name {
                "seq_scan" => whole(Use::Scans),
                "seq_tup_read" => whole(Use::Read),
                "idx_scan" => of_indexes(Use::Scans),
                "idx_tup_read" | "idx_tup_fetch" => of_indexes(Use::Read),
                "n_tup_ins" => whole(Use::Inserted),
                "n_tup_upd" => whole(Use::Updated),
                "n_tup_del" => whole(Use::Deleted),
                _ => continue,
            };
            *value = Datum::Int(i64::try_from(n).unwrap_or(i64::MAX));
        }
    }
    Ok(())
}
