//! Queries as text, to the letter as PostgreSQL 15's `pg_get_viewdef` prints them.
//!
//! A query is bound as always, which notes what each part of the syntax tree means ([`findings`]). Then the tree is walked
//! again: expressions become what PostgreSQL's parser would make of them ([`expr`]), with implied casts spelled out and
//! constants read, and are printed ([`node`]) under names that are unique ([`names`]). This file has the clauses.
//!
//! What can be renamed stands in the text as a mark: see [`meridian_catalog::Sql`].

mod calls;
mod defined;
mod expr;
mod findings;
mod from;
mod names;
mod node;

use std::sync::LazyLock;

use meridian_catalog::{ObjectId, Part, Sql, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, SelectItem, SetExpr};

pub(super) use findings::Findings;
use names::Level;
use node::{ITEM, Key, Node, STEP};

use super::column_name::column_name;
use super::order::{direction, order_keys, ordinal};
use super::scope::{ScopeColumn, ScopeTable};
use super::{Binder, name_of, names_of};

/// Writes a query.
pub(super) struct Writer<'b, 'q> {
    b: &'b Binder<'b>,
    findings: &'q Findings,
    refs: Vec<(ObjectId, Part)>,
    /// `false` where only the text is stored.
    keeps_references: bool,
    out: String,
    indent: i32,
    levels: Vec<Level<'q>>,
}

/// A column of a select list.
struct Output<'q> {
    source: Source<'q>,
    name: String,
    /// The type that an untyped literal gets.
    ty: Option<DataType>,
}

#[derive(Clone, Copy)]
enum Source<'q> {
    Expr(&'q ast::Expr),
    Star(&'q ScopeColumn),
    /// A field of `(value).*`, by its position.
    Field(&'q ast::Expr, usize),
}

/// Who sees the names of a query's columns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    /// They are the view's.
    OfView,
    /// Those of the second operand of a set operation in a view, which names nothing.
    BehindView,
    Visible,
    Hidden,
}

impl Names {
    fn of_second(self) -> Names {
        match self {
            Names::OfView | Names::BehindView => Names::BehindView,
            Names::Visible | Names::Hidden => Names::Hidden,
        }
    }
}

/// `FETCH FIRST ROW ONLY`
static ONE: LazyLock<ast::Expr> =
    LazyLock::new(|| ast::Expr::Value(ast::Value::Number("1".to_owned(), false).into()));

/// A query without the parentheses around it.
#[derive(Clone, Copy)]
struct Parts<'q> {
    with: Option<&'q ast::With>,
    body: &'q SetExpr,
    order: &'q [ast::OrderByExpr],
    limit: Option<&'q ast::Expr>,
    /// The limit is one `WITH TIES`.
    has_ties: bool,
    offset: Option<&'q ast::Expr>,
}

impl Binder<'_> {
    /// The text of a view's query, which was bound with these findings. `names` are the view's columns.
    pub(super) fn view_text(&self, query: &ast::Query, findings: &Findings, names: &[String]) -> Result<Sql> {
        let mut writer = Writer::new(self, findings);
        writer.levels.push(Level::of_view());
        writer.query(query, Names::OfView, names)?;
        let mut sql = Sql { text: writer.out, refs: writer.refs, ..Sql::default() };
        sql.state_keys(findings.keys.iter().copied());
        Ok(sql)
    }

    /// The text of a condition over a row of a table, which was bound with these findings.
    pub(super) fn condition_text(
        &self,
        e: &ast::Expr,
        findings: &Findings,
        id: ObjectId,
        row: &ScopeTable,
    ) -> Result<Sql> {
        let mut writer = Writer::new(self, findings);
        let level = writer.level_of_row(id, row);
        writer.levels.push(level);
        let node = writer.coerced(e, &DataType::Bool)?;
        writer.node(&node, false)?;
        Ok(Sql { text: writer.out, refs: writer.refs, ..Sql::default() })
    }

    /// The text of an expression over nothing that gives a column of a type its value.
    pub(super) fn default_sql(&self, e: &ast::Expr, findings: &Findings, ty: &DataType) -> Result<String> {
        let mut writer = Writer::new(self, findings);
        writer.keeps_references = false;
        writer.levels.push(Level::default());
        let node = match writer.ty(e) {
            DataType::Unknown => writer.coerced(e, &ty.of_values())?,
            _ => writer.typed_row(e, ty)?.map_or_else(|| writer.settled(e), Ok)?,
        };
        writer.node(&node, false)?;
        let sql = Sql { text: writer.out, refs: writer.refs, ..Sql::default() };
        Ok(sql.for_parser())
    }
}

fn parts_of(query: &ast::Query) -> Result<Parts<'_>> {
    if !query.locks.is_empty() {
        return Err(SqlError::unsupported("FOR UPDATE in a view"));
    }
    let (limit, offset) = match &query.limit_clause {
        Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => {
            (limit.as_ref(), offset.as_ref().map(|o| &o.value))
        }
        _ => (None, None),
    };
    let fetched = query.fetch.as_ref().map(|f| f.quantity.as_ref().unwrap_or(&ONE));
    let own = Parts {
        with: query.with.as_ref(),
        body: &query.body,
        order: order_keys(query.order_by.as_ref())?,
        limit: limit.or(fetched),
        has_ties: query.fetch.as_ref().is_some_and(|f| f.with_ties),
        offset,
    };
    let SetExpr::Query(inner) = own.body else { return Ok(own) };
    let inner = parts_of(inner)?;
    Ok(Parts {
        with: own.with.or(inner.with),
        body: inner.body,
        order: if own.order.is_empty() { inner.order } else { own.order },
        limit: own.limit.or(inner.limit),
        has_ties: if own.limit.is_some() { own.has_ties } else { inner.has_ties },
        offset: own.offset.or(inner.offset),
    })
}

impl<'b, 'q> Writer<'b, 'q> {
    fn new(b: &'b Binder<'b>, findings: &'q Findings) -> Self {
        Writer {
            b,
            findings,
            refs: Vec::new(),
            keeps_references: true,
            out: String::new(),
            indent: 0,
            levels: Vec::new(),
        }
    }
}

impl<'q> Writer<'_, 'q> {
    fn text(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn texts(&mut self, texts: &[&str]) {
        texts.iter().for_each(|t| self.out.push_str(t));
    }

    /// The number of an object, or of a part of it, among the references.
    fn reference(&mut self, id: ObjectId, part: Part) -> usize {
        let known = self.refs.iter().position(|r| *r == (id, part));
        known.unwrap_or_else(|| {
            self.refs.push((id, part));
            self.refs.len() - 1
        })
    }

    fn mark(&mut self, id: ObjectId, part: Part) -> String {
        format!("\"\0 {}\"", self.reference(id, part))
    }

    /// What stands for a relation's name in a text constant.
    fn mark_of_class(&mut self, oid: u32) -> Option<String> {
        let id = ObjectId(oid);
        let is_stored = self.b.ctx.snapshot.object(id).is_some()
            || self.b.ctx.snapshot.table(meridian_catalog::TableId(oid)).is_some();
        is_stored.then(|| format!("\0 {}", self.reference(id, Part::Whole)))
    }

    /// A type's name.
    fn type_name(&mut self, ty: &DataType) -> String {
        if super::row::is_record(ty) {
            return ty.to_string();
        }
        if let Some(oid) = ty.named_oid() {
            self.reference(ObjectId(oid), Part::Whole);
            return ty.stored_name();
        }
        match ty {
            // SQL's `character` has a length of 1.
            DataType::Char(None) => "bpchar".to_owned(),
            DataType::Array(element) if **element == DataType::Char(None) => "bpchar[]".to_owned(),
            _ => ty.to_string(),
        }
    }

    /// A key word on a line of its own, as `appendContextKeyword` has it.
    fn key_word(&mut self, word: &str, before: i32, after: i32, plus: i32) {
        const LIMIT: i32 = 40;
        self.indent += before;
        self.out.truncate(self.out.trim_end_matches(' ').len());
        let spaces = if self.indent < LIMIT {
            self.indent.max(0)
        } else {
            (LIMIT + (self.indent - LIMIT) / (STEP / 2)) % LIMIT
        };
        self.out.push('\n');
        self.out.extend(std::iter::repeat_n(' ', (spaces + plus) as usize));
        self.out.push_str(word);
        self.indent = (self.indent + after).max(0);
    }

    /// One of several items, which goes on a line of its own unless it is the first.
    fn item_of_list(&mut self, is_first: bool, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let before = std::mem::take(&mut self.out);
        let written = write(self);
        let item = std::mem::replace(&mut self.out, before);
        written?;
        if item.starts_with('\n') {
            self.out.truncate(self.out.trim_end_matches(' ').len());
        } else if !is_first {
            self.key_word("", -STEP, STEP, ITEM);
        }
        self.out.push_str(&item);
        Ok(())
    }

    /// A query within another.
    fn nested(&mut self, query: &'q ast::Query, visible: bool) -> Result<()> {
        self.query(query, if visible { Names::Visible } else { Names::Hidden }, &[])
    }

    fn query(&mut self, query: &'q ast::Query, names: Names, own: &[String]) -> Result<()> {
        let parts = parts_of(query)?;
        self.query_parts(&parts, names, own, &[])
    }

    /// `own` are the names of the view's columns, `types` those that a set operation gives to untyped literals.
    fn query_parts(&mut self, q: &Parts<'q>, names: Names, own: &[String], types: &[DataType]) -> Result<()> {
        let indent = self.indent;
        let level = match q.body {
            SetExpr::Select(select) => self.level(&select.from)?,
            _ => self.level(&[])?,
        };
        self.levels.push(level);
        if let SetExpr::Select(select) = q.body {
            select.from.iter().try_for_each(|item| self.note_merged(item))?;
        }
        if let Some(with) = q.with {
            self.with(with)?;
        }
        match q.body {
            SetExpr::Select(select) => {
                let outputs = self.outputs(select, types)?;
                self.select(select, &outputs, names, own)?;
                self.order_by(q.order, &outputs)?;
            }
            SetExpr::Values(values) => {
                self.indent += STEP;
                self.text(" ");
                let is_plain = own.iter().enumerate().all(|(i, name)| *name == format!("column{}", i + 1));
                if is_plain {
                    self.values(values)?;
                } else {
                    self.select_values(values, own)?;
                }
                self.order_by_place(q.order, own, values)?;
            }
            SetExpr::SetOperation { .. } => {
                self.set_operation(q.body, names, own)?;
                let first = self.first_outputs(q.body)?;
                self.order_by_name(q.order, &first)?;
            }
            _ => return Err(SqlError::unsupported("this form of query in a view")),
        }
        let limit = if q.has_ties { " FETCH FIRST " } else { " LIMIT " };
        for (word, count) in [(" OFFSET ", q.offset), (limit, q.limit)] {
            let Some(count) = count else { continue };
            self.key_word(word, -STEP, STEP, 0);
            let is_all = matches!(count, ast::Expr::Identifier(i) if i.value.eq_ignore_ascii_case("all"));
            if is_all {
                self.text("ALL");
            } else if let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(n, _), .. }) = count
            {
                self.text(n);
            } else {
                let node = self.coerced(count, &DataType::Int8)?;
                self.node(&node, false)?;
            }
        }
        self.text(if q.has_ties { " ROWS WITH TIES" } else { "" });
        self.levels.pop();
        self.indent = indent;
        Ok(())
    }

    fn with(&mut self, with: &'q ast::With) -> Result<()> {
        self.indent += STEP;
        self.text(if with.recursive { " WITH RECURSIVE " } else { " WITH " });
        for (i, cte) in with.cte_tables.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            self.text(&quote_ident(&name_of(&cte.alias.name)));
            if !cte.alias.columns.is_empty() {
                let names: Vec<_> =
                    cte.alias.columns.iter().map(|c| quote_ident(&name_of(&c.name))).collect();
                self.texts(&["(", &names.join(", "), ")"]);
            }
            self.text(match cte.materialized {
                None => " AS (",
                Some(ast::CteAsMaterialized::Materialized) => " AS MATERIALIZED (",
                Some(ast::CteAsMaterialized::NotMaterialized) => " AS NOT MATERIALIZED (",
            });
            self.key_word("", 0, 0, 0);
            self.nested(&cte.query, true)?;
            self.key_word("", 0, 0, 0);
            self.text(")");
        }
        self.indent -= STEP;
        self.key_word("", 0, 0, 0);
        Ok(())
    }

    /// The columns of a select list, `*` spelled out.
    fn outputs(&mut self, select: &'q ast::Select, types: &[DataType]) -> Result<Vec<Output<'q>>> {
        let mut outputs = Vec::with_capacity(select.projection.len());
        let findings = self.findings;
        let star =
            |c: &'q ScopeColumn| Output { source: Source::Star(c), name: c.name.to_string(), ty: None };
        for item in select.projection.iter().filter(|item| !crate::parse::is_empty_list(item)) {
            match item {
                SelectItem::UnnamedExpr(e) if super::row::is_expanded(e) => {
                    for (at, field) in self.ty(e).fields().iter().enumerate() {
                        outputs.push(Output {
                            source: Source::Field(e, at),
                            name: field.name.clone(),
                            ty: None,
                        });
                    }
                }
                SelectItem::UnnamedExpr(e) | SelectItem::ExprWithAlias { expr: e, .. } => {
                    let name = match item {
                        SelectItem::ExprWithAlias { alias, .. } => name_of(alias),
                        _ => column_name(e).unwrap_or("?column?".into()),
                    };
                    outputs.push(Output {
                        source: Source::Expr(e),
                        name,
                        ty: types.get(outputs.len()).cloned(),
                    });
                }
                SelectItem::Wildcard(_) => {
                    let scope =
                        findings.from(select).ok_or_else(|| SqlError::internal("a query was bound"))?;
                    outputs.extend(scope.columns.iter().map(|(c, _)| c).filter(|c| !c.hidden).map(star));
                }
                SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    let alias = names_of(name)?.pop().unwrap_or_default();
                    let scope =
                        findings.from(select).ok_or_else(|| SqlError::internal("a query was bound"))?;
                    let table = scope.tables.iter().find(|t| *t.alias == *alias);
                    let table =
                        table.ok_or_else(|| SqlError::unsupported("* of an outer query in a view"))?;
                    outputs.extend(table.columns.iter().filter(|c| !c.hidden).map(star));
                }
                _ => return Err(SqlError::unsupported("this form of a select list in a view")),
            }
        }
        Ok(outputs)
    }

    fn output_node(&mut self, output: &Output<'q>) -> Result<Node<'q>> {
        match (output.source, &output.ty) {
            (Source::Star(column), _) => self.star_column(column),
            (Source::Expr(e), Some(ty)) if self.ty(e) == DataType::Unknown => self.coerced(e, ty),
            (Source::Field(e, at), _) => {
                Ok(Node::Field { row: Box::new(self.expr(e)?), name: self.ty(e).fields()[at].name.clone() })
            }
            (Source::Expr(e), _) => Ok(match self.settled(e)? {
                // Without a cast `t.*` would be read as columns here.
                Node::Column { qualifier, name, domain } if name == names::whole_row_mark() => {
                    let name = format!("{name}::{}", self.type_name(&self.ty(e)));
                    Node::Column { qualifier, name, domain }
                }
                node => node,
            }),
        }
    }

    fn select(
        &mut self,
        s: &'q ast::Select,
        outputs: &[Output<'q>],
        names: Names,
        own: &[String],
    ) -> Result<()> {
        self.indent += STEP;
        self.text(" SELECT");
        match &s.distinct {
            Some(ast::Distinct::On(keys)) => {
                self.text(" DISTINCT ON (");
                for (i, e) in keys.iter().enumerate() {
                    self.text(if i > 0 { ", " } else { "" });
                    let node = self.key_node(e, outputs, true)?;
                    self.key(&node)?;
                }
                self.text(")");
            }
            Some(ast::Distinct::Distinct) => self.text(" DISTINCT"),
            _ => {}
        }
        for (i, output) in outputs.iter().enumerate() {
            self.text(if i > 0 { ", " } else { " " });
            let node = self.output_node(output)?;
            self.item_of_list(i == 0, |w| w.output(&node, i, &output.name, names, own))?;
        }
        for (i, item) in s.from.iter().enumerate() {
            if i == 0 {
                self.key_word(" FROM ", -STEP, STEP, 2);
                self.joined(item)?;
            } else {
                self.text(", ");
                self.item_of_list(false, |w| w.joined(item))?;
            }
        }
        if let Some(condition) = &s.selection {
            self.key_word(" WHERE ", -STEP, STEP, 1);
            let node = self.coerced(condition, &DataType::Bool)?;
            self.node(&node, false)?;
        }
        self.group_by(&s.group_by, outputs)?;
        if let Some(condition) = &s.having {
            self.key_word(" HAVING ", -STEP, STEP, 0);
            let node = self.coerced(condition, &DataType::Bool)?;
            self.node(&node, false)?;
        }
        for (i, window) in s.named_window.iter().enumerate() {
            if i == 0 {
                self.key_word(" WINDOW ", -STEP, STEP, 1);
            } else {
                self.text(", ");
            }
            let ast::NamedWindowExpr::WindowSpec(spec) = &window.1 else {
                return Err(SqlError::unsupported("a window defined as another one"));
            };
            self.texts(&[&quote_ident(&name_of(&window.0)), " AS "]);
            let spec = self.window_spec(spec)?;
            self.window(&spec)?;
        }
        Ok(())
    }

    /// A column of a select list, with its name where it has not got that anyway.
    fn output(&mut self, node: &Node<'q>, at: usize, name: &str, names: Names, own: &[String]) -> Result<()> {
        let alias = match names {
            Names::OfView | Names::BehindView => format!("\"\0:{}\"", at + 1),
            Names::Visible | Names::Hidden => quote_ident(name),
        };
        if let Node::Column { qualifier, name: column, .. } = node {
            if *column == alias {
                self.texts(&[qualifier, column]);
            } else {
                self.texts(&[qualifier, "\0~", column, "\0= AS ", &alias, "\0;"]);
            }
            return Ok(());
        }
        self.node(node, true)?;
        let name = own.get(at).map_or(name, String::as_str);
        if matches!(names, Names::OfView | Names::Visible) || name != "?column?" {
            self.texts(&[" AS ", &alias]);
        }
        Ok(())
    }

    fn group_by(&mut self, group_by: &'q ast::GroupByExpr, outputs: &[Output<'q>]) -> Result<()> {
        let ast::GroupByExpr::Expressions(exprs, _) = group_by else { return Ok(()) };
        for (i, e) in exprs.iter().enumerate() {
            if i == 0 {
                self.key_word(" GROUP BY ", -STEP, STEP, 1);
            } else {
                self.text(", ");
            }
            let (word, sets) = match e {
                ast::Expr::GroupingSets(sets) => ("GROUPING SETS (", sets),
                ast::Expr::Rollup(sets) => ("ROLLUP(", sets),
                ast::Expr::Cube(sets) => ("CUBE(", sets),
                ast::Expr::Tuple(list) if list.is_empty() => {
                    self.text("()");
                    continue;
                }
                _ => {
                    let node = self.key_node(e, outputs, false)?;
                    self.key(&node)?;
                    continue;
                }
            };
            self.text(word);
            for (i, set) in sets.iter().enumerate() {
                self.text(if i > 0 { ", " } else { "" });
                let is_bare = set.len() == 1 && !word.starts_with('G');
                self.text(if is_bare { "" } else { "(" });
                for (j, e) in set.iter().enumerate() {
                    self.text(if j > 0 { ", " } else { "" });
                    let node = self.key_node(e, outputs, false)?;
                    self.key(&node)?;
                }
                self.text(if is_bare { "" } else { ")" });
            }
            self.text(")");
        }
        Ok(())
    }

    /// What a key of ORDER BY, DISTINCT ON or GROUP BY stands for: a place or a name of the select list, or itself.
    fn key_node(&mut self, e: &'q ast::Expr, outputs: &[Output<'q>], names_first: bool) -> Result<Node<'q>> {
        if let Some(place) = ordinal(e, "ORDER BY", outputs.len())? {
            return self.output_node(&outputs[place]);
        }
        if let ast::Expr::Identifier(i) = e {
            let name = name_of(i);
            let output = outputs.iter().find(|o| o.name == name);
            let own = if names_first { None } else { self.own_column(i) };
            if let (None, Some(output)) = (own, output) {
                return self.output_node(output);
            }
        }
        if !names_first
            && let ast::Expr::Identifier(i) = e
            && self.own_column(i).is_some()
        {
            return self.column(e, std::slice::from_ref(i));
        }
        self.settled(e)
    }

    fn order_by(&mut self, keys: &'q [ast::OrderByExpr], outputs: &[Output<'q>]) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        self.key_word(" ORDER BY ", -STEP, STEP, 1);
        let mut written = Vec::with_capacity(keys.len());
        for key in keys {
            let (descending, nulls_first) = direction(&key.options);
            written.push(Key { node: self.key_node(&key.expr, outputs, true)?, descending, nulls_first });
        }
        self.keys(&written)
    }

    /// ORDER BY of a set operation, which names columns by their place.
    fn order_by_name(&mut self, keys: &'q [ast::OrderByExpr], names: &[String]) -> Result<()> {
        for (i, key) in keys.iter().enumerate() {
            if i == 0 {
                self.key_word(" ORDER BY ", -STEP, STEP, 1);
            } else {
                self.text(", ");
            }
            let place = match (&key.expr, ordinal(&key.expr, "ORDER BY", names.len())?) {
                (_, Some(place)) => Some(place),
                (ast::Expr::Identifier(name), None) => names.iter().position(|n| *n == name_of(name)),
                _ => None,
            };
            let place = place.ok_or_else(|| SqlError::internal("a key of a set operation names a column"))?;
            self.text(&(place + 1).to_string());
            let (descending, nulls_first) = direction(&key.options);
            self.text(node::direction(descending, nulls_first));
        }
        Ok(())
    }

    fn order_by_place(
        &mut self,
        keys: &'q [ast::OrderByExpr],
        own: &[String],
        v: &ast::Values,
    ) -> Result<()> {
        let width = v.rows.first().map_or(own.len(), |row| row.content.len());
        let names: Vec<String> = (1..=width).map(|i| format!("column{i}")).collect();
        self.order_by_name(keys, &names)
    }

    fn values(&mut self, v: &'q ast::Values) -> Result<()> {
        let types = self.findings.types(v).to_vec();
        self.text("VALUES ");
        for (i, row) in v.rows.iter().enumerate() {
            self.text(if i > 0 { ", (" } else { "(" });
            for (j, e) in row.content.iter().enumerate() {
                self.text(if j > 0 { "," } else { "" });
                let node = match types.get(j) {
                    Some(ty) => self.coerced(e, ty)?,
                    None => self.settled(e)?,
                };
                self.node(&node, false)?;
            }
            self.text(")");
        }
        Ok(())
    }

    /// VALUES whose columns have other names than their own.
    fn select_values(&mut self, v: &'q ast::Values, own: &[String]) -> Result<()> {
        self.text("SELECT ");
        for i in 1..=own.len() {
            self.text(if i > 1 { ", " } else { "" });
            self.item_of_list(i == 1, |w| {
                w.text(&format!("\"*VALUES*\".\0~column{i}\0= AS \"\0:{i}\"\0;"));
                Ok(())
            })?;
        }
        self.key_word(" FROM ", -STEP, STEP, 2);
        self.text("(");
        self.values(v)?;
        self.text(") \"*VALUES*\"");
        Ok(())
    }

    fn set_operation(&mut self, body: &'q SetExpr, names: Names, own: &[String]) -> Result<()> {
        let SetExpr::SetOperation { left, op, set_quantifier, right } = body else {
            return self.operand_of_set(body, names, own);
        };
        let (left, right) = (unwrapped(left), unwrapped(right));
        let is_same = |e: &SetExpr| {
            matches!(e, SetExpr::SetOperation { op: o, set_quantifier: q, .. }
            if o == op && (*q == ast::SetQuantifier::All) == (*set_quantifier == ast::SetQuantifier::All))
        };
        let is_nested = |e: &SetExpr| matches!(e, SetExpr::SetOperation { .. });
        let has_parentheses = is_nested(left) && !is_same(left);
        let step = if has_parentheses { STEP } else { 0 };
        if has_parentheses {
            self.text("(");
            self.key_word("", step, 0, 0);
        }
        self.set_operation(left, names, own)?;
        self.key_word(if has_parentheses { ") " } else { "" }, -step, 0, 0);
        self.text(match op {
            ast::SetOperator::Union => "UNION ",
            ast::SetOperator::Intersect => "INTERSECT ",
            _ => "EXCEPT ",
        });
        self.text(if *set_quantifier == ast::SetQuantifier::All { "ALL " } else { "" });
        let step = if is_nested(right) { STEP } else { 0 };
        self.text(if step > 0 { "(" } else { "" });
        self.key_word("", step, 0, 0);
        self.set_operation(right, names.of_second(), own)?;
        self.indent -= step;
        if step > 0 {
            self.key_word(")", 0, 0, 0);
        }
        Ok(())
    }

    fn operand_of_set(&mut self, body: &'q SetExpr, names: Names, own: &[String]) -> Result<()> {
        let plain = Parts { with: None, body, order: &[], limit: None, has_ties: false, offset: None };
        let parts = if let SetExpr::Query(q) = body { parts_of(q)? } else { plain };
        let types = self.findings.types(body).to_vec();
        let has_clauses = parts.with.is_some()
            || !parts.order.is_empty()
            || parts.limit.is_some()
            || parts.offset.is_some();
        self.text(if has_clauses { "(" } else { "" });
        self.query_parts(&parts, names, own, &types)?;
        self.text(if has_clauses { ")" } else { "" });
        Ok(())
    }

    /// The names of a set operation's columns: those of its first query.
    fn first_outputs(&mut self, body: &'q SetExpr) -> Result<Vec<String>> {
        match body {
            SetExpr::SetOperation { left, .. } => self.first_outputs(left),
            SetExpr::Query(q) => self.first_outputs(&q.body),
            SetExpr::Select(s) => Ok(self.outputs(s, &[])?.into_iter().map(|o| o.name).collect()),
            SetExpr::Values(v) => {
                let width = v.rows.first().map_or(0, |row| row.content.len());
                Ok((1..=width).map(|i| format!("column{i}")).collect())
            }
            _ => Ok(Vec::new()),
        }
    }

    /// The types of a subquery's columns.
    fn output_types(&self, query: &ast::Query) -> Vec<DataType> {
        self.findings.types(query).to_vec()
    }
}

/// An operand of a set operation without parentheses that mean nothing.
fn unwrapped(e: &SetExpr) -> &SetExpr {
    match e {
        SetExpr::Query(q)
            if q.with.is_none() && q.order_by.is_none() && q.limit_clause.is_none() && q.fetch.is_none() =>
        {
            unwrapped(&q.body)
        }
        other => other,
    }
}
