//! Row constructors. Their values carry their types, because a field's value tells neither `json` from `text`, nor
//! `integer` from `bigint`.

use meridian_datum::{DataType, Datum, RecordValue, Result};
use meridian_plan::Expr;

use super::Scope;
use super::scalar::{Row, reserve_all};

/// `ROW(...)` with the type of its values.
pub(super) struct Constructor<'e> {
    fields: &'e [Expr],
    ty: DataType,
}

impl<'e> Constructor<'e> {
    /// `Some` for a `ROW(...)`, and for its cast to a composite type whose fields have the same types.
    pub(super) fn of(e: &'e Expr) -> Option<Self> {
        match e {
            Expr::Row(fields) => {
                Some(Constructor { fields, ty: DataType::row_of(fields.iter().map(Expr::ty)) })
            }
            Expr::Cast { input, to, .. } if to.is_composite() => {
                let Expr::Row(fields) = &**input else { return None };
                let fits = fields.iter().map(Expr::ty).eq(to.fields().iter().map(|field| field.ty.base()));
                fits.then(|| Constructor { fields, ty: to.clone() })
            }
            _ => None,
        }
    }

    pub(super) fn value(&self, scope: &Scope<'_>, row: Row<'_>) -> Result<Datum> {
        let values = self.fields.iter().map(|field| scope.scalar(field, row)).collect::<Result<Vec<_>>>()?;
        reserve_all(&values);
        Ok(Datum::Record(RecordValue::of_type(values, self.ty.clone())))
    }
}
