//! Whole catalog tables that later statements may read again (docs/decisions/0075).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogSnapshot, VirtualTable};
use meridian_datum::Result;
use meridian_introspection::{permanent_rows, users_rows, virtual_rows};
use meridian_tuning::{shortcut, tunable};
use parking_lot::Mutex;

use super::whole::{Extent, Whole};
use crate::Statement;

shortcut! {
    /// A table of the catalog serves later statements.
    const KEPT_TABLES;
}

/// Values that a process keeps: about 64 MB, and enough for `pg_class` and `pg_type` of 5,000 tables.
const VALUES_MAX: usize = 1_500_000;
tunable! {
    /// Tables that it keeps, since each scan searches the list.
    const TABLES_MAX: usize = 64, small = 4;
}

/// Latest use first.
static KEPT: Mutex<VecDeque<Kept>> = Mutex::new(VecDeque::new());

struct Kept {
    /// Compared by address, because a draft or temporary tables change a snapshot without a stored version. `None` for
    /// permanent rows.
    catalog: Option<Weak<CatalogSnapshot>>,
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
    version: meridian_datum::PostgresVersion,
    /// `None` for permanent rows, which all roles share.
    viewer: Option<Viewer>,
}

#[derive(PartialEq, Eq)]
struct Viewer {
    users: [String; 2],
    search_path: Vec<String>,
    shows_regions: bool,
}

impl View {
    fn of(stmt: &Statement, table: &VirtualTable, extent: Extent) -> View {
        let session = &stmt.session;
        let viewer = || Viewer {
            users: [session.user().into_owned(), session.session_user().into_owned()],
            search_path: session.search_path(),
            shows_regions: meridian_introspection::shows_regions(&**session),
        };
        View {
            table: table.oid,
            extent,
            database: session.database().to_owned(),
            version: session.postgres_version(),
            viewer: (extent != Extent::Permanent).then(viewer),
        }
    }
}

/// Makes a whole table, and keeps it if it can serve again.
pub(super) async fn make(stmt: &Statement, table: &VirtualTable, extent: Extent) -> Result<Arc<Whole>> {
    let whole = Whole::new(match extent {
        Extent::Permanent => permanent_rows(table, &*stmt.session),
        Extent::Users => users_rows(table, &stmt.catalog, &*stmt.session),
        Extent::All => virtual_rows(table, &stmt.catalog, &*stmt.session)?,
        Extent::Changing => return Ok(Whole::new(crate::ops::virtual_rows(stmt, table).await?)),
    });
    keep(Kept {
        catalog: (extent != Extent::Permanent).then(|| Arc::downgrade(&stmt.catalog)),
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
    let is_current = |entry: &Kept| entry.catalog.as_ref().is_none_or(|own| own.ptr_eq(&catalog));
    let at =
        kept.iter().position(|entry| is_current(entry) && entry.view == view && KEPT_TABLES.is_allowed())?;
    let entry = kept.remove(at)?;
    let whole = entry.whole.clone();
    kept.push_front(entry);
    Some(whole)
}

fn keep(new: Kept) {
    let mut kept = KEPT.lock();
    let (mut room, mut evicted) = (VALUES_MAX, Vec::new());
    for entry in std::iter::once(new).chain(std::mem::take(&mut *kept)) {
        let is_alive = entry.catalog.as_ref().is_none_or(|own| own.strong_count() > 0);
        if is_alive && entry.values <= room && !TABLES_MAX.is_reached_by(kept.len()) {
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
