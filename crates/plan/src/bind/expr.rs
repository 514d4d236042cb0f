//! Scalar expressions.

use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, lookup_operator};
use sqlparser::ast::{self, Spanned, UnaryOperator};

use super::agg::Aggregates;
use super::scope::Scope;
use super::set_functions::SetFunctions;
use super::window::Windows;
use super::{At, Binder, name_of, pos};
use crate::expr::Expr;

/// The clause that contains an expression. It decides which constructs are allowed, and appears in errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Clause {
    Select,
    Where,
    Having,
    GroupBy,
    OrderBy,
    JoinOn,
    MergeWhen,
    FromFunction,
    Values,
    Limit,
    Offset,
    UpdateSource,
    AggregateArgument,
    Filter,
    WindowDefinition,
    Default,
    Check,
    IndexPredicate,
    IndexExpression,
    Generated,
    Execute,
    CopyFilter,
    Transform,
    Policy,
    Publication,
}

impl Clause {
    /// `true` for the expressions on which stored rows and index entries depend.
    fn is_definition(self) -> bool {
        matches!(self, Clause::Check | Clause::IndexPredicate | Clause::IndexExpression | Clause::Generated)
    }

    /// `true` for the expressions of schema objects, which have no parameters. Earlier releases have stored some with
    /// one, which must not read the parameter of the statement that uses the object.
    fn is_of_schema(self) -> bool {
        self.is_definition()
            || matches!(self, Clause::Default | Clause::Transform | Clause::Policy | Clause::Publication)
    }

    /// PostgreSQL's name of the clause in messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Clause::Select => "SELECT",
            Clause::Where => "WHERE",
            Clause::Having => "HAVING",
            Clause::GroupBy => "GROUP BY",
            Clause::OrderBy => "ORDER BY",
            Clause::JoinOn => "JOIN conditions",
            Clause::MergeWhen => "MERGE WHEN conditions",
            Clause::FromFunction => "functions in FROM",
            Clause::Values => "VALUES",
            Clause::Limit => "LIMIT",
            Clause::Offset => "OFFSET",
            Clause::UpdateSource => "UPDATE",
            Clause::AggregateArgument => "aggregate arguments",
            Clause::Filter => "FILTER",
            Clause::WindowDefinition => "window definitions",
            Clause::Default => "DEFAULT expressions",
            Clause::Check => "check constraints",
            Clause::IndexPredicate => "index predicates",
            Clause::IndexExpression => "index expressions",
            Clause::Generated => "column generation expressions",
            Clause::Execute => "EXECUTE parameters",
            Clause::CopyFilter => "COPY FROM WHERE conditions",
            Clause::Transform => "transform expressions",
            Clause::Policy => "policy expressions",
            Clause::Publication => "WHERE",
        }
    }
}

/// The context in which an expression is bound.
pub(crate) struct Cx<'c, 's> {
    pub(crate) scope: &'c Scope<'s>,
    pub(crate) clause: Clause,
    /// Collects aggregates. `None` if the clause does not allow them.
    pub(crate) aggregates: Option<&'c mut Aggregates>,
    /// Collects window functions. `None` if the clause does not allow them.
    pub(crate) windows: Option<&'c mut Windows>,
    /// Collects set-returning functions. `None` if the clause does not allow them.
    pub(crate) functions: Option<&'c mut SetFunctions>,
    /// The name of an enclosing construct that forbids set-returning functions.
    pub(crate) refuses_sets: Option<&'static str>,
    /// A statement has written the expression to name a definition, as in ON CONFLICT. So it may have parameters.
    pub(crate) is_of_statement: bool,
}

impl<'c, 's> Cx<'c, 's> {
    pub(crate) fn new(scope: &'c Scope<'s>, clause: Clause) -> Self {
        Cx {
            scope,
            clause,
            aggregates: None,
            windows: None,
            functions: None,
            refuses_sets: None,
            is_of_statement: false,
        }
    }
}

impl Binder<'_> {
    /// Binds an expression. Its type may be unknown: the caller coerces.
    pub(crate) fn expr(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        meridian_datum::tick(64);
        self.take_declared();
        let outer = std::mem::replace(&mut self.draft.collations.in_definition, cx.clause.is_definition());
        let is_filter = matches!(cx.clause, Clause::Where | Clause::JoinOn | Clause::Policy);
        let was_filter = std::mem::replace(&mut self.draft.collations.in_filter, is_filter);
        let since = self.findings.as_ref().map(|findings| findings.begin());
        let bound = self.bind_expr(e, cx);
        let choices = self.findings.as_mut().zip(since).map(|(findings, since)| findings.end(since));
        self.draft.collations.in_filter = was_filter;
        let bound = bound.and_then(|bound| {
            self.refuse_implied_operator(e)?;
            self.note_domain(e, &bound);
            self.with_collation(bound, e).map_err(|error| error.at(position(e)))
        });
        self.draft.collations.in_definition = outer;
        let bound = bound?;
        if let (Some(findings), Some(choices)) = (&mut self.findings, choices) {
            findings.note_expr(
                e,
                crate::collated::as_label(&bound).map_or(&bound, |(text, ..)| text),
                choices,
            );
        }
        Ok(bound)
    }

    fn bind_expr(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        use ast::Expr as A;
        match e {
            A::Identifier(i) => self.identifier(i, cx),
            A::CompoundIdentifier(parts) => {
                let (last, qualifier) = parts.split_last().expect("a compound identifier has parts");
                let qualifier: Vec<String> = qualifier.iter().map(name_of).collect();
                match self.qualified_column(cx.scope, &qualifier, &name_of(last), pos(parts[0].span)) {
                    Err(missing) if missing.state == SqlState::UNDEFINED_COLUMN => {
                        self.set_as_field(parts, cx).ok_or(missing)
                    }
                    bound => bound,
                }
            }
            A::Value(v) => match &v.value {
                ast::Value::Placeholder(text) if cx.clause.is_of_schema() && !cx.is_of_statement => {
                    Err(super::params::undefined(text, position(e)))
                }
                _ => self.literal(v),
            },
            A::TypedString(t) => self.typed_string(t),
            A::Interval(i) => self.interval(i, cx),
            A::Nested(inner) => self.expr(inner, cx),
            A::BinaryOp { left, op, right } => self.binary(e, left, op, right, cx),
            A::UnaryOp { op, expr } => self.unary(e, *op, expr, cx),
            A::IsNull(x) => self.is_null(x, false, cx),
            A::IsNotNull(x) => self.is_null(x, true, cx),
            A::IsTrue(x) => self.is_bool(x, true, false, cx),
            A::IsNotTrue(x) => self.is_bool(x, true, true, cx),
            A::IsFalse(x) => self.is_bool(x, false, false, cx),
            A::IsNotFalse(x) => self.is_bool(x, false, true, cx),
            A::IsUnknown(x) => self.is_unknown(x, false, cx),
            A::IsNotUnknown(x) => self.is_unknown(x, true, cx),
            A::IsDistinctFrom(l, r) => self.is_distinct(e, l, r, false, cx),
            A::IsNotDistinctFrom(l, r) => self.is_distinct(e, l, r, true, cx),
            A::InList { expr, list, negated } => self.in_list(e, expr, list, *negated, cx),
            A::InSubquery { expr, subquery, negated } => self.in_subquery(expr, subquery, *negated, cx),
            A::Between { expr, negated, low, high } => self.between(e, expr, *negated, low, high, cx),
            A::Like { negated, any: false, expr, pattern, escape_char } => {
                self.like(e, if *negated { "!~~" } else { "~~" }, expr, pattern, escape_char.as_deref(), cx)
            }
            A::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.like(e, if *negated { "!~~*" } else { "~~*" }, expr, pattern, escape_char.as_deref(), cx)
            }
            A::SimilarTo { negated, expr, pattern, escape_char } => {
                self.similar(e, *negated, expr, pattern, escape_char.as_deref(), cx)
            }
            A::AnyOp { left, compare_op, right, .. } => self.any_all(e, false, left, compare_op, right, cx),
            A::AllOp { left, compare_op, right } => self.any_all(e, true, left, compare_op, right, cx),
            A::Cast { kind, expr, data_type, .. } => self.cast(kind, expr, data_type, cx),
            A::AtTimeZone { timestamp, time_zone } => {
                // timezone(zone, timestamp)
                let zone = self.expr(time_zone, cx)?;
                let stamp = self.expr(timestamp, cx)?;
                self.call_named("timezone", vec![zone, stamp], position(e))
            }
            A::Case { operand, conditions, else_result, .. } => self.without_sets("CASE", cx, |b, cx| {
                b.case(operand.as_deref(), conditions, else_result.as_deref(), cx)
            }),
            A::Exists { subquery, negated } => self.exists(subquery, *negated, cx),
            A::Subquery(q) => self.scalar_subquery(q, cx),
            A::Function(f) => self.function(f, cx),
            A::Array(a) => self.array(a, cx),
            A::CompoundFieldAccess { root, access_chain } => self.field_access(root, access_chain, cx),
            A::Tuple(items) if items.iter().any(super::stars::is_table_star) => {
                self.row(&items.iter().collect::<Vec<_>>(), cx)
            }
            A::Tuple(items) => {
                let items = items.iter().map(|i| self.expr(i, cx)).collect::<Result<Vec<_>>>()?;
                Ok(Expr::Row(items))
            }
            A::Collate { expr, .. } if super::collation::below_mark(e).is_some() => {
                self.with_mark(true, |b| b.expr(expr, cx))
            }
            A::Collate { expr, collation } => self.collate(expr, collation, cx),
            A::Extract { .. }
            | A::Position { .. }
            | A::Substring { .. }
            | A::IsNormalized { .. }
            | A::Trim { .. }
            | A::Overlay { .. }
            | A::Ceil { .. }
            | A::Floor { .. } => self.keyword_function(e, cx),
            A::Prefixed { prefix, value } => {
                let operand = self.expr(value, cx)?;
                self.written_prefix(&prefix.value, operand, pos(prefix.span))
            }
            A::IsJson { .. } => self.is_json(e, cx),
            A::JsonAccess { .. } => Err(SqlError::unsupported(format!("expression {e}")).at(position(e))),
            A::GroupingSets(_) | A::Cube(_) | A::Rollup(_) => {
                let message = "grouping sets are allowed only in GROUP BY";
                Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position(e)))
            }
            A::QualifiedWildcard(..) => {
                self.expr(&super::stars::for_star(e, crate::parse::markers::whole_row()), cx)
            }
            A::Wildcard(_) => {
                Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at or near \"*\"").at(position(e)))
            }
            other => Err(SqlError::unsupported(format!("expression {other}")).at(position(e))),
        }
    }

    /// Binds an expression whose type must be known: an untyped literal is text.
    pub(crate) fn typed_expr(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let bound = self.expr(e, cx)?;
        self.settle(bound)
    }

    /// Binds an expression and coerces it to boolean.
    pub(crate) fn condition(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let bound = self.expr(e, cx)?;
        let clause = match cx.clause {
            Clause::JoinOn => "JOIN/ON",
            Clause::MergeWhen => "WHEN",
            Clause::IndexPredicate | Clause::CopyFilter => "WHERE",
            Clause::Publication => "PUBLICATION WHERE",
            other => other.name(),
        };
        self.coerce_bool(bound, clause, position(e))
    }

    fn identifier(&mut self, i: &ast::Ident, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let name = name_of(i);
        if i.quote_style.is_none()
            && is_value_keyword(&name)
            && let Some(e) = self.value_keyword(&name)?
        {
            return Ok(e);
        }
        if i.quote_style.is_none()
            && name == "default"
            && matches!(cx.clause, Clause::Values | Clause::UpdateSource)
        {
            let message = "DEFAULT is not allowed in this context";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(pos(i.span)));
        }
        match self.column(cx.scope, &name, pos(i.span)) {
            // PostgreSQL 16 has reserved this word. A column keeps it, so that stored definitions keep their meaning.
            Err(e)
                if e.state == SqlState::UNDEFINED_COLUMN
                    && i.quote_style.is_none()
                    && name == "system_user" =>
            {
                self.call_named(&name, Vec::new(), pos(i.span))
            }
            bound => bound,
        }
    }

    fn unary(
        &mut self,
        whole: &ast::Expr,
        op: UnaryOperator,
        e: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let symbol = match op {
            UnaryOperator::Not => return self.negation(e, cx),
            UnaryOperator::Minus => {
                if let Some(literal) = self.negative_literal(e)? {
                    return Ok(literal);
                }
                "-"
            }
            UnaryOperator::Plus => "+",
            UnaryOperator::BitwiseNot => "~",
            UnaryOperator::PGAbs => "@",
            UnaryOperator::PGSquareRoot => "|/",
            UnaryOperator::PGCubeRoot => "||/",
            other => return Err(SqlError::unsupported(format!("operator {other}")).at(position(whole))),
        };
        let operand = self.expr(e, cx)?;
        match self.call_over_domains(None, symbol, &[(e, &operand)], position(whole))? {
            Some(call) => Ok(call),
            None => self.prefix_operator(symbol, operand, position(whole)),
        }
    }

    fn is_null(&mut self, e: &ast::Expr, negated: bool, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let input = match self.expr(e, cx)? {
            // IS NULL does not determine a parameter's type. Another mention has to.
            parameter @ Expr::Param { .. } => parameter,
            other => self.settle(other)?,
        };
        let fields = match &input {
            Expr::Row(items) => Some(items.as_slice()),
            other => super::row::unpacked(other),
        };
        if let Some(fields) = fields {
            // A row IS NULL when all its fields are, and IS NOT NULL when none is.
            // A field that is a row itself counts as a value, whatever its own fields are.
            let test = |f: &Expr| match f.ty() {
                ty if ty.is_composite() || ty == DataType::Record => Expr::IsDistinct {
                    left: Box::new(f.clone()),
                    right: Box::new(Expr::null(ty)),
                    negated: !negated,
                },
                _ => Expr::IsNull { input: Box::new(f.clone()), negated },
            };
            let parts = fields.iter().map(test).collect();
            return Ok(conjunction(parts));
        }
        if input.ty().is_composite() || input.ty() == DataType::Record {
            return self.row_is_null(input, negated);
        }
        if let Expr::Const(d, _) = &input {
            return Ok(Expr::bool(d.is_null() != negated));
        }
        Ok(Expr::IsNull { input: Box::new(input), negated })
    }

    fn is_bool(&mut self, e: &ast::Expr, value: bool, negated: bool, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let input = self.expr(e, cx)?;
        let clause = match (negated, value) {
            (false, true) => "IS TRUE",
            (false, false) => "IS FALSE",
            (true, true) => "IS NOT TRUE",
            (true, false) => "IS NOT FALSE",
        };
        let input = self.coerce_bool(input, clause, position(e))?;
        if let Expr::Const(d, _) = &input {
            let is = d.expect_bool() == Some(value);
            return Ok(Expr::bool(is != negated));
        }
        Ok(Expr::IsBool { input: Box::new(input), value, negated })
    }

    fn is_unknown(&mut self, e: &ast::Expr, negated: bool, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let input = self.expr(e, cx)?;
        let clause = if negated { "IS NOT UNKNOWN" } else { "IS UNKNOWN" };
        let input = self.coerce_bool(input, clause, position(e))?;
        Ok(Expr::IsNull { input: Box::new(input), negated })
    }

    fn is_distinct(
        &mut self,
        whole: &ast::Expr,
        left: &ast::Expr,
        right: &ast::Expr,
        negated: bool,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let l = self.expr(left, cx)?;
        let r = self.expr(right, cx)?;
        if let (Expr::Row(a), Expr::Row(b)) = (&l, &r) {
            if a.len() != b.len() {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "unequal number of entries in row expressions",
                )
                .at(self.operator_position(left, right)));
            }
            let parts =
                a.iter().zip(b).map(|(x, y)| self.distinct_pair(x.clone(), y.clone(), true, position(whole)));
            let same = conjunction(parts.collect::<Result<Vec<_>>>()?);
            return Ok(if negated { same } else { negate(same) });
        }
        let at = self.operator_position(left, right);
        self.distinct_pair(l, r, negated, at)
    }

    /// Binds `=` as a single function call, even for composite values.
    fn compare_values(&mut self, l: Expr, r: Expr, position: u32) -> Result<Expr> {
        if l.ty().is_composite() || r.ty().is_composite() {
            return self.compare("=", l, r, position);
        }
        self.operator("=", l, r, position)
    }

    fn distinct_pair(&mut self, l: Expr, r: Expr, negated: bool, position: u32) -> Result<Expr> {
        let is_null = |e: &Expr| matches!(e, Expr::Const(Datum::Null, _));
        let both_null = is_null(&l) && is_null(&r);
        if self.user_operator(None, "=", &[l.ty(), r.ty()]).at(position)?.is_some() {
            return Err(SqlError::unsupported("IS DISTINCT FROM by an operator of one's own").at(position));
        }
        // A comparison with the constant NULL needs no equality, which `json` lacks.
        let lacks_equality =
            |ty: DataType| !ty.is_comparable() && lookup_operator("=", Some(&ty), &ty).is_err();
        let (value, other) = if is_null(&r) { (&l, &r) } else { (&r, &l) };
        if is_null(other) && lacks_equality(value.ty()) {
            self.check_stored_call("IS DISTINCT FROM NULL for a type without equality", position)?;
            return Ok(Expr::IsNull { input: Box::new(value.clone()), negated: !negated });
        }
        // The comparison is chosen as for `=`; only its argument types are used. So it gets no condition for an index.
        let was_filter = std::mem::replace(&mut self.draft.collations.in_filter, false);
        let equal = self.compare_values(l, r, position);
        self.draft.collations.in_filter = was_filter;
        let equal = equal?;
        let Expr::Call { function, args } = equal else {
            return match equal {
                // Folded: both sides were constant, and NULL came out if either was NULL.
                Expr::Const(d, _) => Ok(Expr::bool(d.expect_bool().unwrap_or(both_null) == negated)),
                _ => Err(SqlError::internal("a comparison is a call")),
            };
        };
        let [left, right]: [Expr; 2] =
            args.try_into().map_err(|_| SqlError::internal("a comparison has two arguments"))?;
        // Values without an order, such as boxes, may be equal although their datums differ.
        if !left.ty().is_comparable() {
            let args = vec![self.shared(left), self.shared(right)];
            let is_null = |e: &Expr| Expr::IsNull { input: Box::new(e.clone()), negated: false };
            let both_null = conjunction(args.iter().map(is_null).collect());
            let same =
                Expr::Coalesce { args: vec![Expr::Call { function, args }, both_null], ty: DataType::Bool };
            return Ok(if negated { same } else { negate(same) });
        }
        // `=` compares mixed float widths, and dates with timestamps, without casts. Here both sides need one type.
        let is_converted = |ty| matches!(ty, DataType::Float4 | DataType::Date | DataType::Timestamp);
        let mut both = [(left, position), (right, position)];
        if both.iter().any(|(e, _)| is_converted(e.ty())) {
            self.unify("IS DISTINCT FROM", &mut both)?;
        }
        let [(left, _), (right, _)] = both;
        Ok(Expr::IsDistinct { left: Box::new(left), right: Box::new(right), negated })
    }

    fn cast(
        &mut self,
        kind: &ast::CastKind,
        e: &ast::Expr,
        data_type: &ast::DataType,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if matches!(kind, ast::CastKind::TryCast | ast::CastKind::SafeCast) {
            return Err(SqlError::unsupported("TRY_CAST"));
        }
        if let Some(to) = super::polymorphic::named(data_type)? {
            let value = self.expr(e, cx)?;
            return self.polymorphic_cast(value, &to).at(position(e));
        }
        let to = self.resolver.data_type(data_type).at(position(e))?;
        if let (ast::Expr::Array(a), DataType::Array(element)) = (strip_nested(e), &to) {
            let array = self.typed_array(a, element, cx)?;
            self.declare_result(&to);
            return self.collated_as(array, &to);
        }
        // Only a constructor can become an `oidvector` or an `int2vector`; other arrays have no such cast.
        if let (ast::Expr::Array(a), Some(element)) =
            (strip_nested(e), to.element().filter(|_| to.is_array()))
        {
            let input = Box::new(self.typed_array(a, &element, cx)?);
            return Ok(Expr::Cast { from: input.ty(), input, to, context: CastContext::Explicit });
        }
        let mut inner = if let ast::Expr::Array(a) = strip_nested(e)
            && let Some(ty) = super::domain::type_of_empty(a, &to)
        {
            Expr::Array { elements: Vec::new(), ty }
        } else {
            self.expr(e, cx)?
        };
        // Only stored text names a type by its mark.
        if to.user_type().is_some() && data_type.to_string().contains('\0') {
            inner = self.with_added_fields(inner, &to);
        }
        self.params.note_cast(&inner, &to);
        let value = self.coerce(inner, &to, CastContext::Explicit, position(e))?;
        self.declare_result(&to);
        self.collated_as(value, &to)
    }

    /// The position of the first non-blank character after an expression.
    pub(super) fn behind(&self, e: &ast::Expr) -> u32 {
        let end = end(e);
        let rest = crate::parse::slice(self.source, end, u64::MAX);
        end as u32 + rest.chars().take_while(|c| c.is_whitespace()).count() as u32
    }

    /// The position of a binary operator: the first non-blank character after its left operand.
    pub(super) fn operator_position(&self, left: &ast::Expr, right: &ast::Expr) -> u32 {
        let (end, start) = (end(left), u64::from(position(right)));
        if end == 0 || start <= end {
            return position(left);
        }
        let between = crate::parse::slice(self.source, end, start);
        let skip = between.chars().take_while(|c| c.is_whitespace() || *c == ')').count();
        (end as usize + skip) as u32
    }
}

/// The start position of an expression. It follows left operands in a loop, because every operator of a long chain
/// calls it.
pub(crate) fn position(e: &ast::Expr) -> u32 {
    let mut first = e;
    while let ast::Expr::BinaryOp { left, .. }
    | ast::Expr::IsNull(left)
    | ast::Expr::IsNotNull(left)
    | ast::Expr::InList { expr: left, .. }
    | ast::Expr::AtTimeZone { timestamp: left, .. } = first
    {
        first = left;
    }
    match pos(first.span()) {
        0 => pos(e.span()),
        at => at,
    }
}

/// The end position of an expression.
fn end(e: &ast::Expr) -> u64 {
    let mut last = e;
    loop {
        last = match last {
            ast::Expr::BinaryOp { right, .. } => right,
            ast::Expr::InList { list, .. } if !list.is_empty() => &list[list.len() - 1],
            _ => break,
        };
    }
    match last.span().end.column {
        0 => e.span().end.column,
        at => at,
    }
}

/// The expression without parentheses around it.
pub(super) fn strip_nested(mut e: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = e {
        e = inner;
    }
    e
}

/// Negates an expression, using its negated form if it has one.
pub(crate) fn negate(e: Expr) -> Expr {
    match e {
        Expr::Not(inner) => *inner,
        Expr::Const(Datum::Bool(b), ty) => Expr::Const(Datum::Bool(!b), ty),
        Expr::Const(Datum::Null, ty) => Expr::Const(Datum::Null, ty),
        Expr::IsNull { input, negated } => Expr::IsNull { input, negated: !negated },
        Expr::IsBool { input, value, negated } => Expr::IsBool { input, value, negated: !negated },
        Expr::IsDistinct { left, right, negated } => Expr::IsDistinct { left, right, negated: !negated },
        Expr::InSet { input, set, has_null, negated } => {
            Expr::InSet { input, set, has_null, negated: !negated }
        }
        other => Expr::Not(Box::new(other)),
    }
}

/// AND of the parts, flattened; constants are folded.
pub(crate) fn conjunction(parts: Vec<Expr>) -> Expr {
    let mut flat = Vec::with_capacity(parts.len());
    for p in parts {
        match p {
            Expr::And(inner) => flat.extend(inner),
            Expr::Const(Datum::Bool(true), _) => {}
            f @ Expr::Const(Datum::Bool(false), _) => return f,
            other => flat.push(other),
        }
    }
    match flat.len() {
        0 => Expr::bool(true),
        1 => flat.pop().expect("one"),
        _ => Expr::And(flat),
    }
}

/// OR of the parts, flattened; constants are folded.
pub(crate) fn disjunction(parts: Vec<Expr>) -> Expr {
    let mut flat = Vec::with_capacity(parts.len());
    for p in parts {
        match p {
            Expr::Or(inner) => flat.extend(inner),
            Expr::Const(Datum::Bool(false), _) => {}
            t @ Expr::Const(Datum::Bool(true), _) => return t,
            other => flat.push(other),
        }
    }
    match flat.len() {
        0 => Expr::bool(false),
        1 => flat.pop().expect("one"),
        _ => Expr::Or(flat),
    }
}

/// `true` for keywords that look like column names but denote values.
pub(super) fn is_value_keyword(name: &str) -> bool {
    matches!(
        name,
        "current_date"
            | "current_time"
            | "current_timestamp"
            | "localtime"
            | "localtimestamp"
            | "current_user"
            | "session_user"
            | "current_role"
            | "user"
            | "current_catalog"
            | "current_schema"
    )
}
