//! Column definitions of CREATE TABLE and ADD COLUMN.

use meridian_catalog::{Bond, Direction, Identity};
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, SqlState, TimeZone, to_text};
use sqlparser::ast;
use sqlparser::ast::{ColumnOption, GeneratedAs};

use super::DdlBinder;
use super::constraint::{compare_nulls, defer, refuse_deferrable};
use super::sequence::NEXT_OF_NEW;
use crate::bind::definition::{Definition, ROW_ID};
use crate::bind::row::is_record;
use crate::bind::{At, name_of, names_of, pos};
use crate::ddl::NewColumn;
use crate::expr::Expr;
use crate::parse::{Category, SequenceOptions, options_number};
use crate::same::same_form;

/// Columns of a table, as in PostgreSQL.
const TABLE_COLUMNS_MAX: usize = 1_600;

/// Refuses a column too many.
pub(super) fn room_for_column(present: usize) -> Result<()> {
    if present < TABLE_COLUMNS_MAX {
        return Ok(());
    }
    let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
    Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message))
}

impl DdlBinder<'_> {
    /// Reads a column with its options; constraints go to the definition.
    pub(super) fn column_def(&mut self, c: &ast::ColumnDef, d: &mut Definition) -> Result<()> {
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
            self.count_up(&mut column, Bond::Auto, &Vec::new(), d)?;
        }
        let ordinal = d.columns.len();
        room_for_column(ordinal)?;
        let mut said_null = false;
        d.columns.push(column);
        for o in &c.options {
            self.column_option(o, ordinal, &mut said_null, d)?;
        }
        self.spread(at, &[(ordinal, Direction::Ascending)], d);
        let is_identity = |o: &ast::ColumnOptionDef| {
            matches!(o.option, ColumnOption::Generated { generation_expr: None, .. })
        };
        let has_default = serial || c.options.iter().any(|o| matches!(o.option, ColumnOption::Default(_)));
        if has_default && c.options.iter().any(is_identity) {
            let message = format!(
                "both default and identity specified for column \"{}\" of table \"{}\"",
                d.columns[ordinal].name, d.table
            );
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        if said_null && !d.columns[ordinal].nullable {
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
        o: &ast::ColumnOptionDef,
        ordinal: usize,
        said_null: &mut bool,
        d: &mut Definition,
    ) -> Result<()> {
        let name = o.name.as_ref().map(name_of);
        match &o.option {
            ColumnOption::Null => *said_null = true,
            ColumnOption::NotNull => d.columns[ordinal].nullable = false,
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
            ColumnOption::PrimaryKey(p) => {
                refuse_deferrable(p.characteristics.as_ref())?;
                self.primary_key(name, &[(ordinal, Direction::Ascending)], &[], d)?;
            }
            ColumnOption::Unique(u) => {
                let before = d.indexes.len();
                self.unique(name, &[(ordinal, Direction::Ascending)], &[], d)?;
                compare_nulls(u.nulls_distinct, d);
                defer(u.characteristics.as_ref(), &mut d.indexes[before..])?;
            }
            ColumnOption::Check(c) => self.check(name, &c.expr, false, d)?,
            ColumnOption::ForeignKey(k) => self.foreign_key(k, name, Some(ordinal), false, d)?,
            ColumnOption::Generated { generated_as, generation_expr, sequence_options, .. } => {
                if let Some(e) = generation_expr {
                    return self.generate(ordinal, e, d);
                }
                if d.columns[ordinal].identity.is_some() {
                    let message = format!(
                        "multiple identity specifications for column \"{}\" of table \"{}\"",
                        d.columns[ordinal].name, d.table
                    );
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                let mut column = d.columns[ordinal].clone();
                if !column.ty.is_integer() {
                    let message = "identity column type must be smallint, integer, or bigint";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                column.identity = Some(if *generated_as == GeneratedAs::Always {
                    Identity::Always
                } else {
                    Identity::ByDefault
                });
                column.nullable = false;
                let options = self.identity_options(sequence_options.as_deref().unwrap_or(&[]));
                self.count_up(&mut column, Bond::Internal, &options, d)?;
                d.columns[ordinal] = column;
            }
            ColumnOption::Collation(c) => {
                d.columns[ordinal].collation = crate::bind::collation::of_column(c, &d.columns[ordinal].ty)?;
            }
            other => return Err(SqlError::unsupported(format!("column option {other}"))),
        }
        Ok(())
    }

    /// `GENERATED ALWAYS AS (e) STORED`, over the columns known so far; CREATE TABLE reads these after all columns.
    pub(super) fn generate(&mut self, ordinal: usize, e: &ast::Expr, d: &mut Definition) -> Result<()> {
        let column = &d.columns[ordinal];
        let (name, table) = (&column.name, &d.table);
        let twice = match (column.identity, column.default.is_some()) {
            (Some(_), _) => Some("both identity and generation expression"),
            (None, true) => Some("both default and generation expression"),
            (None, false) => None,
        };
        if let Some(what) = twice {
            let message = format!("{what} specified for column \"{name}\" of table \"{table}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let (text, used) = self.generation_text(e, column, d)?;
        if let Some(other) = used.iter().find(|&&used| used == ordinal || d.columns[used].generated) {
            let other = &d.columns[*other].name;
            let message = format!("cannot use generated column \"{other}\" in column generation expression");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_detail("A generated column cannot reference another generated column.")
                .at(crate::bind::expr::position(e)));
        }
        (d.columns[ordinal].generated, d.columns[ordinal].default) = (true, Some(text));
        Ok(())
    }

    /// The options of an identity, which were taken out of the statement.
    pub(super) fn identity_options(&self, stand_in: &[ast::SequenceOptions]) -> SequenceOptions {
        options_number(stand_in)
            .and_then(|n| self.clauses.sequence_options.get(n))
            .cloned()
            .unwrap_or_default()
    }

    /// Gives a new column values that nobody has to give: those of a sequence of its own, or random ones where the session
    /// wants them. Values that are unique without coordination need 64 bits.
    fn count_up(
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
        column.sequence = Some(self.column_sequence(&column.name, &column.ty, bond, options, d)?);
        column.default = Some(NEXT_OF_NEW.to_owned());
        Ok(())
    }

    /// A column's type, and whether it is a serial one.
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

    /// The text of a column's default, once it has been found to be one. A column whose default is NULL has none.
    ///
    /// A literal that the session's settings give a meaning is read now, as in PostgreSQL: `'2020-01-01'` is midnight where
    /// the table was made.
    pub(super) fn default_text(&mut self, e: &ast::Expr, column: &NewColumn) -> Result<Option<String>> {
        let value = self.with_binder(|b| b.default_value(e, column))?;
        let e = &self.resolver.with_oids(e)?;
        match &value {
            // It overrides the default of a domain.
            Expr::Const(Datum::Null, _) if column.ty.is_domain() => return Ok(Some("NULL".to_owned())),
            Expr::Const(Datum::Null, _) => return Ok(None),
            Expr::Const(value, ty) if ty.user_type().is_some() => {
                return Ok(Some(crate::bind::deparse::constant(value, ty)));
            }
            _ => {}
        }
        if let Some(text) = self.printed_default(e, column) {
            return Ok(Some(text));
        }
        Ok(match &value {
            Expr::Const(value, ty) if matches!(crate::bind::expr::strip_nested(e), ast::Expr::Value(_)) => {
                match ty.without_modifier() {
                    ty @ (DataType::Date
                    | DataType::Timestamp
                    | DataType::TimestampTz
                    | DataType::Interval) => {
                        let eval = EvalContext::new(TimeZone::Utc, 0, 0);
                        Some(format!("'{}'::{ty}", to_text(&eval, value, &ty)))
                    }
                    _ => Some(e.to_string()),
                }
            }
            _ => Some(self.with_binder(|b| b.pinned_text(e))?),
        })
    }

    /// The text that PostgreSQL would print of a default, if it reads back as the same one.
    fn printed_default(&mut self, e: &ast::Expr, column: &NewColumn) -> Option<String> {
        // Both are bound with findings, under which the checks of fields are left out.
        let (bound, findings) = self.with_findings(|b| b.default_bound(e, column)).ok()?;
        let text = self.with_binder(|b| b.default_sql(e, &findings, &column.ty)).ok()?;
        let reparsed = crate::parse::parse_expression(&text).ok()?;
        let (again, _) = self.with_findings(|b| b.default_bound(&reparsed, column)).ok()?;
        same_form(&bound, &again).then_some(text)
    }

    /// Refuses a type whose values can't be stored, for a column or a field.
    pub(super) fn check_storable(&self, name: &str, ty: &DataType) -> Result<()> {
        if matches!(ty, DataType::Unknown | DataType::Void) || is_record(ty) {
            let message = format!("column \"{name}\" has pseudo-type {ty}");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        if self.ctx.snapshot.relation_of_type(ty).is_some() {
            return Err(SqlError::unsupported(format!("storing rows of relation {ty} in \"{name}\""))
                .with_hint("Use a composite type of CREATE TYPE, or to_jsonb()."));
        }
        Ok(())
    }
}

/// The type of the values of a serial type.
fn serial_type(name: &str) -> Option<DataType> {
    Some(match name {
        "serial" | "serial4" => DataType::Int4,
        "bigserial" | "serial8" => DataType::Int8,
        "smallserial" | "serial2" => DataType::Int2,
        _ => return None,
    })
}

/// Refuses the names of columns that every table has.
pub(super) fn refuse_system_name(name: &str) -> Result<()> {
    if !matches!(name, "tableoid" | "ctid" | "xmin" | "cmin" | "xmax" | "cmax") {
        return Ok(());
    }
    let message = format!("column name \"{name}\" conflicts with a system column name");
    Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message))
}
