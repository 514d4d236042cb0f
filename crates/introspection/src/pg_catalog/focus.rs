//! The rows of a system table that have given values in a key column.
//!
//! The makers of rows are the same as for the whole table. Their [`Context`] shows them only the descriptors that the
//! values lead to. So a maker must ask the snapshot, and not the context, for facts about other objects than a row's own.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use meridian_catalog::directory::of_name;
use meridian_catalog::{
    CatalogSnapshot, Object, ObjectId, Part, SchemaId, TableId, TableRef, VirtualTable, virtual_tables,
};
use meridian_datum::Datum;
use parking_lot::Mutex;

use super::{Context, Rows, maker, rows_in};
use crate::functions::{Scope, SessionInfo};

/// Schemas get rows of their own while they have at most one in so many descriptors.
const SCHEMAS_SHARE: usize = 4;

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
    let element_types: Vec<u32> = meridian_catalog::element_names(name).map(of_name).collect();
    // `information_schema` names NOT NULL constraints `schema_table_column_not_null`, with oids.
    let table = name.strip_suffix("_not_null").and_then(|oids| oids.split('_').nth(1)?.parse().ok());
    [Some(of_name(name)), table, routine_of(name)].into_iter().flatten().chain(element_types)
}

/// The oid in the name by which `information_schema` tells routines apart.
fn routine_of(specific_name: &str) -> Option<u32> {
    specific_name.rsplit_once('_')?.1.parse().ok()
}

/// The descriptors that refer to some others. With `is_transitive` also those that may have a type or a collation from them
/// without naming it, such as a view of a view.
fn users_of(snapshot: &CatalogSnapshot, ids: &[u32], is_transitive: bool) -> BTreeSet<u32> {
    let (mut open, mut passed, mut found) = (ids.to_vec(), BTreeSet::new(), BTreeSet::new());
    while let Some(id) = open.pop() {
        for (user, part) in snapshot.users(ObjectId(id)).iter().map(|reference| reference.from) {
            found.insert(user.0);
            // Partitions list the triggers above them, which only the parent's descriptor states.
            if is_transitive && matches!(part, Part::Trigger(_)) {
                found.extend(snapshot.partition_tree(TableId(user.0)).iter().map(|table| table.id.0));
            }
            if is_transitive && matches!(part, Part::Whole | Part::Column(_)) && passed.insert(user) {
                open.push(user.0);
            }
        }
    }
    found
}

/// The positions of rows by their values in one column.
type Positions = HashMap<Datum, Vec<usize>>;

/// The index of a column of rows that never change.
fn positions(what: &'static str, rows: &Rows, column: usize) -> Arc<Positions> {
    static KNOWN: Mutex<BTreeMap<(&'static str, usize), Arc<Positions>>> = Mutex::new(BTreeMap::new());
    let make = || {
        let mut positions = Positions::new();
        rows.iter()
            .enumerate()
            .for_each(|(at, row)| positions.entry(row[column].clone()).or_default().push(at));
        Arc::new(positions)
    };
    KNOWN.lock().entry((what, column)).or_insert_with(make).clone()
}

/// The rows that have one of `values` in `column`, in the order of [`virtual_rows`](crate::virtual_rows). `None` where
/// they can only be found among all rows.
pub fn virtual_rows_with(
    table: &VirtualTable,
    (column, values): (usize, &[Datum]),
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Option<Rows> {
    let plain = snapshot.without_scaffolds();
    let snapshot = plain.as_deref().unwrap_or(snapshot);
    let mut focus =
        Focus { column, oids: BTreeSet::new(), names: HashSet::new(), descriptors: BTreeSet::new() };
    if table.is_own_schema(column) {
        return rows_of_schemas(table, focus, values, Context::new(Scope { snapshot, session }));
    }
    let key = table.columns[column].key.filter(|_| table.is_key(column))?;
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
            focus.descriptors.extend(users_of(snapshot, &holders, table.name == "pg_depend"));
        }
        focus.descriptors.extend(holders);
    }
    Some(rows_in(Context { focus: Some(&focus), ..Context::new(Scope { snapshot, session }) }, table))
}

/// The rows of some users' schemas. `None` for a large part of the catalog, since a whole table serves later statements too.
fn rows_of_schemas<'a>(
    table: &VirtualTable,
    mut focus: Focus<'a>,
    schemas: &'a [Datum],
    ctx: Context<'_>,
) -> Option<Rows> {
    let (snapshot, most) = (ctx.scope.snapshot, ctx.scope.snapshot.size() / SCHEMAS_SHARE);
    for value in schemas {
        let schema = match value {
            Datum::Int(oid) => {
                focus.oids.insert(*oid);
                ctx.schema(SchemaId(u32::try_from(*oid).ok()?))?
            }
            Datum::Text(name) => {
                focus.names.insert(name);
                snapshot.schema(ctx.database?, name)?
            }
            _ => return None,
        };
        if snapshot.contents(schema.id).nth(most - focus.descriptors.len()).is_some() {
            return None;
        }
        focus.descriptors.extend(snapshot.contents(schema.id));
    }
    Some(rows_in(Context { focus: Some(&focus), has_built_ins: false, ..ctx }, table))
}

impl<'a> Context<'a> {
    /// The tables that may have wanted rows. Some may be of other databases.
    pub(super) fn candidate_tables(self) -> Box<dyn Iterator<Item = &'a TableRef> + 'a> {
        let snapshot = self.scope.snapshot;
        match self.focus {
            Some(focus) => {
                Box::new(focus.descriptors.iter().filter_map(move |id| snapshot.table(TableId(*id))))
            }
            None => Box::new(self.database.into_iter().flat_map(move |id| snapshot.database_tables(id))),
        }
    }

    /// The other objects that may have wanted rows. Some may be of other databases.
    pub(super) fn candidate_objects(self) -> Box<dyn Iterator<Item = &'a Object> + 'a> {
        let snapshot = self.scope.snapshot;
        match self.focus {
            Some(focus) => {
                Box::new(focus.descriptors.iter().filter_map(move |id| snapshot.object(ObjectId(*id))))
            }
            None => Box::new(self.database.into_iter().flat_map(move |id| snapshot.database_objects(id))),
        }
    }

    /// Whether a built-in object may have wanted rows.
    pub(super) fn concerns(self, oid: u32, name: &str) -> bool {
        self.focus.is_none_or(|focus| focus.oids.contains(&i64::from(oid)) || focus.names.contains(name))
    }

    /// The system tables that may have wanted rows.
    pub(crate) fn virtual_tables(self) -> impl Iterator<Item = &'static Arc<VirtualTable>> {
        let version = self.scope.session.postgres_version();
        let all = virtual_tables().take_while(move |_| self.has_built_ins);
        all.filter(move |table| table.exists_in(version) && self.concerns(table.oid, table.name))
    }

    /// The wanted ones among rows that never change.
    pub(super) fn constant(self, what: &'static str, make: impl FnOnce() -> Rows) -> Rows {
        if !self.has_built_ins {
            return Vec::new();
        }
        let rows = maker::constant(what, make);
        let Some(focus) = self.focus else { return rows.to_vec() };
        let index = positions(what, &rows, focus.column);
        let names = focus.names.iter().map(|name| Datum::from(*name));
        let values = focus.oids.iter().map(|oid| Datum::Int(*oid)).chain(names);
        let mut found: Vec<usize> = values.filter_map(|value| index.get(&value)).flatten().copied().collect();
        found.sort_unstable();
        found.into_iter().map(|at| rows[at].clone()).collect()
    }

    /// The rows of `pg_proc` that wanted rows of `information_schema` may come from.
    pub(crate) fn functions(self, pg_proc: &VirtualTable) -> Rows {
        let Some(focus) = self.focus else { return rows_in(self, pg_proc) };
        let with = |column: &str, values: Vec<Datum>| {
            let wanted = (maker::position(pg_proc, column), values.as_slice());
            virtual_rows_with(pg_proc, wanted, self.scope.snapshot, self.scope.session).unwrap_or_default()
        };
        let mut rows = with("proname", focus.names.iter().map(|name| Datum::from(*name)).collect());
        rows.extend(with(
            "oid",
            focus.names.iter().filter_map(|name| routine_of(name)).map(maker::oid).collect(),
        ));
        rows.sort_by_key(|row| row[0].expect_int());
        rows.dedup_by_key(|row| row[0].expect_int());
        rows
    }
}
