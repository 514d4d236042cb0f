//! EXCLUDE constraints with `=` on any number of columns and `&&` on at most one range.

use meridian_catalog::{AccessMethod, Direction, Excluded, Timing};
use meridian_datum::plain::{element_of, range_in};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use super::constraint::{key_type, plain_columns};
use crate::bind::definition::Definition;
use crate::ddl::NewIndex;
use crate::parse::ddl::Exclude;

fn access_method(named: Option<&str>) -> Result<AccessMethod> {
    match named.unwrap_or("btree") {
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

/// `true` for `&&` and `false` for `=`. Other operators are refused.
fn overlaps(operator: &str, method: AccessMethod, ty: &DataType) -> Result<bool> {
    match operator {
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
    pub(super) fn exclusion(
        &mut self,
        c: &Exclude,
        name: Option<String>,
        timing: Timing,
        d: &mut Definition,
    ) -> Result<()> {
        let method = access_method(c.method.as_deref())?;
        if let Some(class) = c.elements.iter().find_map(|e| e.operator_class.as_ref()) {
            let message = format!("an operator class in an EXCLUDE constraint ({})", class.last());
            return Err(SqlError::unsupported(message));
        }
        let (mut key, expressions) = self.index_key(&c.elements, d)?;
        let part = |o: usize| match o.checked_sub(d.columns.len()) {
            Some(e) => (&expressions[e].name, &expressions[e].ty),
            None => (&d.columns[o].name, &d.columns[o].ty),
        };
        let names: Vec<String> = key.iter().map(|(o, _)| part(*o).0.clone()).collect();
        let mut overlapping = None;
        for (at, operator) in c.operators.iter().enumerate() {
            if !overlaps(operator, method, part(key[at].0).1)? {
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
        // The range goes last, so that the ranges of otherwise equal rows are adjacent in the index.
        if let Some(at) = overlapping {
            let range = key.remove(at);
            key.push(range);
        }
        let name = self.constraint_name(name, &names, "excl", d)?;
        let storing = plain_columns(&c.include, d)?;
        let predicate = c.predicate.as_ref().map(|e| self.index_predicate(e, d)).transpose()?;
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
