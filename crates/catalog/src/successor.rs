//! The storage that a table's rows are on their way to, while the table is in use.

use meridian_datum::{Datum, PostgresVersion};

use crate::descriptor::TableDesc;
use crate::memo::Memo;

/// Where the value of a column of the successor comes from. It is a function of the row and of what [`Successor`] keeps, so that
/// each writer, and each node, makes the same of a row at any time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// The row's column of the same id.
    Same,
    /// SQL text over the row's columns by name, assigned to the column's type.
    Using(String),
    /// SQL text of a ROW without the attributes that the column's type is about to lose. It is not cast.
    Fields(String),
    /// The column's generation expression, over the successor's other columns.
    Generated,
    /// The column's default, evaluated for each row.
    Default,
    /// The same for all rows.
    Value(Datum),
}

/// What a table becomes when its rows have moved. Writers maintain it beside the table, and nobody reads it.
///
/// ```text
///              T1                                              T2
///   table  ────┼── rows, and their successors ─────────────────┼──> the successor
///              │   rows from before: filled in beneath         └──> or the table as it was
/// ```
/// Invariant: there is one source for each column of `table`, which has a storage of its own and no successor itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Successor {
    /// The table as it is to be.
    pub table: TableDesc,
    /// Where its columns come from, in their order.
    pub sources: Vec<Source>,
    /// Its checks, by name, that rows have to meet before they can become its own.
    pub checks: Vec<String>,
    /// The setting `timezone` that the sources are read with.
    pub time_zone: String,
    /// The setting `DateStyle` likewise.
    pub date_style: String,
    /// The setting `postgres_version` likewise. It is 15 while older nodes, which know no other, may write rows.
    pub postgres_version: PostgresVersion,
    /// `now()`, in microseconds of the PostgreSQL epoch.
    pub now: i64,
    /// What is random is a function of this and of the row's primary key.
    pub seed: u64,
    /// What writers make of the sources.
    pub memo: Memo,
}

impl Successor {
    /// What the type promises and does not hold, if anything.
    pub(crate) fn fault(&self, of: &TableDesc) -> Option<String> {
        let Successor { table, sources, .. } = self;
        let promises = [
            (table.storage != of.storage, "rows move to another storage"),
            (table.successor.is_none(), "rows move once at a time"),
            (sources.len() == table.columns.len(), "each column has a source"),
        ];
        if let Some((_, promise)) = promises.into_iter().find(|(holds, _)| !holds) {
            return Some(promise.to_owned());
        }
        let same = table.columns.iter().zip(sources).filter(|(_, s)| **s == Source::Same);
        let changed = same
            .map(|(column, _)| column)
            .find(|c| of.columns.iter().all(|own| own.id != c.id || own.ty != c.ty));
        let changed = changed.map(|column| format!("column {} has its type from before", column.name));
        changed.or_else(|| table.fault())
    }
}
