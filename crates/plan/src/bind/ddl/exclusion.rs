//! EXCLUDE constraints: rows that agree in some columns may not overlap in another.

use meridian_catalog::{AccessMethod, Direction, Excluded};
use meridian_datum::plain::{element_of, range_in};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::constraint::{key_type, plain_columns};
use crate::bind::definition::Definition;
use crate::bind::name_of;
use crate::ddl::NewIndex;

fn access_method(named: Option<&ast::Ident>) -> Result<AccessMethod> {
    let Some(named) = named else { return Ok(AccessMethod::Btree) };
    match name_of(named).as_str() {
        "btree" => Ok(AccessMethod::Btree),
        "gist" => Ok(AccessMethod::Gist),
        name @ ("gin" | "brin") => {
            let message = format!("access method \"{name}\" does not support exclusion constraints");
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        name @ ("hash" | "spgist") => Err(SqlError::unsupported(format!("access method \"{name}\""))),
        name => {
            let message = format!("access method \"{name}\" does not exist");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
    }
}

/// Whether an operator asks for ranges that overlap; false where it asks for equal values.
fn overlaps(element: &ast::ExcludeConstraintElement, method: AccessMethod, ty: &DataType) -> Result<bool> {
    let name = match &element.operator {
        ast::ExcludeConstraintOperator::Token(name) => name.as_str(),
        ast::ExcludeConstraintOperator::PGOperator(parts) => parts.last().map_or("", String::as_str),
    };
    match name {
        "=" => key_type(ty).map(|()| false),
        "&&" if method == AccessMethod::Btree => {
            let message = format!("operator &&({ty},{ty}) is not a member of operator family \"range_ops\"");
            Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail(
                    "The exclusion operator must be related to the index operator class for the constraint.",
                )
                .with_hint("Ranges that overlap are excluded USING gist."))
        }
        "&&" if element_of(ty).is_some() && range_in(ty).is_none() => Ok(true),
        other => {
            Err(SqlError::unsupported(format!("operator {other} of type {ty} in an EXCLUDE constraint")))
        }
    }
}

impl DdlBinder<'_> {
    pub(super) fn exclusion(&mut self, c: &ast::ExcludeConstraint, d: &mut Definition) -> Result<()> {
        let timing = super::foreign_key::timing(c.characteristics.as_ref())?;
        let method = access_method(c.index_method.as_ref())?;
        let columns: Vec<ast::IndexColumn> = c.elements.iter().map(|e| e.column.clone()).collect();
        if let Some(c) = columns.iter().find(|c| c.operator_class.is_some()) {
            let message = format!("an operator class in an EXCLUDE constraint ({c})");
            return Err(SqlError::unsupported(message));
        }
        let (mut key, expressions) = self.index_key(&columns, d)?;
        let part = |o: usize| match o.checked_sub(d.columns.len()) {
            Some(e) => (&expressions[e].name, &expressions[e].ty),
            None => (&d.columns[o].name, &d.columns[o].ty),
        };
        let names: Vec<String> = key.iter().map(|(o, _)| part(*o).0.clone()).collect();
        let mut overlapping = None;
        for (at, element) in c.elements.iter().enumerate() {
            if !overlaps(element, method, part(key[at].0).1)? {
                continue;
            }
            if overlapping.replace(at).is_some() {
                return Err(SqlError::unsupported("an EXCLUDE constraint of two columns that overlap"));
            }
        }
        if key.iter().any(|(_, direction)| *direction != Direction::Ascending) {
            let message = format!("access method \"{}\" does not support ASC/DESC options", method.name());
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        // The ranges of rows that agree in all else lie side by side.
        if let Some(at) = overlapping {
            let range = key.remove(at);
            key.push(range);
        }
        let name = self.constraint_name(c.name.as_ref().map(name_of), &names, "excl", d)?;
        let storing = plain_columns(&c.include, d)?;
        let predicate = c.where_clause.as_ref().map(|e| self.index_predicate(e, d)).transpose()?;
        d.indexes.push(NewIndex {
            name,
            method,
            unique: false,
            nulls_equal: false,
            is_constraint: true,
            columns: key,
            parts: Vec::new(),
            expressions,
            storing,
            predicate,
            buckets: 0,
            near: None,
            parameters: Vec::new(),
            excluded: Some(if overlapping.is_some() {
                Excluded::Overlapping(timing)
            } else {
                Excluded::Equal(timing)
            }),
        });
        Ok(())
    }
}
