//! INSERT, UPDATE, DELETE and MERGE.
//!
//! The executor maintains every index of the table that its state demands ([`IndexState`](meridian_catalog::IndexState)),
//! checks NOT NULL from the descriptor and the checks listed here, in PostgreSQL's order: not-null constraints in column
//! order, then checks in name order, then unique indexes in order of creation.

use std::sync::Arc;

use meridian_catalog::{IndexId, TableRef, TriggerTime};
use meridian_datum::DataType;
use meridian_kv_api::Locking;

use crate::expr::Expr;
use crate::partition::{EXTRA_COLUMNS, Routing};
use crate::physical::Plan;

/// A write to one table.
#[derive(Clone, Debug)]
pub struct Modify {
    /// The table.
    pub table: TableRef,
    /// What is done.
    pub action: ModifyAction,
    /// The constraints to check on new rows.
    pub checks: Vec<Check>,
    /// `RETURNING`. It is over the new row, or the old one if that is deleted. Behind it come the input's columns after
    /// the table's (FROM, USING), and then those of `returns_old`.
    pub returning: Option<Vec<Expr>>,
    /// Set if RETURNING asks how a row was changed. It then also sees whether there is an old row, whether there is a new
    /// one, and the old row's values at these ordinals.
    pub returns_old: Option<Vec<usize>>,
    /// The table whose row must exist, for an interleaved table.
    pub parent: Option<TableRef>,
    /// Tables interleaved in this one, whose rows follow a deleted or re-keyed row.
    pub children: Vec<TableRef>,
    /// Foreign keys or triggers ask something of the write: rows are looked for in other tables, or changed there, when it is done.
    pub has_keys: bool,
    /// Where its rows go, for a partitioned table. Its rows have [`EXTRA_COLUMNS`] then, and `checks` are what the statement asks
    /// of them; the constraints are those of the partitions.
    pub routing: Option<Arc<Routing>>,
}

impl Modify {
    /// Whether triggers of a view take the place of the write.
    pub fn is_instead(&self) -> bool {
        // A view that is written in another way is not the table here.
        self.table.notes.triggers.iter().any(|trigger| trigger.time == TriggerTime::Instead)
    }

    /// The types of the [`Self::width`] columns of a row that is written.
    pub fn row_types(&self) -> Vec<DataType> {
        let mut types: Vec<DataType> = self.table.columns.iter().map(|c| c.ty.of_values()).collect();
        if let Some(routing) = &self.routing {
            types.extend([DataType::Oid, DataType::Int8]);
            types.extend_from_slice(&routing.carried);
        }
        types
    }

    /// How many columns a row has that is written.
    pub fn width(&self) -> usize {
        self.table.columns.len()
            + self.routing.as_ref().map_or(0, |routing| EXTRA_COLUMNS + routing.carried.len())
    }
}

/// The name of a check that is a policy's: no constraint can have it.
pub const POLICY_CHECK: &str = "\0policy";

/// A `CHECK` constraint, the `WITH CHECK OPTION` of a view, or what a policy asks of rows that are written.
#[derive(Clone, Debug)]
pub struct Check {
    /// Its name, or the view's.
    pub name: String,
    /// Over the new row; violated when false.
    pub condition: Expr,
    /// It is a view's.
    pub of_view: bool,
}

/// What is done to the table.
#[derive(Clone, Debug)]
pub enum ModifyAction {
    /// Rows are added.
    Insert {
        /// Where values come from.
        source: InsertSource,
        /// `ON CONFLICT`
        on_conflict: Option<OnConflict>,
    },
    /// Rows are changed.
    Update {
        /// Yields all of the table's columns, then further ones. A row that comes twice is changed once.
        input: Plan,
        /// Values over the input row, for ordinals.
        assignments: Vec<(usize, Expr)>,
    },
    /// Rows are removed.
    Delete {
        /// Yields all of the table's columns, then further ones.
        input: Plan,
    },
    /// Rows of a source are compared with those of the table.
    Merge {
        /// Yields all of the table's columns, then further ones. The first are NULL where a row of the source matches none.
        input: Plan,
        /// The first that fits a row says what is done.
        clauses: Vec<MergeClause>,
    },
}

/// `WHEN [NOT] MATCHED [AND condition] THEN ...`. Its expressions are over the row of the input.
#[derive(Clone, Debug)]
pub struct MergeClause {
    /// True for the rows of the clause's kind: matched, not matched by target, or not matched by source.
    pub kind: Expr,
    /// Fits only where it is true.
    pub condition: Option<Expr>,
    /// What policies ask of the row that is changed or removed: 42501 where it is not true.
    pub allowed: Option<Expr>,
    /// The write, as if it were a statement's own, but without an input; `None` for `DO NOTHING`. If the MERGE has
    /// RETURNING, an INSERT or UPDATE returns its whole new row.
    pub write: Option<Modify>,
}

/// Where the rows of an INSERT come from.
#[derive(Clone, Debug)]
pub enum InsertSource {
    /// Literal rows: one expression per column of the table, without input row.
    Rows(Vec<Vec<Expr>>),
    /// A query: one expression per column of the table, over its row.
    Query {
        /// The query.
        input: Plan,
        /// The row.
        row: Vec<Expr>,
    },
}

/// `ON CONFLICT`.
#[derive(Clone, Debug)]
pub struct OnConflict {
    /// The unique indexes that may conflict; a violation of others is an error. `None`: any (only for DO NOTHING).
    pub arbiters: Option<Vec<IndexId>>,
    /// What then.
    pub action: ConflictAction,
    /// `WITH CHECK OPTION`, over the row that is added or changed. A row that is only proposed need not pass.
    pub view_checks: Vec<Check>,
    /// The policies' conditions on the existing row before DO UPDATE changes it: 42501 unless all are true.
    pub allowed: Vec<Expr>,
    /// The policies' checks of the changed row, in place of those for INSERT.
    pub update_checks: Vec<Check>,
}

impl OnConflict {
    /// `true` if RETURNING needs the rows that DO UPDATE replaces.
    pub fn keeps_old(&self) -> bool {
        matches!(self.action, ConflictAction::Update { keeps_old: true, .. })
    }
}

/// What a conflicting row does.
#[derive(Clone, Debug)]
pub enum ConflictAction {
    /// It is left out.
    Nothing,
    /// The existing row is changed. A second change of one row by the statement is 21000.
    Update {
        /// Values over the existing row, the proposed row (`excluded`) and the existing row's update mark, for ordinals.
        assignments: Vec<(usize, Expr)>,
        /// Over the same; the row is left alone unless true.
        filter: Option<Expr>,
        /// The statement has [`Modify::returns_old`].
        keeps_old: bool,
    },
}

/// `SELECT ... WHERE key = value`: one row by primary key, without operators.
#[derive(Clone, Debug)]
pub struct PointSelect {
    /// The table.
    pub table: TableRef,
    /// The name by which the statement knows the table, for EXPLAIN.
    pub alias: Arc<str>,
    /// Values of the primary key's columns, without input row; NULL finds nothing.
    pub key: Vec<Expr>,
    /// The columns that are decoded, as ordinals; `filter` and `exprs` refer to positions in this list.
    pub columns: Vec<usize>,
    /// Further conditions.
    pub filter: Option<Expr>,
    /// The output.
    pub exprs: Vec<Expr>,
    /// `exprs[i]` is column `i` for every `i`: rows may be sent as decoded.
    pub is_identity: bool,
    /// How the row is locked in a read-write transaction.
    pub locking: Locking,
    /// `FOR UPDATE` or `FOR SHARE` was written.
    pub for_update: bool,
}

/// `UPDATE ... WHERE key = value`.
#[derive(Clone, Debug)]
pub struct PointUpdate {
    /// The table.
    pub table: TableRef,
    /// Values of the primary key's columns, without input row.
    pub key: Vec<Expr>,
    /// Over the old row.
    pub filter: Option<Expr>,
    /// Values over the old row, for ordinals; never a column of the primary key.
    pub assignments: Vec<(usize, Expr)>,
    /// Constraints to check on the new row.
    pub checks: Vec<Check>,
    /// Over the new row, and the columns of `returns_old`.
    pub returning: Option<Vec<Expr>>,
    /// See [`Modify::returns_old`].
    pub returns_old: Option<Vec<usize>>,
}

/// `DELETE ... WHERE key = value`, of a table without interleaved children.
#[derive(Clone, Debug)]
pub struct PointDelete {
    /// The table.
    pub table: TableRef,
    /// Values of the primary key's columns, without input row.
    pub key: Vec<Expr>,
    /// Over the old row.
    pub filter: Option<Expr>,
    /// Over the old row.
    pub returning: Option<Vec<Expr>>,
}
