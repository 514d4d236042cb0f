//! From a syntax tree with its findings to the expressions that PostgreSQL would keep.

use meridian_datum::{DataType, Datum, Result, SqlError, parse_text};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::Writer;
use super::findings::unbound;
use super::node::{By, Node, Piece};
use crate::bind::expr::strip_nested;
use crate::bind::func::{call_syntax, is_row_constructor};
use crate::bind::literal::signed_number;
use crate::bind::operator::prefix_parts;
use crate::bind::ops::operator_symbol;
use crate::bind::{names_of, polymorphic};
use crate::parse::markers::is_whole_row;
use crate::walk::any_expr;

type Nodes<'q> = Vec<Node<'q>>;

impl<'q> Writer<'_, 'q> {
    /// The type that an expression was bound with.
    pub(super) fn ty(&self, e: &ast::Expr) -> DataType {
        match self.findings.expr(e) {
            Some(found) => found.ty.clone(),
            None => match e {
                ast::Expr::Nested(inner) => self.ty(inner),
                _ => DataType::Unknown,
            },
        }
    }

    /// An expression as one of a type, by an implied cast if need be.
    pub(super) fn coerced(&mut self, e: &'q ast::Expr, to: &DataType) -> Result<Node<'q>> {
        let from = self.ty(e);
        if let (ast::Expr::Array(a), DataType::Array(element)) = (strip_nested(e), to)
            && a.elem.is_empty()
        {
            return Ok(Node::Array { elements: Vec::new(), ty: DataType::array((**element).clone()) });
        }
        let node = self.typed_row(e, to)?.map_or_else(|| self.expr(e), Ok)?;
        let node = self.cast(node, &from, to, true)?;
        let Node::Column { domain: Some(ty), .. } = &node else { return Ok(node) };
        if self.findings.domains.is_kept(e) {
            return Ok(node);
        }
        let to = ty.without_modifier();
        Ok(Node::Cast { input: Box::new(node), to, implicit: true, by: By::Text })
    }

    /// An expression whose type is known: an untyped literal is text.
    pub(super) fn settled(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        match self.ty(e) {
            DataType::Unknown => self.coerced(e, &DataType::Text),
            _ => self.expr(e),
        }
    }

    pub(super) fn cast(
        &self,
        node: Node<'q>,
        from: &DataType,
        to: &DataType,
        implicit: bool,
    ) -> Result<Node<'q>> {
        let plain = to.without_modifier();
        if *from == DataType::Unknown {
            let ty = if *to == DataType::Unknown { DataType::Text } else { plain.clone() };
            let Node::Const { value, .. } = node else { return Ok(node) };
            let value = match &value {
                Datum::Text(text) if ty.names_objects() => {
                    let found = self.findings.lookups.objects.get(&(text.to_string(), ty.oid()));
                    found.cloned().ok_or_else(|| unbound(format!("a literal of type {ty}")))?
                }
                Datum::Text(text) if matches!(to, DataType::Rounded(..)) => {
                    parse_text(self.ctx.eval, text, to)?
                }
                Datum::Text(text) => parse_text(self.ctx.eval, text, &ty)?,
                _ => value,
            };
            // The fields of an interval decide how its literal is read, so PostgreSQL always prints them.
            let ty = if ty == DataType::Interval { to.clone() } else { ty };
            let constant = Node::Const { value, ty: ty.clone() };
            if *to == ty || *to == DataType::Unknown || implicit {
                return Ok(constant);
            }
            return Ok(Node::Cast { input: Box::new(constant), to: to.clone(), implicit, by: By::Function });
        }
        // A cast that was written stays where it leads into a domain, or drops a modifier.
        let leaves_domain = !to.is_domain() && matches!(&node, Node::Cast { to, .. } if to.is_domain());
        let is_same = from.same_type(to)
            && !leaves_domain
            && (implicit
                || from == to
                || !to.is_domain() && to.type_modifier() < 0 && from.type_modifier() < 0);
        if is_same || matches!(to, DataType::Unknown | DataType::Record) {
            return Ok(node);
        }
        let (node, from) = match self.user_cast(node, from, to) {
            (call, Some(result)) if result == *to => return Ok(call),
            (node, result) => (node, result.unwrap_or_else(|| from.clone())),
        };
        let by = if from.is_string() && to.is_string() && to.type_modifier() < 0 && !is_padded(&from)
            || from.is_string() != to.is_string()
            || from.is_array()
        {
            By::Text
        } else {
            By::Function
        };
        Ok(Node::Cast { input: Box::new(node), to: to.clone(), implicit, by })
    }

    /// Arguments as an operator or a function takes them.
    pub(super) fn arguments(&mut self, args: &[&'q ast::Expr], types: &[DataType]) -> Result<Nodes<'q>> {
        args.iter()
            .enumerate()
            .map(|(i, arg)| match types.get(i) {
                // An argument of any type stays untyped.
                Some(DataType::Unknown) => self.expr(arg),
                Some(to) if *to != DataType::Record || self.ty(arg) == DataType::Unknown => {
                    self.coerced(arg, to)
                }
                _ => self.settled(arg),
            })
            .collect()
    }

    /// The arguments of a built-in function or operator, as it has taken them.
    pub(super) fn taken_arguments(&mut self, name: &str, args: &[&'q ast::Expr]) -> Result<Nodes<'q>> {
        let given: Vec<DataType> = args.iter().map(|arg| self.ty(arg)).collect();
        self.arguments(args, &self.choices.taken(name, &given))
    }

    fn connective(&mut self, whole: &'q ast::Expr, op: &BinaryOperator) -> Result<Node<'q>> {
        let mut operands = Vec::new();
        let mut e = whole;
        while let ast::Expr::BinaryOp { left, op: o, right } = e {
            if o != op {
                break;
            }
            operands.push(&**right);
            e = left;
        }
        operands.push(e);
        let parts = operands.into_iter().rev().map(|o| self.coerced(o, &DataType::Bool));
        let parts = parts.collect::<Result<Nodes<'q>>>()?;
        Ok(if *op == BinaryOperator::And { Node::And(parts) } else { Node::Or(parts) })
    }

    fn test(&mut self, e: &'q ast::Expr, words: &'static str) -> Result<Node<'q>> {
        let input = match self.listed_row(e)? {
            _ if !words.ends_with("NULL") => self.coerced(e, &DataType::Bool)?,
            Some(row) => row,
            None => self.settled(e)?,
        };
        Ok(Node::Test { input: Box::new(input), words })
    }

    /// An expression, whose type may be unknown: the caller coerces.
    pub(super) fn expr(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        let outer = std::mem::replace(&mut self.choices, self.findings.choices(e));
        let node = self.node_of(e);
        self.choices = outer;
        node
    }

    fn node_of(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        use ast::Expr as A;
        if let Some(parameter) = self.parameter(e) {
            return Ok(parameter);
        }
        Ok(match e {
            A::Nested(inner) => return self.expr(inner),
            A::Identifier(i) => return self.identifier(e, i),
            A::CompoundIdentifier(parts) => return self.named(e, &parts[parts.len() - 1]),
            A::Value(_) | A::Interval(_) => self.constant_of(e)?,
            A::TypedString(literal) => return self.typed_literal(e, literal),
            A::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => {
                return self.connective(e, op);
            }
            A::BinaryOp { left, op: BinaryOperator::Overlaps, right } => {
                return self
                    .overlaps([left, right].map(|side| row_items(side).into_iter().flatten().collect()));
            }
            A::BinaryOp { left, op, right } => {
                let symbol = operator_symbol(op)?;
                if let (Some(items), A::Subquery(query)) = (row_items(left), strip_nested(right))
                    && items.len() == self.findings.types(&**query).len()
                    && !(items.len() == 1 && self.ty(right).is_composite())
                {
                    return self.subquery_of(left, (&symbol, ""), query);
                }
                return self.written_operator(&symbol, left, right);
            }
            A::UnaryOp { op: UnaryOperator::Not, expr } => {
                Node::Not(Box::new(self.coerced(expr, &DataType::Bool)?))
            }
            A::UnaryOp { op: UnaryOperator::Minus, expr }
                if matches!(**expr, A::Value(_)) || signed_number(expr).is_some() =>
            {
                self.constant_of(e)?
            }
            A::UnaryOp { op, expr } => {
                let symbol = match op {
                    UnaryOperator::Minus => "-",
                    UnaryOperator::Plus => "+",
                    UnaryOperator::BitwiseNot => "~",
                    UnaryOperator::PGAbs => "@",
                    UnaryOperator::PGSquareRoot => "|/",
                    UnaryOperator::PGCubeRoot => "||/",
                    other => return Err(SqlError::unsupported(format!("operator {other}"))),
                };
                return self.prefix(symbol, expr);
            }
            A::Prefixed { prefix, value } => return self.prefix(prefix_parts(&prefix.value).1, value),
            A::IsNormalized { expr, form, negated } => {
                let input = Box::new(self.coerced(expr, &DataType::Text)?);
                let test = Node::Test { input, words: is_normalized(*form) };
                if *negated { Node::Not(Box::new(test)) } else { test }
            }
            A::IsJson { .. } => return self.is_json(e),
            A::IsNull(x) => return self.test(x, "IS NULL"),
            A::IsNotNull(x) => return self.test(x, "IS NOT NULL"),
            A::IsTrue(x) => return self.test(x, "IS TRUE"),
            A::IsNotTrue(x) => return self.test(x, "IS NOT TRUE"),
            A::IsFalse(x) => return self.test(x, "IS FALSE"),
            A::IsNotFalse(x) => return self.test(x, "IS NOT FALSE"),
            A::IsUnknown(x) => return self.test(x, "IS UNKNOWN"),
            A::IsNotUnknown(x) => return self.test(x, "IS NOT UNKNOWN"),
            A::IsDistinctFrom(l, r) => self.distinct(l, r)?,
            A::IsNotDistinctFrom(l, r) => Node::Not(Box::new(self.distinct(l, r)?)),
            A::InList { expr, list, negated } => return self.in_list(expr, list, *negated),
            A::InSubquery { expr, subquery, negated } => {
                let found = self.subquery_of(expr, ("=", "ANY "), subquery)?;
                if *negated { Node::Not(Box::new(found)) } else { found }
            }
            A::Between { expr, negated, low, high } => return self.between(expr, *negated, low, high),
            A::Like { negated, expr, pattern, escape_char, .. } => {
                let symbol = if *negated { "!~~" } else { "~~" };
                return self.like(symbol, expr, pattern, escape_char.as_deref());
            }
            A::ILike { negated, expr, pattern, escape_char, .. } => {
                let symbol = if *negated { "!~~*" } else { "~~*" };
                return self.like(symbol, expr, pattern, escape_char.as_deref());
            }
            A::SimilarTo { negated, expr, pattern, escape_char } => {
                let mut args = vec![&**pattern];
                args.extend(escape_char.as_deref());
                return self.with_escape(
                    (expr, if *negated { "!~" } else { "~" }),
                    "similar_to_escape",
                    &args,
                );
            }
            A::AnyOp { left, compare_op, right, .. } => {
                return self.quantified(left, compare_op, right, false);
            }
            A::AllOp { left, compare_op, right } => return self.quantified(left, compare_op, right, true),
            A::Cast { expr, data_type, .. } => return self.explicit_cast(expr, data_type),
            A::AtTimeZone { timestamp, time_zone } => {
                let mut args = self.taken_arguments("timezone", &[time_zone, timestamp])?;
                Node::AtTimeZone { value: Box::new(args.remove(1)), zone: Box::new(args.remove(0)) }
            }
            A::Case { operand, conditions, else_result, .. } => {
                return self.case(e, operand.as_deref(), conditions, else_result.as_deref());
            }
            A::Exists { subquery, negated } => {
                let found = Node::Subquery { left: Vec::new(), words: "EXISTS ".to_owned(), query: subquery };
                if *negated { Node::Not(Box::new(found)) } else { found }
            }
            A::Subquery(query) => Node::Subquery { left: Vec::new(), words: String::new(), query },
            A::Function(f) => return self.function(e, f),
            A::Array(a) => {
                let ty = self.ty(e);
                return self.array(a, &ty);
            }
            A::CompoundFieldAccess { root, access_chain } => return self.access(root, access_chain),
            A::Tuple(items) if items.iter().any(crate::bind::stars::is_table_star) => {
                return self.row(&items.iter().collect::<Vec<_>>());
            }
            A::Tuple(items) => {
                let item = |item| self.settled(item).map(|node| self.unexpanded(item, node));
                Node::Row(items.iter().map(item).collect::<Result<_>>()?)
            }
            A::Collate { expr, collation } => {
                let collation = self.findings.lookups.collation(&names_of(collation)?)?;
                let input = match (self.ty(expr), self.ty(e)) {
                    (DataType::Unknown, ty @ DataType::Char(_)) => self.coerced(expr, &ty)?,
                    _ => self.settled(expr)?,
                };
                Node::Collate { input: Box::new(input), collation }
            }
            A::Extract { .. }
            | A::Position { .. }
            | A::Substring { .. }
            | A::Trim { .. }
            | A::Overlay { .. }
            | A::Ceil { .. }
            | A::Floor { .. } => return self.key_word_function(e),
            other => return Err(SqlError::unsupported(format!("{other} in stored SQL"))),
        })
    }

    /// The constant that an expression was read as.
    pub(super) fn constant_of(&self, e: &ast::Expr) -> Result<Node<'q>> {
        let found = self.findings.expr(e);
        let is_null = matches!(e, ast::Expr::Value(v) if v.value == ast::Value::Null);
        if found.is_none() && !is_null {
            return Err(unbound(e));
        }
        let value = found.and_then(|f| f.constant.clone()).unwrap_or(Datum::Null);
        Ok(Node::Const { value, ty: found.map_or(DataType::Unknown, |f| f.ty.without_modifier()) })
    }

    /// Whether an expression reads a column of this query.
    pub(super) fn has_column(&self, e: &ast::Expr) -> bool {
        any_expr(e, |e| self.findings.expr(e).and_then(|f| f.col).is_some_and(|col| self.is_own(col)))
    }

    fn like(
        &mut self,
        symbol: &str,
        e: &'q ast::Expr,
        pattern: &'q ast::Expr,
        escape: Option<&'q ast::Expr>,
    ) -> Result<Node<'q>> {
        let Some(escape) = escape else { return self.operator(symbol, e, pattern) };
        self.with_escape((e, symbol), "like_escape", &[pattern, escape])
    }

    fn explicit_cast(&mut self, e: &'q ast::Expr, ty: &ast::DataType) -> Result<Node<'q>> {
        if let Some(to) = polymorphic::named(ty)? {
            return match self.ty(e) {
                DataType::Unknown => self.coerced(e, &polymorphic::stand_in(&to)),
                _ => self.expr(e),
            };
        }
        let to = self.findings.lookups.data_type(ty)?;
        if to == DataType::Unknown && self.ty(e) == to {
            return self.expr(e);
        }
        if let Some(row) = self.typed_row(e, &to)? {
            return Ok(Node::Syntax(vec![
                Piece::Node(row),
                Piece::Text(format!("{}::{}", self.later_fields(&to), self.type_name(&to))),
            ]));
        }
        if let ast::Expr::Array(a) = strip_nested(e)
            && to.is_array()
        {
            let array = self.array(a, &to)?;
            // The elements alone do not tell a domain or a modifier.
            let is_plain = matches!(to, DataType::Array(_)) && !to.is_domain() && to.type_modifier() < 0;
            if a.elem.is_empty() || is_plain && !self.keeps_own_type(a, &to) {
                return Ok(array);
            }
            return Ok(Node::Cast { input: Box::new(array), to, implicit: false, by: By::Text });
        }
        if let ast::Expr::Array(a) = strip_nested(e)
            && let Some(from) = crate::bind::domain::type_of_empty(a, &to)
        {
            let array = self.array(a, &from)?;
            return self.cast(array, &from, &to, false);
        }
        let from = self.ty(e);
        let node = self.expr(e)?;
        // The result has lost its domain or its precision, as a view's column shows.
        if self.findings.domains.of(e).is_some()
            && !to.is_domain()
            && from.same_type(&to)
            && to.type_modifier() < 0
        {
            return Ok(Node::Cast { input: Box::new(node), to, implicit: false, by: By::Text });
        }
        self.cast(node, &from, &to, false)
    }

    /// `true` if the printed elements would not give the array type `to`. They get no cast that only drops a modifier,
    /// and none if they are arrays.
    fn keeps_own_type(&self, a: &'q ast::Array, to: &DataType) -> bool {
        a.elem.iter().all(|e| match (e, self.ty(e)) {
            (ast::Expr::Array(inner), _) => !inner.elem.is_empty() && self.keeps_own_type(inner, to),
            (_, ty) if ty.is_array() => ty != *to,
            (_, ty) => ty.type_modifier() >= 0 && to.element().is_some_and(|element| ty.same_type(&element)),
        })
    }

    pub(super) fn array(&mut self, a: &'q ast::Array, ty: &DataType) -> Result<Node<'q>> {
        let element = ty.element().unwrap_or(DataType::Unknown);
        let is_nested = a.elem.iter().any(|e| matches!(e, ast::Expr::Array(_)) || self.ty(e).is_array());
        let mut elements = Vec::with_capacity(a.elem.len());
        for e in &a.elem {
            elements.push(match e {
                ast::Expr::Array(inner) => self.array(inner, ty)?,
                _ if self.ty(e).is_array() => self.expr(e)?,
                _ => self.coerced(e, if is_nested { ty } else { &element })?,
            });
        }
        Ok(Node::Array { elements, ty: ty.clone() })
    }

    fn identifier(&mut self, e: &'q ast::Expr, i: &ast::Ident) -> Result<Node<'q>> {
        const KEY_WORDS: [&str; 11] = [
            "current_date",
            "current_time",
            "current_timestamp",
            "localtimestamp",
            "localtime",
            "current_user",
            "session_user",
            "current_role",
            "user",
            "current_catalog",
            "current_schema",
        ];
        if i.quote_style.is_none()
            && let Some(word) = KEY_WORDS.iter().find(|w| i.value.eq_ignore_ascii_case(w))
        {
            return Ok(Node::KeyWord(word.to_uppercase()));
        }
        match self.named(e, i) {
            Err(_) if i.quote_style.is_none() && i.value.eq_ignore_ascii_case("system_user") => {
                if !self.ctx.snapshot.has(meridian_types::Gate::Sql4) {
                    return Err(SqlError::unsupported(
                        "SYSTEM_USER in a definition before the cluster's upgrade is complete",
                    ));
                }
                Ok(Node::KeyWord("SYSTEM_USER".to_owned()))
            }
            column => column,
        }
    }
}

/// The type as which a literal is read for a column of type `ty`. The fields of an interval tell what its numbers count.
pub(super) fn type_of_assigned(ty: &DataType) -> DataType {
    Some(ty.base()).filter(|base| base.same_type(&DataType::Interval)).unwrap_or_else(|| ty.of_values())
}

/// The items of `(a, b)` and of `ROW(a, b)`.
pub(super) fn row_items(e: &ast::Expr) -> Option<Vec<&ast::Expr>> {
    match strip_nested(e) {
        ast::Expr::Tuple(items) if !items.iter().any(crate::bind::stars::is_table_star) => {
            Some(items.iter().collect())
        }
        ast::Expr::Function(f) if is_row_constructor(f) => {
            call_syntax(f).ok().map(|c| c.args).filter(|args| !args.iter().any(|arg| is_star(arg)))
        }
        _ => None,
    }
}

/// `true` for `t.*` and `(value).*`, which stand for several items of a row.
pub(super) fn is_star(e: &ast::Expr) -> bool {
    match e {
        ast::Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|last| is_whole_row(&last.value)),
        _ => crate::bind::row::is_expanded(e),
    }
}

fn is_padded(ty: &DataType) -> bool {
    matches!(ty, DataType::Char(_))
}

fn is_normalized(form: Option<ast::NormalizationForm>) -> &'static str {
    use ast::NormalizationForm as F;
    match form {
        None => "IS NORMALIZED",
        Some(F::NFC) => "IS NFC NORMALIZED",
        Some(F::NFD) => "IS NFD NORMALIZED",
        Some(F::NFKC) => "IS NFKC NORMALIZED",
        Some(F::NFKD) => "IS NFKD NORMALIZED",
    }
}
