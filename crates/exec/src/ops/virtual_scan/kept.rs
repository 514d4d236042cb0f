//! Whole catalog tables that later statements may read again (docs/decisions/0075).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogSnapshot, VirtualTable};
use meridian_datum::Result;
use meridian_introspection::Rows;
use parking_lot::Mutex;

use crate::Statement;
use crate::ops::virtual_rows;

/// Values that a process keeps: about 64 MB, and enough for `pg_class` and `pg_type` of 5,000 tables.
const VALUES_MAX: usize = 1_500_000;
/// Tables that it keeps, since each scan searches the list.
const TABLES_MAX: usize = 64;

/// Latest use first.
static KEPT: Mutex<VecDeque<Kept>> = Mutex::new(VecDeque::new());

struct Kept {
    /// Compared by address, because a draft or temporary tables change a snapshot without a stored version.
    catalog: Weak<CatalogSnapshot>,
    view: View,
    rows: Arc<Rows>,
    values: usize,
}

/// All that the rows depend on beside the snapshot.
#[derive(PartialEq, Eq)]
struct View {
    table: u32,
    database: String,
    users: [String; 2],
    search_path: Vec<String>,
    shows_regions: bool,
    version: meridian_datum::PostgresVersion,
}

/// All rows of a table that is made from the catalog.
pub(super) async fn whole(stmt: &Statement, table: &VirtualTable) -> Result<Arc<Rows>> {
    // Counters and large objects change while the catalog stays the same.
    if ["pg_stat_", "pg_largeobject", "pg_description"].iter().any(|name| table.name.starts_with(name)) {
        return Ok(Arc::new(virtual_rows(stmt, table).await?));
    }
    let (session, catalog) = (&stmt.session, Arc::downgrade(&stmt.catalog));
    let view = View {
        table: table.oid,
        database: session.database().to_owned(),
        users: [session.user().into_owned(), session.session_user().into_owned()],
        search_path: session.search_path(),
        shows_regions: meridian_introspection::shows_regions(&**session),
        version: session.postgres_version(),
    };
    if let Some(rows) = find(&catalog, &view) {
        return Ok(rows);
    }
    let rows = Arc::new(virtual_rows(stmt, table).await?);
    keep(Kept { catalog, view, rows: rows.clone(), values: rows.len() * table.columns.len() });
    Ok(rows)
}

fn find(catalog: &Weak<CatalogSnapshot>, view: &View) -> Option<Arc<Rows>> {
    let mut kept = KEPT.lock();
    let at = kept.iter().position(|entry| entry.catalog.ptr_eq(catalog) && entry.view == *view)?;
    let entry = kept.remove(at)?;
    let rows = entry.rows.clone();
    kept.push_front(entry);
    Some(rows)
}

fn keep(new: Kept) {
    let mut kept = KEPT.lock();
    let (mut room, mut evicted) = (VALUES_MAX, Vec::new());
    for entry in std::iter::once(new).chain(std::mem::take(&mut *kept)) {
        if entry.catalog.strong_count() > 0 && entry.values <= room && kept.len() < TABLES_MAX {
            room -= entry.values;
            kept.push_back(entry);
        } else {
            evicted.push(entry);
        }
    }
    // Freeing rows takes milliseconds, which other scans should not wait for.
    drop(kept);
    drop(evicted);
}
