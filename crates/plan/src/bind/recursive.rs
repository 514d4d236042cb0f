//! `WITH RECURSIVE`: a query that is defined by a UNION with itself.
//!
//! PostgreSQL's rules are kept, also where a broader definition would have a meaning here: the step mentions the query
//! once, in FROM, not where an outer join or an aggregate would have to see all of its rows.

use std::ops::ControlFlow;

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::query::{Consumer, OutCol, count_relations, cte_columns, set_expr_position};
use super::scope::{CteEntry, CteSource, Scope};
use super::types::{common_type, needs_equality};
use super::{At, Binder, BoundQuery, pos};
use crate::logical::{LogicalRecursive, Rel};
use crate::physical::{JoinKind, SetOpKind};
use crate::walk::{Step, walk};

/// `42P19` for a reference in the wrong place.
pub(super) fn within(name: &str, place: &str) -> SqlError {
    let message = format!("recursive reference to query \"{name}\" must not appear within {place}");
    SqlError::new(SqlState::INVALID_RECURSION, message)
}

/// Whether the FROM items of a tree read the work table `index`.
fn reads_work(rel: &Rel, index: usize) -> bool {
    rel.any(&|rel| matches!(rel, Rel::Work { index: own, .. } if *own == index))
}

impl Binder<'_> {
    /// `true` if one query level calls an aggregate and has `name` in its own FROM. A subquery between them is allowed.
    fn aggregates_beside(&self, term: &SetExpr, name: &str) -> bool {
        let (mut outer, mut reads, mut aggregates) = (Vec::new(), false, false);
        let found = walk(term, &mut |step| {
            match step {
                Step::Query => outer.push((std::mem::take(&mut reads), std::mem::take(&mut aggregates))),
                Step::QueryEnd => (reads, aggregates) = outer.pop().unwrap_or_default(),
                Step::Relation(relation) => {
                    reads |= super::names_of(relation).is_ok_and(|parts| parts == [name])
                }
                Step::Expr(ast::Expr::Function(f)) if f.over.is_none() => {
                    aggregates |= !f.within_group.is_empty()
                        || super::func::call_syntax(f).is_ok_and(|call| self.names_aggregate(&call.written));
                }
                Step::Expr(_) => {}
            }
            if reads && aggregates { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        found.is_break()
    }

    /// Binds a common table expression that mentions itself.
    pub(super) fn recursive_query(
        &mut self,
        cte: &ast::Cte,
        name: &str,
        scope: &Scope<'_>,
    ) -> Result<BoundQuery> {
        let at = pos(cte.alias.name.span);
        let mut q = &*cte.query;
        while let SetExpr::Query(inner) = &*q.body
            && !super::query::has_clauses(q)
        {
            q = inner;
        }
        let invalid = |message: String| SqlError::new(SqlState::INVALID_RECURSION, message).at(at);
        let SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } = &*q.body else {
            return Err(invalid(format!(
                "recursive query \"{name}\" does not have the form non-recursive-term UNION [ALL] recursive-term"
            )));
        };
        refuse_clauses(q).map_err(|e| e.or_position(at))?;
        if count_relations(left).contains_key(name) {
            return Err(within(name, "its non-recursive term").at(at));
        }
        if count_relations(right).get(name).is_some_and(|n| *n > 1) {
            let message = format!("recursive reference to query \"{name}\" must not appear more than once");
            return Err(invalid(message));
        }
        let mut scope = Scope::child(scope);
        if let Some(with) = &q.with {
            self.with(with, &mut scope, q)?;
        }
        let base = self.set_expr(left, &scope, Consumer::Plain)?;
        let columns = cte_columns(name, &base, cte)?;
        let index = self.draft.new_work_table();
        self.note_base(index, &base.columns);
        let source = CteSource::Work { index, depth: self.nesting.subquery_depth() };
        scope
            .ctes
            .insert(name.to_owned(), CteEntry { columns: columns.clone(), origins: Vec::new(), source });
        let mut step = self.set_expr(right, &scope, Consumer::SetOperation)?;
        check_places(&step.rel, index, name).map_err(|e| e.or_position(at))?;
        let intersects = |rel: &Rel| {
            matches!(rel, Rel::SetOp(s) if s.kind == SetOpKind::Intersect) && reads_work(rel, index)
        };
        if step.rel.any(&intersects) {
            self.check_stored_call("a recursive reference within INTERSECT", at)?;
        }
        if self.aggregates_beside(right, name)
            && step.rel.any(
                &|rel| matches!(rel, Rel::Aggregate(a) if !a.aggs.is_empty() && reads_work(&a.input, index)),
            )
        {
            return Err(invalid(
                "aggregate functions are not allowed in a recursive query's recursive term".to_owned(),
            ));
        }
        let step_at = set_expr_position(right);
        if base.columns.len() != step.columns.len() {
            let message = "each UNION query must have the same number of columns";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(step_at));
        }
        for (i, (b, s)) in base.columns.iter().zip(&step.columns).enumerate() {
            let overall = common_type("UNION", &[b.ty.clone(), s.own_type()]).at(step_at)?;
            if !overall.same_type(&b.ty) {
                let message = format!(
                    "recursive query \"{name}\" column {} has type {} in non-recursive term but type {overall} overall",
                    i + 1,
                    b.ty
                );
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_hint("Cast the output of the non-recursive term to the correct type.")
                    .at(base_position(left, i)));
            }
        }
        // The step's values may exceed a length or a scale of the first term, and may pass to any other column.
        let fit =
            base.columns.iter().zip(&step.columns).all(|(b, s)| b.ty.type_modifier() < 0 || b.ty == s.ty);
        let types: Vec<_> =
            base.columns.iter().map(|c| if fit { c.ty.clone() } else { c.ty.without_modifier() }).collect();
        let all = matches!(set_quantifier, SetQuantifier::All);
        if !all {
            types.iter().enumerate().try_for_each(|(i, t)| needs_equality(t, base_position(left, i)))?;
        }
        if let Some(findings) = &mut self.findings {
            findings.note_operand(right, &types);
        }
        let step_cols = self.convert(&mut step, &types, step_at)?;
        let cols = self.draft.new_cols(types.len());
        self.collate_recursion(name, [&base.columns, &step.columns], &cols, all)?;
        let out = base.columns.iter().zip(&cols).zip(&types);
        let out = out.map(|((c, id), ty)| OutCol::typed(c.name.clone(), *id, ty.clone(), (0, 0))).collect();
        let recursive = LogicalRecursive {
            index,
            all,
            base_cols: base.columns.iter().map(|c| c.col).collect(),
            base: base.rel,
            step: step.rel,
            step_cols,
            cols,
            types,
        };
        let bound = BoundQuery { rel: Rel::Recursive(Box::new(recursive)), columns: out };
        Ok(self.with_correlated_rows(bound, &scope))
    }
}

/// Clauses around the UNION, which PostgreSQL does not have either.
fn refuse_clauses(q: &ast::Query) -> Result<()> {
    let what = if q.order_by.is_some() {
        "ORDER BY"
    } else if q.limit_clause.is_some() || q.fetch.is_some() {
        "LIMIT"
    } else if !q.locks.is_empty() {
        "FOR UPDATE/SHARE"
    } else {
        return Ok(());
    };
    let message = format!("{what} in a recursive query is not implemented");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Refuses a reference to the query where all of its rows would have to be known.
fn check_places(rel: &Rel, index: usize, name: &str) -> Result<()> {
    let reads = |r: &Rel| reads_work(r, index);
    match rel {
        Rel::Join { kind, left, right, .. } => {
            let nullable = match kind {
                JoinKind::Left => reads(right),
                JoinKind::Right => reads(left),
                JoinKind::Full => reads(left) || reads(right),
                _ => false,
            };
            if nullable {
                return Err(within(name, "an outer join"));
            }
        }
        Rel::SetOp(s) => match s.kind {
            SetOpKind::Except if reads(&s.right) => return Err(within(name, "EXCEPT")),
            SetOpKind::Intersect if s.all && (reads(&s.left) || reads(&s.right)) => {
                return Err(within(name, "INTERSECT"));
            }
            _ => {}
        },
        _ => {}
    }
    let mut outcome = Ok(());
    rel.for_each_input(&mut |r| {
        if outcome.is_ok() {
            outcome = check_places(r, index, name);
        }
    });
    outcome
}

/// Where a column of the first query of a term stands.
fn base_position(term: &SetExpr, column: usize) -> u32 {
    match term {
        SetExpr::Select(s) => {
            let item = s.projection.get(column).map(|p| ast::Spanned::span(p).start.column as u32);
            item.unwrap_or_else(|| set_expr_position(term))
        }
        SetExpr::SetOperation { left, .. } => base_position(left, column),
        _ => set_expr_position(term),
    }
}
