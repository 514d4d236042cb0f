//! What a subscriber is sent of each table, by one version of the catalog.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Changes, PublicationDesc, Published, TableId, TableRef};
use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::{Expr, published_rows};
use meridian_stream::{Relation, ReplicaIdentity as Identity, RowChange, UniqueValues};
use meridian_types::{Change, Span};

use crate::changes::relation::{depth, different_column_lists, relation};
use crate::changes::{Wanted, undefined_publication};
use crate::eval::{Row, Scope};
use crate::table::{Decoded, IndexReader, IndexWriter, Prefix};

/// The rows whose changes are sent, by kind of change: a row is sent that meets one condition. `None`: all of them.
type Conditions = Option<Vec<Expr>>;

/// What is sent of a table.
pub(super) struct PublishedTable {
    /// The table that has the rows.
    pub(super) table: TableRef,
    /// Where they lie, maybe among those of others.
    pub(super) span: Span,
    pub(super) relation: Arc<Relation>,
    pub(super) changes: Changes,
    rows: IndexReader,
    /// Whole rows of the table that subscribers know: where each of their columns is in a row.
    places: Vec<usize>,
    /// The columns of such a row that are sent.
    sent: Vec<usize>,
    inserts: Conditions,
    updates: Conditions,
    deletes: Conditions,
    /// Indexes in which two rows can't have the same.
    unique: Vec<IndexWriter>,
}

/// All that is sent.
#[derive(Default)]
pub(super) struct PublishedTables {
    /// In the order of their spans.
    pub(super) tables: Vec<Arc<PublishedTable>>,
}

fn publications<'c>(catalog: &'c CatalogSnapshot, wanted: &Wanted) -> Result<Vec<&'c Arc<PublicationDesc>>> {
    let find =
        |name: &String| catalog.publication(wanted.database, name).ok_or_else(|| undefined_publication(name));
    wanted.publications.iter().map(find).collect()
}

impl PublishedTables {
    /// What `wanted` sends by this version of the catalog. Nothing is taken over from another version: what is sent of a table
    /// depends on its notes, its types, its schema and the tables above it as well, which change without the table.
    ///
    /// # Errors
    /// 42704 where it has no such publication, 0A000 where publications contradict each other.
    pub(super) fn of(catalog: &CatalogSnapshot, wanted: &Wanted) -> Result<Self> {
        let publications = publications(catalog, wanted)?;
        let mut found: Vec<(&TableRef, Vec<Published<'_>>)> = Vec::new();
        for table in catalog.database_tables(wanted.database).filter(|table| table.partitioning.is_none()) {
            let published: Vec<_> = publications.iter().filter_map(|p| p.publishes(catalog, table)).collect();
            if !published.is_empty() {
                found.push((table, published));
            }
        }
        let table = |(table, published): (&TableRef, Vec<_>)| {
            PublishedTable::new(catalog, table, &published).map(Arc::new)
        };
        let mut tables = found.into_iter().map(table).collect::<Result<Vec<_>>>()?;
        tables.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        Ok(PublishedTables { tables })
    }

    pub(super) fn get(&self, id: TableId) -> Option<&Arc<PublishedTable>> {
        self.tables.iter().find(|table| table.table.id == id)
    }
}

impl PublishedTable {
    fn new(catalog: &CatalogSnapshot, table: &TableRef, published: &[Published<'_>]) -> Result<Self> {
        let as_table = published.iter().map(|p| p.as_table).min_by_key(|id| depth(catalog, *id));
        let as_table = as_table.expect("a publication has the table");
        let shown = catalog.table(as_table).expect("a publication knows tables that are there");
        let published: Vec<&Published<'_>> = published.iter().filter(|p| p.as_table == as_table).collect();
        let first = published[0];
        let differs = |p: &&Published<'_>| {
            p.columns != first.columns || shown.columns.iter().any(|c| p.sends(c) != first.sends(c))
        };
        if published.iter().any(differs) {
            return Err(different_column_lists(catalog.schema_name(shown), &shown.name));
        }
        let conditions = |has: fn(&Changes) -> bool| -> Result<Conditions> {
            let of = published.iter().filter(|p| has(&p.changes));
            let filters: Option<Vec<_>> = of.map(|p| p.filter).collect();
            let bind = |filter| published_rows(catalog, shown, filter);
            filters.map(|filters| filters.into_iter().map(bind).collect()).transpose()
        };
        let place = |name: &str| table.columns.iter().position(|c| c.name == name);
        let places: Option<Vec<usize>> = shown.columns.iter().map(|c| place(&c.name)).collect();
        let places = places.ok_or_else(|| SqlError::internal("a partition lacks a column of its table"))?;
        let sent = (0..shown.columns.len()).filter(|at| first.sends(&shown.columns[*at])).collect();
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let unique = table.indexes.iter().filter(|index| index.unique);
        let has = |has: fn(&Changes) -> bool| published.iter().any(|p| has(&p.changes));
        Ok(PublishedTable {
            span: rows_span(catalog, table)?,
            rows: IndexReader::new(catalog, table, &table.primary, &all)?,
            relation: Arc::new(relation(catalog, table, shown, first)),
            changes: Changes {
                inserts: has(|c| c.inserts),
                updates: has(|c| c.updates),
                deletes: has(|c| c.deletes),
                truncates: has(|c| c.truncates),
            },
            places,
            sent,
            inserts: conditions(|c| c.inserts)?,
            updates: conditions(|c| c.updates)?,
            deletes: conditions(|c| c.deletes)?,
            unique: unique.map(|index| IndexWriter::new(catalog, table, index)).collect::<Result<_>>()?,
            table: table.clone(),
        })
    }

    /// What a subscriber is told of a change; `None` for nothing, and where the key is not a row of this table.
    pub(super) fn row_change(&self, change: &Change, truncated: &[TableId]) -> Result<Option<RowChange>> {
        let row = |value: &Option<bytes::Bytes>| -> Result<Option<Vec<Datum>>> {
            let Some(value) = value else { return Ok(None) };
            let mut row = vec![Datum::Null; self.table.columns.len()];
            let found = self.rows.read_datums(change.key.as_bytes(), value, &mut row)?;
            Ok((found == Decoded::Row).then_some(row))
        };
        // What was there has gone with all others.
        let before = if self.loses_all(truncated) { None } else { row(&change.before)? };
        let after = row(&change.value)?;
        let shown = |row: &Vec<Datum>| self.places.iter().map(|at| row[*at].clone()).collect::<Vec<_>>();
        let (old, new) = (before.as_ref().map(shown), after.as_ref().map(shown));
        let meets = |conditions: &Conditions, row: &[Datum]| -> Result<bool> {
            let Some(conditions) = conditions else { return Ok(true) };
            for condition in conditions {
                if Scope::of_row().datum(condition, Row::Values(row))?.expect_bool() == Some(true) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let (old, new) = match (old, new) {
            (Some(old), Some(new)) if self.changes.updates => {
                let was = meets(&self.updates, &old)?;
                let is = meets(&self.updates, &new)?;
                (Some(old).filter(|_| was), Some(new).filter(|_| is))
            }
            (Some(old), None) if self.changes.deletes => {
                let was = meets(&self.deletes, &old)?;
                (Some(old).filter(|_| was), None)
            }
            (None, Some(new)) if self.changes.inserts => {
                let is = meets(&self.inserts, &new)?;
                (None, Some(new).filter(|_| is))
            }
            _ => return Ok(None),
        };
        // Before the publication had the table, rows may have changed that nobody can be told of.
        let is_known = self.relation.identity != Identity::Nothing;
        if old.is_none() && new.is_none() || old.is_some() && !is_known {
            return Ok(None);
        }
        let unique = match (&old, &new, &before, &after) {
            (Some(_), Some(_), Some(before), Some(after)) => {
                let keys = |index: &IndexWriter| {
                    [before, after].map(|row| index.identity(&index.existing_constrained_key(row)?).ok())
                };
                UniqueValues::of(self.unique.iter().map(keys))
            }
            _ => UniqueValues::default(),
        };
        let sent = |row: Vec<Datum>| self.sent.iter().map(|at| row[*at].clone()).collect();
        let (before, after) = (old.map(sent), new.map(sent));
        Ok(Some(RowChange { relation: self.relation.clone(), before, after, unique }))
    }

    /// Whether a transaction that has made `next` of the table has its changes told by this version still.
    pub(super) fn outlasts(&self, next: &Self) -> bool {
        let is_known = |table: &Self| table.relation.identity != Identity::Nothing;
        // The rows were moved. The new ones are no changes; what was changed before they were lies in the old ones.
        self.table.storage != next.table.storage
            // Rows could be changed only while they were known by something.
            || is_known(self) && !is_known(next) && self.table.columns == next.table.columns
    }

    /// Whether the table that subscribers know was truncated. Where only a part of it was, they are told of each row.
    pub(super) fn loses_all(&self, truncated: &[TableId]) -> bool {
        truncated.contains(&TableId(self.relation.oid))
    }
}

/// Where the rows of a table lie, maybe among those of others.
pub(crate) fn rows_span(catalog: &CatalogSnapshot, table: &TableRef) -> Result<Span> {
    Ok(Prefix::of(catalog, table, &table.primary)?.span())
}
