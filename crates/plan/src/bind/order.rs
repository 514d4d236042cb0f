//! ORDER BY and LIMIT.

use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState};
use sqlparser::ast::{self, NonBlock};

use super::expr::{Clause, Cx, position, strip_nested};
use super::scope::Scope;
use super::{At, Binder, COUNT};
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts, Rel};
use crate::physical::{FrameBound, FrameExclusion, FrameUnit, WindowCall, WindowFrame, WindowFunction};

/// Descending, and NULLs first; their default follows the direction.
pub(super) fn direction(options: &ast::OrderByOptions) -> (bool, bool) {
    let descending = match &options.sort {
        Some(ast::OrderBySort::Using(op)) => matches!(op.to_string().as_str(), ">" | "~>~"),
        other => matches!(other, Some(ast::OrderBySort::Desc)),
    };
    (descending, options.nulls_first.unwrap_or(descending))
}

/// `true` for `USING ~<~` and `USING ~>~`, which sort texts by their bytes whatever their collation.
pub(super) fn is_bytewise(options: &ast::OrderByOptions) -> bool {
    matches!(&options.sort, Some(ast::OrderBySort::Using(op)) if matches!(op.to_string().as_str(), "~<~" | "~>~"))
}

/// Checks that a key of this type can be sorted as it asks.
fn check_key(key: &ast::OrderByExpr, ty: &DataType) -> Result<()> {
    let at = position(&key.expr);
    if let Some(ast::OrderBySort::Using(op)) = &key.options.sort {
        match op.to_string().as_str() {
            "<" | ">" => {}
            "~<~" | "~>~" if ty.is_string() || ty.is_collatable() => {}
            "~<~" | "~>~" => {
                let message = format!("operator does not exist: {ty} {op} {ty}");
                return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at));
            }
            _ => return Err(SqlError::unsupported(format!("ORDER BY USING {op}"))),
        }
    }
    super::types::needs_order(ty, at)
}

/// The keys of an ORDER BY clause.
pub(super) fn order_keys(order: Option<&ast::OrderBy>) -> Result<&[ast::OrderByExpr]> {
    let Some(order) = order else { return Ok(&[]) };
    if order.interpolate.is_some() {
        return Err(SqlError::unsupported("INTERPOLATE"));
    }
    match &order.kind {
        ast::OrderByKind::Expressions(keys) => Ok(keys),
        ast::OrderByKind::All(_) => Err(SqlError::unsupported("ORDER BY ALL")),
    }
}

/// `(SELECT ... LIMIT 1) OFFSET 1` as one query with all the clauses, since parentheses do not part them. `None` unless
/// a count stands inside and an order or a count outside, or any clause inside and a lock or WITH TIES outside.
pub(super) fn with_inner_limit(q: &ast::Query) -> Result<Option<ast::Query>> {
    let has_count = |q: &ast::Query| q.limit_clause.is_some() || q.fetch.is_some();
    let mut inner = q;
    while let ast::SetExpr::Query(below) = &*inner.body
        && (std::ptr::eq(inner, q) || !super::query::has_clauses(inner))
    {
        inner = below;
    }
    let is_counted = has_count(inner) && (has_count(q) || q.order_by.is_some());
    let has_ties = q.order_by.is_none() && q.fetch.as_ref().is_some_and(|fetch| fetch.with_ties);
    let needs_select = (has_ties || !q.locks.is_empty()) && super::query::has_clauses(inner);
    if std::ptr::eq(inner, q) || !(is_counted || needs_select) {
        return Ok(None);
    }
    let counts = |q: &ast::Query| match q.limit_clause.clone() {
        Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => (limit, offset),
        _ => (None, None),
    };
    let ((limit, offset), (inner_limit, inner_offset)) = (counts(q), counts(inner));
    let twice = [
        ("ORDER BY", q.order_by.is_some() && inner.order_by.is_some()),
        ("OFFSET", offset.is_some() && inner_offset.is_some()),
        ("LIMIT", (limit.is_some() || q.fetch.is_some()) && (inner_limit.is_some() || inner.fetch.is_some())),
        ("WITH", q.with.is_some() && inner.with.is_some()),
    ];
    if let Some((clause, _)) = twice.into_iter().find(|(_, is_twice)| *is_twice) {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, format!("multiple {clause} clauses not allowed")));
    }
    let (limit, offset) = (limit.or(inner_limit), offset.or(inner_offset));
    let mut merged = inner.clone();
    merged.with = merged.with.or_else(|| q.with.clone());
    merged.order_by = merged.order_by.or_else(|| q.order_by.clone());
    merged.fetch = merged.fetch.or_else(|| q.fetch.clone());
    merged.locks.extend(q.locks.iter().cloned());
    merged.limit_clause = Some(ast::LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
    Ok(Some(merged))
}

/// `ORDER BY 2`: the ordinal, if the expression is an integer constant. Other constants are an error.
pub(super) fn ordinal(e: &ast::Expr, clause: &str, columns: usize) -> Result<Option<usize>> {
    if let ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } = e
        && let ast::Expr::Value(v) = &**expr
        && let ast::Value::Number(n, _) = &v.value
        && n.parse::<i64>().is_ok()
    {
        let message = format!("{clause} position -{n} is not in select list");
        let state = SqlState::INVALID_COLUMN_REFERENCE;
        return Err(SqlError::new(state, message).at(super::expr::position(e)));
    }
    let ast::Expr::Value(v) = strip_nested(e) else { return Ok(None) };
    match &v.value {
        ast::Value::Number(n, _) => {
            let Ok(i) = n.parse::<usize>() else {
                let message = format!("non-integer constant in {clause}");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(super::pos(v.span)));
            };
            if i == 0 || i > columns {
                let message = format!("{clause} position {i} is not in select list");
                return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(super::pos(v.span)));
            }
            Ok(Some(i - 1))
        }
        ast::Value::Placeholder(_) | ast::Value::Null | ast::Value::Boolean(_) => Ok(None),
        _ => {
            let message = format!("non-integer constant in {clause}");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(super::pos(v.span)))
        }
    }
}

impl Binder<'_> {
    /// Refuses a key of ORDER BY whose values have no order.
    pub(super) fn check_sort_key(&self, key: &ast::OrderByExpr, value: &Expr) -> Result<()> {
        check_key(key, &value.ty())?;
        // The order of the texts is no order of age in PostgreSQL either. Copies use it only to have some order.
        if value.ty().is_string() {
            return Ok(());
        }
        self.refuse_xmin(value, "ordering by", position(&key.expr))
    }

    /// `true` if a key's operator sets aside a collation that the statement may have.
    pub(super) fn overrides_collation(&self, key: &ast::OrderByExpr) -> bool {
        is_bytewise(&key.options) && self.has_collations()
    }

    /// The expression by which a key with this value is sorted.
    pub(super) fn sorted_by(&mut self, key: &ast::OrderByExpr, value: Expr) -> Result<Expr> {
        if !self.overrides_collation(key) {
            return Ok(value);
        }
        self.labelled(value, super::collation::Derived::Explicit(meridian_catalog::collation::C))
    }

    /// LIMIT, OFFSET and FETCH around a relation.
    pub(super) fn limit(&mut self, rel: Rel, q: &ast::Query, scope: &Scope<'_>) -> Result<Rel> {
        let (mut limit, mut offset) = (None, None);
        match &q.limit_clause {
            None => {}
            Some(ast::LimitClause::LimitOffset { limit: l, offset: o, limit_by }) => {
                if !limit_by.is_empty() {
                    return Err(SqlError::unsupported("LIMIT BY"));
                }
                limit = l.as_ref();
                offset = o.as_ref().map(|o| &o.value);
            }
            Some(ast::LimitClause::OffsetCommaLimit { .. }) => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "LIMIT #,# syntax is not supported")
                    .with_hint("Use separate LIMIT and OFFSET clauses."));
            }
        }
        let one;
        if let Some(f) = &q.fetch {
            if f.percent {
                return Err(SqlError::unsupported("FETCH FIRST PERCENT"));
            }
            limit = match &f.quantity {
                Some(n) => Some(n),
                None if f.with_ties && limit.is_some() => limit,
                None => {
                    one = ast::Expr::Value(ast::Value::Number("1".into(), false).into());
                    Some(&one)
                }
            };
        }
        let limit = limit.map(|e| self.count(e, Clause::Limit, scope)).transpose()?.filter(|e| !is_null(e));
        let offset =
            offset.map(|e| self.count(e, Clause::Offset, scope)).transpose()?.filter(|e| !is_null(e));
        if q.fetch.as_ref().is_some_and(|f| f.with_ties) {
            return self.with_ties(rel, q, limit, offset);
        }
        if limit.is_none() && offset.is_none() {
            return Ok(rel);
        }
        Ok(match rel {
            // The sort keeps only the first rows if the limit stands right above it. Rows before an offset have their effects.
            Rel::Project { input, exprs } if offset.is_none() && matches!(*input, Rel::Sort { .. }) => {
                Rel::Project { input: Box::new(Rel::Limit { input, limit, offset }), exprs }
            }
            rel => Rel::Limit { input: Box::new(rel), limit, offset },
        })
    }

    /// `FETCH FIRST n ROWS WITH TIES`: the rows whose rank is no greater than the offset and `n` together.
    fn with_ties(
        &mut self,
        rel: Rel,
        q: &ast::Query,
        limit: Option<Expr>,
        mut offset: Option<Expr>,
    ) -> Result<Rel> {
        if q.order_by.is_none() {
            let message = "WITH TIES cannot be specified without ORDER BY clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let Some(mut limit) = limit else {
            let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
            return Err(SqlError::new(SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message));
        };
        [&mut limit].into_iter().chain(&mut offset).for_each(Expr::share_subqueries);
        let counts = || [&limit].into_iter().chain(&offset);
        if q.locks.iter().any(|lock| lock.nonblock == Some(NonBlock::SkipLocked)) {
            let message = "SKIP LOCKED and WITH TIES options cannot be used together";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if !counts().all(Expr::may_move) {
            return Err(SqlError::unsupported("WITH TIES together with a volatile count"));
        }
        let rank = self.draft.new_col();
        let (zero, ranked) = (Expr::Const(Datum::Int(0), COUNT), Expr::column(rank, COUNT));
        let skipped =
            Expr::Coalesce { args: offset.iter().cloned().chain([zero.clone()]).collect(), ty: COUNT };
        let behind = self.operator("-", ranked.clone(), skipped, 0)?;
        let is_wanted = self.operator("<=", behind, limit.clone(), 0)?;
        let mut conds = vec![Expr::IsBool { input: Box::new(is_wanted), value: false, negated: true }];
        // In this form the planner sees how many rows the window needs.
        if let last @ Expr::Const(Datum::Int(_), _) =
            crate::bounds::last_row(&limit, offset.as_ref().unwrap_or(&zero))
        {
            conds = vec![self.operator("<=", ranked, last, 0)?];
        }
        let rel = ranked_by_its_order(rel, rank, Conjuncts::new(conds))?;
        // LIMIT refuses a negative count, and gives nothing for none.
        let is_some = self.operator(">", limit.clone(), zero, 0)?;
        let limit = Expr::Case {
            branches: vec![(is_some, Expr::null(COUNT))],
            otherwise: Box::new(limit),
            ty: COUNT,
        };
        Ok(Rel::Limit { input: Box::new(rel), limit: Some(limit), offset })
    }

    /// A count may name the columns of outer queries.
    fn count(&mut self, e: &ast::Expr, clause: Clause, scope: &Scope<'_>) -> Result<Expr> {
        // LIMIT ALL
        if let ast::Expr::Identifier(i) = e
            && i.quote_style.is_none()
            && i.value.eq_ignore_ascii_case("all")
        {
            return Ok(Expr::null(COUNT));
        }
        let bound = self.expr(e, &mut Cx::new(scope, clause))?;
        let from = bound.ty();
        let at = position(e);
        let count = self.coerce(bound, &COUNT, CastContext::Assignment, at).map_err(|err| {
            if err.state == SqlState::CANNOT_COERCE {
                let message = format!("argument of {} must be type bigint, not type {from}", clause.name());
                SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at)
            } else {
                err
            }
        })?;
        if let Expr::Const(Datum::Int(n), _) = &count
            && *n < 0
        {
            return Err(match clause {
                Clause::Limit => {
                    SqlError::new(SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT must not be negative")
                }
                _ => {
                    let state = SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE;
                    SqlError::new(state, "OFFSET must not be negative")
                }
            });
        }
        Ok(count)
    }
}

fn is_null(e: &Expr) -> bool {
    matches!(e, Expr::Const(Datum::Null, _))
}

/// Sorted rows, as far as conditions hold of their rank.
fn ranked_by_its_order(rel: Rel, rank: ColId, conds: Conjuncts) -> Result<Rel> {
    let (input, keys) = match rel {
        Rel::Project { input, exprs } => {
            return Ok(Rel::Project { input: Box::new(ranked_by_its_order(*input, rank, conds)?), exprs });
        }
        Rel::Sort { input, keys } => (input, keys),
        _ => return Err(SqlError::unsupported("WITH TIES in this form of query")),
    };
    let (start, end) = (FrameBound::UnboundedPreceding, FrameBound::CurrentRow);
    let frame = WindowFrame { unit: FrameUnit::Range, start, end, exclusion: FrameExclusion::None };
    let call = WindowCall {
        function: WindowFunction::Rank,
        args: Vec::new(),
        frame_args: 0,
        filter: None,
        frame,
        ty: COUNT,
    };
    let input = Box::new(Rel::Sort { input, keys: keys.clone() });
    let ranked =
        Rel::Window { input, partition: Vec::new(), order: keys.clone(), functions: vec![(rank, call)] };
    Ok(Rel::Sort { input: Box::new(Rel::Filter { input: Box::new(ranked), conds }), keys })
}
