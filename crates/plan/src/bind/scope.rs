//! Scopes: the tables, columns and common table expressions that are visible at each level of a query.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_catalog::{Mark, Side};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::text::{Choice, TableColumn};
use super::{At, Binder, ColRef};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};
use crate::parse::markers::is_whole_row;
use crate::routine::{Conflict, labelled_row, system_row, unassigned};

/// A table in FROM, as qualified names see it.
#[derive(Clone, Debug)]
pub(crate) struct ScopeTable {
    /// The alias, or the table's name.
    pub(crate) alias: Arc<str>,
    /// Set if the table has no alias, so that `public.t.x` resolves.
    pub(crate) schema: Option<Arc<str>>,
    pub(crate) columns: Vec<ScopeColumn>,
    /// The table cannot be referenced from here, as from a sibling subquery without LATERAL.
    pub(crate) invisible: bool,
    /// The table is on the nullable side of an outer join.
    pub(crate) is_optional: bool,
}

/// A column of a table in FROM.
#[derive(Clone, Debug)]
pub(crate) struct ScopeColumn {
    pub(crate) name: Arc<str>,
    /// The value: a column, or an expression for a merged column that is cast or comes from a full join.
    pub(crate) expr: Expr,
    /// Left out of `*`.
    pub(crate) hidden: bool,
    /// The table's oid and the column's number, for RowDescription.
    pub(crate) origin: (u32, i16),
}

/// The tables and columns that a FROM clause makes visible.
#[derive(Clone, Debug, Default)]
pub(crate) struct FromScope {
    /// For qualified names.
    pub(crate) tables: Vec<ScopeTable>,
    /// The columns for unqualified names and `*`, each with its index in `tables`. A USING column appears once.
    pub(crate) columns: Vec<(ScopeColumn, usize)>,
}

/// A common table expression by name.
#[derive(Clone, Debug)]
pub(crate) struct CteEntry {
    pub(crate) columns: Vec<(Arc<str>, DataType)>,
    /// The [`ScopeColumn::origin`] of each column. Empty for a work table.
    pub(crate) origins: Vec<(u32, i16)>,
    pub(crate) source: CteSource,
}

/// How a reference to a common table expression is planned.
#[derive(Clone, Debug)]
pub(crate) enum CteSource {
    /// Run once, as `ctes[index]`.
    Materialized { index: usize },
    /// Copied into each reference, with new column ids.
    Inline { rel: Box<Rel>, cols: Vec<ColId> },
    /// Run once for each run of the query that has the WITH list.
    Correlated(Box<super::correlated_with::CorrelatedWith>),
    /// The work table of a recursive query. It may be referenced only at subquery depth `depth`.
    Work { index: usize, depth: usize },
    /// A write without RETURNING, which cannot be read.
    NoRows,
}

/// The names of one query level. The parent is the scope of the enclosing query.
#[derive(Debug, Default)]
pub(crate) struct Scope<'p> {
    pub(crate) parent: Option<&'p Scope<'p>>,
    pub(crate) from: FromScope,
    pub(crate) ctes: HashMap<String, CteEntry>,
    /// Named windows.
    pub(crate) windows: HashMap<String, sqlparser::ast::WindowSpec>,
}

impl<'p> Scope<'p> {
    pub(crate) fn child(parent: &'p Scope<'p>) -> Scope<'p> {
        Scope { parent: Some(parent), ..Scope::default() }
    }

    /// Finds a variable of the enclosing routine. Variables are the parameters in the outermost scope.
    pub(super) fn variable(&self, name: &str) -> Option<&Expr> {
        let Some(parent) = self.parent else {
            let mut columns = self.from.columns.iter().map(|(column, _)| column);
            return columns
                .find(|c| *c.name == *name && matches!(c.expr, Expr::Param { .. }))
                .map(|c| &c.expr);
        };
        parent.variable(name)
    }

    /// Finds the innermost common table expression with this name.
    pub(crate) fn cte(&self, name: &str) -> Option<&CteEntry> {
        self.ctes.get(name).or_else(|| self.parent.and_then(|p| p.cte(name)))
    }
}

impl FromScope {
    pub(crate) fn of_table(table: ScopeTable) -> FromScope {
        let columns = table.columns.iter().map(|c| (c.clone(), 0)).collect();
        FromScope { tables: vec![table], columns }
    }

    pub(crate) fn cols(&self) -> ColSet {
        let mut cols = ColSet::new();
        self.tables.iter().flat_map(|t| &t.columns).for_each(|c| c.expr.collect_cols(&mut cols));
        cols
    }

    /// The columns of this name that a join computes from its sides.
    fn merged(&self, name: &str) -> impl Iterator<Item = &ScopeColumn> {
        let visible = self.columns.iter().filter(|(_, t)| !self.tables[*t].invisible).map(|(c, _)| c);
        visible
            .filter(move |c| *c.name == *name && matches!(c.expr, Expr::Coalesce { .. } | Expr::Cast { .. }))
    }

    /// `true` if an entry of `columns` only lets the name of a function's table stand for its value.
    pub(super) fn is_table_name(&self, (column, table): &(ScopeColumn, usize)) -> bool {
        let is_of =
            |table: &ScopeTable| table.alias == column.name && super::row::only_value(table).is_some();
        column.hidden && self.tables.get(*table).is_some_and(is_of)
    }

    /// `true` if a table has a column of this name. A routine's variables do not count.
    fn has_column(&self, name: &str) -> bool {
        self.columns.iter().any(|entry| {
            *entry.0.name == *name
                && !self.tables[entry.1].invisible
                && !matches!(entry.0.expr, Expr::Param { .. })
                && !self.is_table_name(entry)
        })
    }

    /// Combines two scopes. Fails with 42712 if they share a table alias.
    pub(crate) fn join(self, other: FromScope) -> Result<FromScope> {
        for t in &other.tables {
            let clash = self.tables.iter().any(|s| {
                s.alias == t.alias && !s.alias.is_empty() && (s.schema.is_none() || s.schema == t.schema)
            });
            if clash {
                let message = format!("table name \"{}\" specified more than once", t.alias);
                return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message));
            }
        }
        Ok(self.beside(other))
    }

    /// Combines two scopes without checking for duplicate aliases.
    pub(crate) fn beside(mut self, other: FromScope) -> FromScope {
        let offset = self.tables.len();
        self.tables.extend(other.tables);
        self.columns.extend(other.columns.into_iter().map(|(c, t)| (c, t + offset)));
        self
    }
}

impl Binder<'_> {
    /// Resolves an unqualified column name, from the innermost scope outwards.
    pub(super) fn find_column(
        &mut self,
        scope: &Scope<'_>,
        name: &str,
        position: u32,
    ) -> Result<Option<Expr>> {
        // Stored SQL has a name without its table only for a value that a join computes from both sides.
        let mark = Mark::of(name);
        let is_merged = match mark {
            Some(mark) => matches!(mark, Mark::Merged(..)),
            None => self.resolver.reads_stored_text() && !self.resolver.is_in_definition,
        };
        let origin = match mark {
            Some(Mark::Merged(left, _)) => self.resolver.side_origin(left),
            _ => None,
        };
        let name = &*self.resolver.unmarked(name);
        // A table or a join of a subquery may have got a column of that name since.
        let levels = std::iter::successors(Some(scope).filter(|_| is_merged), |s| s.parent);
        let merged = levels.flat_map(|s| s.from.merged(name).map(move |c| (s, c)));
        let meant = merged.min_by_key(|(_, c)| self.draft.renamable.named_after(c) != origin);
        let mut level = Some(meant.map_or(scope, |(s, _)| s));
        let is_column = || std::iter::successors(Some(scope), |s| s.parent).any(|s| s.from.has_column(name));
        while let Some(s) = level {
            let mut found: Option<&(ScopeColumn, usize)> = None;
            for c in s.from.columns.iter().filter(|(c, t)| *c.name == *name && !s.from.tables[*t].invisible) {
                // A column of any enclosing query comes before a table's name.
                if s.from.is_table_name(c) && is_column() {
                    continue;
                }
                // A rename may have given two merged columns one name.
                let rank = |c: &ScopeColumn| {
                    (c.expr.as_column().is_none(), self.draft.renamable.named_after(c) == origin)
                };
                match found {
                    Some(_) if !is_merged => return Err(ambiguous(name, position)),
                    Some((first, _)) if first.expr.as_column().is_none() && rank(first) >= rank(&c.0) => {}
                    _ => found = Some(c),
                }
            }
            if let Some((c, t)) = found {
                let is_variable = s.parent.is_none() && matches!(c.expr, Expr::Param { .. });
                if is_variable && self.row_precedes_variable(scope, name, position)? {
                    return Ok(None);
                }
                match self.ctx.variables.1 {
                    Conflict::Column => {}
                    conflict => match s.parent.and_then(|parent| parent.variable(name)) {
                        Some(variable) if conflict == Conflict::Variable => {
                            return Ok(Some(variable.clone()));
                        }
                        Some(_) => {
                            return Err(ambiguous(name, position).with_detail(
                                "It could refer to either a PL/pgSQL variable or a table column.",
                            ));
                        }
                        None => {}
                    },
                }
                if let (Some(Mark::Merged(..)), Some(strays)) = (mark, &mut self.resolver.stray_marks) {
                    strays.check_merged(c, origin);
                }
                self.note_ref(c, &s.from.tables[*t], position);
                return Ok(Some(c.expr.clone()));
            }
            // A system column hides the columns of enclosing queries, but not a routine's variable.
            if super::system_column::is_system_column(name)
                && scope.variable(name).is_none()
                && let Some(column) = self.find_system_column(&s.from, name, position)?
            {
                column.collect_cols(&mut self.effects.accesses.read);
                return Ok(Some(column));
            }
            level = s.parent;
        }
        Ok(None)
    }

    /// `true` if a variable's name means the whole row of a table in FROM, which conflicts with it as a column does.
    fn row_precedes_variable(&self, scope: &Scope<'_>, name: &str, position: u32) -> Result<bool> {
        let levels = std::iter::successors(Some(scope), |s| s.parent).filter(|s| s.parent.is_some());
        let is_table = levels.flat_map(|s| &s.from.tables).any(|t| *t.alias == *name && !t.invisible);
        // A body that is stored as text keeps its meaning. Others have a star behind a whole row.
        if !is_table || self.resolver.own_body().is_some() {
            return Ok(false);
        }
        match self.ctx.variables.1 {
            Conflict::Column => Ok(true),
            // Earlier releases took the variable, and their programs run under 15.
            Conflict::Error if self.postgres_version().is_18() => Err(ambiguous(name, position)
                .with_detail("It could refer to either a PL/pgSQL variable or a table column.")),
            Conflict::Error | Conflict::Variable => Ok(false),
        }
    }

    fn note_ref(&mut self, column: &ScopeColumn, table: &ScopeTable, position: u32) {
        self.note_read(column);
        self.chose(|| match column.expr {
            Expr::Param { index, .. } => Choice::Parameter(index),
            _ => Choice::Column(TableColumn::of(table, column)),
        });
        if column.hidden && super::system_column::is_system_column(&column.name) {
            self.effects.accesses.note_system_read(table);
        }
        if let Expr::Column { index, .. } = column.expr {
            let in_aggregate = self.nesting.in_aggregate;
            let name = column.name.clone();
            self.col_refs.push(ColRef {
                col: index,
                position,
                table: if table.alias.is_empty() {
                    super::from::UNNAMED_SUBQUERY.into()
                } else {
                    table.alias.clone()
                },
                name,
                in_aggregate,
            });
        }
    }

    /// Resolves an unqualified name, or fails with 42703.
    pub(super) fn column(&mut self, scope: &Scope<'_>, name: &str, position: u32) -> Result<Expr> {
        if let Some(e) = self.find_column(scope, name, position)? {
            return Ok(e);
        }
        // A bare table name is a whole-row reference.
        if let Some(t) = find_table(scope, None, name) {
            if let Some(value) = super::row::only_value(t) {
                self.note_ref(value, t, position);
                return Ok(value.expr.clone());
            }
            return Ok(self.row_value(t));
        }
        let name = &*self.resolver.unmarked(name);
        let mut e = SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
            .at(position);
        if let Some(hint) = similar_column(scope, name) {
            e = e.with_hint(hint);
        }
        Err(e)
    }

    /// `table.column` or `schema.table.column`.
    pub(super) fn qualified_column(
        &mut self,
        scope: &Scope<'_>,
        qualifier: &[String],
        name: &str,
        position: u32,
    ) -> Result<Expr> {
        let origin = match Mark::of(name) {
            Some(Mark::Reference(number)) => self.resolver.side_origin(Side::Reference(number)),
            _ => None,
        };
        let name = &*self.resolver.unmarked(name);
        let (schema, table) = match qualifier {
            [t] => (None, t),
            [s, t] => (Some(s.as_str()), t),
            [_, s, t] => (Some(s.as_str()), t),
            _ => {
                let message =
                    format!("improper qualified name (too many dotted names): {}", qualifier.join("."));
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position));
            }
        };
        // `label.record.field` in a function's body.
        let of_block = || {
            let label = schema.filter(|label| self.ctx.variables.0.iter().any(|row| *row.name == **label))?;
            find_table(scope, None, &labelled_row(label, table)).or_else(|| find_table(scope, None, table))
        };
        // A check names the whole row by its table, which may have been renamed or copied since.
        let own_row = || match scope.from.tables.as_slice() {
            [only] if self.resolver.is_in_definition && is_whole_row(name) => Some(only),
            _ => None,
        };
        let Some(t) = find_table(scope, schema, table).or_else(of_block).or_else(own_row) else {
            // `parameter.field` in a function's body.
            if let Some(row @ Expr::Param { .. }) = self.find_column(scope, table, position)? {
                self.chose(|| Choice::Field(row.ty()));
                return self.field(row, name, position);
            }
            // A column of the parameter's name does not hide it here.
            if let Some(row @ Expr::Param { index, .. }) =
                scope.variable(table).filter(|row| row.ty().is_composite())
            {
                self.chose(|| Choice::Parameter(*index));
                self.chose(|| Choice::Field(row.ty()));
                return self.field(row.clone(), name, position);
            }
            return Err(missing_table(scope, table).at(position));
        };
        if schema.is_none()
            && scope.from.tables.iter().filter(|o| o.alias == t.alias && !o.invisible).count() > 1
        {
            let message = format!("table reference \"{table}\" is ambiguous");
            return Err(SqlError::new(SqlState::AMBIGUOUS_ALIAS, message).at(position));
        }
        if t.invisible {
            let message = format!("invalid reference to FROM-clause entry for table \"{table}\"");
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message)
                .with_hint(format!(
                    "There is an entry for table \"{table}\", but it cannot be referenced from this part of the query."
                ))
                .at(position));
        }
        if is_whole_row(name) {
            return Ok(self.starred(t, position));
        }
        if let Some(strays) = &mut self.resolver.stray_marks {
            strays.check_qualified(t, origin);
        }
        let mut found: Option<&ScopeColumn> = None;
        // A join may have got another column of this name since its text was stored.
        let named = t.columns.iter().filter(|c| *c.name == *name);
        let rank =
            |c: &ScopeColumn| (self.draft.renamable.named_in(t, c) == origin, Some(c.origin) == origin);
        let best = if self.resolver.reads_stored_text() { named.clone().map(rank).max() } else { None };
        for c in named.filter(|&c| best.is_none_or(|best| rank(c) == best)) {
            if found.is_some() {
                return Err(ambiguous(name, position));
            }
            found = Some(c);
            // PL/pgSQL takes the first of a record's fields with one name.
            if matches!(c.expr, Expr::Param { .. }) {
                break;
            }
        }
        let Some(c) = found else {
            if super::row::is_unassigned(t) {
                return Err(unassigned(table).at(position));
            }
            if let Some(variable) = self.other_variable(scope, t, name) {
                return Ok(variable);
            }
            if let Some(column) = self.system_column(t, name)? {
                column.collect_cols(&mut self.effects.accesses.read);
                self.chose(|| Choice::Column(TableColumn::system(t, name, &column)));
                return Ok(column);
            }
            if !self.resolver.routines_named(name).is_empty() {
                let row = self.starred(t, position);
                if let Some(call) = self.computed_field(row, name, position)? {
                    return Ok(call);
                }
            }
            let message = format!("column {table}.{name} does not exist");
            let mut e = SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(position);
            if let Some(hint) = similar_column(scope, name) {
                e = e.with_hint(hint);
            }
            return Err(e);
        };
        self.note_ref(c, t, position);
        // `function.parameter` of a row type.
        if let Expr::Param { index, .. } = &c.expr
            && let Some(row) = self.row_parameter(*index)
        {
            return Ok(row);
        }
        Ok(c.expr.clone())
    }

    /// `table.*` as one value. For a scalar function that is its column, which CREATE prints by name. So in stored
    /// text the star still means a row, as it did for the release that printed it.
    fn starred(&mut self, table: &ScopeTable, position: u32) -> Expr {
        match super::row::only_value(table) {
            Some(value) if !self.resolver.reads_stored_text() => {
                self.note_ref(value, table, position);
                value.expr.clone()
            }
            _ => self.row_value(table),
        }
    }

    /// `label.record` as a whole row, and the system columns of a trigger's NEW and OLD.
    fn other_variable(&mut self, scope: &Scope<'_>, qualifier: &ScopeTable, name: &str) -> Option<Expr> {
        let (rows, label) = (&self.ctx.variables.0, &*qualifier.alias);
        // Variables lie in the outermost scope.
        let outermost = std::iter::successors(Some(scope), |scope| scope.parent).last()?;
        let tables = &outermost.from.tables;
        tables.iter().find(|table| std::ptr::eq(*table, qualifier))?;
        let (hidden, system) = (labelled_row(label, name), system_row(label));
        for (row, table) in rows.iter().zip(tables) {
            let is_in_block = row.record.as_ref().is_some_and(|record| *record.block == *label);
            if is_in_block && (*row.name == *name || *row.name == *hidden) {
                return Some(self.row_value(table));
            }
            if *row.name == *system {
                return table.columns.iter().find(|c| *c.name == *name).map(|c| c.expr.clone());
            }
        }
        None
    }
}

/// 42702 for a name that several columns have.
#[cold]
pub(super) fn ambiguous(name: &str, position: u32) -> SqlError {
    let message = format!("column reference \"{name}\" is ambiguous");
    SqlError::new(SqlState::AMBIGUOUS_COLUMN, message).at(position)
}

/// Finds the innermost visible table with this alias, or else the innermost invisible one.
pub(super) fn find_table<'s>(
    scope: &'s Scope<'_>,
    schema: Option<&str>,
    name: &str,
) -> Option<&'s ScopeTable> {
    let levels = std::iter::successors(Some(scope), |scope| scope.parent);
    let mut named = levels
        .flat_map(|level| &level.from.tables)
        .filter(|t| *t.alias == *name && schema.is_none_or(|s| t.schema.as_deref() == Some(s)));
    let first = named.next()?;
    if first.invisible { named.find(|t| !t.invisible).or(Some(first)) } else { Some(first) }
}

/// 42P01 for a qualifier that no FROM clause has.
pub(super) fn missing_table(scope: &Scope<'_>, name: &str) -> SqlError {
    let message = format!("{MISSING_ENTRY} for table \"{name}\"");
    let _ = scope;
    SqlError::new(SqlState::UNDEFINED_TABLE, message)
}

/// PostgreSQL's hint for a misspelt column: the closest name, if it is close.
fn similar_column(scope: &Scope<'_>, name: &str) -> Option<String> {
    let mut best: Option<(usize, &ScopeTable, &ScopeColumn)> = None;
    for t in &scope.from.tables {
        for c in t.columns.iter().filter(|c| !c.hidden) {
            let d = distance(name, &c.name);
            if best.is_none_or(|(b, ..)| d < b) {
                best = Some((d, t, c));
            }
        }
    }
    let (d, t, c) = best?;
    if d > name.chars().count() / 2 || d > 3 {
        return None;
    }
    if d == 0 && t.invisible {
        return Some(format!(
            "There is a column named \"{}\" in table \"{}\", but it cannot be referenced from this part of the query.",
            c.name, t.alias
        ));
    }
    if t.alias.is_empty() {
        return None;
    }
    Some(format!("Perhaps you meant to reference the column \"{}.{}\".", t.alias, c.name))
}

/// Levenshtein's distance.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let substitute = diagonal + usize::from(ca != *cb);
            diagonal = row[j + 1];
            row[j + 1] = substitute.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

/// `true` for the error of a column reference, qualified or not, that found nothing in its scope.
pub(super) fn is_unresolved_column(error: &SqlError) -> bool {
    error.state == SqlState::UNDEFINED_COLUMN || error.message.starts_with(MISSING_ENTRY)
}

const MISSING_ENTRY: &str = "missing FROM-clause entry";
