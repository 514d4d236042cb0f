//! From a syntax tree with its findings to the expressions that PostgreSQL would keep.

use meridian_catalog::collation::stored_name;
use meridian_datum::{DataType, Datum, Result, SqlError, lookup_operator, parse_text};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::Writer;
use super::node::{By, Node, Piece};
use crate::bind::expr::strip_nested;
use crate::bind::extension::stored_operator;
use crate::bind::func::{call_syntax, is_row_constructor};
use crate::bind::names_of;
use crate::bind::operator::operator_schema;
use crate::bind::ops::operator_symbol;
use crate::bind::types::common_type;
use crate::parse::SYMMETRIC;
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
        let node = self.expr(e)?;
        let node = self.cast(node, &from, to, true)?;
        let Node::Column { domain: Some(ty), .. } = &node else { return Ok(node) };
        if self.b.keeps_domain(e) {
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
                Datum::Text(text) if ty.names_objects() => self.b.resolver.reg_literal(text, &ty)?,
                Datum::Text(text) if matches!(to, DataType::Rounded(..)) => {
                    parse_text(self.b.ctx.eval, text, to)?
                }
                Datum::Text(text) => parse_text(self.b.ctx.eval, text, &ty)?,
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
        let by = if from.is_string() && to.is_string() && to.type_modifier() < 0 && !is_padded(from)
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

    fn operator(&mut self, symbol: &str, left: &'q ast::Expr, right: &'q ast::Expr) -> Result<Node<'q>> {
        if let (Some(a), Some(b)) = (row_items(left), row_items(right)) {
            return self.compare_rows(symbol, &a, &b);
        }
        let (l, r) = (self.ty(left), self.ty(right));
        if let Some(node) = self.user_operator(None, symbol, &[left, right])? {
            return Ok(node);
        }
        if let Some(hstore) = DataType::from_name("hstore").filter(|_| symbol == "#=") {
            return Ok(binary(symbol, self.expr(left)?, self.coerced(right, &hstore)?));
        }
        if l.is_composite() || r.is_composite() {
            // Rows are compared as they are, and a literal is read as the other row's type.
            let own = |ty: &DataType, other: &DataType| {
                if *ty == DataType::Unknown { other.clone() } else { ty.clone() }
            };
            return Ok(binary(symbol, self.coerced(left, &own(&l, &r))?, self.coerced(right, &own(&r, &l))?));
        }
        let types = operand_types(symbol, &l, &r)?;
        let symbol = stored_operator(symbol, &types[0], &types[1]);
        Ok(binary(&symbol, self.coerced(left, &types[0])?, self.coerced(right, &types[1])?))
    }

    fn compare_rows(&mut self, symbol: &str, a: &[&'q ast::Expr], b: &[&'q ast::Expr]) -> Result<Node<'q>> {
        if matches!(symbol, "=" | "<>") {
            let pairs = a.iter().zip(b).map(|(x, y)| self.operator(symbol, x, y));
            let mut parts = pairs.collect::<Result<Nodes<'q>>>()?;
            return Ok(match parts.len() {
                1 => parts.remove(0),
                _ if symbol == "=" => Node::And(parts),
                _ => Node::Or(parts),
            });
        }
        let (mut left, mut right) = (Vec::new(), Vec::new());
        for (x, y) in a.iter().zip(b) {
            let types = operand_types(symbol, &self.ty(x), &self.ty(y))?;
            left.push(self.coerced(x, &types[0])?);
            right.push(self.coerced(y, &types[1])?);
        }
        Ok(binary(symbol, Node::Row(left), Node::Row(right)))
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
        let input =
            if words.ends_with("NULL") { self.settled(e)? } else { self.coerced(e, &DataType::Bool)? };
        Ok(Node::Test { input: Box::new(input), words })
    }

    /// An expression, whose type may be unknown: the caller coerces.
    pub(super) fn expr(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        use ast::Expr as A;
        if let Some(parameter) = self.parameter(e) {
            return Ok(parameter);
        }
        Ok(match e {
            A::Nested(inner) => return self.expr(inner),
            A::Identifier(i) => return self.identifier(e, i),
            A::CompoundIdentifier(parts) => return self.column(e, parts),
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
                if let (Some(items), A::Subquery(query)) = (row_items(left), strip_nested(right)) {
                    let left = items.iter().map(|i| self.settled(i)).collect::<Result<_>>()?;
                    return Ok(Node::Subquery { left, words: format!(" {symbol} "), query });
                }
                if let Some(schema) = &operator_schema(op)
                    && let Some(node) = self.user_operator(Some(schema), &symbol, &[left, right])?
                {
                    return Ok(node);
                }
                return self.operator(&symbol, left, right);
            }
            A::UnaryOp { op: UnaryOperator::Not, expr } => {
                Node::Not(Box::new(self.coerced(expr, &DataType::Bool)?))
            }
            A::UnaryOp { op: UnaryOperator::Minus, expr } if matches!(**expr, A::Value(_)) => {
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
            A::Prefixed { prefix, value } => return self.prefix(&prefix.value, value),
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
                let found = self.subquery_of(expr, " IN ", subquery)?;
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
                let args = self.arguments(&args, &[DataType::Text, DataType::Text])?;
                let pattern = Node::Call { name: "similar_to_escape".to_owned(), args, variadic: false };
                let value = self.coerced(expr, &pattern_type(&self.ty(expr)))?;
                binary(if *negated { "!~" } else { "~" }, value, pattern)
            }
            A::AnyOp { left, compare_op, right, .. } => {
                return self.quantified(left, compare_op, right, false);
            }
            A::AllOp { left, compare_op, right } => return self.quantified(left, compare_op, right, true),
            A::Cast { expr, data_type, .. } if crate::bind::polymorphic::named(data_type)?.is_some() => {
                return self.settled(expr);
            }
            A::Cast { expr, data_type, .. } => return self.explicit_cast(expr, data_type),
            A::AtTimeZone { timestamp, time_zone } => {
                let zone = if self.ty(time_zone) == DataType::Interval {
                    DataType::Interval
                } else {
                    DataType::Text
                };
                let value = match self.ty(timestamp) {
                    DataType::Date | DataType::Unknown => DataType::TimestampTz,
                    other => other,
                };
                Node::AtTimeZone {
                    value: Box::new(self.coerced(timestamp, &value)?),
                    zone: Box::new(self.coerced(time_zone, &zone)?),
                }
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
            A::Tuple(items) => Node::Row(items.iter().map(|i| self.settled(i)).collect::<Result<_>>()?),
            A::Collate { expr, collation } => {
                let collation = stored_name(self.b.resolver.collation(&names_of(collation)?)?);
                Node::Collate { input: Box::new(self.settled(expr)?), collation }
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
            return Err(SqlError::unsupported(format!("{e} in this place of stored SQL")));
        }
        let value = found.and_then(|f| f.constant.clone()).unwrap_or(Datum::Null);
        Ok(Node::Const { value, ty: found.map_or(DataType::Unknown, |f| f.ty.without_modifier()) })
    }

    fn prefix(&mut self, symbol: &str, e: &'q ast::Expr) -> Result<Node<'q>> {
        if let Some(node) = self.user_operator(None, symbol, &[e])? {
            return Ok(node);
        }
        let function = lookup_operator(symbol, None, &self.ty(e))?;
        let operand = self.coerced(e, &function.arg_types[0])?;
        Ok(Node::Operator { symbol: symbol.to_owned(), args: vec![operand] })
    }

    pub(super) fn distinct(&mut self, l: &'q ast::Expr, r: &'q ast::Expr) -> Result<Node<'q>> {
        let types = operand_types("=", &self.ty(l), &self.ty(r))?;
        Ok(Node::Distinct(Box::new((self.coerced(l, &types[0])?, self.coerced(r, &types[1])?))))
    }

    /// Constants go into an array, as PostgreSQL has it, and the rest is compared one by one.
    fn in_list(&mut self, e: &'q ast::Expr, list: &'q [ast::Expr], negated: bool) -> Result<Node<'q>> {
        let symbol = if negated { "<>" } else { "=" };
        let (constant, other): (Vec<&ast::Expr>, Vec<&ast::Expr>) =
            list.iter().partition(|i| !self.has_column(i) && row_items(i).is_none());
        let mut parts = Vec::with_capacity(other.len() + 1);
        if constant.len() > 1 {
            let types: Vec<DataType> =
                std::iter::once(e).chain(constant.iter().copied()).map(|i| self.ty(i)).collect();
            let element = common_type("IN", &types)?.without_modifier();
            let element = if element == DataType::Unknown { DataType::Text } else { element };
            let elements = constant.iter().map(|i| self.coerced(i, &element)).collect::<Result<_>>()?;
            let ty = DataType::array(element.clone());
            let operands = operand_types(symbol, &self.ty(e), &element)?;
            let array = Node::Array { elements, ty: ty.clone() };
            let array = self.cast(array, &ty, &DataType::array(operands[1].without_modifier()), true)?;
            parts.push(Node::Quantified {
                left: Box::new(self.coerced(e, &operands[0])?),
                symbol: stored_operator(symbol, &operands[0], &operands[1]),
                all: negated,
                array: Box::new(array),
            });
        } else {
            for item in constant {
                parts.push(self.operator(symbol, e, item)?);
            }
        }
        for item in other {
            parts.push(self.operator(symbol, e, item)?);
        }
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ if negated => Node::And(parts),
            _ => Node::Or(parts),
        })
    }

    /// Whether an expression reads a column of this query.
    pub(super) fn has_column(&self, e: &ast::Expr) -> bool {
        any_expr(e, |e| self.findings.expr(e).and_then(|f| f.col).is_some_and(|col| self.is_own(col)))
    }

    fn between(
        &mut self,
        e: &'q ast::Expr,
        negated: bool,
        low: &'q ast::Expr,
        high: &'q ast::Expr,
    ) -> Result<Node<'q>> {
        let (above, below) = if negated { ("<", ">") } else { (">=", "<=") };
        let joined = |parts, is_and| if is_and { Node::And(parts) } else { Node::Or(parts) };
        if let ast::Expr::Prefixed { prefix, value: low } = low
            && prefix.value == SYMMETRIC
        {
            let one = vec![self.operator(above, e, low)?, self.operator(below, e, high)?];
            let other = vec![self.operator(above, e, high)?, self.operator(below, e, low)?];
            return Ok(joined(vec![joined(one, !negated), joined(other, !negated)], negated));
        }
        Ok(joined(vec![self.operator(above, e, low)?, self.operator(below, e, high)?], !negated))
    }

    fn like(
        &mut self,
        symbol: &str,
        e: &'q ast::Expr,
        pattern: &'q ast::Expr,
        escape: Option<&'q ast::Expr>,
    ) -> Result<Node<'q>> {
        let Some(escape) = escape else { return self.operator(symbol, e, pattern) };
        let ty = if self.ty(e) == DataType::Bytea { DataType::Bytea } else { DataType::Text };
        let args = self.arguments(&[pattern, escape], &[ty.clone(), ty])?;
        let pattern = Node::Call { name: "like_escape".to_owned(), args, variadic: false };
        let value = self.coerced(e, &pattern_type(&self.ty(e)))?;
        Ok(binary(symbol, value, pattern))
    }

    fn subquery_of(&mut self, left: &'q ast::Expr, words: &str, query: &'q ast::Query) -> Result<Node<'q>> {
        let types = self.output_types(query);
        let items = row_items(left).unwrap_or_else(|| vec![left]);
        let mut operands = Vec::with_capacity(items.len());
        for (i, item) in items.into_iter().enumerate() {
            let column = types.get(i).cloned().unwrap_or(DataType::Unknown);
            let types = operand_types("=", &self.ty(item), &column);
            operands.push(match types {
                Ok(types) => self.coerced(item, &types[0])?,
                Err(_) => self.settled(item)?,
            });
        }
        Ok(Node::Subquery { left: operands, words: words.to_owned(), query })
    }

    fn quantified(
        &mut self,
        left: &'q ast::Expr,
        op: &BinaryOperator,
        right: &'q ast::Expr,
        all: bool,
    ) -> Result<Node<'q>> {
        let symbol = operator_symbol(op)?;
        if let ast::Expr::Subquery(query) = right {
            let words = match (symbol.as_str(), all) {
                ("=", false) => " IN ".to_owned(),
                (symbol, false) => format!(" {symbol} ANY "),
                (symbol, true) => format!(" {symbol} ALL "),
            };
            return self.subquery_of(left, &words, query);
        }
        let l = self.ty(left);
        let array = match self.ty(right) {
            DataType::Unknown => DataType::array(crate::bind::ops::untyped_element(&symbol, &l)),
            known => known,
        };
        let element = array.element().unwrap_or(DataType::Text);
        let types = operand_types(&symbol, &l, &element)?;
        let node = self.coerced(right, &array)?;
        let node = self.cast(node, &array, &DataType::array(types[1].without_modifier()), true)?;
        let left = Box::new(self.coerced(left, &types[0])?);
        let symbol = stored_operator(&symbol, &types[0], &types[1]);
        Ok(Node::Quantified { left, symbol, all, array: Box::new(node) })
    }

    fn explicit_cast(&mut self, e: &'q ast::Expr, ty: &ast::DataType) -> Result<Node<'q>> {
        let to = self.b.resolver.data_type(ty)?;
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
        let from = self.ty(e);
        let node = self.expr(e)?;
        // The result has lost its domain or its precision, as a view's column shows.
        if self.b.declared_of(e).is_some() && !to.is_domain() && from.same_type(&to) && to.type_modifier() < 0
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

    fn case(
        &mut self,
        whole: &ast::Expr,
        operand: Option<&'q ast::Expr>,
        conditions: &'q [ast::CaseWhen],
        otherwise: Option<&'q ast::Expr>,
    ) -> Result<Node<'q>> {
        let mut ty = self.ty(whole).without_modifier();
        if ty == DataType::Unknown {
            ty = DataType::Text;
        }
        let mut branches = Vec::with_capacity(conditions.len());
        for c in conditions {
            let condition = match operand {
                Some(o) => {
                    let left = if self.ty(o) == DataType::Unknown { DataType::Text } else { self.ty(o) };
                    let types = operand_types("=", &left, &self.ty(&c.condition))?;
                    self.coerced(&c.condition, &types[1])?
                }
                None => self.coerced(&c.condition, &DataType::Bool)?,
            };
            branches.push((condition, self.coerced(&c.result, &ty)?));
        }
        let otherwise = match otherwise {
            Some(e) => self.coerced(e, &ty)?,
            None => Node::Const { value: Datum::Null, ty },
        };
        let operand = operand.map(|o| self.settled(o)).transpose()?.map(Box::new);
        Ok(Node::Case { operand, branches, otherwise: Box::new(otherwise) })
    }

    fn identifier(&mut self, e: &'q ast::Expr, i: &ast::Ident) -> Result<Node<'q>> {
        const KEY_WORDS: [&str; 10] = [
            "current_date",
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
        match self.column(e, std::slice::from_ref(i)) {
            Err(_) if i.quote_style.is_none() && i.value.eq_ignore_ascii_case("system_user") => {
                if !self.b.ctx.snapshot.has(meridian_types::Gate::Sql4) {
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

fn binary<'q>(symbol: &str, left: Node<'q>, right: Node<'q>) -> Node<'q> {
    Node::Operator { symbol: symbol.to_owned(), args: vec![left, right] }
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

/// What LIKE compares a value of a type as.
fn pattern_type(ty: &DataType) -> DataType {
    match ty {
        DataType::Char(_) | DataType::Bytea | DataType::Name => ty.without_modifier(),
        _ => DataType::Text,
    }
}

/// The types that an operator's operands are cast to. Types of one family have operators among each other in PostgreSQL,
/// where no cast shows.
pub(super) fn operand_types(symbol: &str, l: &DataType, r: &DataType) -> Result<[DataType; 2]> {
    let is_comparison = matches!(symbol, "=" | "<>" | "<" | "<=" | ">" | ">=");
    let is_arithmetic = matches!(symbol, "+" | "-" | "*" | "/");
    let float = |t: &DataType| matches!(t, DataType::Float4 | DataType::Float8);
    let time = |t: &DataType| matches!(t, DataType::Date | DataType::Timestamp | DataType::TimestampTz);
    let has_own = (is_comparison || is_arithmetic)
        && (l.is_integer() && r.is_integer() || float(l) && float(r))
        || is_comparison && time(l) && time(r);
    if has_own {
        return Ok([l.clone(), r.clone()]);
    }
    let function = lookup_operator(symbol, Some(l), r)?;
    match function.arg_types.as_slice() {
        [l, r] => Ok([l.clone(), r.clone()]),
        _ => Err(SqlError::internal("an operator between two operands has two arguments")),
    }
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
