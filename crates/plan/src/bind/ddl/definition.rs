//! Column and constraint definitions of CREATE TABLE and ALTER TABLE.

use meridian_catalog::{AccessMethod, Bond, Direction, Identity};
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, SqlState, TimeZone, to_text};
use sqlparser::ast::{self, ColumnOption, GeneratedAs};

use super::DdlBinder;
use super::sequence::NEXT_OF_NEW;
use crate::bind::definition::{Definition, ROW_ID};
use crate::bind::expr::Clause;
use crate::bind::row::is_record;
use crate::bind::{At, name_of, names_of, pos, position_of};
use crate::ddl::{KeyPart, NewCheck, NewColumn, NewExpression, NewIndex};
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
        let (condition, used) = self.with_binder(|b| b.row_condition(e, d))?;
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

    /// The key of an index as written: ordinals, those behind the table's columns being the expressions'.
    pub(super) fn index_key(
        &mut self,
        columns: &[ast::IndexColumn],
        d: &Definition,
    ) -> Result<(Vec<(usize, Direction)>, Vec<NewExpression>)> {
        let mut key: Vec<(usize, Direction)> = Vec::with_capacity(columns.len());
        let mut expressions: Vec<NewExpression> = Vec::new();
        for c in columns {
            if let ast::Expr::Identifier(i) = crate::bind::expr::strip_nested(&c.column.expr) {
                let ordinal = ordinal_of(i, d)?;
                if key.iter().any(|(o, _)| *o == ordinal) {
                    return Err(SqlError::unsupported("an index with a column twice").at(pos(i.span)));
                }
                key.push((ordinal, key_order(c)));
                continue;
            }
            let order = key_order(c);
            key.push((d.columns.len() + expressions.len(), order));
            expressions.push(self.index_expression(&c.column.expr, d)?);
        }
        // PostgreSQL numbers names that come again.
        let mut names: Vec<String> =
            key.iter().filter_map(|(o, _)| Some(d.columns.get(*o)?.name.clone())).collect();
        for e in &mut expressions {
            let base = e.name.clone();
            let numbered = (1u32..).map(|n| format!("{base}{n}"));
            e.name = std::iter::once(base.clone())
                .chain(numbered)
                .find(|n| !names.contains(n))
                .expect("there are more numbers than names");
            names.push(e.name.clone());
        }
        Ok((key, expressions))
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

/// `t_a_b_key`, cut to the length of names and numbered until it is free.
pub(super) fn choose_name(
    table: &str,
    columns: &[String],
    label: &str,
    taken: &dyn Fn(&str) -> bool,
) -> String {
    let columns = columns.join("_");
    let numbered = (1u32..).map(|n| cut_name(table, &columns, &format!("{label}{n}")));
    std::iter::once(cut_name(table, &columns, label))
        .chain(numbered)
        .find(|n| !taken(n))
        .expect("there are more numbers than names")
}

/// `table_columns_label`; where that is too long, whichever of the first two is longer gives way.
fn cut_name<'a>(mut table: &'a str, mut columns: &'a str, label: &str) -> String {
    let separators = if columns.is_empty() { 1 } else { 2 };
    while table.len() + columns.len() + label.len() + separators > crate::bind::NAME_BYTES_MAX {
        let longer = if table.len() > columns.len() { &mut table } else { &mut columns };
        let mut chars = longer.chars();
        chars.next_back();
        *longer = chars.as_str();
    }
    if separators == 1 { format!("{table}_{label}") } else { format!("{table}_{columns}_{label}") }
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

/// The direction of a part of a key.
fn key_order(c: &ast::IndexColumn) -> Direction {
    let (descending, _) = crate::bind::order::direction(&c.column.options);
    if descending { Direction::Descending } else { Direction::Ascending }
}

/// What an index says of the parts of its key, of which these are the types.
pub(super) fn key_parts(
    method: AccessMethod,
    columns: &[ast::IndexColumn],
    types: &[DataType],
) -> Result<Vec<KeyPart>> {
    let part = |(c, ty): (&ast::IndexColumn, &DataType)| {
        let (descending, nulls_first) = crate::bind::order::direction(&c.column.options);
        let class = match &c.operator_class {
            None => None,
            Some(name) => {
                let parts = names_of(name)?;
                let last = parts.last().map_or("", String::as_str);
                meridian_catalog::operator_class(method, last, ty).at(position_of(name))?
            }
        };
        Ok(KeyPart { class, nulls_apart: nulls_first != descending })
    };
    columns.iter().zip(types).map(part).collect()
}

pub(super) fn plain_columns(names: &[ast::Ident], d: &Definition) -> Result<Vec<usize>> {
    names.iter().map(|i| ordinal_of(i, d)).collect()
}

fn ordinal_of(i: &ast::Ident, d: &Definition) -> Result<usize> {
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
fn defer(written: Option<&ast::ConstraintCharacteristics>, new: &mut [NewIndex]) -> Result<()> {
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
fn compare_nulls(nulls: ast::NullsDistinctOption, d: &mut Definition) {
    let index = d.indexes.last_mut().expect("it was just defined");
    index.nulls_equal = matches!(nulls, ast::NullsDistinctOption::NotDistinct);
}
