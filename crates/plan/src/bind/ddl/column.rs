//! Column definitions of CREATE TABLE and ADD COLUMN.

use meridian_catalog::Bond;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::not_null::{declare_not_null, imply_not_null};
use super::sequence::NEXT_OF_NEW;
use crate::bind::commit_timestamp::{PENDING_DEFAULT, is_pending};
use crate::bind::definition::{Definition, ROW_ID};
use crate::bind::row::is_record;
use crate::bind::spanner_dialect::hidden;
use crate::bind::system_column::is_system_column;
use crate::bind::text::Rows;
use crate::bind::{At, name_of, names_of, pos};
use crate::ddl::NewColumn;
use crate::expr::Expr;
use crate::parse::ddl::{ColumnDef, ColumnOption};
use crate::parse::{Category, SequenceOptions};

/// PostgreSQL's limit.
const TABLE_COLUMNS_MAX: usize = 1_600;

/// Fails if a table with `present` columns cannot have another.
pub(super) fn room_for_column(present: usize) -> Result<()> {
    if present < TABLE_COLUMNS_MAX {
        return Ok(());
    }
    let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
    Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message))
}

/// `true` if an expression over a row of the table names one of its system columns.
pub(super) fn reads_system_column(e: &ast::Expr, table: &meridian_catalog::TableDesc) -> bool {
    crate::walk::any_expr(e, |e| {
        let ast::Expr::Identifier(name) = e else { return false };
        let name = name_of(name);
        is_system_column(&name) && table.visible_column(&name).is_none()
    })
}

impl DdlBinder<'_> {
    /// Adds a column to the definition and binds `options`. The caller binds the column's other options later.
    pub(super) fn column_def(
        &mut self,
        c: &ColumnDef,
        options: &[&ColumnOption],
        d: &mut Definition,
    ) -> Result<()> {
        crate::bind::refuse_key_word(&c.name, &[Category::Reserved, Category::TypeOrFunction])?;
        let name = name_of(&c.name);
        let at = pos(c.name.span);
        refuse_system_name(&name).at(at)?;
        if d.columns.iter().any(|k| k.name == name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(at));
        }
        let (ty, serial) = self.column_type(&c.data_type)?;
        self.check_storable(&name, &ty)?;
        let mut column = NewColumn::plain(name, ty);
        if serial {
            column.nullable = false;
            self.auto_increment(&mut column, Bond::Auto, &Vec::new(), d)?;
        }
        let ordinal = d.columns.len();
        room_for_column(ordinal)?;
        let mut said_null = false;
        d.columns.push(column);
        // A key takes the collation of its column, wherever the clause stands.
        let is_collation = |o: &&&ColumnOption| matches!(o, ColumnOption::Collation(_));
        if options.iter().filter(is_collation).count() > 1 {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "multiple COLLATE clauses not allowed"));
        }
        for o in options.iter().filter(is_collation).chain(options.iter().filter(|o| !is_collation(o))) {
            self.column_option(o, ordinal, &mut said_null, d)?;
        }
        let has_default = serial || options.iter().any(|o| matches!(o, ColumnOption::Default(_)));
        if has_default && options.iter().any(|o| matches!(o, ColumnOption::Identity(..))) {
            let message = format!(
                "both default and identity specified for column \"{}\" of table \"{}\"",
                d.columns[ordinal].name, d.table
            );
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        // Before PostgreSQL 18, a primary key overrides NULL.
        let says_not_null =
            |o: &&ColumnOption| matches!(o, ColumnOption::NotNull { .. } | ColumnOption::Identity(..));
        let is_declared = serial || self.postgres_version().is_18() || options.iter().any(says_not_null);
        if said_null && is_declared && !d.columns[ordinal].nullable {
            let message = format!(
                "conflicting NULL/NOT NULL declarations for column \"{}\" of table \"{}\"",
                d.columns[ordinal].name, d.table
            );
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        Ok(())
    }

    pub(super) fn column_option(
        &mut self,
        option: &ColumnOption,
        ordinal: usize,
        said_null: &mut bool,
        d: &mut Definition,
    ) -> Result<()> {
        match option {
            ColumnOption::Null => *said_null = true,
            ColumnOption::Hint(hint, value) => {
                super::hint::check_for_type(*hint, value.as_deref(), &d.columns[ordinal].ty)?;
                super::inherit::merge_hint(&d.columns[ordinal].name.clone(), *hint, value.as_ref(), d)?;
            }
            ColumnOption::Hidden => {
                let column = d.columns[ordinal].clone();
                hidden::check(self.ctx.snapshot, &column.ty, "true")?;
                super::inherit::merge_hint(
                    &column.name,
                    meridian_catalog::Hint::Options,
                    hidden::option().as_ref(),
                    d,
                )?;
            }
            ColumnOption::Merge(rule) => self.merge_rule(rule, ordinal, d)?,
            // PostgreSQL 15 forgets the name.
            ColumnOption::NotNull { no_inherit: false, .. } if !self.names_not_nulls() => {
                d.columns[ordinal].nullable = false
            }
            ColumnOption::NotNull { name, no_inherit } => {
                declare_not_null(&mut d.columns[ordinal], name.as_deref(), *no_inherit)?
            }
            ColumnOption::Default(e) => {
                if d.columns[ordinal].default.is_some() {
                    let message = format!(
                        "multiple default values specified for column \"{}\" of table \"{}\"",
                        d.columns[ordinal].name, d.table
                    );
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                d.columns[ordinal].default = self.default_text(e, &d.columns[ordinal])?;
            }
            ColumnOption::Constraint(constraint) => self.constraint(constraint, false, d)?,
            ColumnOption::Generated { value, is_virtual } => self.generate(ordinal, value, *is_virtual, d)?,
            ColumnOption::Identity(kind, options) => {
                if d.columns[ordinal].identity.is_some() {
                    let message = format!(
                        "multiple identity specifications for column \"{}\" of table \"{}\"",
                        d.columns[ordinal].name, d.table
                    );
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                let mut column = d.columns[ordinal].clone();
                if column.generated {
                    let message = format!(
                        "both identity and generation expression specified for column \"{}\" of table \"{}\"",
                        column.name, d.table
                    );
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                if !column.ty.is_integer() {
                    let message = "identity column type must be smallint, integer, or bigint";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                column.identity = Some(*kind);
                imply_not_null(&mut column)?;
                self.auto_increment(&mut column, Bond::Internal, options, d)?;
                d.columns[ordinal] = column;
            }
            ColumnOption::Collation(c) => {
                d.columns[ordinal].collation = self.resolver.collate_clause(c, &d.columns[ordinal].ty)?;
            }
        }
        Ok(())
    }

    /// Gives a serial or identity column its default: a new sequence, or random values if the session asks for them.
    /// Random values need 64 bits to be unique, so the column becomes a bigint.
    fn auto_increment(
        &mut self,
        column: &mut NewColumn,
        bond: Bond,
        options: &SequenceOptions,
        d: &mut Definition,
    ) -> Result<()> {
        if self.ctx.random_serials {
            (column.ty, column.default) = (DataType::Int8, Some(ROW_ID.to_owned()));
            return Ok(());
        }
        let reversed = self.with_default_kind(options);
        if reversed.is_some() {
            column.ty = DataType::Int8;
        }
        let options = reversed.as_ref().unwrap_or(options);
        column.sequence = Some(self.column_sequence(&column.name, &column.ty, bond, options, d)?);
        column.default = Some(NEXT_OF_NEW.to_owned());
        Ok(())
    }

    /// A column's type, and `true` if it was written as a serial type.
    fn column_type(&mut self, ty: &ast::DataType) -> Result<(DataType, bool)> {
        if let ast::DataType::Custom(name, modifiers) = ty
            && modifiers.is_empty()
            && let [single] = names_of(name)?.as_slice()
            && let Some(ty) = serial_type(single)
        {
            return Ok((ty, true));
        }
        Ok((self.resolver.data_type(ty)?, false))
    }

    /// Checks a column default and returns the text to store, or `None` for NULL.
    ///
    /// As in PostgreSQL, a literal that depends on session settings is evaluated now: `'2020-01-01'` is midnight in the
    /// time zone of this session.
    pub(super) fn default_text(&mut self, e: &ast::Expr, column: &NewColumn) -> Result<Option<String>> {
        let value = self.with_binder(|b| b.default_value(e, column))?;
        match &value {
            value if is_pending(value) => return Ok(Some(PENDING_DEFAULT.to_owned())),
            // An explicit NULL overrides the domain's default, so it is stored.
            Expr::Const(Datum::Null, _) if column.ty.is_domain() => return Ok(Some("NULL".to_owned())),
            Expr::Const(Datum::Null, _) => return Ok(None),
            _ => {}
        }
        self.with_binder(|b| b.define(e, (Rows::None, &column.ty), |b, e| b.default_bound(e, column)))
            .map(Some)
    }

    /// Refuses a type that a column or field cannot store.
    pub(super) fn check_storable(&self, name: &str, ty: &DataType) -> Result<()> {
        if matches!(ty, DataType::Unknown | DataType::Void) || is_record(ty) || ty.info().name == "cstring" {
            let message = format!("column \"{name}\" has pseudo-type {ty}");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        // CREATE OR REPLACE VIEW could make a view's rows contain themselves. The last release resolves no row type in a column.
        let snapshot = self.ctx.snapshot;
        if ty.is_system_row()
            || snapshot
                .relation_of_type(ty)
                .is_some_and(|id| snapshot.object(id).is_some() || !snapshot.has(Gate::Catalog3))
        {
            return Err(SqlError::unsupported(format!("storing rows of relation {ty} in \"{name}\""))
                .with_hint("Use a composite type of CREATE TYPE, or to_jsonb()."));
        }
        Ok(())
    }
}

/// The integer type of a serial type.
fn serial_type(name: &str) -> Option<DataType> {
    Some(match name {
        "serial" | "serial4" => DataType::Int4,
        "bigserial" | "serial8" => DataType::Int8,
        "smallserial" | "serial2" => DataType::Int2,
        _ => return None,
    })
}

/// Refuses the names of system columns.
pub(super) fn refuse_system_name(name: &str) -> Result<()> {
    if !matches!(name, "tableoid" | "ctid" | "xmin" | "cmin" | "xmax" | "cmax" | meridian_catalog::ROW_STAMPS)
    {
        return Ok(());
    }
    let message = format!("column name \"{name}\" conflicts with a system column name");
    Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message))
}

/// The first name in an expression for which `is_wanted` holds, and which is no column of the definition.
pub(super) fn other_name_in(
    e: &ast::Expr,
    d: &Definition,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut found = None;
    crate::walk::any_expr(e, |e| {
        if let ast::Expr::Identifier(ident) = e {
            found = Some(name_of(ident))
                .filter(|name| is_wanted(name) && d.columns.iter().all(|c| c.name != *name));
        }
        found.is_some()
    });
    found
}

/// The first system column in an expression whose value is not known before the row is written.
pub(super) fn system_column_in(e: &ast::Expr, d: &Definition) -> Option<String> {
    other_name_in(e, d, |name| matches!(name, "ctid" | "xmin" | "cmin" | "xmax" | "cmax"))
}
