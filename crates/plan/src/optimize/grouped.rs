//! Which conditions may move below an operator that groups equal values.
//!
//! Equal values need not be the same: `1.0` and `1.00`, or two spellings of a `citext`. A condition that tells them
//! apart would split a group, and so change its counts, its ranks or its first row.

use meridian_datum::DataType;

use crate::expr::Expr;
use crate::logical::{ColId, ColSet};

/// The columns whose equal values can differ.
pub(super) struct Inexact(ColSet);

fn is_exact(ty: &DataType) -> bool {
    use DataType as T;
    ty.is_integer()
        || ty.is_oid_like()
        || ty.is_enum()
        || matches!(ty, T::Bool | T::Text | T::Varchar(_) | T::Name | T::InternalChar | T::Bytea | T::Uuid)
        || matches!(
            ty,
            T::Numeric(Some(_)) | T::Char(Some(_)) | T::Date | T::Time | T::Timestamp | T::TimestampTz
        )
}

impl Inexact {
    pub(super) fn among(cols: impl IntoIterator<Item = (ColId, DataType)>) -> Inexact {
        Inexact(ColSet::from_cols(
            cols.into_iter().filter(|(_, ty)| !is_exact(&ty.of_values())).map(|(col, _)| col),
        ))
    }

    /// `true` if the expression has one value for all rows of a group.
    pub(super) fn are_alike_to(&self, e: &Expr) -> bool {
        let compares = |name: &str| matches!(name, "=" | "<>" | "<" | "<=" | ">" | ">=");
        let is_operand = |e: &Expr, compared: &DataType| {
            matches!(super::strip_relabel(e), Expr::Column { ty, .. } if ty.same_type(compared))
                || self.are_alike_to(e)
        };
        match e {
            Expr::Column { .. } | Expr::Unplanned(_) => !e.cols().intersects(&self.0),
            Expr::Call { function, args } if compares(function.def.name) => {
                args.iter().zip(&function.arg_types).all(|(arg, ty)| is_operand(arg, ty))
            }
            Expr::AnyAll { function, left, array, .. } if compares(function.def.name) => {
                is_operand(left, &function.arg_types[0]) && self.are_alike_to(array)
            }
            Expr::IsNull { input, .. } | Expr::InSet { input, .. } => is_operand(input, &input.ty()),
            _ => {
                let mut are_alike = true;
                e.for_each_child(&mut |child| are_alike = are_alike && self.are_alike_to(child));
                are_alike
            }
        }
    }
}
