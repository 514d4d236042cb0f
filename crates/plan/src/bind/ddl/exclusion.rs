//! EXCLUDE constraints.

use meridian_catalog::{AccessMethod, Direction, Excluded, ExclusionOperators, Timing};
use meridian_datum::plain::{element_of, range_in};
use meridian_datum::{DataType, Result, SqlError, SqlState, lookup_operator};

use super::DdlBinder;
use super::constraint::{key_type, plain_columns};
use super::index::key_parts;
use super::parameters::index_parameters;
use crate::bind::definition::Definition;
use crate::ddl::NewIndex;
use crate::parse::ddl::Exclude;

fn access_method(named: Option<&str>) -> Result<AccessMethod> {
    match named.unwrap_or("btree") {
        "btree" => Ok(AccessMethod::Btree),
        "gist" => Ok(AccessMethod::Gist),
        name @ ("gin" | "brin" | "bloom") => {
            let message = format!("access method \"{name}\" does not support exclusion constraints");
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        "spgist" => Ok(AccessMethod::SpGist),
        "hash" => Ok(AccessMethod::Hash),
        name => {
            let message = format!("access method \"{name}\" does not exist");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
    }
}

/// Refuses an operator by which the method cannot compare values of a type.
pub(super) fn check_operator(operator: &str, method: AccessMethod, ty: &DataType) -> Result<()> {
    let values = ty.of_values();
    lookup_operator(operator, Some(&values), &values)?;
    let (problem, detail) = match operator {
        "=" => return key_type(ty),
        "<>" if method == AccessMethod::Gist => return key_type(ty),
        "&&" | "-|-" | "~=" if method.inverted().is_some() => return Ok(()),
        "<>" | "&&" | "-|-" | "~=" => (
            "a member of the operator family",
            "The exclusion operator must be related to the index operator class for the constraint.",
        ),
        _ => ("commutative", "Only commutative operators can be used in exclusion constraints."),
    };
    let message = format!("operator {operator}({ty},{ty}) is not {problem}");
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail))
}

/// The constraint of these operators, of which those that are `=` come first.
fn excluded(operators: &[&str], types: &[DataType], timing: Timing) -> Result<Excluded> {
    let equal = operators.iter().take_while(|operator| **operator == "=").count();
    Ok(match (&operators[equal..], &types[equal..]) {
        ([], _) => Excluded::Equal(timing),
        (["&&"], [ty]) if element_of(ty).is_some() && range_in(ty).is_none() => Excluded::Overlapping(timing),
        _ => {
            let too_many =
                || SqlError::new(SqlState::TOO_MANY_COLUMNS, "cannot use more than 32 columns in an index");
            Excluded::Operators(
                timing,
                ExclusionOperators::of(operators.iter().copied()).ok_or_else(too_many)?,
            )
        }
    })
}

impl DdlBinder<'_> {
    pub(super) fn exclusion(
        &mut self,
        c: &Exclude,
        name: Option<String>,
        timing: Timing,
        d: &mut Definition,
    ) -> Result<()> {
        let method = access_method(c.method.as_deref())?;
        let (key, expressions) = self.index_key(&c.elements, d)?;
        let part = |o: usize| match o.checked_sub(d.columns.len()) {
            Some(e) => (&expressions[e].name, &expressions[e].ty),
            None => (&d.columns[o].name, &d.columns[o].ty),
        };
        let mut names: Vec<String> = key.iter().map(|(o, _)| part(*o).0.clone()).collect();
        if key.iter().any(|(_, direction)| *direction != Direction::Ascending) {
            let message = format!("access method \"{}\" does not support ASC/DESC options", method.name());
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        // Columns with `=` go first, so that the rows that may conflict are adjacent in the index.
        let mut order: Vec<usize> = (0..key.len()).collect();
        order.sort_by_key(|at| c.operators[*at] != "=");
        let key: Vec<_> = order.iter().map(|at| key[*at]).collect();
        let elements: Vec<_> = order.iter().map(|at| c.elements[*at].clone()).collect();
        let operators: Vec<&str> = order.iter().map(|at| c.operators[*at].as_str()).collect();
        let types: Vec<DataType> = key.iter().map(|(o, _)| part(*o).1.clone()).collect();
        let parts = key_parts(method, &elements, &types)?;
        operators.iter().zip(&types).try_for_each(|(operator, ty)| check_operator(operator, method, ty))?;
        let storing = plain_columns(&c.include, d)?;
        names.extend(storing.iter().map(|o| d.columns[*o].name.clone()));
        let name = self.constraint_name(name, &names, "excl", d)?;
        let predicate =
            c.predicate.as_ref().map(|e| self.executing(|b| b.index_predicate(e, d))).transpose()?;
        let settings = self.index_settings(&expressions, predicate.as_deref(), d)?;
        d.indexes.push(NewIndex {
            name,
            method,
            unique: false,
            nulls_equal: false,
            is_global: false,
            is_constraint: true,
            columns: key,
            parts,
            expressions,
            storing,
            predicate,
            settings,
            buckets: 0,
            near: None,
            parameters: index_parameters(method, &c.parameters, &elements)?,
            excluded: Some(excluded(&operators, &types, timing)?),
        });
        Ok(())
    }
}
