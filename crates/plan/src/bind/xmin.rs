//! Refuses the uses of `xmin` that take it for the number of a transaction.
//!
//! A stored row's `xmin` is a hash that stands for its last writer. It tells whether the row has changed, but has
//! no order and no age. A column that is computed from it keeps that property through subqueries, views and set
//! operations.

use std::cell::{Cell, RefCell};

use meridian_datum::{
    CastContext, Code, DataType, FunctionDef, ResolvedFunction, Result, SqlError, Ty, Volatility,
};
use meridian_introspection::CatalogFunction;

use super::system_column::{MARKED_VERSION, ROW_VERSION};
use super::{At, Binder};
use crate::collated::as_label;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, UnplannedKind};

/// What a statement has made of `xmin`.
#[derive(Debug, Default)]
pub(super) struct Xmins {
    /// Spares the statements without `xmin` a search of every operand.
    is_named: Cell<bool>,
    columns: RefCell<ColSet>,
}

impl Xmins {
    /// Notes that the statement names the `xmin` of a stored row.
    pub(super) fn note_named(&self) {
        self.is_named.set(true);
    }

    /// Notes the value of a computed column.
    pub(super) fn note(&self, col: ColId, value: &Expr) {
        if self.is_xmin(value) {
            self.columns.borrow_mut().insert(col);
        }
    }

    /// Notes that the column `to` gets values of the column `from`.
    pub(super) fn pass(&self, from: ColId, to: ColId) {
        let mut columns = self.columns.borrow_mut();
        if columns.contains(from) {
            columns.insert(to);
        }
    }

    /// `true` for the `xmin` of a stored row, under casts and arithmetic.
    fn is_xmin(&self, e: &Expr) -> bool {
        if !self.is_named.get() {
            return false;
        }
        match as_label(e).map_or(e, |(text, ..)| text) {
            // A catalog's `xmin` has the explicit cast. Tools that describe a schema must not fail on it.
            Expr::Cast {
                from: DataType::Oid,
                to: DataType::Plain(_),
                context: CastContext::Explicit,
                ..
            } => false,
            Expr::Cast { input, .. } => self.is_xmin(input),
            Expr::Call { function, .. } if matches!(function.def.name, ROW_VERSION | MARKED_VERSION) => true,
            Expr::Column { index, .. } => self.columns.borrow().contains(*index),
            Expr::Unplanned(query) => {
                query.kind == UnplannedKind::Scalar && self.columns.borrow().contains(query.cols[0])
            }
            number if number.ty().is_number() => {
                let mut found = false;
                number.for_each_child(&mut |operand| {
                    found = found || (operand.ty().is_number() && self.is_xmin(operand));
                });
                found
            }
            _ => false,
        }
    }
}

fn refusal(usage: &str) -> SqlError {
    SqlError::unsupported(format!("{usage} xmin"))
        .with_detail("xmin is a hash of the row's version, and not the number of a transaction.")
        .with_hint("Store txid_current() or a time in a column, or follow a change stream.")
}

static REFUSE: FunctionDef = FunctionDef {
    name: "order_of_xmin",
    args: &[Ty::Any],
    variadic: false,
    result: Ty::Bool,
    strict: true,
    volatility: Volatility::Stable,
    eval: Code::Plain(|_, _| Err(refusal("ordering by"))),
    kernel: None,
    extension: "",
};

fn has_transaction_id(e: &Expr) -> bool {
    use CatalogFunction as F;
    e.any(&mut |e| {
        matches!(e, Expr::Call { function, .. } if function.def.name.contains("_snapshot_x"))
            || matches!(
                e,
                Expr::Session {
                    function: F::TransactionId
                        | F::FullTransactionId
                        | F::AssignedTransactionId
                        | F::AssignedFullTransactionId
                        | F::CurrentSnapshot
                        | F::CurrentTxidSnapshot,
                    ..
                }
            )
    })
}

impl Binder<'_> {
    /// Refuses `xmin` for a `usage` that would take it for the number of a transaction. Stored definitions go on working.
    pub(super) fn refuse_xmin(&self, value: &Expr, usage: &str, at: u32) -> Result<()> {
        if self.resolver.stored.is_some() || !self.draft.xmins.is_xmin(value) {
            return Ok(());
        }
        Err(refusal(usage).at(at))
    }

    /// Refuses `xmin` as the argument of a function that asks about a transaction.
    pub(super) fn check_xmin_argument(&self, function: &str, args: &[Expr], at: u32) -> Result<()> {
        match (function, args) {
            ("age" | "mxid_age", [value]) => self.refuse_xmin(value, "the age of", at),
            ("pg_visible_in_snapshot" | "txid_visible_in_snapshot", [value, _]) => {
                self.refuse_xmin(value, "comparing a snapshot with", at)
            }
            _ => Ok(()),
        }
    }

    /// In a routine, `xmin < value` fails only when it meets a row. So a migration that copies rows by their age installs
    /// on an empty table.
    pub(super) fn order_of_xmin(&self, symbol: &str, operands: [&Expr; 2]) -> Option<Expr> {
        let xmin = operands.into_iter().find(|operand| self.draft.xmins.is_xmin(operand))?;
        let is_run =
            !self.ctx.variables.0.is_empty() && self.findings.is_none() && self.resolver.stored.is_none();
        let function =
            ResolvedFunction { def: &REFUSE, arg_types: vec![xmin.ty()], result_type: DataType::Bool };
        (is_run && matches!(symbol, "<" | "<=" | ">" | ">="))
            .then(|| Expr::Call { function: function.into(), args: vec![xmin.clone()] })
    }

    /// Refuses an operator that orders by `xmin`, or compares it with the number of the current transaction.
    pub(super) fn check_xmin_operands(&self, symbol: &str, l: &Expr, r: &Expr, at: u32) -> Result<()> {
        for (value, other) in
            [(l, r), (r, l)].into_iter().filter(|(value, _)| self.draft.xmins.is_xmin(value))
        {
            if has_transaction_id(other) {
                self.refuse_xmin(value, "comparing a transaction ID with", at)?;
            } else if matches!(symbol, "<" | "<=" | ">" | ">=") {
                self.refuse_xmin(value, "ordering by", at)?;
            }
        }
        Ok(())
    }
}
