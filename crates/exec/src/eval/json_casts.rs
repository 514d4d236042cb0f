//! Applies users' casts to `json` within arrays and anonymous rows. No expression loops over an array, and only the value of
//! a `record` tells its fields, so the JSON of each part is planned here.

use std::sync::Arc;

use meridian_datum::{ArrayValue, DataType, Datum, Input, Result, lookup_function};
use meridian_plan::{Expr, plan_json};

use super::Row;
use crate::context::Statement;
use crate::foreign_keys::with_context;

/// The JSON of an array or a row of type `ty`.
pub(super) async fn call(stmt: &Statement, value: &Datum, ty: &DataType) -> Result<Datum> {
    stmt.eval.note(Input::Session);
    let mut last = None;
    let Datum::Array(array) = value else { return json_of(stmt, value, ty, &mut last).await };
    let element = ty.element().unwrap_or(DataType::Record);
    let mut parts = Vec::with_capacity(array.elements().len());
    for value in array.elements() {
        parts.push(json_of(stmt, value, &element, &mut last).await?);
    }
    let parts = ArrayValue::with_dimensions(DataType::Json, array.dimensions().to_vec(), parts);
    let to_json = lookup_function("to_json", &[DataType::array(DataType::Json)])?;
    to_json.call(&stmt.eval, &[Datum::Array(Arc::new(parts))])
}

/// The JSON of one part. `last` keeps the plan of the part before it, which mostly has the same type.
async fn json_of(
    stmt: &Statement,
    value: &Datum,
    declared: &DataType,
    last: &mut Option<(DataType, Expr)>,
) -> Result<Datum> {
    let ty = match value {
        Datum::Null => return Ok(Datum::Null),
        Datum::Record(row) if *declared == DataType::Record => match row.type_within(declared) {
            known if known.is_composite() => known.clone(),
            _ => DataType::row_of(row.typed(declared).map(|(_, ty)| ty.into_owned())),
        },
        _ => declared.clone(),
    };
    let expr = match last.take() {
        Some((known, expr)) if known.is_identical(&ty) => expr,
        _ => {
            let planned = with_context(stmt, |ctx| plan_json(ctx, &ty))?;
            planned.needs.check_anew(&stmt.authority(), &stmt.catalog, stmt.session.database())?;
            planned.expr
        }
    };
    let json = stmt.ctx().value(&expr, Row::Values(std::slice::from_ref(value))).await;
    *last = Some((ty, expr));
    json
}
