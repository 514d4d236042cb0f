//! What a table keeps as text about its columns, when one of them gets another name.

use meridian_catalog::{CatalogSnapshot, CheckDesc, ColumnDesc, TableRef};
use meridian_datum::Result;
use sqlparser::ast;

use super::name_of;
use super::stored::plain_ident;
use crate::ddl::RenamedText;
use crate::expr::Expr;
use crate::parse::WHOLE_ROW;
use crate::walk::rewrite_exprs;

/// The checks that mention a column, with its name replaced.
pub(super) fn renamed_checks(table: &TableRef, from: &str, to: &str) -> Result<Vec<(String, String)>> {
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
pub(super) fn renamed_generated(table: &TableRef, from: &str, to: &str) -> Result<Vec<(usize, String)>> {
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
    let readers = super::stored::generated_columns(snapshot, table)?.into_iter().filter(|(_, e)| reads(e));
    Ok(readers.map(|(ordinal, _)| (ordinal, table.columns[ordinal].name.clone())).collect())
}

/// The same of the predicates and the expressions of indexes.
pub(super) fn renamed_texts(table: &TableRef, from: &str, to: &str) -> Result<Vec<RenamedText>> {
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
fn renamed(text: &str, from: &str, to: &str) -> Result<Option<String>> {
    let mut ast = crate::parse::parse_expression(text)?;
    let mut changed = false;
    rewrite_exprs(&mut ast, |e| {
        let ident = match e {
            ast::Expr::Identifier(i) => Some(i),
            ast::Expr::CompoundIdentifier(parts) => parts.last_mut(),
            _ => None,
        };
        if let Some(i) = ident
            && name_of(i) == from
        {
            *i = plain_ident(to);
            changed = true;
        }
    });
    Ok(changed.then(|| ast.to_string().replace(&format!("\"{WHOLE_ROW}\""), "*")))
}
