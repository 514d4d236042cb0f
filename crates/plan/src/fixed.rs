//! Conditions that fix a column of a system table to some oids or names, so that its other rows need not be made.

use meridian_datum::DataType;

use crate::expr::Expr;

fn is_number(ty: &DataType) -> bool {
    ty.is_integer() || ty.is_oid_like()
}

fn is_text(ty: &DataType) -> bool {
    matches!(ty, DataType::Text | DataType::Varchar(_) | DataType::Name)
}

impl Expr {
    /// Whether values of this expression are integers or texts that are equal only if they are the same.
    pub fn is_oid_or_name(&self) -> bool {
        let ty = self.ty();
        is_number(&ty) || is_text(&ty)
    }

    /// The column of integers or texts whose very values this expression has.
    pub fn unchanged_column(&self) -> Option<usize> {
        match self {
            Expr::Column { index, .. } if self.is_oid_or_name() => Some(*index),
            Expr::Cast { input, from, to, .. } => {
                let keeps_values = match to {
                    DataType::Text | DataType::Varchar(None) => is_text(from),
                    DataType::Int8 => is_number(from),
                    DataType::Int4 => *from == DataType::Int2,
                    _ => from.is_oid_like() && to.is_oid_like(),
                };
                input.unchanged_column().filter(|_| keeps_values)
            }
            _ => None,
        }
    }
}
