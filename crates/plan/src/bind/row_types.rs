//! The types of the fields of anonymous rows, at any depth. The type `record` does not tell them, but JSON needs them
//! to find users' casts.

use std::cell::RefCell;
use std::collections::BTreeMap;

use meridian_datum::{DataType, Datum, Field};

use super::composite::as_field;
use super::row::anonymous;
use crate::expr::Expr;
use crate::logical::{ColId, UnplannedKind};

/// What is known of the rows in columns of type `record` or `record[]`.
#[derive(Debug, Default)]
pub(super) struct RowTypes {
    pub(super) columns: RefCell<BTreeMap<ColId, DataType>>,
}

/// The type of a value, or of an array's elements.
fn single(ty: DataType) -> DataType {
    ty.element().unwrap_or(ty)
}

impl RowTypes {
    /// The type of a value, with the fields of its anonymous rows as far as they are known.
    pub(super) fn full(&self, value: &Expr) -> DataType {
        let ty = value.ty();
        if single(ty.clone()) != DataType::Record {
            return ty;
        }
        match self.of_rows(value) {
            Some(row) if ty.is_array() => DataType::array(row),
            Some(row) => row,
            None => ty,
        }
    }

    /// The type of a row, or of the rows in an array. `None` if it is unknown, or differs from row to row.
    fn of_rows(&self, value: &Expr) -> Option<DataType> {
        let ty = single(value.ty());
        if ty != DataType::Record {
            return Some(ty).filter(DataType::is_composite);
        }
        let of_column = |col: &ColId| self.columns.borrow().get(col).cloned();
        match value {
            Expr::Row(items) => {
                let field = |(item, number): (&Expr, usize)| {
                    let ty = Some(self.full(item)).filter(|ty| *ty != DataType::Unknown);
                    Field::new(format!("f{number}"), ty.unwrap_or(DataType::Text))
                };
                Some(anonymous(items.iter().zip(1..).map(field).collect()))
            }
            Expr::Column { index, .. } => of_column(index),
            Expr::Unplanned(query) if matches!(query.kind, UnplannedKind::Scalar | UnplannedKind::Array) => {
                of_column(&query.cols[0])
            }
            // These do not pass on the rows of their operands.
            Expr::Routine { .. } | Expr::Session { .. } => None,
            _ if as_field(value).is_some() => None,
            _ => {
                let mut operands = Vec::new();
                value.for_each_child(&mut |child| operands.push(child));
                self.common(operands)
            }
        }
    }

    /// The one type of all rows among the operands.
    pub(super) fn common<'e>(&self, operands: impl IntoIterator<Item = &'e Expr>) -> Option<DataType> {
        let has_rows = |e: &&Expr| {
            let ty = single(e.ty());
            (ty == DataType::Record || ty.is_composite()) && !e.as_const().is_some_and(Datum::is_null)
        };
        let mut types = operands.into_iter().filter(has_rows).map(|e| self.of_rows(e));
        let first = types.next()??;
        types.all(|other| other.is_some_and(|other| other.fields() == first.fields())).then_some(first)
    }

    /// Records that a column of type `ty` has the rows of these operands.
    pub(super) fn note<'e>(&self, col: ColId, ty: &DataType, operands: impl IntoIterator<Item = &'e Expr>) {
        if single(ty.clone()) == DataType::Record {
            self.set(col, self.common(operands));
        }
    }

    /// Records the type of a column's rows, if it is known.
    pub(super) fn set(&self, col: ColId, rows: Option<DataType>) {
        self.columns.borrow_mut().extend(rows.map(|rows| (col, rows)));
    }
}
