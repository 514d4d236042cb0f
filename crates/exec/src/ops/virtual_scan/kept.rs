//! Whole catalog tables that later statements may read again (docs/decisions/0075).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogSnapshot, VirtualTable};
use meridian_datum::Result;
use meridian_introspection::{users_rows, virtual_rows};
use parking_lot::Mutex;

use super::whole::{Extent, Whole};
use crate::Statement;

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
    whole: Arc<Whole>,
    values: usize,
}

/// All that the rows depend on beside the snapshot.
#[derive(PartialEq, Eq)]
struct View {
    table: u32,
    extent: Extent,
    database: String,
    users: [String; 2],
    search_path: Vec<String>,
    shows_regions: bool,
    version: meridian_datum::PostgresVersion,
}

impl View {
    fn of(stmt: &Statement, table: &VirtualTable, extent: Extent) -> View {
        let session = &stmt.session;
        View {
            table: table.oid,
            extent,
            database: session.database().to_owned(),
            users: [session.user().into_owned(), session.session_user().into_owned()],
            search_path: session.search_path(),
            shows_regions: meridian_introspection::shows_regions(&**session),
            version: session.postgres_version(),
        }
    }
}

/// Makes a whole table, and keeps it if it can serve again.
pub(super) async fn make(stmt: &Statement, table: &VirtualTable, extent: Extent) -> Result<Arc<Whole>> {
    let whole = Whole::new(match extent {
        Extent::Users => users_rows(table, &stmt.catalog, &*stmt.session),
        Extent::All => virtual_rows(table, &stmt.catalog, &*stmt.session)?,
        Extent::Changing => return Ok(Whole::new(crate::ops::virtual_rows(stmt, table).await?)),
    });
    keep(Kept {
        catalog: Arc::downgrade(&stmt.catalog),
        view: View::of(stmt, table, extent),
        values: whole.rows.len() * table.columns.len(),
        whole: whole.clone(),
    });
    Ok(whole)
}

/// The table as an earlier statement has made it.
pub(super) fn find(stmt: &Statement, table: &VirtualTable, extent: Extent) -> Option<Arc<Whole>> {
    let (catalog, view) = (Arc::downgrade(&stmt.catalog), View::of(stmt, table, extent));
    let mut kept = KEPT.lock();
    let at = kept.iter().position(|entry| entry.catalog.ptr_eq(&catalog) && entry.view == view)?;
    let entry = kept.remove(at)?;
    let whole = entry.whole.clone();
    kept.push_front(entry);
    Some(whole)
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
