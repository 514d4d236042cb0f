//! What domains ask of values.

use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::DomainRules;

use super::Scope;
use super::scalar::Row;
use crate::context::{Ctx, Statement};

type Parts<'a> = Vec<(&'a Datum, &'a DomainRules)>;

/// Calls `f` with the value, or with its elements through as many arrays as the type has.
fn each_element<'a>(value: &'a Datum, ty: &DataType, f: &mut dyn FnMut(&'a Datum)) {
    match (ty.element(), value) {
        (None, _) => f(value),
        (Some(element), Datum::Array(array)) => {
            for value in array.elements() {
                each_element(value, &element, f);
            }
        }
        _ => {}
    }
}

/// The values that rules are about, each with its own: the value or its elements, and their fields at any depth.
fn parts<'a>(value: &'a Datum, rules: &'a DomainRules, out: &mut Parts<'a>) {
    each_element(value, &rules.ty, &mut |value| {
        if !rules.fields.is_empty() {
            parts_of_fields(value, rules, out);
        }
        out.push((value, rules));
    });
}

fn parts_of_fields<'a>(value: &'a Datum, rules: &'a DomainRules, out: &mut Parts<'a>) {
    match value {
        // A domain may lie over an array of rows.
        Datum::Array(array) => array.elements().iter().for_each(|row| parts_of_fields(row, rules, out)),
        Datum::Record(fields) => {
            for (at, rules) in &rules.fields {
                fields.get(*at).into_iter().for_each(|field| parts(field, rules, out));
            }
        }
        _ => {}
    }
}

impl Scope<'_> {
    /// Refuses what is no value of a domain.
    pub(super) fn check_domain(&self, value: &Datum, rules: &DomainRules) -> Result<()> {
        let mut all = Vec::new();
        parts(value, rules, &mut all);
        for (value, rules) in all {
            check_null(value, rules, self.stmt)?;
            for (check, condition) in &rules.checks {
                if self.datum(condition, Row::Values(std::slice::from_ref(value)))?.expect_bool()
                    == Some(false)
                {
                    return Err(violation(check, rules, self.stmt));
                }
            }
        }
        Ok(())
    }
}

/// As [`Scope::check_domain`], for checks that call functions.
pub(super) async fn check(ctx: Ctx<'_>, value: &Datum, rules: &DomainRules) -> Result<()> {
    let mut all = Vec::new();
    parts(value, rules, &mut all);
    for (value, rules) in all {
        check_null(value, rules, Some(ctx.stmt))?;
        for (check, condition) in &rules.checks {
            if ctx.value(condition, Row::Values(std::slice::from_ref(value))).await?.expect_bool()
                == Some(false)
            {
                return Err(violation(check, rules, Some(ctx.stmt)));
            }
        }
    }
    Ok(())
}

/// The value that has been checked, or NULL if it has failed a mere test.
pub(super) fn outcome(checked: Result<()>, value: Datum, rules: &DomainRules) -> Result<Datum> {
    match checked {
        Err(error) if rules.is_test && error.state.class() == "23" => Ok(Datum::Null),
        checked => checked.map(|()| value),
    }
}

/// Whether `holds` is true of a check, at any depth.
pub(super) fn any_check(rules: &DomainRules, holds: fn(&meridian_plan::Expr) -> bool) -> bool {
    rules.checks.iter().any(|(_, condition)| holds(condition))
        || rules.fields.iter().any(|(_, field)| any_check(field, holds))
}

fn name(rules: &DomainRules) -> &str {
    rules.ty.user_type().map_or("", |t| &t.sql_name)
}

/// Names the domain in the fields of an error. Only a statement knows its schema.
fn of_domain(error: SqlError, rules: &DomainRules, stmt: Option<&Statement>) -> SqlError {
    let Some(own) = rules.ty.user_type() else { return error };
    let schema = stmt.and_then(|stmt| stmt.catalog.schema_by_id(stmt.catalog.schema_of_type(own.oid)?));
    let error = error.with_data_type(own.name.clone());
    match schema {
        Some(schema) => error.with_schema(schema.name.clone()),
        None => error,
    }
}

fn check_null(value: &Datum, rules: &DomainRules, stmt: Option<&Statement>) -> Result<()> {
    if rules.not_null && value.is_null() {
        let message = format!("domain {} does not allow null values", name(rules));
        return Err(of_domain(SqlError::new(SqlState::NOT_NULL_VIOLATION, message), rules, stmt));
    }
    Ok(())
}

#[cold]
fn violation(check: &str, rules: &DomainRules, stmt: Option<&Statement>) -> SqlError {
    let message = format!("value for domain {} violates check constraint \"{check}\"", name(rules));
    of_domain(SqlError::new(SqlState::CHECK_VIOLATION, message), rules, stmt).with_constraint(check)
}
