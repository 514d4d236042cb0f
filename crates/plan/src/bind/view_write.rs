//! INSERT, UPDATE, DELETE and MERGE through a view.
//!
//! A view that shows the rows of one table one by one can be written: the statement becomes one on the table, in which the
//! view's columns are what they are over the table's row, and its condition selects rows. The rules are PostgreSQL's.
//!
//! The first view on the way down that has an INSTEAD OF trigger for the write takes the place of the table.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_catalog::{
    CheckOption, ColumnDesc, ColumnId, Object, ObjectId, TableId, TableRef, TriggerEvent, TriggerTime,
    ViewDesc,
};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, is_aggregate, is_function};
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::from::{conjuncts, marked, named};
use super::permission::ThroughView;
use super::query::has_distinct;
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

impl Write {
    /// The words for it in the message, in the hint, and in a trigger's definition.
    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Write::Insert => ("insert into", "inserting into", "INSERT"),
            Write::Update => ("update", "updating", "UPDATE"),
            Write::Delete => ("delete from", "deleting from", "DELETE"),
        }
    }

    /// The hint for a view that this action of a MERGE cannot write.
    pub(super) fn hint_for_merge(self) -> String {
        let (_, doing, event) = self.words();
        format!("To enable {doing} the view using MERGE, provide an INSTEAD OF {event} trigger.")
    }

    /// `true` if the view has an INSTEAD OF trigger for this write.
    pub(super) fn is_replaced_in(self, view: &ViewDesc) -> bool {
        let event = match self {
            Write::Insert => TriggerEvent::Insert,
            Write::Update => TriggerEvent::Update,
            Write::Delete => TriggerEvent::Delete,
        };
        view.head.notes.triggers.iter().any(|t| t.time == TriggerTime::Instead && t.is_about(event))
    }
}

/// A view that is written through.
#[derive(Debug)]
pub(super) struct WrittenView {
    /// The view that the statement names, and those below it. Never empty.
    layers: Vec<Layer>,
    /// The relation below the last layer: a table, or a view whose trigger does the write.
    table: TableRef,
    write: Write,
}

/// A view between a statement and its table.
#[derive(Debug)]
struct Layer {
    view: Arc<ViewDesc>,
    /// For each column of the view the table's, by ordinal.
    ordinals: Vec<Option<usize>>,
}

impl Layer {
    /// The view's default for a column of the table.
    fn default(&self, ordinal: usize) -> Option<&str> {
        let mut own = self.view.columns.iter().zip(&self.ordinals).filter(|(_, o)| **o == Some(ordinal));
        own.find_map(|(column, _)| column.default.as_deref())
    }
}

/// A view over a row of its table.
struct ViewRow {
    columns: Vec<ScopeColumn>,
    /// The conditions of the view and of those below it, the lowest first.
    conditions: Vec<(Arc<ViewDesc>, Expr)>,
}

impl WrittenView {
    /// The view that the statement names.
    fn view(&self) -> &ViewDesc {
        &self.layers[0].view
    }

    /// The table's column that a column of the view is.
    pub(super) fn ordinal(&self, ident: &ast::Ident) -> Result<usize> {
        let name = name_of(ident);
        match self.view().columns.iter().position(|c| c.name == name) {
            Some(at) => self.column_at(at).at(pos(ident.span)),
            None => {
                let message =
                    format!("column \"{name}\" of relation \"{}\" does not exist", self.view().head.name);
                Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(ident.span)))
            }
        }
    }

    /// The same by place. There is no error where the view has fewer columns.
    pub(super) fn column_at(&self, at: usize) -> Result<usize> {
        let (Some(column), ordinal) = (self.view().columns.get(at), self.layers[0].ordinals.get(at)) else {
            return Ok(0);
        };
        ordinal.copied().flatten().ok_or_else(|| {
            let verb = if self.write == Write::Insert { "insert into" } else { "update" };
            let message =
                format!("cannot {verb} column \"{}\" of view \"{}\"", column.name, self.view().head.name);
            SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("View columns that are not columns of their base relation are not updatable.")
        })
    }

    /// The columns that an INSERT without a list of names begins with.
    pub(super) fn first_ordinals(&self) -> impl Iterator<Item = usize> + '_ {
        self.layers[0].ordinals.iter().map_while(|o| *o)
    }
}

impl Binder<'_> {
    /// The table behind a view that a statement writes to, or the view whose trigger does the write.
    ///
    /// # Errors
    /// 55000 for a view that can't be written, 42P17 for views that select from each other.
    pub(super) fn written_view(&mut self, view: &Arc<ViewDesc>, write: Write) -> Result<TableRef> {
        let (mut views, mut nesting) = (Vec::new(), self.nesting.for_stored_sql());
        let mut next = view.clone();
        let table = loop {
            if write.is_replaced_in(&next) {
                break Arc::new(next.as_table());
            }
            nesting.enter_view(&next)?;
            self.effects.note_use(next.head.id);
            let view = self.with_base(next)?;
            let Some(base) = view.base else {
                // A dump creates a routine before the trigger that its body relies on.
                if self.only_defines && !self.ctx.checks_bodies {
                    break Arc::new(view.as_table());
                }
                return Err(self.refused(&view, write));
            };
            views.push(view);
            let Some(Object::View(below)) = self.ctx.snapshot.object(base) else {
                let table = self.ctx.snapshot.table(TableId(base.0)).cloned();
                break table.ok_or_else(|| SqlError::internal("a view's table is there"))?;
            };
            next = below.clone();
        };
        self.effects.note_table(&table);
        let mut layers: Vec<Layer> = Vec::with_capacity(views.len());
        for view in views.into_iter().rev() {
            let ordinal = |id: ColumnId| match layers.last() {
                Some(below) => *below.ordinals.get((id.0 as usize).checked_sub(1)?)?,
                None => Some(table.ordinal(id)),
            };
            let ordinals = view.columns.iter().map(|c| c.source.and_then(ordinal)).collect();
            layers.push(Layer { view, ordinals });
        }
        layers.reverse();
        for layer in &layers {
            self.draft.marks.are_in_view |= self.load_query(&layer.view.query, |b, _| Ok(b.names_xmin))?;
        }
        if !layers.is_empty() {
            self.written = Some(Arc::new(WrittenView { layers, table: table.clone(), write }));
        }
        Ok(table)
    }

    /// The view with its base. Release 0.3 stored none where the view below was not automatically updatable.
    fn with_base(&mut self, view: Arc<ViewDesc>) -> Result<Arc<ViewDesc>> {
        if view.base.is_some() {
            return Ok(view);
        }
        let Some(base) = self.load_query(&view.query, |b, query| Ok(b.resolver.base_of(query)))? else {
            return Ok(view);
        };
        // This binder's privileges and column ids do not count for the statement.
        let bound = Binder::new(self.ctx, "").defining().stored_query(&view.query)?;
        let mut view = ViewDesc { base: Some(base), ..ViewDesc::clone(&view) };
        view.columns.iter_mut().zip(&bound.columns).for_each(|(column, out)| column.source = out.source());
        Ok(Arc::new(view))
    }

    fn refused(&mut self, view: &ViewDesc, write: Write) -> SqlError {
        let (verb, doing, event) = write.words();
        let why = self.load_query(&view.query, |b, query| Ok(why_not_written(&b.resolver, query)));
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
        for Layer { view, ordinals } in &written.layers {
            views.push(ThroughView { view: view.head.id, owner, ordinals: ordinals.clone() });
            owner = self.role_within(view);
        }
        (views, owner)
    }

    /// Whether a view on the way hides its other rows from the conditions of the statement.
    pub(super) fn is_behind_barrier(&self) -> bool {
        let mut layers = self.written.iter().flat_map(|written| &written.layers);
        layers.any(|layer| is_set(&layer.view, "security_barrier"))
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
        let row = self.without_column_privileges(|b| b.view_row(&written.layers, table, cols))?;
        let head = &written.view().head;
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
        let read = self.effects.commit_timestamps_read.len();
        // From the view down to its table.
        let row = self.without_column_privileges(|b| b.view_row(&written.layers, table, cols))?;
        for (view, condition) in row.conditions.into_iter().rev() {
            if is_cascaded || view.check_option.is_some() {
                let condition = Expr::IsBool { input: Box::new(condition), value: true, negated: false };
                checks.push((view.head.name.clone(), condition));
            }
            is_cascaded |= view.check_option == Some(CheckOption::Cascaded);
        }
        if checks.is_empty() {
            self.effects.commit_timestamps_read.truncate(read);
        }
        checks.reverse();
        Ok(checks)
    }

    /// The columns of the first layer, and the conditions of all, over a row of the table below them.
    fn view_row(&mut self, layers: &[Layer], table: &TableRef, cols: &[ColId]) -> Result<ViewRow> {
        let Some((Layer { view, .. }, below)) = layers.split_first() else {
            let columns = self.target_scope(table, None, cols).tables.remove(0).columns;
            return Ok(ViewRow { columns, conditions: Vec::new() });
        };
        let ViewRow { columns, mut conditions } = self.view_row(below, table, cols)?;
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
            let positional = alias.as_ref().and_then(|alias| b.resolver.positional(alias));
            let item = named(
                Rel::single_row(),
                columns.clone(),
                None,
                positional.as_ref().or(alias.as_ref()).unwrap_or(&own),
            )?;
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
        let (exprs, condition, read) = self.as_view(view, |b| b.load_query(&view.query, bind))?;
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

    /// The value of a column that an INSERT leaves out: the default of the first view that has one, or its own.
    pub(super) fn written_default(&mut self, table: &TableRef, column: &ColumnDesc) -> Result<Expr> {
        let written = self.written.clone();
        let of_view = written.as_ref().and_then(|w| {
            let ordinal = w.table.ordinal(column.id);
            w.layers.iter().find_map(|layer| Some((layer.default(ordinal)?, layer.view.head.id)))
        });
        match of_view {
            Some((text, view)) => {
                if column.generated {
                    super::insert::check_insertable(column, None)?;
                }
                self.stored_default(text, view, column)
            }
            None => self.default_of(table, column),
        }
    }

    /// The value of `SET column = DEFAULT`. As in PostgreSQL, only the relation that the statement names counts.
    pub(super) fn assigned_default(&mut self, table: &TableRef, column: &ColumnDesc) -> Result<Expr> {
        let written = self.written.clone().filter(|_| !column.generated && column.identity.is_none());
        let Some(written) = written else { return self.default_of(table, column) };
        let layer = &written.layers[0];
        let of_view = layer.default(written.table.ordinal(column.id));
        let of_domain =
            || Some((self.resolver.domain_default(&column.ty)?, ObjectId(column.ty.user_type()?.oid)));
        match of_view.map(|text| (text.to_owned(), layer.view.head.id)).or_else(of_domain) {
            Some((text, home)) => self.stored_default(&text, home, column),
            None => self.coerce(Expr::null(DataType::Unknown), &column.ty, CastContext::Assignment, 0),
        }
    }
}

impl Resolver<'_> {
    /// The relation whose rows a view to be made shows one by one. `None`: it is none of which that is true.
    pub(super) fn base_of(&self, mut query: &ast::Query) -> Option<ObjectId> {
        while let ast::SetExpr::Query(inner) = &*query.body
            && !super::query::has_clauses(query)
        {
            query = inner;
        }
        if why_not_written(self, query).is_some() {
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
            meridian_catalog::Relation::Object(Object::View(view)) => Some(view.head.id),
            _ => None,
        }
    }
}

const NO_SINGLE_BASE: &str =
    "Views that do not select from a single table or view are not automatically updatable.";

/// Why rows can't be written through a view, in PostgreSQL's words and order.
fn why_not_written(resolver: &Resolver<'_>, query: &ast::Query) -> Option<&'static str> {
    let select = match &*query.body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::SetOperation { .. } => {
            return Some("Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.");
        }
        _ => return Some(NO_SINGLE_BASE),
    };
    let groups = !matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let clauses = [
        (has_distinct(select), "Views containing DISTINCT are not automatically updatable."),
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
    // A call in ORDER BY changes the number of rows, too.
    let (calls, keys) = (Calls::of(resolver, &select.projection), Calls::of(resolver, &query.order_by));
    let functions = [
        (
            calls.aggregates || keys.aggregates,
            "Views that return aggregate functions are not automatically updatable.",
        ),
        (calls.windows, "Views that return window functions are not automatically updatable."),
        (
            calls.sets || keys.sets,
            "Views that return set-returning functions are not automatically updatable.",
        ),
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
    matches!(factor, ast::TableFactor::Table { args: None, sample: None, .. })
}

/// Which kinds of calls a select list has, subqueries aside.
#[derive(Default)]
struct Calls {
    aggregates: bool,
    windows: bool,
    sets: bool,
}

impl Calls {
    fn of(resolver: &Resolver<'_>, list: &impl ast::Visit) -> Calls {
        let (mut calls, mut depth) = (Calls::default(), 0);
        let _ = walk(list, &mut |step| {
            match step {
                Step::Query => depth += 1,
                Step::QueryEnd => depth -= 1,
                Step::Expr(ast::Expr::Function(f)) if depth == 0 => {
                    let mut parts = function_names(&f.name).unwrap_or_default();
                    let routines = match super::func::call_syntax(f) {
                        Ok(call) if !is_function(&call.name) => resolver.routines_named(&call.written),
                        _ => Vec::new(),
                    };
                    // The overload is not chosen here, so all of a name must agree.
                    if !routines.is_empty() {
                        calls.aggregates |=
                            f.over.is_none() && routines.iter().all(|r| r.aggregate.is_some());
                        calls.sets |= routines.iter().all(|r| r.returns_set);
                    }
                    let name = parts.pop().unwrap_or_default();
                    calls.windows |= f.over.is_some();
                    let is_json =
                        crate::parse::constructs::Construct::of(f).is_some_and(|c| c.is_aggregate());
                    calls.aggregates |=
                        f.over.is_none() && (is_aggregate(&name) || is_json || !f.within_group.is_empty());
                    calls.sets |= is_set_returning(&name);
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        calls
    }
}
