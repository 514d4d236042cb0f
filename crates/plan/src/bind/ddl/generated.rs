//! Generated columns, stored and virtual: their definitions, `SET EXPRESSION`, and what children may say of them.

use meridian_catalog::TableRef;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::column::{other_name_in, system_column_in};
use crate::bind::At;
use crate::bind::definition::Definition;
use crate::bind::expr::{Clause, position, strip_nested};
use crate::ddl::{AlterAction, NewColumn};
use crate::expr::Expr;
use crate::parse::parse_type;

impl DdlBinder<'_> {
    /// Binds `GENERATED ALWAYS AS (e)` over the columns defined so far.
    pub(super) fn generate(
        &mut self,
        ordinal: usize,
        e: &ast::Expr,
        is_virtual: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let column = &d.columns[ordinal];
        let (name, table) = (&column.name, &d.table);
        let twice = match (column.identity, column.default.is_some()) {
            (Some(_), _) => Some("both identity and generation expression"),
            (None, true) if column.generated => Some("multiple generation clauses"),
            (None, true) => Some("both default and generation expression"),
            (None, false) => None,
        };
        if let Some(what) = twice {
            let message = format!("{what} specified for column \"{name}\" of table \"{table}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if let Some(name) = system_column_in(e, d) {
            let message = format!("cannot use system column \"{name}\" in column generation expression");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(position(e)));
        }
        if other_name_in(e, d, |name| name == table).is_some() {
            let message = "cannot use whole-row variable in column generation expression";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_detail("This would cause the generated column to depend on its own value.")
                .at(position(e)));
        }
        // A literal has the type of its column.
        let is_untyped = matches!(strip_nested(e), ast::Expr::Value(v) if matches!(v.value, ast::Value::Null | ast::Value::SingleQuotedString(_)));
        let typed = match is_untyped && !column.ty.is_string() && column.ty.user_type().is_none() {
            true => Some(ast::Expr::Cast {
                kind: ast::CastKind::DoubleColon,
                expr: Box::new(e.clone()),
                data_type: parse_type(&column.ty.stored_name())?,
                format: None,
            }),
            false => None,
        };
        let e = typed.as_ref().unwrap_or(e);
        if is_virtual {
            check_virtual_type(name, &column.ty)?;
            self.refuse_users_objects(e, d)?;
        }
        let (text, used) = self.generation_text(e, column, d)?;
        if let Some(other) = used.iter().find(|&&used| used == ordinal || d.columns[used].generated) {
            let other = &d.columns[*other].name;
            let message = format!("cannot use generated column \"{other}\" in column generation expression");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_detail("A generated column cannot reference another generated column.")
                .at(position(e)));
        }
        let column = &mut d.columns[ordinal];
        (column.generated, column.is_virtual, column.default) = (true, is_virtual, Some(text));
        Ok(())
    }

    /// The expression of a virtual column runs with the rights of each reader, so it may use no code of users.
    fn refuse_users_objects(&mut self, e: &ast::Expr, d: &Definition) -> Result<()> {
        let (bound, findings) = self.with_findings(|b| {
            b.keeps_calls = true;
            b.bind_stored(e, d, Clause::Generated)
        })?;
        let kind = if bound.any(&mut |e| matches!(e, Expr::Routine { .. })) {
            "function"
        } else if findings.names_user_type()
            || bound.any(&mut |e| match e {
                // An expression has a column's values, and not its domain.
                Expr::Column { index, .. } => d.columns[*index].ty.user_type().is_some(),
                Expr::Domain { .. } => true,
                Expr::Cast { to, .. } => to.user_type().is_some(),
                _ => e.ty().user_type().is_some(),
            })
        {
            "type"
        } else {
            return Ok(());
        };
        let message = format!("generation expression uses user-defined {kind}");
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(uses_users(kind))
            .at(position(e)))
    }

    /// The value of a generated column of the definition, over its row.
    fn generation(&mut self, column: usize, d: &Definition) -> Result<Expr> {
        let column = &d.columns[column];
        self.with_binder(|b| b.generated_value(column.default.as_deref().unwrap_or("NULL"), column, d))
    }

    /// `ALTER COLUMN ... SET EXPRESSION`
    pub(super) fn set_expression(
        &mut self,
        table: &TableRef,
        column: usize,
        e: &ast::Expr,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let NewColumn { name, generated, is_virtual, .. } = d.columns[column].clone();
        if !generated {
            let message =
                format!("column \"{name}\" of relation \"{}\" is not a generated column", table.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        // Older nodes could not compute the new rows.
        if !self.ctx.snapshot.has(meridian_types::Gate::Sql4) {
            return Err(SqlError::unsupported("SET EXPRESSION before the cluster's upgrade is complete"));
        }
        self.refuse_new_expression(table, column)?;
        d.columns[column].default = None;
        self.generate(column, e, is_virtual, d)?;
        let text = d.columns[column].default.clone().unwrap_or_default();
        let value = Some(self.generation(column, d)?).filter(|_| !is_virtual);
        let added = out.iter_mut().rev().find_map(|action| match action {
            AlterAction::AddColumn { column, default } if column.name == name => Some((column, default)),
            _ => None,
        });
        match added {
            Some((added, default)) => (added.default, *default) = (Some(text), value),
            None => out.push(AlterAction::SetExpression { column, text, value }),
        }
        self.check_again(table, column, d, out)
    }

    /// Refuses other values for an existing column, if something relies on the present ones.
    fn refuse_new_expression(&self, table: &TableRef, column: usize) -> Result<()> {
        let (snapshot, Some(column)) = (self.ctx.snapshot, table.columns.get(column)) else { return Ok(()) };
        if table.is_region_column(column.id) || table.is_available() {
            return Err(SqlError::unsupported("SET EXPRESSION of a region column, or in an available table"));
        }
        let mut wholes = std::iter::once(table).chain(snapshot.partition_ancestors(table));
        let is_referenced = wholes.any(|whole| {
            let own = whole.visible_column(&column.name);
            own.is_some_and(|own| {
                snapshot.keys_to(whole.id).iter().any(|(_, key)| key.referenced.contains(&own.id))
            })
        });
        if is_referenced {
            return Err(SqlError::unsupported("SET EXPRESSION of a column that a foreign key refers to")
                .with_hint("Drop the foreign key first, and add it again afterwards."));
        }
        let tables = match column.is_virtual {
            true if !table.checks.is_empty() => "with check constraints",
            true if snapshot.is_published(table) => "that are part of a publication",
            _ => return Ok(()),
        };
        let message = format!(
            "ALTER TABLE / SET EXPRESSION is not supported for virtual generated columns in tables {tables}"
        );
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(is_virtual_column(&column.name, table)))
    }

    /// `ALTER COLUMN ... TYPE` of a virtual column. Its place stays NULL, so no row is written.
    pub(super) fn retype_virtual(
        &mut self,
        table: &TableRef,
        column: usize,
        ty: DataType,
        d: &mut Definition,
    ) -> Result<AlterAction> {
        check_virtual_type(&table.columns[column].name, &ty)?;
        (d.columns[column].ty, d.columns[column].collation) = (ty.clone(), None);
        self.generation(column, d)?;
        let (using, text) = (Expr::null(ty.clone()), Some("NULL".to_owned()));
        Ok(AlterAction::SetType { column, ty, using, text, is_relabel: true })
    }

    /// Validates the constraints again that read a generated column whose values change.
    pub(super) fn check_again(
        &mut self,
        table: &TableRef,
        column: usize,
        d: &Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let is_virtual = d.columns[column].is_virtual;
        let checks =
            if column < table.columns.len() { self.users_of_column(table, column)?.1 } else { Vec::new() };
        for check in checks {
            if !check.validated || out.iter().any(|action| action.drops_check(&check.name)) {
                continue;
            }
            let (name, text) = (check.name.clone(), check.expr.clone());
            let (condition, _) = self.with_binder(|b| b.stored_check(&text, d))?;
            out.push(match is_virtual {
                true => AlterAction::LookAtRows { name, condition, text },
                false => AlterAction::ValidateCheck { name, condition },
            });
        }
        self.look_for_virtual_nulls(column, d, out)
    }

    /// `true` if a child follows the rules of PostgreSQL 16 for these columns: it is generated exactly if its parent's
    /// is, by any expression.
    pub(super) fn may_redefine(&self, parent: &NewColumn, child: &NewColumn) -> bool {
        self.postgres_version().is_18() || parent.is_virtual || child.is_virtual
    }
}

/// Refuses the declaration of an inherited column that changes whether or how it is generated.
pub(super) fn check_redeclared(parent: &NewColumn, child: &NewColumn) -> Result<()> {
    let name = &child.name;
    let invalid = |message: String| SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message);
    let what = match (parent.generated, child.generated) {
        (true, true) => return check_same_kind(parent, child, SqlState::INVALID_COLUMN_DEFINITION),
        (false, true) => {
            return Err(invalid(format!("child column \"{name}\" specifies generation expression"))
                .with_hint("A child table column cannot be generated unless its parent column is."));
        }
        (true, false) if child.identity.is_some() => "identity",
        (true, false) if child.default.is_some() => "default",
        _ => return Ok(()),
    };
    Err(invalid(format!("column \"{name}\" inherits from generated column but specifies {what}")))
}

/// Refuses an existing table as a child, unless its column is generated in the way of its parent's.
pub(super) fn check_generated_alike(parent: &NewColumn, child: &NewColumn) -> Result<()> {
    if parent.generated == child.generated {
        return check_same_kind(parent, child, SqlState::DATATYPE_MISMATCH);
    }
    let must = if parent.generated { "must" } else { "must not" };
    let message = format!("column \"{}\" in child table {must} be a generated column", child.name);
    Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
}

fn check_same_kind(parent: &NewColumn, child: &NewColumn, state: SqlState) -> Result<()> {
    if parent.is_virtual == child.is_virtual {
        return Ok(());
    }
    let [above, own] = [parent, child].map(|column| if column.is_virtual { "VIRTUAL" } else { "STORED" });
    let message = format!("column \"{}\" inherits from generated column of different kind", child.name);
    Err(SqlError::new(state, message)
        .with_detail(format!("Parent column is {above}, child column is {own}.")))
}

fn check_virtual_type(name: &str, ty: &DataType) -> Result<()> {
    let refused = |what: &str| {
        let message = format!("virtual generated column \"{name}\" cannot have a {what} type");
        SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
    };
    if ty.is_domain() {
        return Err(refused("domain"));
    }
    if ty.user_type().is_some() || ty.extension().is_some() {
        return Err(refused("user-defined").with_detail(uses_users("type")));
    }
    Ok(())
}

fn uses_users(kind: &str) -> String {
    format!("Virtual generated columns that make use of user-defined {kind}s are not yet supported.")
}

/// The detail of an error about a virtual column.
pub(super) fn is_virtual_column(column: &str, table: &TableRef) -> String {
    format!("Column \"{column}\" of relation \"{}\" is a virtual generated column.", table.name)
}
