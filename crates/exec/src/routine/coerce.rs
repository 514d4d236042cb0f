//! Takes values to the types of variables and results. The binder decides how, and the body keeps its coercions.

use meridian_catalog::with_earlier_fields;
use meridian_datum::cast::is_no_op;
use meridian_datum::{DataType, Datum, Result};
use meridian_plan::Expr;

use super::plans::{Calls, Value};
use super::steps::Run;
use crate::eval::Row;

impl Run<'_, '_> {
    /// A value as one of another type, as by an assignment.
    pub(super) async fn convert(&mut self, value: Datum, from: &DataType, to: &DataType) -> Result<Datum> {
        if value.is_null() && !to.is_domain() {
            return Ok(value);
        }
        // Under plain `record` only the value tells which version of the type it has.
        let version = (*from == DataType::Record).then(|| value.version_of(to)).flatten();
        let from = version.as_ref().unwrap_or(from);
        // Either type may be from before a change of its fields.
        let mut reshaped = None;
        if (from.holds_rows() || to.holds_rows()) && !from.is_identical(to) && !value.is_null() {
            self.refresh();
            let stmt = self.host.statement();
            if from == to && !stmt.catalog.present_type(to).is_identical(to) {
                return with_earlier_fields(&stmt.eval, &value, from, to);
            }
            stmt.catalog.check_fields_kept(to)?;
            reshaped = stmt.catalog.reshaped(&value, from);
        }
        let (value, from) = match &mut reshaped {
            Some((value, ty)) => (std::mem::take(value), &*ty),
            None => (value, from),
        };
        if is_no_op(from, to) {
            return Ok(value);
        }
        let coercion = self.coercion(from, to)?;
        match coercion.value.calls {
            Calls::Nothing => self.coerce_at_once(&coercion.value.expr, value),
            _ => Box::pin(self.coerce_by_calls(&coercion.value, value)).await,
        }
    }

    /// Applies a coercion that calls nothing which waits.
    pub(super) fn coerce_at_once(&self, coercion: &Expr, value: Datum) -> Result<Datum> {
        self.host.statement().ctx().scope().datum(coercion, Row::Values(&[value]))
    }

    async fn coerce_by_calls(&mut self, coercion: &Value, value: Datum) -> Result<Datum> {
        self.read_ahead().await?;
        self.is_stale |= coercion.calls == Calls::Volatile;
        self.host.compute(&coercion.expr, Row::Values(&[value])).await
    }
}
