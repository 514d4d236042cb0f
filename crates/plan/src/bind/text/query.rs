//! Prints the clauses around a SELECT: WITH, set operations, VALUES and LIMIT.

use std::sync::LazyLock;

use meridian_catalog::quote_ident;
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, SetExpr};

use super::node::STEP;
use super::{Findings, Names, Writer};
use crate::bind::expr::strip_nested;
use crate::bind::order::{order_keys, ordinal};
use crate::bind::{name_of, names_of};
use crate::parse::markers::is_key_lock;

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
    locks: &'q [ast::LockClause],
}

fn parts_of<'q>(findings: &'q Findings, query: &'q ast::Query) -> Result<Parts<'q>> {
    let query = findings.expanded(query);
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
        locks: &query.locks,
    };
    let SetExpr::Query(inner) = own.body else { return Ok(own) };
    let inner = parts_of(findings, inner)?;
    if !own.locks.is_empty() && !inner.locks.is_empty() {
        return Err(SqlError::unsupported("FOR UPDATE on both sides of a parenthesis in stored SQL"));
    }
    Ok(Parts {
        with: own.with.or(inner.with),
        body: inner.body,
        order: if own.order.is_empty() { inner.order } else { own.order },
        limit: own.limit.or(inner.limit),
        has_ties: if own.limit.is_some() { own.has_ties } else { inner.has_ties },
        offset: own.offset.or(inner.offset),
        locks: if own.locks.is_empty() { inner.locks } else { own.locks },
    })
}

impl<'q> Writer<'_, 'q> {
    /// A query within another.
    pub(super) fn nested(&mut self, query: &'q ast::Query, visible: bool) -> Result<()> {
        self.query(query, if visible { Names::Visible } else { Names::Hidden }, &[])
    }

    pub(super) fn query(&mut self, query: &'q ast::Query, names: Names, own: &[String]) -> Result<()> {
        let parts = parts_of(self.findings, query)?;
        self.query_parts(&parts, names, own, &[])
    }

    /// The query of an INSERT, whose untyped literals get the types of its targets.
    pub(super) fn inserted_query(&mut self, query: &'q ast::Query, types: &[DataType]) -> Result<()> {
        self.query_parts(&parts_of(self.findings, query)?, Names::Hidden, &[], types)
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
            select.named_window.iter().for_each(|window| self.note_window(window));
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
                let values = self.findings.expanded(values);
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
            SetExpr::Insert(s) | SetExpr::Update(s) | SetExpr::Delete(s) | SetExpr::Merge(s) => {
                self.write(s, names)?
            }
            SetExpr::Query(_) | SetExpr::Table(_) => {
                return Err(SqlError::unsupported("this form of query in a view"));
            }
        }
        let limit = if q.has_ties { " FETCH FIRST (" } else { " LIMIT " };
        for (word, count) in [(" OFFSET ", q.offset), (limit, q.limit)] {
            let Some(count) = count.map(strip_nested) else { continue };
            self.key_word(word, -STEP, STEP, 0);
            let is_all = matches!(count, ast::Expr::Identifier(i)
                if i.quote_style.is_none() && i.value.eq_ignore_ascii_case("all"));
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
        self.text(if q.has_ties { ") ROWS WITH TIES" } else { "" });
        q.locks.iter().try_for_each(|lock| self.lock(lock))?;
        self.levels.pop();
        self.indent = indent;
        Ok(())
    }

    fn note_window(&mut self, ast::NamedWindowDefinition(name, window): &'q ast::NamedWindowDefinition) {
        if let ast::NamedWindowExpr::WindowSpec(spec) = window
            && let Some(key) = self.first_key(spec)
            && let Some(level) = self.levels.last_mut()
        {
            level.window_keys.insert(name_of(name), key);
        }
    }

    fn lock(&mut self, lock: &ast::LockClause) -> Result<()> {
        if !self.is_body {
            return Err(SqlError::unsupported("FOR UPDATE in a view"));
        }
        let mut of = lock.of.as_ref().map(names_of).transpose()?.unwrap_or_default();
        let words = match (lock.lock_type, of.pop_if(|name| is_key_lock(name))) {
            (ast::LockType::Update, None) => " FOR UPDATE",
            (ast::LockType::Update, Some(_)) => " FOR NO KEY UPDATE",
            (ast::LockType::Share, None) => " FOR SHARE",
            (ast::LockType::Share, Some(_)) => " FOR KEY SHARE",
        };
        self.key_word(words, -STEP, STEP, 0);
        if let Some(alias) = of.last() {
            let name =
                self.name_of_item(alias).ok_or_else(|| SqlError::internal("a locked item was bound"))?;
            self.texts(&[" OF ", &name]);
        }
        self.text(match lock.nonblock {
            None => "",
            Some(ast::NonBlock::Nowait) => " NOWAIT",
            Some(ast::NonBlock::SkipLocked) => " SKIP LOCKED",
        });
        Ok(())
    }

    fn with(&mut self, with: &'q ast::With) -> Result<()> {
        self.indent += STEP;
        if let Some(level) = self.levels.last_mut() {
            level.ctes.extend(with.cte_tables.iter().map(|cte| name_of(&cte.alias.name)));
        }
        self.text(if with.recursive { " WITH RECURSIVE " } else { " WITH " });
        for (i, cte) in with.cte_tables.iter().enumerate() {
            let cte = self.findings.expanded(cte);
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

    /// ORDER BY of a set operation, which names columns by their place.
    fn order_by_name(&mut self, keys: &'q [ast::OrderByExpr], names: &[String]) -> Result<()> {
        for (i, key) in keys.iter().enumerate() {
            if i == 0 {
                self.key_word(" ORDER BY ", -STEP, STEP, 1);
            } else {
                self.text(", ");
            }
            let place = match (strip_nested(&key.expr), ordinal(&key.expr, "ORDER BY", names.len())?) {
                (_, Some(place)) => Some(place),
                (ast::Expr::Identifier(name), None) => names.iter().position(|n| *n == name_of(name)),
                _ => None,
            };
            let place = place.ok_or_else(|| SqlError::internal("a key of a set operation names a column"))?;
            self.text(&(place + 1).to_string());
            self.text(super::node::direction(&key.options));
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
        let plain =
            Parts { with: None, body, order: &[], limit: None, has_ties: false, offset: None, locks: &[] };
        let parts = if let SetExpr::Query(q) = body { parts_of(self.findings, q)? } else { plain };
        let types = self.findings.types(body).to_vec();
        let has_clauses = parts.with.is_some()
            || !parts.order.is_empty()
            || parts.limit.is_some()
            || parts.offset.is_some()
            || !parts.locks.is_empty();
        self.text(if has_clauses { "(" } else { "" });
        self.query_parts(&parts, names, own, &types)?;
        self.text(if has_clauses { ")" } else { "" });
        Ok(())
    }

    /// The names of a set operation's columns: those of its first query.
    fn first_outputs(&mut self, body: &'q SetExpr) -> Result<Vec<String>> {
        match body {
            SetExpr::SetOperation { left, .. } => self.first_outputs(left),
            SetExpr::Query(q) => self.first_outputs(&self.findings.expanded(&**q).body),
            SetExpr::Select(s) => Ok(self.outputs(s, &[])?.into_iter().map(|o| o.name).collect()),
            SetExpr::Values(v) => {
                let width = self.findings.expanded(v).rows.first().map_or(0, |row| row.content.len());
                Ok((1..=width).map(|i| format!("column{i}")).collect())
            }
            _ => Ok(Vec::new()),
        }
    }
}

/// An operand of a set operation without parentheses that mean nothing.
fn unwrapped(e: &SetExpr) -> &SetExpr {
    match e {
        SetExpr::Query(q)
            if q.with.is_none()
                && q.order_by.is_none()
                && q.limit_clause.is_none()
                && q.fetch.is_none()
                && q.locks.is_empty() =>
        {
            unwrapped(&q.body)
        }
        other => other,
    }
}
