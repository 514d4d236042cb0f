//! Subqueries in expressions.

use std::ops::ControlFlow;

use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, lookup_operator};
use sqlparser::ast::{self, BinaryOperator};

use super::agg::Enclosing;
use super::expr::{Cx, conjunction, negate, position};
use super::ops::operator_symbol;
use super::text::Choice;
use super::{At, Binder, BoundQuery, position_of};
use crate::expr::Expr;
use crate::logical::{Rel, Unplanned, UnplannedKind};
use crate::walk::{Step, walk};

impl Binder<'_> {
    fn nested_query(&mut self, q: &ast::Query, cx: &mut Cx<'_, '_>) -> Result<BoundQuery> {
        use super::expr::Clause;
        match cx.clause {
            Clause::Default | Clause::Check | Clause::Transform | Clause::Execute | Clause::CopyFilter => {
                let (clause, code) = match cx.clause {
                    Clause::Default => ("DEFAULT expression", SqlState::FEATURE_NOT_SUPPORTED),
                    Clause::Check => ("check constraint", SqlState::FEATURE_NOT_SUPPORTED),
                    Clause::CopyFilter => ("COPY FROM WHERE condition", SqlState::FEATURE_NOT_SUPPORTED),
                    Clause::Execute => ("EXECUTE parameter", SqlState::FEATURE_NOT_SUPPORTED),
                    _ => ("transform expression", SqlState::FEATURE_NOT_SUPPORTED),
                };
                Err(SqlError::new(code, format!("cannot use subquery in {clause}")))
            }
            _ => {
                // Aggregates inside belong to the subquery, whatever surrounds it.
                let in_aggregate = std::mem::take(&mut self.nesting.in_aggregate);
                self.nesting.enclosing.push(Enclosing {
                    cols: cx.scope.from.cols(),
                    clause: cx.clause,
                    takes_aggregates: cx.aggregates.is_some(),
                    aggregates: Vec::new(),
                });
                let result = self.query(q, cx.scope).map(|bound| self.once_if_locking(bound));
                let enclosing = self.nesting.enclosing.pop().expect("pushed above");
                if let Some(own) = &mut cx.aggregates {
                    own.calls.extend(enclosing.aggregates);
                }
                self.nesting.in_aggregate = in_aggregate;
                if let (Some(findings), Ok(bound)) = (&mut self.findings, &result) {
                    findings.note_types(q, &bound.columns.iter().map(|c| c.ty.clone()).collect::<Vec<_>>());
                }
                result
            }
        }
    }

    /// The text by which a subquery is known again. In the body of a function the same text has other arguments at each call.
    fn written(&self, operator: &str, q: &ast::Query, cx: &Cx<'_, '_>) -> Option<Box<str>> {
        use super::expr::Clause as C;
        let may_be_key =
            matches!(cx.clause, C::Select | C::GroupBy | C::Having | C::OrderBy | C::WindowDefinition);
        (may_be_key && !self.nesting.is_inlining())
            .then(|| format!("{operator}{q}{}", self.unprinted(q)).into())
    }

    /// The parts of a tree's meaning that its printed form lacks. The parser takes ONLY out, and sqlparser prints one
    /// quote in a string like two.
    pub(super) fn unprinted(&self, tree: &impl ast::Visit) -> String {
        let mut parts = String::new();
        let _ = walk(tree, &mut |step| {
            match step {
                Step::Relation(name) => parts.push(if self.is_only(position_of(name)) { '-' } else { '*' }),
                Step::Expr(ast::Expr::Value(literal)) => {
                    if let ast::Value::SingleQuotedString(text) = &literal.value {
                        parts.extend([text.len().to_string(), ",".to_owned()]);
                    }
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        parts
    }

    pub(super) fn scalar_subquery(&mut self, q: &ast::Query, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let bound = self.nested_query(q, cx)?;
        let [column] = bound.columns.as_slice() else {
            let message = "subquery must return only one column";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(super::pos(ast::Spanned::span(q))));
        };
        let ty = column.ty.clone();
        Ok(unplanned(UnplannedKind::Scalar, bound, ty, self.written("", q, cx)))
    }

    /// `ARRAY(SELECT ...)`.
    pub(super) fn array_subquery(&mut self, q: &ast::Query, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let bound = self.nested_query(q, cx)?;
        let [column] = bound.columns.as_slice() else {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "subquery must return only one column"));
        };
        let is_nested = matches!(column.ty, DataType::Array(_))
            && self.may_nest_arrays(cx.clause)
            && matches!(self.declared_of_column(column.col), Some(DataType::User(_)));
        let ty = if is_nested {
            DataType::array(column.ty.clone())
        } else {
            super::special::array_of(column.ty.clone())?
        };
        Ok(unplanned(UnplannedKind::Array, bound, ty, self.written("", q, cx)))
    }

    pub(super) fn exists(&mut self, q: &ast::Query, negated: bool, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let mut bound = self.nested_query(q, cx)?;
        // As in PostgreSQL, the select list of a simple query is not evaluated.
        let mut list = &mut bound.rel;
        if super::query::has_clauses(q) {
            while let Rel::Limit { input, offset: None, .. } | Rel::Sort { input, .. } = list {
                list = input;
            }
        }
        if let Rel::Project { input, exprs } = list
            && !matches!(**input, Rel::Aggregate(_) | Rel::Window { .. })
        {
            exprs.iter_mut().filter(|(_, e)| !e.may_drop()).for_each(|(_, e)| *e = Expr::null(e.ty()));
        }
        let e = unplanned(UnplannedKind::Exists, bound, DataType::Bool, self.written("", q, cx));
        Ok(if negated { negate(e) } else { e })
    }

    pub(super) fn in_subquery(
        &mut self,
        left: &ast::Expr,
        q: &ast::Query,
        negated: bool,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let found = self.quantified(false, left, (None, "="), q, position(left), cx)?;
        Ok(if negated { negate(found) } else { found })
    }

    /// `left op ANY (subquery)`, `left op ALL (subquery)`.
    pub(super) fn quantified(
        &mut self,
        all: bool,
        left: &ast::Expr,
        (schema, symbol): (Option<&str>, &str),
        q: &ast::Query,
        at: u32,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        // Stored SQL has a schema here only for an extension's operator.
        let schema = schema.filter(|_| !self.resolver.reads_stored_text());
        let left = match self.expr(left, cx)? {
            Expr::Row(items) => items,
            single => vec![single],
        };
        let bound = self.nested_query(q, cx)?;
        if left.len() != bound.columns.len() {
            let what = if bound.columns.len() > left.len() { "many" } else { "few" };
            let message = format!("subquery has too {what} columns");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        let left_cols = self.draft.new_cols(left.len());
        let mut typed_left = Vec::with_capacity(left.len());
        let mut parts = Vec::with_capacity(left.len());
        let (is_ordered, mut ties) =
            (left.len() > 1 && matches!(symbol, "<" | "<=" | ">" | ">="), Vec::new());
        let mut is_equality = symbol == "=";
        for ((l, id), c) in left.into_iter().zip(&left_cols).zip(&bound.columns) {
            // Stored SQL orders rows by built-in operators, and has cast each literal that meant a user's operator.
            let is_built_in =
                (is_ordered || l.ty() == DataType::Unknown) && self.resolver.reads_stored_text();
            if !is_built_in
                && let Some(found) = self.user_operator(schema, symbol, &[l.ty(), c.ty.clone()]).at(at)?
            {
                // A dump could not name the operators of all fields. PostgreSQL refuses the comparison too.
                if is_ordered && self.findings.is_some() {
                    let what = "a definition that orders rows of a subquery by a user's operator";
                    return Err(SqlError::unsupported(what).at(at));
                }
                let mut l = l;
                if l.ty() == DataType::Unknown {
                    let own = &found.operands[0];
                    let ty = if own.polymorphic().is_some() { c.ty.clone() } else { own.clone() };
                    self.chose(|| Choice::Operator(found.clone(), vec![DataType::Unknown, c.ty.clone()]));
                    l = self.coerce(l, &ty, CastContext::Implicit, at)?;
                }
                let operands = vec![Expr::column(*id, l.ty()), Expr::column(c.col, c.ty.clone())];
                if is_ordered {
                    ties.push(self.operator("=", operands[0].clone(), operands[1].clone(), at)?);
                }
                let part = self.apply_operator(&found, operands, &[], at)?;
                parts.push(self.coerce_bool(part, "ANY or ALL", at)?);
                crate::collated::unlabel(&mut l);
                typed_left.push(l);
                is_equality = false;
                continue;
            }
            let function = lookup_operator(symbol, Some(&l.ty()), &c.ty).at(at)?;
            if function.result_type != DataType::Bool {
                let message =
                    format!("operator {symbol} must return type boolean, not type {}", function.result_type);
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
            }
            self.chose_built_in(&function, || vec![l.ty(), c.ty.clone()]);
            let to = function.arg_types[0].clone();
            let mut l = self.coerce(l, &to, CastContext::Implicit, at)?;
            is_equality &=
                function.arg_types[1].same_type(&c.ty) && to.same_type(&c.ty) && c.ty.is_comparable();
            if !meridian_catalog::collation::is_collatable(&l.ty()) {
                self.note_made_of(*id, &l.ty(), [&l])?;
            }
            let own = self.labelled(Expr::column(*id, l.ty()), self.derive(&l)?)?;
            if is_ordered {
                ties.push(self.operator("=", own.clone(), Expr::column(c.col, c.ty.clone()), at)?);
            }
            let part = self.call(function, vec![own, Expr::column(c.col, c.ty.clone())], at)?;
            let part = self.ranked_by_pages(part, Some(&l))?;
            is_equality &= !part.any(&mut |e| crate::collated::is_keyed(e));
            crate::collated::unlabel(&mut l);
            typed_left.push(l);
            parts.push(part);
        }
        // The first pair that is not equal decides the order of two rows.
        if is_ordered && let Some(last) = parts.pop() {
            let differs = |tie| Expr::IsBool { input: Box::new(tie), value: true, negated: true };
            let branches = ties.into_iter().map(differs).zip(parts).collect();
            parts = vec![Expr::Case { branches, otherwise: Box::new(last), ty: DataType::Bool }];
        }
        if symbol != "=" && symbol != "<>" && parts.len() > 1 {
            return Err(SqlError::unsupported(format!("row comparison {symbol} with a subquery")).at(at));
        }
        let condition = if symbol == "<>" && parts.len() > 1 {
            super::expr::disjunction(parts)
        } else {
            conjunction(parts)
        };
        let cols = bound.columns.iter().map(|c| c.col).collect();
        Ok(Expr::Unplanned(Box::new(Unplanned {
            kind: if all { UnplannedKind::All } else { UnplannedKind::Any },
            rel: bound.rel,
            cols,
            left: typed_left,
            left_cols,
            condition: Some(condition),
            is_equality,
            ty: DataType::Bool,
            written: self.written(symbol, q, cx),
            shared: None,
        })))
    }

    /// `(a, b) op (SELECT x, y)`.
    pub(super) fn row_subquery(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        q: &ast::Query,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = position(left);
        let symbol = operator_symbol(op)?;
        let row = self.expr(left, cx)?;
        let width = if let Expr::Row(items) = &row { items.len() } else { 1 };
        let columns = self.row_of_subquery(q, cx)?;
        if columns.len() != width {
            let what = if columns.len() > width { "many" } else { "few" };
            let message = format!("subquery has too {what} columns");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        match super::operator::operator_schema(op).as_deref() {
            Some("pg_catalog") => self.among_built_ins(|b| b.compare(&symbol, row, Expr::Row(columns), at)),
            Some(schema) if !self.resolver.operators_named(Some(schema), &symbol).is_empty() => {
                Err(SqlError::unsupported("an operator with a schema between a row and a subquery").at(at))
            }
            _ => self.compare(&symbol, row, Expr::Row(columns), at),
        }
    }

    /// The columns of a correlated subquery's only row, as the fields of a value that is computed once.
    fn shared_row(&mut self, bound: BoundQuery) -> Result<Vec<Expr>> {
        let fields = bound.columns.iter().map(|c| self.field_of(&c.name, &Expr::column(c.col, c.ty.clone())));
        let ty = super::row::anonymous(fields.collect());
        let row = super::row::packed(
            bound.columns.iter().map(|c| Expr::column(c.col, c.ty.clone())).collect(),
            ty.clone(),
        );
        let col = self.draft.new_col();
        let rel = crate::logical::Rel::Project { input: Box::new(bound.rel), exprs: vec![(col, row)] };
        let columns = vec![super::query::OutCol::typed(String::new(), col, ty.clone(), (0, 0))];
        let input = Box::new(unplanned(UnplannedKind::Scalar, BoundQuery { rel, columns }, ty, None));
        let fields = self.fields(&Expr::Shared { input, id: Expr::SHARED_BY_LIST + col }, 0)?;
        Ok(fields.into_iter().map(|field| field.expr).collect())
    }

    /// The columns of a subquery's only row, as a scalar subquery each.
    pub(super) fn row_of_subquery(&mut self, q: &ast::Query, cx: &mut Cx<'_, '_>) -> Result<Vec<Expr>> {
        let mut bound = self.nested_query(q, cx)?;
        if !bound.rel.may_copy() {
            // Each copy of the subquery would draw other values.
            if !bound.rel.free_cols().is_empty() {
                return self.shared_row(bound);
            }
            bound = self.materialized(bound);
        }
        let cols: Vec<_> = bound.columns.iter().map(|c| c.col).collect();
        let mut out = Vec::with_capacity(cols.len());
        for (i, column) in bound.columns.into_iter().enumerate() {
            self.draft.size.inline(&bound.rel)?;
            let (rel, cols) = self.copy_with_new_cols(&bound.rel, &cols);
            let ty = column.ty.clone();
            let column = super::query::OutCol { col: cols[i], ..column };
            out.push(unplanned(UnplannedKind::Scalar, BoundQuery { rel, columns: vec![column] }, ty, None));
        }
        Ok(out)
    }
}

pub(super) fn unplanned(
    kind: UnplannedKind,
    bound: BoundQuery,
    ty: DataType,
    written: Option<Box<str>>,
) -> Expr {
    Expr::Unplanned(Box::new(Unplanned {
        kind,
        cols: bound.columns.iter().map(|c| c.col).collect(),
        rel: bound.rel,
        left: Vec::new(),
        left_cols: Vec::new(),
        condition: None,
        is_equality: false,
        ty,
        written,
        shared: None,
    }))
}
