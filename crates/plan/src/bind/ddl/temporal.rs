//! Temporal keys: `PRIMARY KEY` and `UNIQUE` with `WITHOUT OVERLAPS`, and foreign keys with `PERIOD`.
//!
//! Such a key is an exclusion constraint, with `&&` on its last column and `=` on the others.

use meridian_catalog::{Direction, Excluded, KeyAction, Timing};
use meridian_datum::plain::{element_of, range_in};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::constraint::{key_columns, multiple_primary_keys, plain_columns};
use super::name::choose_name;
use super::not_null::imply_not_null;
use crate::bind::definition::{Definition, ExclusionKey};
use crate::parse::ddl::{Constraint, Exclude, ForeignKey, IndexElement, UniqueKey};

impl DdlBinder<'_> {
    pub(super) fn temporal_key(
        &mut self,
        key: &UniqueKey,
        c: &Constraint,
        is_primary: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let columns = key_columns(key, if is_primary { "primary key" } else { "unique" }, d)?;
        let &[_, .., (period, _)] = columns.as_slice() else {
            let message = "constraint using WITHOUT OVERLAPS needs at least two columns";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        };
        let ty = d.columns[period].ty.base();
        if element_of(&ty).is_none() {
            let name = &d.columns[period].name;
            let message = format!("column \"{name}\" in WITHOUT OVERLAPS is not a range or multirange type");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        if key.nulls_equal
            || key.buckets > 0
            || columns.iter().any(|(_, order)| *order != Direction::Ascending)
        {
            return Err(SqlError::unsupported(
                "WITHOUT OVERLAPS with NULLS NOT DISTINCT, DESC or USING HASH",
            ));
        }
        let element = |(name, _): &(ast::Ident, Direction)| IndexElement {
            expr: ast::Expr::Identifier(name.clone()),
            operator_class: None,
            class_parameters: Vec::new(),
            direction: None,
            nulls_first: None,
        };
        let exclude = Exclude {
            method: Some("gist".to_owned()),
            elements: key.columns.iter().map(element).collect(),
            operators: columns
                .iter()
                .map(|(o, _)| if *o == period { "&&" } else { "=" }.to_owned())
                .collect(),
            parameters: key.parameters.clone(),
            include: key.include.clone(),
            predicate: None,
        };
        let named = columns.iter().map(|(o, _)| *o).chain(plain_columns(&key.include, d)?);
        let names: Vec<String> = named.map(|o| d.columns[o].name.clone()).collect();
        let name = c.name.clone().unwrap_or_else(|| key_name(&names, is_primary, d));
        self.exclusion(&exclude, Some(name), c.timing, d)?;
        self.check_excluded(&exclude.elements, d)?;
        let excluded =
            Excluded::Temporal { timing: c.timing, is_primary, is_multirange: range_in(&ty).is_some() };
        d.indexes.last_mut().expect("it was just defined").excluded = Some(excluded);
        note_exclusion_key(d)
    }
}

/// PostgreSQL's name for a key of these columns.
pub(super) fn key_name(columns: &[String], is_primary: bool, d: &Definition) -> String {
    let (columns, label) = if is_primary { (&columns[..0], "pkey") } else { (columns, "key") };
    choose_name(&d.table, columns, label, &|name| d.taken.contains(name))
}

/// Notes the definition's last index if it is an [`ExclusionKey`], for later constraints.
pub(super) fn note_exclusion_key(d: &mut Definition) -> Result<()> {
    let Some(index) = d.indexes.last() else { return Ok(()) };
    let has_period = matches!(index.excluded, Some(Excluded::Temporal { .. }));
    let Some(excluded) = index.excluded.filter(|excluded| has_period || excluded.is_primary()) else {
        return Ok(());
    };
    let (timing, is_primary) = (excluded.timing(), excluded.is_primary());
    let columns: Vec<usize> = index.columns.iter().map(|(ordinal, _)| *ordinal).collect();
    let name = index.name.clone();
    if is_primary {
        if d.has_primary || d.exclusion_keys.iter().any(|key| key.is_primary) {
            return Err(multiple_primary_keys(&d.table));
        }
        columns.iter().try_for_each(|ordinal| imply_not_null(&mut d.columns[*ordinal]))?;
    }
    d.exclusion_keys.push(ExclusionKey {
        name,
        columns,
        has_period,
        is_primary,
        is_deferrable: timing != Timing::Immediate,
    });
    Ok(())
}

/// The parent's columns to which a foreign key refers, if it has a period. `named` are those that it lists, and `keys`
/// those of the parent.
pub(super) fn referenced_period(
    k: &ForeignKey,
    named: &[usize],
    keys: &[ExclusionKey],
    parent: &str,
) -> Result<Option<Vec<usize>>> {
    let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
    let is_named = |key: &&ExclusionKey| match named {
        [] => key.is_primary,
        _ => key.columns.len() == named.len() && key.columns.iter().all(|o| named.contains(o)),
    };
    let mut found: Vec<&ExclusionKey> = keys.iter().filter(is_named).collect();
    if named.is_empty() && found.iter().any(|key| !key.has_period) {
        let message = format!("cannot use a deferrable primary key for referenced table \"{parent}\"");
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    found.retain(|key| key.has_period);
    let refers_to_period = if named.is_empty() { !found.is_empty() } else { k.refers_to_period };
    let (with, without) = match (k.has_period, refers_to_period) {
        (true, false) => ("referencing", "referenced"),
        (false, true) => ("referenced", "referencing"),
        (false, false) if found.is_empty() => return Ok(None),
        (false, false) => {
            let message = "foreign key must use PERIOD when referencing a primary key using WITHOUT OVERLAPS";
            return invalid(message.to_owned());
        }
        (true, true) => {
            found.retain(|key| named.is_empty() || key.columns.last() == named.last());
            return usable_key(k, named, &found, parent).map(Some);
        }
    };
    invalid(format!("foreign key uses PERIOD on the {with} table but not the {without} table"))
}

fn usable_key(k: &ForeignKey, named: &[usize], found: &[&ExclusionKey], parent: &str) -> Result<Vec<usize>> {
    for (event, action) in [("UPDATE", k.on_update), ("DELETE", k.on_delete)] {
        if action != KeyAction::NoAction {
            let message = format!("unsupported ON {event} action for foreign key constraint using PERIOD");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    }
    match found.iter().find(|key| !key.is_deferrable) {
        Some(key) if named.is_empty() => Ok(key.columns.clone()),
        Some(_) => Ok(named.to_vec()),
        None if found.is_empty() => {
            let message = format!(
                "there is no unique constraint matching given keys for referenced table \"{parent}\""
            );
            Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message))
        }
        None => {
            let message =
                format!("cannot use a deferrable unique constraint for referenced table \"{parent}\"");
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        }
    }
}
