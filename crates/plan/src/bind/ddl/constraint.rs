//! Primary keys, unique constraints and checks of CREATE TABLE and ALTER TABLE.

use meridian_catalog::{AccessMethod, Direction};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::index::key_order;
use super::name::choose_name;
use crate::bind::definition::{Definition, row_scope};
use crate::bind::expr::{Clause, Cx};
use crate::bind::{At, name_of, pos, position_of};
use crate::ddl::{NewCheck, NewIndex};
use crate::expr::Expr;
use crate::lower::Lowerer;

impl DdlBinder<'_> {
    /// A table constraint.
    pub(super) fn constraint(
        &mut self,
        c: &ast::TableConstraint,
        not_valid: bool,
        d: &mut Definition,
    ) -> Result<()> {
        match c {
            ast::TableConstraint::PrimaryKey(p) => {
                refuse_deferrable(p.characteristics.as_ref())?;
                let columns = key_columns(&p.columns, "primary key", d)?;
                let storing = plain_columns(&p.include, d)?;
                self.primary_key(p.name.as_ref().map(name_of), &columns, &storing, d)?;
                self.spread(first_position(&p.columns), &columns, d);
                Ok(())
            }
            ast::TableConstraint::Unique(u) => {
                let columns = key_columns(&u.columns, "unique", d)?;
                let storing = plain_columns(&u.include, d)?;
                let before = d.indexes.len();
                self.unique(u.name.as_ref().map(name_of), &columns, &storing, d)?;
                compare_nulls(u.nulls_distinct, d);
                defer(u.characteristics.as_ref(), &mut d.indexes[before..])?;
                self.spread(first_position(&u.columns), &columns, d);
                Ok(())
            }
            ast::TableConstraint::Check(k) => self.check(k.name.as_ref().map(name_of), &k.expr, not_valid, d),
            ast::TableConstraint::ForeignKey(k) => {
                self.foreign_key(k, k.name.as_ref().map(name_of), None, not_valid, d)
            }
            ast::TableConstraint::Exclude(e) => self.exclusion(e, d),
            other => Err(SqlError::unsupported(format!("constraint {other}"))),
        }
    }

    /// Gives the key that was defined last its buckets, if the text has any for it.
    fn spread(&self, at: u32, columns: &[(usize, Direction)], d: &mut Definition) {
        let Some(clause) = self.clauses.buckets.iter().find(|clause| clause.position == at) else { return };
        let defined = d.indexes.last_mut().filter(|index| index.columns == columns);
        if let Some(index) = d.primary.as_mut().filter(|index| index.columns == columns).or(defined) {
            index.buckets = clause.buckets;
        }
    }

    pub(super) fn primary_key(
        &mut self,
        name: Option<String>,
        columns: &[(usize, Direction)],
        storing: &[usize],
        d: &mut Definition,
    ) -> Result<()> {
        if d.primary.is_some() {
            let message = format!("multiple primary keys for table \"{}\" are not allowed", d.table);
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        for (o, _) in columns {
            d.columns[*o].nullable = false;
            key_type(&d.columns[*o].ty)?;
        }
        let name = self.constraint_name(name, &[], "pkey", d)?;
        d.keys.insert(0, columns.iter().map(|(o, _)| *o).collect());
        d.has_primary = true;
        d.primary = Some(NewIndex {
            name,
            method: AccessMethod::Btree,
            unique: true,
            nulls_equal: false,
            is_constraint: true,
            columns: columns.to_vec(),
            // Rows lie with their primary key, so these are only shown.
            storing: storing.to_vec(),
            predicate: None,
            parts: Vec::new(),
            expressions: Vec::new(),
            buckets: 0,
            excluded: None,
            near: None,
            parameters: Vec::new(),
        });
        Ok(())
    }

    pub(super) fn unique(
        &mut self,
        name: Option<String>,
        columns: &[(usize, Direction)],
        storing: &[usize],
        d: &mut Definition,
    ) -> Result<()> {
        for (o, _) in columns {
            key_type(&d.columns[*o].ty)?;
        }
        let named = columns.iter().map(|(o, _)| o).chain(storing);
        let names: Vec<String> = named.map(|o| d.columns[*o].name.clone()).collect();
        let name = self.constraint_name(name, &names, "key", d)?;
        d.keys.push(columns.iter().map(|(o, _)| *o).collect());
        d.indexes.push(NewIndex {
            name,
            method: AccessMethod::Btree,
            unique: true,
            nulls_equal: false,
            is_constraint: true,
            columns: columns.to_vec(),
            storing: storing.to_vec(),
            predicate: None,
            parts: Vec::new(),
            expressions: Vec::new(),
            buckets: 0,
            excluded: None,
            near: None,
            parameters: Vec::new(),
        });
        Ok(())
    }

    /// A constraint's name: the given one if it is free, or PostgreSQL's choice.
    pub(super) fn constraint_name(
        &self,
        given: Option<String>,
        columns: &[String],
        label: &str,
        d: &mut Definition,
    ) -> Result<String> {
        let name = match given {
            Some(n) => {
                if d.constraints.contains(&n) {
                    let message = format!("constraint \"{n}\" for relation \"{}\" already exists", d.table);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                if d.taken.contains(&n) {
                    let message = format!("relation \"{n}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                n
            }
            None => choose_name(&d.table, columns, label, &|n| d.taken.contains(n)),
        };
        d.taken.push(name.clone());
        d.constraints.push(name.clone());
        Ok(name)
    }

    /// A CHECK constraint over the columns known so far; CREATE TABLE reads checks after all columns.
    pub(super) fn check(
        &mut self,
        name: Option<String>,
        e: &ast::Expr,
        not_valid: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let (condition, used) = self.row_condition(e, d)?;
        let name = match name {
            Some(n) => {
                if d.constraints.contains(&n) {
                    let message = format!("constraint \"{n}\" for relation \"{}\" already exists", d.table);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                n
            }
            None => {
                let columns: Vec<String> = match used.as_slice() {
                    [one] => vec![d.columns[*one].name.clone()],
                    _ => Vec::new(),
                };
                choose_name(&d.table, &columns, "check", &|n| d.constraints.iter().any(|t| t == n))
            }
        };
        d.constraints.push(name.clone());
        let expr = match self.verbatim_text(e, d, Clause::Check) {
            Some(text) => text,
            None => self.with_binder(|b| b.pinned_text(&super::stored::unqualified(e)))?,
        };
        d.checks.push(NewCheck { name, expr, condition, not_valid });
        Ok(())
    }

    /// A condition over a row of the table, and the ordinals that it reads.
    pub(in crate::bind) fn row_condition(
        &mut self,
        e: &ast::Expr,
        d: &Definition,
    ) -> Result<(Expr, Vec<usize>)> {
        let cols = self.draft.new_cols(d.columns.len());
        let scope = row_scope(d, &cols);
        let condition = self.with_binder(|b| b.condition(e, &mut Cx::new(&scope, Clause::Check)))?;
        let used = condition.cols();
        let ordinals = (0..cols.len()).filter(|i| used.contains(cols[*i])).collect();
        let lowered = Lowerer::new(self.ctx.snapshot).expr_over(&condition, &cols)?;
        Ok((lowered, ordinals))
    }
}

/// The key of a constraint of some kind as written, as ordinals.
pub(super) fn key_columns(
    columns: &[ast::IndexColumn],
    kind: &str,
    d: &Definition,
) -> Result<Vec<(usize, Direction)>> {
    let mut out: Vec<(usize, Direction)> = Vec::with_capacity(columns.len());
    for c in columns {
        let ast::Expr::Identifier(i) = &c.column.expr else {
            return Err(SqlError::unsupported("a constraint on an expression"));
        };
        if let Some(class) = &c.operator_class {
            let message = format!("syntax error at or near \"{class}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position_of(class)));
        }
        let ordinal = ordinal_of(i, d)?;
        if out.iter().any(|(o, _)| *o == ordinal) {
            let message = format!("column \"{}\" appears twice in {kind} constraint", name_of(i));
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(pos(i.span)));
        }
        out.push((ordinal, key_order(c)));
    }
    Ok(out)
}

/// Where the first column of a key stands.
fn first_position(columns: &[ast::IndexColumn]) -> u32 {
    match columns.first().map(|c| &c.column.expr) {
        Some(ast::Expr::Identifier(i)) => pos(i.span),
        _ => 0,
    }
}

pub(super) fn plain_columns(names: &[ast::Ident], d: &Definition) -> Result<Vec<usize>> {
    names.iter().map(|i| ordinal_of(i, d)).collect()
}

pub(super) fn ordinal_of(i: &ast::Ident, d: &Definition) -> Result<usize> {
    let name = name_of(i);
    d.columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| {
        let message = format!("column \"{name}\" named in key does not exist");
        SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(i.span))
    })
}

/// Types that keys are made of.
pub(super) fn key_type(ty: &DataType) -> Result<()> {
    if !ty.is_comparable() {
        let message = format!("data type {ty} has no default operator class for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
            "You must specify an operator class for the index or define a default operator class for the data type.",
        ));
    }
    Ok(())
}

pub(super) fn refuse_deferrable(c: Option<&ast::ConstraintCharacteristics>) -> Result<()> {
    match c {
        Some(c) if c.deferrable == Some(true) || c.initially == Some(ast::DeferrableInitial::Deferred) => {
            Err(SqlError::unsupported("DEFERRABLE of a primary key or with USING INDEX"))
        }
        _ => Ok(()),
    }
}

/// Makes a unique constraint that was just defined deferrable, if it says so.
pub(super) fn defer(written: Option<&ast::ConstraintCharacteristics>, new: &mut [NewIndex]) -> Result<()> {
    match (super::foreign_key::timing(written)?, new) {
        (meridian_catalog::Timing::Immediate, _) => {}
        (timing, [index]) if !index.nulls_equal => {
            (index.unique, index.excluded) = (false, Some(meridian_catalog::Excluded::Duplicate(timing)));
        }
        _ => {
            return Err(SqlError::unsupported(
                "DEFERRABLE with NULLS NOT DISTINCT, or beside an equal constraint",
            ));
        }
    }
    Ok(())
}

/// Says of the unique constraint that was defined last whether NULLs are equal in it.
pub(super) fn compare_nulls(nulls: ast::NullsDistinctOption, d: &mut Definition) {
    let index = d.indexes.last_mut().expect("it was just defined");
    index.nulls_equal = matches!(nulls, ast::NullsDistinctOption::NotDistinct);
}
