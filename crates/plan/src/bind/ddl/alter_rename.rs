//! What a table keeps as text about its columns, when one of them gets another name.

use meridian_catalog::{CatalogSnapshot, CheckDesc, ColumnDesc, TableRef, quote_ident};
use meridian_datum::{Result, SqlError};
use sqlparser::ast;

use crate::bind::definition::{Definition, ROW_ID};
use crate::bind::name_of;
use crate::ddl::{AlterAction, RenamedText};
use crate::expr::Expr;
use crate::parse::{parse_expression, slice};
use crate::walk::any_expr;

/// Renames a column of the stored table, with the texts that mention it.
pub(super) fn rename_column(
    table: &TableRef,
    column: usize,
    name: String,
    d: &mut Definition,
    out: &mut Vec<AlterAction>,
) -> Result<()> {
    let Some(from) = table.columns.get(column).map(|c| &c.name) else {
        return Err(SqlError::unsupported("renaming a column that the same statement adds"));
    };
    let (checks, indexes) = (renamed_checks(table, from, &name)?, renamed_texts(table, from, &name)?);
    let (generated, triggers) =
        (renamed_generated(table, from, &name)?, renamed_conditions(table, from, &name)?);
    d.columns[column].name.clone_from(&name);
    out.push(AlterAction::RenameColumn { column, name, generated, checks, indexes, triggers });
    Ok(())
}

/// Renames the hidden row id if it has the name that a user's column is to get.
pub(super) fn free_row_id(
    table: &TableRef,
    name: &str,
    d: &mut Definition,
    out: &mut Vec<AlterAction>,
) -> Result<()> {
    let found =
        d.columns.iter().position(|c| c.name == name && c.hidden && c.default.as_deref() == Some(ROW_ID));
    let Some(column) = found else { return Ok(()) };
    let mut free = name.to_owned();
    while d.columns.iter().any(|c| c.name == free) {
        free.push('_');
    }
    rename_column(table, column, free, d, out)
}

/// The checks that mention a column, with its name replaced.
fn renamed_checks(table: &TableRef, from: &str, to: &str) -> Result<Vec<(String, String)>> {
    let renamed = |k: &CheckDesc| Ok(renamed(&k.expr, from, to)?.map(|text| (k.name.clone(), text)));
    table.checks.iter().filter_map(|k| renamed(k).transpose()).collect()
}

/// The conditions of triggers that mention a column, with its name replaced: by the triggers' oids.
pub(super) fn renamed_conditions(table: &TableRef, from: &str, to: &str) -> Result<Vec<(u32, String)>> {
    let conditions = table.notes.triggers.iter().filter_map(|t| Some((t.oid, t.condition.as_deref()?)));
    let renamed = |(oid, text)| Ok(renamed(text, from, to)?.map(|text| (oid, text)));
    conditions.filter_map(|condition| renamed(condition).transpose()).collect()
}

/// The generated columns that mention a column, with its name replaced.
fn renamed_generated(table: &TableRef, from: &str, to: &str) -> Result<Vec<(usize, String)>> {
    let generated = table.columns.iter().enumerate().filter(|(_, c)| c.generated);
    let renamed = |(at, c): (usize, &ColumnDesc)| {
        Ok(renamed(c.default.as_deref().unwrap_or_default(), from, to)?.map(|text| (at, text)))
    };
    generated.filter_map(|c| renamed(c).transpose()).collect()
}

/// The generated columns that read a column: ordinals and names.
pub(super) fn generated_over(
    snapshot: &CatalogSnapshot,
    table: &TableRef,
    column: &str,
) -> Result<Vec<(usize, String)>> {
    let Some((read, _)) = table.column_by_name(column) else { return Ok(Vec::new()) };
    let reads = |e: &Expr| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if *index == read));
    let readers =
        crate::bind::stored::generated_columns(snapshot, table)?.into_iter().filter(|(_, e)| reads(e));
    Ok(readers.map(|(ordinal, _)| (ordinal, table.columns[ordinal].name.clone())).collect())
}

/// The same of the predicates and the expressions of indexes.
fn renamed_texts(table: &TableRef, from: &str, to: &str) -> Result<Vec<RenamedText>> {
    let mut out = Vec::new();
    for i in &table.indexes {
        if let Some(text) = i.predicate.as_deref().and_then(|t| renamed(t, from, to).transpose()) {
            out.push(RenamedText::Predicate(i.id, text?));
        }
        for e in &i.expressions {
            out.extend(renamed(&e.text, from, to)?.map(|text| RenamedText::Expression(e.id, text)));
        }
    }
    Ok(out)
}

/// An expression's text with a column's name replaced; `None` where it does not mention the column.
pub(super) fn renamed(text: &str, from: &str, to: &str) -> Result<Option<String>> {
    with_columns_replaced(text, &mut |name| (name == from).then(|| quote_ident(to)))
}

/// An expression's text in which each name is replaced by the text that `replace` gives for it; `None` if it gives none.
///
/// # Errors
/// The text is no expression.
pub fn with_columns_replaced(
    text: &str,
    replace: &mut dyn FnMut(&str) -> Option<String>,
) -> Result<Option<String>> {
    let mut places = Vec::new();
    any_expr(&parse_expression(text)?, |e| {
        let ident = match e {
            ast::Expr::Identifier(i) => Some(i),
            ast::Expr::CompoundIdentifier(parts) => parts.last(),
            _ => None,
        };
        let place = |i: &ast::Ident| [i.span.start, i.span.end].map(|at| slice(text, 1, at.column).len());
        places.extend(ident.map(|i| (place(i), name_of(i))));
        false
    });
    // `(value).name` is a field, and `name => value` names a parameter.
    places.retain(|([start, end], _)| !text[..*start].ends_with(").") && !text[*end..].starts_with(" =>"));
    places.sort_unstable();
    places.dedup();
    // Only the names are replaced: printing the tree would lose PostgreSQL's layout and the marks of operators.
    let mut out = None;
    for ([start, end], name) in places.into_iter().rev() {
        if let Some(new) = replace(&name) {
            out.get_or_insert_with(|| text.to_owned()).replace_range(start..end, &new);
        }
    }
    Ok(out)
}
