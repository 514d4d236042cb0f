//! INSERT, UPDATE and DELETE through a view.
//!
//! A view that shows the rows of one table one by one can be written: the statement becomes one on the table, in which the
//! view's columns are what they are over the table's row, and its condition selects rows. The rules are PostgreSQL's.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_catalog::{CheckOption, ColumnDesc, ColumnId, Object, ObjectId, TableId, TableRef, ViewDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState, is_aggregate};
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::from::{conjuncts, marked, named, table_columns};
use super::permission::ThroughView;
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::table_function::is_set_returning;
use super::view_query::is_set;
use super::{At, Binder, Resolver, function_names, name_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::walk::{Step, walk};

/// A kind of write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Write {
    Insert,
    Update,
    Delete,
}

/// A view that is written through.
#[derive(Debug)]
pub(super) struct WrittenView {
    view: Arc<ViewDesc>,
    table: TableRef,
    write: Write,
    /// For each column of the view the table's, by ordinal.
    ordinals: Vec<Option<usize>>,
}

/// A view over a row of its table.
struct ViewRow {
    columns: Vec<ScopeColumn>,
    /// The conditions of the view and of those below it, the lowest first.
    conditions: Vec<(Arc<ViewDesc>, Expr)>,
}

impl WrittenView {
    /// The table's column that a column of the view is.
    pub(super) fn ordinal(&self, ident: &ast::Ident) -> Result<usize> {
        let name = name_of(ident);
        match self.view.columns.iter().position(|c| c.name == name) {
            Some(at) => self.column_at(at).at(pos(ident.span)),
            None => {
                let message =
                    format!("column \"{name}\" of relation \"{}\" does not exist", self.view.head.name);
                Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(ident.span)))
            }
        }
    }

    /// The same by place. There is no error where the view has fewer columns.
    pub(super) fn column_at(&self, at: usize) -> Result<usize> {
        let (Some(column), ordinal) = (self.view.columns.get(at), self.ordinals.get(at)) else {
            return Ok(0);
        };
        ordinal.copied().flatten().ok_or_else(|| {
            let verb = if self.write == Write::Insert { "insert into" } else { "update" };
            let message =
                format!("cannot {verb} column \"{}\" of view \"{}\"", column.name, self.view.head.name);
            SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("View columns that are not columns of their base relation are not updatable.")
        })
    }

    /// The columns that an INSERT without a list of names begins with.
    pub(super) fn first_ordinals(&self) -> impl Iterator<Item = usize> + '_ {
        self.ordinals.iter().map_while(|o| *o)
    }
}

impl Binder<'_> {
    /// The table behind a view that a statement writes to.
    ///
    /// # Errors
    /// 55000 for a view that can't be written.
    pub(super) fn written_view(&mut self, view: &Arc<ViewDesc>, write: Write) -> Result<TableRef> {
        let mut ordinals: Vec<Option<ColumnId>> = view.columns.iter().map(|c| c.source).collect();
        let mut next = view.clone();
        let table = loop {
            self.effects.note_use(next.head.id);
            let Some(base) = next.base else { return Err(self.refused(&next, write)) };
            match self.ctx.snapshot.object(base) {
                Some(Object::View(below)) => {
                    let source = |id: ColumnId| below.columns.get((id.0 as usize).checked_sub(1)?)?.source;
                    ordinals.iter_mut().for_each(|o| *o = o.and_then(source));
                    next = below.clone();
                }
                _ => break self.ctx.snapshot.table(TableId(base.0)).cloned(),
            }
        };
        let table = table.ok_or_else(|| SqlError::internal("a view's table is there"))?;
        self.effects.note_table(&table);
        let ordinals = ordinals.into_iter().map(|o| o.map(|id| table.ordinal(id))).collect();
        self.written =
            Some(Arc::new(WrittenView { view: view.clone(), table: table.clone(), write, ordinals }));
        Ok(table)
    }

    fn refused(&mut self, view: &ViewDesc, write: Write) -> SqlError {
        let (verb, doing, event) = match write {
            Write::Insert => ("insert into", "inserting into", "INSERT"),
            Write::Update => ("update", "updating", "UPDATE"),
            Write::Delete => ("delete from", "deleting from", "DELETE"),
        };
        let why = self.within(&view.query, |_, query| Ok(why_not_written(query)));
        let error = SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("cannot {verb} view \"{}\"", view.head.name),
        );
        error
            .with_detail(why.ok().flatten().unwrap_or(NO_SINGLE_BASE))
            .with_hint(format!(
                "To enable {doing} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO \
                 INSTEAD rule."
            ))
    }

    /// The views through which the statement at hand writes, and as whom it then writes to the table: as the owner of the last one.
    pub(super) fn written_through(&self) -> (Vec<ThroughView>, Option<String>) {
        let mut owner = self.acting_as.clone();
        let mut views = Vec::new();
        let Some(written) = &self.written else { return (views, owner) };
        let mut next = Some(written.view.clone());
        while let Some(view) = next {
            let ordinals = self.table_ordinals(&view, &written.table);
            views.push(ThroughView { view: view.head.id, owner: owner.clone(), ordinals });
            owner = self.role_within(&view);
            next = match view.base.and_then(|base| self.ctx.snapshot.object(base)) {
                Some(Object::View(below)) => Some(below.clone()),
                _ => None,
            };
        }
        (views, owner)
    }

    /// For each column of a view that can be written, the table's that it is.
    fn table_ordinals(&self, view: &ViewDesc, table: &TableRef) -> Vec<Option<usize>> {
        let below = match view.base.and_then(|base| self.ctx.snapshot.object(base)) {
            Some(Object::View(below)) => Some(self.table_ordinals(below, table)),
            _ => None,
        };
        let ordinal = |id: ColumnId| match &below {
            Some(below) => *below.get((id.0 as usize).checked_sub(1)?)?,
            None => Some(table.ordinal(id)),
        };
        view.columns.iter().map(|c| c.source.and_then(ordinal)).collect()
    }

    /// Whether a view on the way hides its other rows from the conditions of the statement.
    pub(super) fn is_behind_barrier(&self) -> bool {
        let (views, _) = self.written_through();
        let view = |v: &ThroughView| self.ctx.snapshot.object(v.view).cloned();
        views.iter().filter_map(view).any(|o| matches!(o, Object::View(v) if is_set(&v, "security_barrier")))
    }

    /// The names of a statement's target over a row of its table, and what rows it sees.
    pub(super) fn written_scope(
        &mut self,
        table: &TableRef,
        alias: Option<String>,
        cols: &[ColId],
    ) -> Result<(FromScope, Vec<Expr>)> {
        let Some(written) = self.written.clone() else {
            return Ok((self.target_scope(table, alias, cols), Vec::new()));
        };
        let row = self.without_column_privileges(|b| b.view_row(&written.view, table, cols))?;
        let head = &written.view.head;
        let schema = self.ctx.snapshot.schema_by_id(head.schema).map(|s| s.name.as_str().into());
        let scope = FromScope::of_table(ScopeTable {
            schema: schema.filter(|_| alias.is_none()),
            alias: alias.unwrap_or_else(|| head.name.clone()).into(),
            columns: row.columns,
            invisible: false,
            is_optional: false,
        });
        Ok((scope, row.conditions.into_iter().flat_map(|(_, condition)| conjuncts(condition)).collect()))
    }

    /// `WITH CHECK OPTION` of the view and of those below it.
    pub(super) fn view_checks(&mut self, table: &TableRef, cols: &[ColId]) -> Result<Vec<(String, Expr)>> {
        let Some(written) = self.written.clone() else { return Ok(Vec::new()) };
        let mut checks = Vec::new();
        let mut is_cascaded = false;
        // From the view down to its table.
        let row = self.without_column_privileges(|b| b.view_row(&written.view, table, cols))?;
        for (view, condition) in row.conditions.into_iter().rev() {
            if is_cascaded || view.check_option.is_some() {
                let condition = Expr::IsBool { input: Box::new(condition), value: true, negated: false };
                checks.push((view.head.name.clone(), condition));
            }
            is_cascaded |= view.check_option == Some(CheckOption::Cascaded);
        }
        checks.reverse();
        Ok(checks)
    }

    /// The columns of a view and its conditions over a row of the table below.
    fn view_row(&mut self, view: &Arc<ViewDesc>, table: &TableRef, cols: &[ColId]) -> Result<ViewRow> {
        self.note_collations(table, cols);
        let below = view.base.and_then(|base| self.ctx.snapshot.object(base));
        let (columns, mut conditions) = match below {
            Some(Object::View(below)) => {
                let row = self.view_row(&below.clone(), table, cols)?;
                (row.columns, row.conditions)
            }
            _ => (table_columns(table, cols), Vec::new()),
        };
        let bind = |b: &mut Binder<'_>, query: &ast::Query| {
            let unwritable = || SqlError::internal("a view that is written selects from one relation");
            let ast::SetExpr::Select(select) = &*query.body else { return Err(unwritable()) };
            let [ast::TableWithJoins { relation: ast::TableFactor::Table { name, alias, .. }, .. }] =
                select.from.as_slice()
            else {
                return Err(unwritable());
            };
            let own = name.0.last().and_then(|part| part.as_ident()).ok_or_else(unwritable)?;
            let own = marked(&own.value);
            let item = named(Rel::single_row(), columns, None, alias.as_ref().unwrap_or(&own))?;
            let scope = Scope { from: item.scope, ..Scope::default() };
            let mut exprs = Vec::with_capacity(select.projection.len());
            for item in &select.projection {
                let (ast::SelectItem::UnnamedExpr(e) | ast::SelectItem::ExprWithAlias { expr: e, .. }) = item
                else {
                    return Err(unwritable());
                };
                exprs.push(b.typed_expr(e, &mut Cx::new(&scope, Clause::Select))?);
            }
            let condition = select.selection.as_ref();
            let condition =
                condition.map(|e| b.condition(e, &mut Cx::new(&scope, Clause::Where))).transpose()?;
            Ok((exprs, condition, b.effects.accesses.named_columns(view.base.ok_or_else(unwritable)?)))
        };
        let (exprs, condition, read) = self.as_view(view, |b| b.within(&view.query, bind))?;
        self.effects.accesses.read_by_views.insert(view.head.id, read);
        let always = Expr::Const(meridian_datum::Datum::Bool(true), DataType::Bool);
        conditions.push((view.clone(), condition.unwrap_or(always)));
        let column = |(i, (c, expr)): (usize, (&meridian_catalog::ViewColumn, Expr))| ScopeColumn {
            name: c.name.as_str().into(),
            expr,
            hidden: false,
            origin: (view.head.id.0, i as i16 + 1),
        };
        Ok(ViewRow { columns: view.columns.iter().zip(exprs).enumerate().map(column).collect(), conditions })
    }

    /// What a column gets that an INSERT gives no value: the default of the view that it is written through, or its own.
    pub(super) fn written_default(&mut self, column: &ColumnDesc) -> Result<Expr> {
        let view = self.written.clone();
        let of_view = view.as_ref().and_then(|w| {
            let is_source = |o: &Option<usize>| o.is_some_and(|o| w.table.columns[o].id == column.id);
            let own = w.view.columns.iter().zip(&w.ordinals).filter(|(_, o)| is_source(o));
            own.into_iter().find_map(|(c, _)| c.default.clone())
        });
        match of_view {
            Some(text) => self.default_expr(&crate::parse::parse_expression(&text)?, column),
            None => self.default_of(column),
        }
    }
}

impl Resolver<'_> {
    /// The relation whose rows a view to be made shows one by one. `None`: it is none of which that is true.
    pub(super) fn base_of(&self, query: &ast::Query) -> Option<ObjectId> {
        if why_not_written(query).is_some() {
            return None;
        }
        let ast::SetExpr::Select(select) = &*query.body else { return None };
        let [ast::TableWithJoins { relation: ast::TableFactor::Table { name, .. }, .. }] =
            select.from.as_slice()
        else {
            return None;
        };
        match self.find_relation(&super::names_of(name).ok()?).ok()?? {
            meridian_catalog::Relation::Table(t) if t.materialized.is_none() => Some(t.id.into()),
            meridian_catalog::Relation::Object(Object::View(view)) => view.base.map(|_| view.head.id),
            _ => None,
        }
    }
}

const NO_SINGLE_BASE: &str =
    "Views that do not select from a single table or view are not automatically updatable.";

/// Why rows can't be written through a view, in PostgreSQL's words and order.
fn why_not_written(query: &ast::Query) -> Option<&'static str> {
    let select = match &*query.body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::SetOperation { .. } => {
            return Some("Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.");
        }
        _ => return Some(NO_SINGLE_BASE),
    };
    let groups = !matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let clauses = [
        (select.distinct.is_some(), "Views containing DISTINCT are not automatically updatable."),
        (groups, "Views containing GROUP BY are not automatically updatable."),
        (select.having.is_some(), "Views containing HAVING are not automatically updatable."),
        (query.with.is_some(), "Views containing WITH are not automatically updatable."),
        (
            query.limit_clause.is_some() || query.fetch.is_some(),
            "Views containing LIMIT or OFFSET are not automatically updatable.",
        ),
    ];
    if let Some((_, why)) = clauses.iter().find(|(is_there, _)| *is_there) {
        return Some(why);
    }
    let calls = Calls::of(&select.projection);
    let functions = [
        (calls.aggregates, "Views that return aggregate functions are not automatically updatable."),
        (calls.windows, "Views that return window functions are not automatically updatable."),
        (calls.sets, "Views that return set-returning functions are not automatically updatable."),
    ];
    if let Some((_, why)) = functions.iter().find(|(is_there, _)| *is_there) {
        return Some(why);
    }
    match select.from.as_slice() {
        [one] if one.joins.is_empty() && is_plain_table(&one.relation) => None,
        _ => Some(NO_SINGLE_BASE),
    }
}

fn is_plain_table(factor: &ast::TableFactor) -> bool {
    matches!(factor, ast::TableFactor::Table { args: None, .. })
}

/// Which kinds of calls a select list has, subqueries aside.
#[derive(Default)]
struct Calls {
    aggregates: bool,
    windows: bool,
    sets: bool,
}

impl Calls {
    fn of(list: &Vec<ast::SelectItem>) -> Calls {
        let (mut calls, mut depth) = (Calls::default(), 0);
        let _ = walk(list, &mut |step| {
            match step {
                Step::Query => depth += 1,
                Step::QueryEnd => depth -= 1,
                Step::Expr(ast::Expr::Function(f)) if depth == 0 => {
                    let name = function_names(&f.name).ok().and_then(|mut n| n.pop()).unwrap_or_default();
                    calls.windows |= f.over.is_some();
                    calls.aggregates |=
                        f.over.is_none() && (is_aggregate(&name) || !f.within_group.is_empty());
                    calls.sets |= is_set_returning(&name);
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        calls
    }
}
