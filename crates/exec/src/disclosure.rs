//! Which values of a table a role may be told of, outside of a query's result: in errors, and as keys of shards and locks.

use meridian_catalog::{Authority, CatalogSnapshot, Part, Privileges, TableDesc, TableId};
use meridian_datum::{Datum, SqlError};
use meridian_keys::family;
use meridian_types::Key;

use crate::context::Statement;

/// Whether a role may read all of a table: each column of each row.
pub(crate) fn reads_all(who: &Authority, catalog: &CatalogSnapshot, table: &TableDesc) -> bool {
    who.is_superuser()
        || !who.is_policed_in(table) && who.may(catalog, table.id.into(), Part::Whole).has(Privileges::SELECT)
}

impl Statement {
    /// Whether an error may show these columns of a row. An ordinal beyond the columns is an expression of an index.
    pub(crate) fn may_show(&self, table: &TableDesc, ordinals: impl IntoIterator<Item = usize>) -> bool {
        let (who, catalog) = (self.authority(), &*self.catalog);
        // A table that the statement is making is not in its catalog yet.
        if who.is_superuser() || catalog.table(table.id).is_none() {
            return true;
        }
        // Rows of a partition are read and written through the tables above it as well.
        let above = catalog.partition_ancestors(table);
        let tables: Vec<&TableDesc> = above.iter().map(|t| &***t).chain([table]).collect();
        if tables.iter().any(|t| who.is_policed_in(t)) {
            return false;
        }
        let reads = |t: &TableDesc, ordinal: usize| {
            let own = table.columns.get(ordinal).and_then(|column| t.column_by_name(&column.name));
            reads_all(&who, catalog, t) || own.is_some_and(|(_, c)| who.may_read(catalog, t.id.into(), c.id))
        };
        ordinals.into_iter().all(|ordinal| tables.iter().any(|t| reads(t, ordinal)))
    }

    /// Adds a detail with values of these columns to an error, if they may be shown.
    pub(crate) fn with_values(
        &self,
        error: SqlError,
        table: &TableDesc,
        ordinals: impl IntoIterator<Item = usize>,
        detail: impl FnOnce() -> String,
    ) -> SqlError {
        if self.may_show(table, ordinals) { error.with_detail(detail()) } else { error }
    }
}

/// Shows keys of the store to one role.
pub(crate) struct KeyViewer<'a> {
    catalog: &'a CatalogSnapshot,
    database: &'a str,
    who: Authority,
    sees_all: bool,
}

impl<'a> KeyViewer<'a> {
    pub(crate) fn of(stmt: &'a Statement) -> Self {
        let who = stmt.authority();
        let sees_all = who.is_member_of(&stmt.catalog, "pg_monitor");
        KeyViewer { catalog: &stmt.catalog, database: stmt.session.database(), sees_all, who }
    }

    /// A key as text; NULL where it has values of a table that the role may not read in full.
    pub(crate) fn show(&self, key: Option<&Key>) -> Datum {
        let shown = key.filter(|key| self.sees_all || self.is_readable(key));
        shown.map(|key| meridian_keys::Pretty(key.as_bytes()).to_string()).into()
    }

    fn is_readable(&self, key: &Key) -> bool {
        if let Some((storage, _)) = family::owner(key.as_bytes()) {
            return self
                .catalog
                .table_of_storage(storage.get())
                .is_some_and(|table| self.reads_with_children(table));
        }
        // A tenant without a member may come from a row of any table of the family.
        family::of(key.as_bytes()).is_none_or(|id| {
            let mut tables = self.catalog.family_tables(TableId(id.get() as u32)).peekable();
            tables.peek().is_some() && tables.all(|table| self.reads(table))
        })
    }

    /// Keys come from all databases, and no name of the table has been resolved.
    fn reads(&self, table: &TableDesc) -> bool {
        reads_all(&self.who, self.catalog, table) && self.who.may_reach(self.catalog, self.database, table)
    }

    /// The key may be that of a row which is interleaved in the table.
    fn reads_with_children(&self, table: &TableDesc) -> bool {
        self.reads(table) && self.catalog.children(table.id).all(|child| self.reads_with_children(child))
    }
}
