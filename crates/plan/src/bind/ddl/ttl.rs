//! The storage parameters of row TTL. Their expression follows its columns through ALTER TABLE.

use meridian_catalog::{CatalogSnapshot, ObjectId, Part, TableDesc, TableId, Times, Ttl, quote_ident};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};

use super::DdlBinder;
use super::alter_rename::renamed;
use crate::bind::definition::{Definition, new_columns};
use crate::bind::expr::Clause;
use crate::bind::stored::bind_text;
use crate::ddl::{AlterAction, Dropped, NewColumn};
use crate::expr::Expr;

/// `RESET (ttl)` resets all parameters, as in CockroachDB.
const ALL: &str = "ttl";

pub(super) fn is_ttl_parameter(name: &str) -> bool {
    name == Ttl::EXPRESSION || is_option(name)
}

fn is_option(name: &str) -> bool {
    name == Ttl::TIMES || name == Ttl::BYPASS
}

/// Binds the expression without a search path and without the table's name, so that it depends on the columns alone.
fn bind(snapshot: &CatalogSnapshot, columns: &[NewColumn], text: &str) -> Result<Expr> {
    let bound = crate::parse::check_whole_expression(text).and_then(|()| {
        if crate::parse::is_deep_expression(text)? {
            return Err(SqlError::unsupported("a deeply nested expression"));
        }
        let d = Definition { columns: columns.to_vec(), ..Definition::default() };
        bind_text(snapshot, &d, text, Clause::Check)
    });
    bound.map_err(|e| {
        let e = e.without_position().with_context(|| format!("parameter \"{}\"", Ttl::EXPRESSION));
        if e.state == SqlState::UNDEFINED_FUNCTION {
            e.with_hint("Only built-in functions can be called.")
        } else {
            e
        }
    })
}

fn check_expression(snapshot: &CatalogSnapshot, columns: &[NewColumn], text: &str) -> Result<()> {
    let (name, bound) = (Ttl::EXPRESSION, bind(snapshot, columns, text)?);
    if bound.ty().base().without_modifier() != DataType::TimestampTz {
        let message = format!("{name} must be of type timestamp with time zone, not {}", bound.ty());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
            .with_hint("A timestamp without time zone needs AT TIME ZONE."));
    }
    let is_foreign = |e: &Expr| match e {
        Expr::Routine { .. } | Expr::Session { .. } | Expr::Param { .. } => true,
        Expr::Call { function, .. } => !function.def.extension.is_empty(),
        _ => false,
    };
    if bound.is_volatile() || bound.any(&mut |e| is_foreign(e)) {
        return Err(SqlError::unsupported(format!("a function in {name} that is volatile or not built in")));
    }
    Ok(())
}

/// Refuses the loss of a column that the table's expression reads.
fn check_unread(snapshot: &CatalogSnapshot, table: &TableDesc, ordinal: usize) -> Result<()> {
    let Some(ttl) = table.ttl() else { return Ok(()) };
    if !bind(snapshot, &new_columns(table), ttl.expression)?.cols().contains(ordinal) {
        return Ok(());
    }
    let (column, table) = (quote_ident(&table.columns[ordinal].name), quote_ident(&table.name));
    let message = format!("cannot drop column {column} of table {table} because its rows expire by it");
    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint(format!("ALTER TABLE {table} RESET ({}) first.", Ttl::EXPRESSION)))
}

fn holds_label(value: &Datum, label: &str) -> bool {
    match value {
        Datum::Enum(own) => own.label() == label,
        Datum::Array(array) => array.elements().iter().any(|element| holds_label(element, label)),
        Datum::Record(fields) => fields.iter().any(|field| holds_label(field, label)),
        _ => false,
    }
}

/// Checks the parameters that a table with these columns is to have.
pub(super) fn check_ttl(
    snapshot: &CatalogSnapshot,
    d: &Definition,
    parameters: &[(String, String)],
) -> Result<()> {
    let Some(ttl) = Ttl::among(parameters) else {
        if let Some((name, _)) = parameters.iter().find(|(name, _)| is_option(name)) {
            return Err(SqlError::invalid_parameter(format!("{name} needs {}", Ttl::EXPRESSION)));
        }
        return Ok(());
    };
    if d.is_temporary {
        return Err(SqlError::unsupported("row TTL of a temporary table"));
    }
    if let Some((name, value)) = parameters.iter().find(|(name, _)| name == Ttl::BYPASS) {
        if !snapshot.has(meridian_types::Gate::Migrations5) {
            return Err(SqlError::unsupported(format!("{name} below cluster version 5")));
        }
        if Ttl::switch(value).is_none() {
            return Err(SqlError::invalid_parameter(format!(
                "invalid value for boolean option \"{name}\": {value}"
            )));
        }
    }
    Times::parse(ttl.times)?;
    check_expression(snapshot, &d.columns, ttl.expression)
}

impl DdlBinder<'_> {
    /// Checks the row TTL that a table has after the actions, whose columns are in `d`. Adds an action if the
    /// parameters must follow a change.
    pub(super) fn alter_ttl(
        &self,
        table: &TableDesc,
        d: &Definition,
        actions: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let mut parameters = table.storage_parameters.clone();
        let (mut is_stated, mut is_touched, mut follows) = (false, false, Vec::new());
        let changes = actions.iter().filter_map(|action| match action {
            AlterAction::SetStorageParameters(changes) => Some(changes),
            _ => None,
        });
        for (name, value) in changes.flatten().filter(|(name, _)| is_ttl_parameter(name) || name == ALL) {
            let ends = value.is_none() && !is_option(name);
            parameters.retain(|(other, _)| other != name && !(ends && is_ttl_parameter(other)));
            parameters.extend(value.iter().map(|value| (name.clone(), value.clone())));
            (is_stated, is_touched) = (is_stated || !is_option(name), true);
        }
        for action in actions.iter().filter(|_| !is_stated && table.ttl().is_some()) {
            match action {
                AlterAction::DropColumn { column, .. } => check_unread(snapshot, table, *column)?,
                AlterAction::SetType { .. } => is_touched = true,
                AlterAction::RenameColumn { column, name, .. } => {
                    for (_, text) in parameters.iter_mut().filter(|(name, _)| name == Ttl::EXPRESSION) {
                        if let Some(next) = renamed(text, &table.columns[*column].name, name)? {
                            (*text, is_touched) = (next, true);
                            follows.push((Ttl::EXPRESSION.to_owned(), Some(text.clone())));
                        }
                    }
                }
                _ => {}
            }
        }
        if !is_touched {
            return Ok(());
        }
        if table.materialized.is_some() && Ttl::among(&parameters).is_some() {
            return Err(SqlError::unsupported("row TTL of a materialized view"));
        }
        let is_gone = |name: &&str| parameters.iter().all(|(other, _)| other != name);
        let gone =
            [Ttl::EXPRESSION, Ttl::TIMES, Ttl::BYPASS].into_iter().filter(|name| is_stated && is_gone(name));
        follows.extend(gone.map(|name| (name.to_owned(), None)));
        if !follows.is_empty() {
            actions.push(AlterAction::SetStorageParameters(follows));
        }
        check_ttl(snapshot, d, &parameters)
    }

    /// Refuses to rename a label of an enum by which rows expire. The parameter keeps its text as it was written.
    pub(super) fn keep_ttl_label(&self, ty: ObjectId, label: &str) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let has_label = |values: &[Datum], of: DataType| {
            let of = of.element().unwrap_or(of).base();
            (of.oid() == ty.0 || of.is_composite()) && values.iter().any(|value| holds_label(value, label))
        };
        let names_label = |e: &Expr| match e {
            Expr::Const(value, of) => has_label(std::slice::from_ref(value), of.clone()),
            Expr::InSet { input, set, .. } => has_label(set, input.ty()),
            _ => false,
        };
        let expiring = snapshot.tables().find(|table| {
            let bound = table.ttl().map(|ttl| bind(snapshot, &new_columns(table), ttl.expression));
            bound.is_some_and(|bound| bound.is_ok_and(|bound| bound.any(&mut |e| names_label(e))))
        });
        let Some(table) = expiring.map(|table| quote_ident(&table.name)) else { return Ok(()) };
        let message =
            format!("cannot rename label \"{label}\" because the rows of table {table} expire by it");
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint(format!("ALTER TABLE {table} RESET ({}) first.", Ttl::EXPRESSION)))
    }

    /// Refuses a DROP ... CASCADE that would take a column by which rows expire.
    pub(super) fn keep_ttl_columns(&self, dropped: &Dropped) -> Result<()> {
        for (id, part) in &dropped.parts {
            if let (Some(table), Part::Column(column)) = (self.ctx.snapshot.table(TableId(id.0)), part) {
                check_unread(self.ctx.snapshot, table, table.ordinal(*column))?;
            }
        }
        Ok(())
    }
}
