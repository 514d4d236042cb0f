//! The rows of a system table that have given values in a key column.
//!
//! The makers of rows are the same as for the whole table. Their [`Context`] shows them only the descriptors that the
//! values lead to. So a maker must ask the snapshot, and not the context, for facts about other objects than a row's own.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use meridian_catalog::directory::of_name;
use meridian_catalog::{CatalogSnapshot, Object, ObjectId, TableId, TableRef, VirtualTable, virtual_tables};
use meridian_datum::Datum;

use super::{Context, Rows, maker, rows_in};
use crate::functions::{Scope, SessionInfo};

/// The rows that are asked for.
pub(super) struct Focus<'a> {
    column: usize,
    oids: BTreeSet<i64>,
    names: HashSet<&'a str>,
    descriptors: BTreeSet<u32>,
}

impl Focus<'_> {
    pub(super) fn wants(&self, row: &[Datum]) -> bool {
        match &row[self.column] {
            Datum::Int(oid) => self.oids.contains(oid),
            Datum::Text(name) => self.names.contains(&**name),
            _ => false,
        }
    }
}

/// The entries of the directory under which a name may stand.
fn entries_of(name: &str) -> impl Iterator<Item = u32> {
    let element_type = name.strip_prefix('_').map(of_name);
    // `information_schema` names NOT NULL constraints `schema_table_column_not_null`, with oids.
    let table = name.strip_suffix("_not_null").and_then(|oids| oids.split('_').nth(1)?.parse().ok());
    [Some(of_name(name)), element_type, table].into_iter().flatten()
}

/// The rows that have one of `values` in `column`, in the order of [`virtual_rows`](crate::virtual_rows). `None` where
/// they can only be found among all rows.
pub fn virtual_rows_with(
    table: &VirtualTable,
    (column, values): (usize, &[Datum]),
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Option<Rows> {
    let key = table.columns[column].key.filter(|_| table.is_key(column))?;
    let plain = snapshot.without_scaffolds();
    let snapshot = plain.as_deref().unwrap_or(snapshot);
    let mut focus =
        Focus { column, oids: BTreeSet::new(), names: HashSet::new(), descriptors: BTreeSet::new() };
    for value in values {
        let entries: Vec<u32> = match value {
            Datum::Int(oid) => {
                focus.oids.insert(*oid);
                u32::try_from(*oid).into_iter().filter(|oid| *oid != 0).collect()
            }
            Datum::Text(name) => {
                focus.names.insert(name);
                entries_of(name).collect()
            }
            _ => return None,
        };
        let holders: Vec<u32> = entries.into_iter().flat_map(|entry| snapshot.holders(entry)).collect();
        if key.is_partial && holders.is_empty() {
            return None;
        }
        if key.includes_users {
            let users = holders.iter().flat_map(|id| snapshot.users(ObjectId(*id)));
            focus.descriptors.extend(users.map(|reference| reference.from.0.0));
        }
        focus.descriptors.extend(holders);
    }
    Some(rows_in(table, Scope { snapshot, session }, Some(&focus)))
}

impl<'a> Context<'a> {
    /// The tables that may have wanted rows, of all databases.
    pub(super) fn candidate_tables(self) -> Box<dyn Iterator<Item = &'a TableRef> + 'a> {
        let snapshot = self.scope.snapshot;
        match self.focus {
            Some(focus) => {
                Box::new(focus.descriptors.iter().filter_map(move |id| snapshot.table(TableId(*id))))
            }
            None => Box::new(snapshot.tables()),
        }
    }

    /// The other objects that may have wanted rows, of all databases.
    pub(super) fn candidate_objects(self) -> Box<dyn Iterator<Item = &'a Object> + 'a> {
        let snapshot = self.scope.snapshot;
        match self.focus {
            Some(focus) => {
                Box::new(focus.descriptors.iter().filter_map(move |id| snapshot.object(ObjectId(*id))))
            }
            None => Box::new(snapshot.objects()),
        }
    }

    /// Whether a built-in object may have wanted rows.
    pub(super) fn concerns(self, oid: u32, name: &str) -> bool {
        self.focus.is_none_or(|focus| focus.oids.contains(&i64::from(oid)) || focus.names.contains(name))
    }

    /// The system tables that may have wanted rows.
    pub(crate) fn virtual_tables(self) -> impl Iterator<Item = &'static Arc<VirtualTable>> {
        let version = self.scope.session.postgres_version();
        virtual_tables().filter(move |table| table.exists_in(version) && self.concerns(table.oid, table.name))
    }

    /// The wanted ones among rows that never change.
    pub(super) fn constant(self, what: &'static str, make: impl FnOnce() -> Rows) -> Rows {
        let rows = maker::constant(what, make);
        rows.iter().filter(|row| self.focus.is_none_or(|focus| focus.wants(row))).cloned().collect()
    }
}
