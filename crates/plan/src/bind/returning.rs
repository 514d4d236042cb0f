//! RETURNING, with the rows `old` and `new` and with `merge_action()`.
//!
//! The two rows lie in a scope between the statement's own tables and the enclosing scope. So only a qualified name
//! finds their columns, and a table that is called `old` hides the row.

use meridian_catalog::TableRef;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use sqlparser::ast;

use super::expr::Cx;
use super::func::CallSyntax;
use super::query::OutCol;
use super::row::witness_column;
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable, ambiguous, find_table};
use super::{At, Binder, name_of, pos, refuse_key_word};
use crate::expr::Expr;
use crate::logical::{ChangeCols, ColId};
use crate::parse::Category;
use crate::parse::returning::{RowAlias, split};
use crate::routine::Conflict;
use crate::walk::any_expr;

/// The default names of the rows before and after a write.
pub(super) const VERSIONS: [&str; 2] = ["old", "new"];

/// The table whose one column is the value of `merge_action()`.
const MERGE_ACTION: &str = "\0merge action";

/// The name of the function, which is a key word since PostgreSQL 17.
pub(super) const MERGE_ACTION_FUNCTION: &str = "merge_action";

/// The kinds of change that a statement makes to its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Changes {
    Inserts,
    /// ON CONFLICT DO UPDATE.
    Upserts,
    Updates,
    Deletes,
    Merges,
}

/// The rows that a RETURNING list is about.
pub(super) struct Returned<'r> {
    pub(super) changes: Changes,
    pub(super) table: &'r TableRef,
    pub(super) alias: Option<String>,
    /// The target's index among the statement's accesses.
    pub(super) reached: usize,
    /// The new row, or the old one if it is deleted.
    pub(super) cols: &'r [ColId],
    /// The old row in the write's input. Empty for INSERT.
    pub(super) read: &'r [ColId],
    /// The tables of FROM or USING.
    pub(super) others: FromScope,
}

/// A bound RETURNING clause. The default stands for none.
#[derive(Default)]
pub(super) struct Returning {
    pub(super) exprs: Option<Vec<(ColId, Expr)>>,
    pub(super) change: Option<ChangeCols>,
    pub(super) columns: Vec<OutCol>,
}

impl Binder<'_> {
    pub(super) fn returning(
        &mut self,
        list: Option<&[ast::SelectItem]>,
        rows: Returned<'_>,
        parent: &Scope<'_>,
    ) -> Result<Returning> {
        let Some(list) = list else { return Ok(Returning::default()) };
        let (aliases, items) = split(list);
        let change = (!matches!(rows.changes, Changes::Inserts | Changes::Deletes)).then(|| ChangeCols {
            has_old: self.draft.new_col(),
            has_new: self.draft.new_col(),
            old_cols: self.draft.new_cols(rows.cols.len()),
        });
        self.note_returned_marks(&rows, change.as_ref())?;
        let mut own = self.written_scope(rows.table, rows.alias.clone(), rows.cols)?.0;
        if let Some(change) = change.as_ref().filter(|_| rows.changes == Changes::Upserts) {
            own.expose_existed(flag(change.has_old));
        }
        let target = own.tables[0].clone();
        let from = match rows.changes {
            Changes::Merges => rows.others.clone().beside(own),
            _ => own.join(rows.others.clone())?,
        };
        let names = self.version_names(&aliases, items, &from, &target, parent)?;
        let mut versions = Scope::child(parent);
        versions.from.tables = self.versions(&rows, target, change.as_ref(), names.clone())?;
        if let (Some(findings), Some(first)) = (&mut self.findings, items.first()) {
            findings.note_from(first, &from.clone().beside(versions.from.clone()));
            findings.note_versions(first, names.clone());
        }
        let mut scope = Scope::child(&versions);
        scope.from = from;
        let mut exprs = Vec::with_capacity(items.len());
        let mut columns = Vec::with_capacity(items.len());
        for (named, origin) in self.returning_list(items, &scope)? {
            let col = self.draft.new_col();
            if let Expr::Column { index, .. } = named.expr {
                self.copy_collations(&[index], &[col]);
            }
            columns.push(OutCol::typed(named.name, col, named.expr.ty(), origin));
            exprs.push((col, named.expr));
        }
        self.note_projection(&mut exprs)?;
        if rows.changes != Changes::Deletes {
            self.draft.marks.forget(rows.cols);
        }
        if self.only_defines
            && (!aliases.is_empty() || names.iter().flatten().any(|name| mentions(items, name)))
        {
            self.check_stored_syntax("OLD and NEW in RETURNING")?;
        }
        Ok(Returning { exprs: Some(exprs), change, columns })
    }

    /// The names of the old and the new row. A row has none if its default name means something else.
    fn version_names(
        &self,
        aliases: &[RowAlias<'_>],
        items: &[ast::SelectItem],
        from: &FromScope,
        target: &ScopeTable,
        parent: &Scope<'_>,
    ) -> Result<[Option<String>; 2]> {
        let mut names: [Option<String>; 2] = [None, None];
        let is_taken = |names: &[Option<String>; 2], name: &str| {
            from.tables.iter().any(|t| *t.alias == *name) || names.iter().flatten().any(|own| own == name)
        };
        for alias in aliases {
            refuse_key_word(alias.name, &[Category::Reserved, Category::TypeOrFunction])?;
            let (which, name) = (usize::from(name_of(alias.row) == VERSIONS[1]), name_of(alias.name));
            let at = pos(alias.row.span);
            if names[which].is_some() {
                let message =
                    format!("{} cannot be specified multiple times", VERSIONS[which].to_uppercase());
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
            }
            if is_taken(&names, &name) {
                let message = format!("table name \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message).at(at));
            }
            names[which] = Some(name);
        }
        for (which, name) in VERSIONS.into_iter().enumerate() {
            if names[which].is_none()
                && !is_taken(&names, name)
                && !self.means_variable(name, items, target, parent)?
            {
                names[which] = Some(name.to_owned());
            }
        }
        Ok(names)
    }

    /// `true` if `old` or `new` means a variable of the routine, as in a trigger. Since PostgreSQL 18 the two meanings
    /// conflict.
    fn means_variable(
        &self,
        name: &str,
        items: &[ast::SelectItem],
        target: &ScopeTable,
        parent: &Scope<'_>,
    ) -> Result<bool> {
        if find_table(parent, None, name).is_none() && parent.variable(name).is_none() {
            return Ok(false);
        }
        let conflict =
            if self.postgres_version().is_18() { self.ctx.variables.1 } else { Conflict::Variable };
        let mut both = None;
        let has_column = |table: &ScopeTable, column: &str| table.columns.iter().any(|c| *c.name == *column);
        let mut is_ambiguous = |e: &ast::Expr| {
            if let ast::Expr::CompoundIdentifier(parts) = e
                && let [row, column] = parts.as_slice()
                && name_of(row) == name
                && has_column(target, &name_of(column))
                && find_table(parent, None, name)
                    .is_some_and(|variable| has_column(variable, &name_of(column)))
            {
                both = Some(ambiguous(&format!("{name}.{}", name_of(column)), pos(row.span)));
            }
            both.is_some()
        };
        if conflict == Conflict::Error
            && items.iter().any(|item| any_expr(item, &mut is_ambiguous))
            && let Some(error) = both
        {
            return Err(error.with_detail("It could refer to either a PL/pgSQL variable or a table column."));
        }
        Ok(conflict != Conflict::Column)
    }

    /// The tables for the old and the new row, and for the action of a MERGE. `target` is over `rows.cols`.
    fn versions(
        &mut self,
        rows: &Returned<'_>,
        target: ScopeTable,
        change: Option<&ChangeCols>,
        names: [Option<String>; 2],
    ) -> Result<Vec<ScopeTable>> {
        let never = || Expr::bool(false);
        let (old, new) = match change {
            None if rows.changes == Changes::Deletes => (target.clone(), only_if(target, &never(), false)),
            None => (only_if(target.clone(), &never(), false), target),
            Some(change) => {
                self.effects.accesses.target_known_as(rows.reached, &change.old_cols);
                let old = self.written_scope(rows.table, None, &change.old_cols)?.0.tables.remove(0);
                match rows.changes {
                    Changes::Updates => (old, target),
                    Changes::Upserts => (only_if(old, &flag(change.has_old), true), target),
                    _ => (
                        only_if(old, &flag(change.has_old), true),
                        only_if(target, &flag(change.has_new), false),
                    ),
                }
            }
        };
        let mut tables = Vec::with_capacity(3);
        for (table, name) in [old, new].into_iter().zip(names) {
            tables.extend(name.map(|name| ScopeTable { alias: name.into(), schema: None, ..table }));
        }
        tables.extend(change.filter(|_| rows.changes == Changes::Merges).map(action_table));
        Ok(tables)
    }

    /// Binds a call if it is `merge_action()`. Outside of a MERGE, a user's function of that name comes first.
    pub(super) fn merge_action(
        &self,
        call: &CallSyntax<'_>,
        cx: &Cx<'_, '_>,
        at: u32,
    ) -> Result<Option<Expr>> {
        if call.written != MERGE_ACTION_FUNCTION || !call.args.is_empty() {
            return Ok(None);
        }
        match find_table(cx.scope, None, MERGE_ACTION) {
            Some(table) => Ok(Some(table.columns[0].expr.clone())),
            None if !self.resolver.routines_named(&call.written).is_empty() => Ok(None),
            None => {
                let message = "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
                Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at))
            }
        }
    }
}

pub(super) fn flag(col: ColId) -> Expr {
    Expr::column(col, DataType::Bool)
}

/// Makes a row NULL unless `exists` is true. `is_padded`: its stored columns are NULL then already.
fn only_if(mut table: ScopeTable, exists: &Expr, is_padded: bool) -> ScopeTable {
    table.columns.push(witness_column(Expr::bool(true)));
    for column in table.columns.iter_mut().filter(|c| !is_padded || c.expr.as_column().is_none()) {
        let ty = column.expr.ty();
        let otherwise = Box::new(Expr::null(ty.clone()));
        column.expr = Expr::Case { branches: vec![(exists.clone(), column.expr.clone())], otherwise, ty };
    }
    ScopeTable { is_optional: true, ..table }
}

fn action_table(change: &ChangeCols) -> ScopeTable {
    let text = |action: &str| Expr::Const(Datum::from(action), DataType::Text);
    let lacks = |col: ColId| Expr::Not(Box::new(flag(col)));
    let expr = Expr::Case {
        branches: vec![(lacks(change.has_old), text("INSERT")), (lacks(change.has_new), text("DELETE"))],
        otherwise: Box::new(text("UPDATE")),
        ty: DataType::Text,
    };
    let columns = vec![ScopeColumn { name: MERGE_ACTION.into(), expr, hidden: true, origin: (0, 0) }];
    ScopeTable { alias: MERGE_ACTION.into(), schema: None, columns, invisible: false, is_optional: false }
}

/// `true` if a list may refer to the row with this name.
fn mentions(items: &[ast::SelectItem], name: &str) -> bool {
    let begins = |table: &ast::ObjectName| {
        table.0.first().and_then(|part| part.as_ident()).is_some_and(|first| name_of(first) == name)
    };
    items.iter().any(|item| match item {
        ast::SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(table), _) => {
            begins(table)
        }
        _ => any_expr(item, |e| match e {
            ast::Expr::Identifier(first) => name_of(first) == name,
            ast::Expr::CompoundIdentifier(parts) => name_of(&parts[0]) == name,
            ast::Expr::QualifiedWildcard(table, _) => begins(table),
            _ => false,
        }),
    })
}
