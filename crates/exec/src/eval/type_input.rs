//! `pg_input_is_valid`, `pg_input_error_info` and `to_regtypemod`. They name a type, which only the planner can read.

use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast};
use meridian_introspection::CatalogFunction;
use meridian_plan::{named_type, plan_input_check};

use super::Row;
use crate::context::Statement;
use crate::foreign_keys::with_context;

/// The arguments are texts, and none is NULL.
pub(super) async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    let name = args.last().and_then(Datum::expect_str).unwrap_or_default();
    let ty = with_context(stmt, |ctx| named_type(ctx, name));
    if function == CatalogFunction::ToRegtypemod {
        return match ty {
            Ok(ty) => Ok(Datum::from(if ty.is_domain() { -1 } else { ty.type_modifier() })),
            Err(e) if [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME].contains(&e.state) => {
                Ok(Datum::Null)
            }
            Err(e) => Err(e),
        };
    }
    let refusal = refusal(stmt, &args[0], &ty?).await?;
    if function == CatalogFunction::InputIsValid {
        return Ok(Datum::Bool(refusal.is_none()));
    }
    let fields: Vec<Datum> = match &refusal {
        Some(e) => {
            vec![
                (&*e.message).into(),
                e.detail.as_deref().into(),
                e.hint.as_deref().into(),
                e.state.code().into(),
            ]
        }
        None => vec![Datum::Null; 4],
    };
    Ok(function.record(fields))
}

/// The error with which a type refuses a text. Other errors, such as a cancellation, end the statement.
async fn refusal(stmt: &Statement, text: &Datum, ty: &DataType) -> Result<Option<SqlError>> {
    let read =
        cast(stmt.present_eval(), text.clone(), &DataType::Unknown, &ty.base(), CastContext::Assignment);
    let value = match read {
        Ok(value) => value,
        Err(e) if is_about_input(&e, ty) && ty.is_oid_like() => {
            let name = text.expect_str().unwrap_or_default();
            return Ok(Some(meridian_introspection::in_version(e, name, ty, stmt.eval.postgres_version())));
        }
        Err(e) if is_about_input(&e, ty) => return Ok(Some(e)),
        Err(e) => return Err(e),
    };
    if ty.user_type().is_none() {
        return Ok(None);
    }
    let check = with_context(stmt, |ctx| plan_input_check(ctx, &stmt.authority(), ty))?;
    match stmt.ctx().value(&check, Row::Values(std::slice::from_ref(&value))).await {
        Ok(_) => Ok(None),
        // An error within a constraint's expression says nothing about the value.
        Err(e) if [SqlState::CHECK_VIOLATION, SqlState::NOT_NULL_VIOLATION].contains(&e.state) => Ok(Some(e)),
        Err(e) => Err(e),
    }
}

fn is_about_input(error: &SqlError, ty: &DataType) -> bool {
    // As in PostgreSQL, the parser's errors in the name of an object are not caught.
    let is_of_parser = error.state == SqlState::SYNTAX_ERROR && ty.base().is_oid_like();
    let is_of_class = ["22", "42", "3F", "54000"].iter().any(|class| error.state.code().starts_with(*class));
    is_of_class && !is_of_parser && error.state != SqlState::INSUFFICIENT_PRIVILEGE
}
