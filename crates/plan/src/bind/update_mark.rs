//! Brings the update marks of rows to `xmin` (docs/decisions/0164).
//!
//! A mark is no column of its table. Only a statement that names `xmin` reads it, as one more column of its scans.
//! The mark of a row that the statement writes is not read, but follows from what happens to that row.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::TableRef;
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{Code, DataType, FunctionDef, ResolvedFunction, Result, SqlError, Ty, Volatility};
use meridian_types::Gate;

use super::Binder;
use super::partition::Rows;
use super::returning::{Changes, Returned, flag};
use super::scope::{ScopeColumn, ScopeTable};
use super::system_column::call;
use crate::expr::Expr;
use crate::logical::{ChangeCols, ColId, Get};
use crate::parse::ParsedStatement;

/// The hidden column of a scope's table that has its rows' marks.
const MARK: &str = "\0update mark";
/// The same where the executor does not keep the mark.
const LOST_MARK: &str = "\0lost update mark";

/// The marks of a statement's rows.
#[derive(Debug, Default)]
pub(super) struct UpdateMarks {
    /// A view that the statement writes through names `xmin`.
    pub(super) are_in_view: bool,
    /// By the id of a row's first column.
    of_rows: BTreeMap<ColId, ScopeColumn>,
}

impl UpdateMarks {
    fn note(&mut self, row: &[ColId], name: &str, expr: Expr) {
        let column = ScopeColumn { name: name.into(), expr, hidden: true, origin: (0, 0) };
        self.of_rows.extend(row.first().map(|first| (*first, column)));
    }

    /// Notes that `col` has the marks of these rows.
    pub(super) fn note_column(&mut self, row: &[ColId], col: ColId) {
        self.note(row, MARK, Expr::column(col, DataType::Int4));
    }

    /// Later scopes of these rows have no mark. Checks of new rows run before the write, and so can't read one.
    pub(super) fn forget(&mut self, row: &[ColId]) {
        if let Some(first) = row.first() {
            self.of_rows.remove(first);
        }
    }

    /// The column that a scope of these rows gets beside the table's.
    pub(super) fn column(&self, row: &[ColId]) -> Option<ScopeColumn> {
        self.of_rows.get(row.first()?).cloned()
    }
}

/// `true` if the statement may name `xmin`. The reads of its tables are planned before its expressions are bound.
pub(super) fn names_xmin(statement: &ParsedStatement) -> bool {
    may_spell_xmin(&statement.identity)
}

/// An identifier with Unicode escapes can be any name.
fn may_spell_xmin(sql: &str) -> bool {
    let has = |word: &[u8]| sql.as_bytes().windows(word.len()).any(|own| own.eq_ignore_ascii_case(word));
    has(b"xmin") || has(b"u&\"")
}

/// The mark of a row that has none.
pub(super) fn no_mark() -> Expr {
    Expr::null(DataType::Int4)
}

/// The mark that the running transaction gives to its rows.
fn own_mark() -> Expr {
    static OWN: FunctionDef = FunctionDef {
        name: "meridian_transaction_mark",
        args: &[],
        variadic: false,
        result: Ty::Int4,
        strict: true,
        volatility: Volatility::Stable,
        eval: Code::Plain(|eval, _| Ok(Mark::of_transaction(eval).into())),
        kernel: None,
        extension: "",
    };
    let function = ResolvedFunction { def: &OWN, arg_types: Default::default(), result_type: DataType::Int4 };
    Expr::Call { function: Arc::new(function), args: Vec::new() }
}

/// The mark of a table in a scope; `None` if its rows have none.
pub(super) fn mark_of(table: &ScopeTable) -> Result<Option<Expr>> {
    let named = |name: &str| table.columns.iter().find(|column| column.hidden && *column.name == *name);
    match named(LOST_MARK) {
        Some(_) => Err(SqlError::unsupported("xmin of the old row in RETURNING of ON CONFLICT")),
        None => Ok(named(MARK).map(|column| column.expr.clone())),
    }
}

impl Binder<'_> {
    /// `true` if reads of the table, and of those below it, have the mark behind all other columns.
    pub(super) fn reads_marks(&self, table: &TableRef) -> bool {
        let mut policies = table.notes.security.policies.iter().filter_map(|policy| policy.using.as_ref());
        (self.names_xmin || self.draft.marks.are_in_view || policies.any(|sql| may_spell_xmin(&sql.text)))
            && table.has_update_marks()
            && self.ctx.snapshot.has(Gate::Sql4)
    }

    /// Makes a read of a table give the mark too.
    pub(super) fn add_mark(&mut self, get: &mut Get) -> Expr {
        if !get.table.has_update_marks() {
            return no_mark();
        }
        let col = self.draft.new_col();
        self.draft.marks.note_column(&get.cols, col);
        get.table = Arc::new(get.table.with_update_mark());
        get.cols.push(col);
        Expr::column(col, DataType::Int4)
    }

    /// Takes the mark off the columns of the rows below a table, and notes it.
    pub(super) fn split_mark(&mut self, table: &TableRef, (rel, mut cols): Rows) -> Rows {
        if let Some(col) = cols.pop_if(|_| self.reads_marks(table)) {
            self.draft.marks.note_column(&cols, col);
        }
        (rel, cols)
    }

    /// Tells GROUP BY that the mark depends on the table's key, where the plan does not show the table itself.
    pub(super) fn let_mark_follow_key(
        &mut self,
        table: &TableRef,
        cols: &[ColId],
        mark: Option<&ScopeColumn>,
    ) {
        if let Some(col) = mark.and_then(|mark| mark.expr.as_column()) {
            let cols = cols[..table.columns.len()].iter().copied().chain([col]).collect();
            self.partitioned.push((Arc::new(table.with_update_mark()), cols));
        }
    }

    /// Notes the marks of the rows that RETURNING sees.
    pub(super) fn note_returned_marks(
        &mut self,
        rows: &Returned<'_>,
        change: Option<&ChangeCols>,
    ) -> Result<()> {
        if !self.reads_marks(rows.table) {
            return Ok(());
        }
        let (marks, names_transaction) = (&mut self.draft.marks, self.ctx.snapshot.has(Gate::Sql5));
        let Some(change) = change else {
            if rows.changes == Changes::Inserts && names_transaction {
                marks.note(rows.cols, MARK, own_mark());
            }
            return Ok(());
        };
        let old = marks.column(rows.read).map(|column| column.expr);
        let updated = if names_transaction { own_mark() } else { call("meridian_update_mark", Vec::new())? };
        let new = match rows.changes {
            Changes::Updates => updated,
            _ => {
                let is_marked = match names_transaction {
                    true => flag(change.has_new),
                    false => Expr::And(vec![flag(change.has_old), flag(change.has_new)]),
                };
                // MERGE returns the old row if it deletes.
                let otherwise = Box::new(old.clone().unwrap_or_else(no_mark));
                Expr::Case { branches: vec![(is_marked, updated)], otherwise, ty: DataType::Int4 }
            }
        };
        marks.note(rows.cols, MARK, new);
        match rows.changes {
            Changes::Upserts => marks.note(&change.old_cols, LOST_MARK, no_mark()),
            _ => marks.note(&change.old_cols, MARK, old.unwrap_or_else(no_mark)),
        }
        Ok(())
    }
}
