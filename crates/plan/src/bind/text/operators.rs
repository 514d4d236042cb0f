//! Operators, and the forms that imply them: IN, BETWEEN, LIKE, ANY, CASE and comparisons of rows.

use meridian_datum::{DataType, Datum, Result};
use sqlparser::ast::{self, BinaryOperator};

use super::Writer;
use super::expr::row_items;
use super::node::{By, Node};
use crate::bind::expr::strip_nested;
use crate::bind::extension::stored_operator;
use crate::bind::ops::{operator_symbol, type_of_list};
use crate::bind::types::common_type;
use crate::parse::SYMMETRIC;

type Nodes<'q> = Vec<Node<'q>>;

fn binary<'q>(symbol: &str, args: Nodes<'q>) -> Node<'q> {
    Node::Operator { symbol: symbol.to_owned(), args }
}

fn joined(mut parts: Nodes<'_>, is_and: bool) -> Node<'_> {
    match parts.len() {
        1 => parts.remove(0),
        _ if is_and => Node::And(parts),
        _ => Node::Or(parts),
    }
}

impl<'q> Writer<'_, 'q> {
    /// The types that an operator's operands were cast to. Types of one family have operators among each other in
    /// PostgreSQL, where no cast shows.
    pub(super) fn operand_types(&self, symbol: &str, l: &DataType, r: &DataType) -> Vec<DataType> {
        let given = vec![l.clone(), r.clone()];
        if let Some(operator) = self.choices.operator(symbol, &given) {
            let own = |ty: &DataType| if ty.polymorphic().is_some() { DataType::Unknown } else { ty.clone() };
            return operator.operands.iter().map(own).collect();
        }
        let is_comparison = matches!(symbol, "=" | "<>" | "<" | "<=" | ">" | ">=");
        let is_arithmetic = matches!(symbol, "+" | "-" | "*" | "/");
        let float = |t: &DataType| matches!(t, DataType::Float4 | DataType::Float8);
        let time = |t: &DataType| matches!(t, DataType::Date | DataType::Timestamp | DataType::TimestampTz);
        let has_own = (is_comparison || is_arithmetic)
            && (l.is_integer() && r.is_integer() || float(l) && float(r))
            || is_comparison && time(l) && time(r);
        if has_own { given } else { self.choices.taken(symbol, &given) }
    }

    /// The operands of a built-in operator, and its symbol in the text.
    fn operands(
        &mut self,
        symbol: &str,
        left: &'q ast::Expr,
        right: &'q ast::Expr,
    ) -> Result<(String, Nodes<'q>)> {
        let (l, r) = (self.ty(left), self.ty(right));
        if symbol != "#=" && (l.is_composite() || r.is_composite()) {
            return Ok((symbol.to_owned(), vec![self.beside_row(left, &r)?, self.beside_row(right, &l)?]));
        }
        let types = self.operand_types(symbol, &l, &r);
        Ok((stored_operator(symbol, &types[..2]), self.arguments(&[left, right], &types)?))
    }

    /// Rows are compared as they are, but literals are read as the other row's type, or as those of its fields.
    pub(super) fn beside_row(&mut self, e: &'q ast::Expr, other: &DataType) -> Result<Node<'q>> {
        let own = self.ty(e);
        let Some(items) = row_items(e).filter(|items| items.len() == other.fields().len()) else {
            return self.coerced(e, if own == DataType::Unknown { other } else { &own });
        };
        let item = |(item, field): (&'q ast::Expr, &meridian_datum::Field)| match self.ty(item) {
            DataType::Unknown => self.coerced(item, &field.ty.of_values()),
            _ => self.settled(item).map(|node| self.unexpanded(item, node)),
        };
        items.into_iter().zip(other.fields()).map(item).collect::<Result<_>>().map(Node::Row)
    }

    pub(super) fn operator(
        &mut self,
        symbol: &str,
        left: &'q ast::Expr,
        right: &'q ast::Expr,
    ) -> Result<Node<'q>> {
        if let (Some(a), Some(b)) = (row_items(left), row_items(right)) {
            return self.compare_rows(symbol, &a, &b);
        }
        if let Some(node) = self.user_operator(symbol, &[left, right])? {
            return Ok(node);
        }
        self.operands(symbol, left, right).map(|(symbol, args)| binary(&symbol, args))
    }

    /// The same where a cast to `record` makes a value of a row constructor, and so must stay.
    pub(super) fn written_operator(
        &mut self,
        symbol: &str,
        left: &'q ast::Expr,
        right: &'q ast::Expr,
    ) -> Result<Node<'q>> {
        let mut node = self.operator(symbol, left, right)?;
        if let Node::Operator { args, .. } = &mut node
            && [left, right].into_iter().all(|e| self.ty(e) == DataType::Record)
            && self.ctx.snapshot.has(meridian_types::Gate::Sql6)
        {
            let with_cast = |(arg, e): (Node<'q>, &ast::Expr)| match strip_nested(e) {
                ast::Expr::Cast { .. } => {
                    Node::Cast { input: Box::new(arg), to: DataType::Record, implicit: false, by: By::Text }
                }
                _ => arg,
            };
            *args = std::mem::take(args).into_iter().zip([left, right]).map(with_cast).collect();
        }
        Ok(node)
    }

    fn compare_rows(&mut self, symbol: &str, a: &[&'q ast::Expr], b: &[&'q ast::Expr]) -> Result<Node<'q>> {
        // A pair of rows means something else once it stands alone.
        let is_nested = a.iter().zip(b).any(|(x, y)| row_items(x).is_some() && row_items(y).is_some());
        if matches!(symbol, "=" | "<>") && !is_nested {
            let pairs = a.iter().zip(b).map(|(x, y)| self.written_operator(symbol, x, y));
            return Ok(joined(pairs.collect::<Result<_>>()?, symbol == "="));
        }
        // As in PostgreSQL, the operator of the first fields stands for all.
        let (mut left, mut right, mut first) = (Vec::new(), Vec::new(), None);
        for (x, y) in a.iter().zip(b) {
            let (shown, pair) = self.operands(symbol, x, y)?;
            first.get_or_insert(shown);
            let mut pair = pair.into_iter();
            left.extend(pair.next());
            right.extend(pair);
        }
        Ok(binary(first.as_deref().unwrap_or(symbol), vec![Node::Row(left), Node::Row(right)]))
    }

    pub(super) fn prefix(&mut self, symbol: &str, e: &'q ast::Expr) -> Result<Node<'q>> {
        if let Some(node) = self.user_operator(symbol, &[e])? {
            return Ok(node);
        }
        let shown = stored_operator(symbol, &[self.ty(e)]);
        Ok(Node::Operator { symbol: shown, args: self.taken_arguments(symbol, &[e])? })
    }

    pub(super) fn distinct(&mut self, l: &'q ast::Expr, r: &'q ast::Expr) -> Result<Node<'q>> {
        if let (Some(a), Some(b)) = (row_items(l), row_items(r))
            && !a.is_empty()
        {
            let pairs = a.into_iter().zip(b).map(|(x, y)| self.distinct_values(x, y));
            return Ok(joined(pairs.collect::<Result<_>>()?, false));
        }
        self.distinct_values(l, r)
    }

    fn distinct_values(&mut self, l: &'q ast::Expr, r: &'q ast::Expr) -> Result<Node<'q>> {
        let (_, mut sides) = self.operands("=", l, r)?;
        let right = sides.remove(1);
        Ok(Node::Distinct(Box::new((sides.remove(0), right))))
    }

    /// Constants go into an array, as PostgreSQL has it, and the rest is compared one by one.
    pub(super) fn in_list(
        &mut self,
        e: &'q ast::Expr,
        list: &'q [ast::Expr],
        negated: bool,
    ) -> Result<Node<'q>> {
        // A user's `=` takes no array, and need not have an opposite.
        if self.choices.has_operator() {
            let found =
                joined(list.iter().map(|item| self.operator("=", e, item)).collect::<Result<_>>()?, false);
            return Ok(if negated { Node::Not(Box::new(found)) } else { found });
        }
        let symbol = if negated { "<>" } else { "=" };
        let (mut constant, other): (Vec<&ast::Expr>, Vec<&ast::Expr>) =
            list.iter().partition(|i| !self.has_column(i) && row_items(i).is_none());
        let mut parts = Vec::with_capacity(other.len() + 1);
        if let Some((element, types)) = self.array_of_list(e, &constant, other.is_empty()) {
            let elements = constant.drain(..).map(|i| self.coerced(i, &element)).collect::<Result<_>>()?;
            let ty = DataType::array(element);
            let array = Node::Array { elements, ty: ty.clone() };
            parts.push(self.with_elements(e, (symbol, &types), (array, &ty), negated)?);
        }
        for item in constant.into_iter().chain(other) {
            parts.push(self.operator(symbol, e, item)?);
        }
        Ok(joined(parts, negated))
    }

    /// The type of the elements of an array that compares as the `items` of a list did, and the operands' types.
    fn array_of_list(
        &self,
        e: &ast::Expr,
        items: &[&ast::Expr],
        are_all: bool,
    ) -> Option<(DataType, Vec<DataType>)> {
        let left = self.ty(e);
        let types: Vec<DataType> = items.iter().map(|item| self.ty(item)).collect();
        let all = [std::slice::from_ref(&left), &types[..]].concat();
        let element = common_type("IN", &all).ok().filter(|_| items.len() > 1)?.without_modifier();
        if element.is_array() || element.is_composite() || element == DataType::Record {
            return None;
        }
        let is_constant =
            |item: &&ast::Expr| self.findings.expr(item).is_some_and(|found| found.constant.is_some());
        if (are_all && items.iter().all(is_constant)) || type_of_list(&left, &types).is_some() {
            let taken = self.operand_types("=", &left, &element);
            return Some((element, taken));
        }
        // The binder has compared each item by itself, perhaps as another type than the common one.
        let is_alike = |item: &DataType| {
            let taken = &self.operand_types("=", &left, item)[1];
            taken.same_type(&element)
                || taken.is_integer() && element.is_integer()
                || *taken == DataType::Text && matches!(element, DataType::Varchar(_))
        };
        let mut taken = self.operand_types("=", &left, &types[0]);
        if element.is_integer() {
            taken[1] = element.clone();
        }
        types.iter().all(is_alike).then_some((element, taken))
    }

    /// `left symbol ANY (array)`, whose operator takes these types.
    fn with_elements(
        &mut self,
        left: &'q ast::Expr,
        (symbol, types): (&str, &[DataType]),
        (array, ty): (Node<'q>, &DataType),
        all: bool,
    ) -> Result<Node<'q>> {
        let array = match &types[1] {
            DataType::Unknown | DataType::Record => array,
            element => self.cast(array, ty, &DataType::array(element.without_modifier()), true)?,
        };
        Ok(Node::Quantified {
            left: Box::new(self.arguments(&[left], types)?.remove(0)),
            symbol: stored_operator(symbol, &types[..2]),
            all,
            array: Box::new(array),
        })
    }

    pub(super) fn between(
        &mut self,
        e: &'q ast::Expr,
        negated: bool,
        low: &'q ast::Expr,
        high: &'q ast::Expr,
    ) -> Result<Node<'q>> {
        let (above, below) = if negated { ("<", ">") } else { (">=", "<=") };
        if let ast::Expr::Prefixed { prefix, value } = low
            && prefix.value == SYMMETRIC
        {
            if negated && self.choices.has_operator() {
                return Ok(Node::Not(Box::new(self.between(e, false, low, high)?)));
            }
            let one = vec![self.written_operator(above, e, value)?, self.written_operator(below, e, high)?];
            let other = vec![self.written_operator(above, e, high)?, self.written_operator(below, e, value)?];
            return Ok(joined(vec![joined(one, !negated), joined(other, !negated)], negated));
        }
        Ok(joined(
            vec![self.written_operator(above, e, low)?, self.written_operator(below, e, high)?],
            !negated,
        ))
    }

    /// `value symbol function(pattern, escape)`, which LIKE ... ESCAPE and SIMILAR TO stand for.
    pub(super) fn with_escape(
        &mut self,
        (value, symbol): (&'q ast::Expr, &str),
        function: &str,
        args: &[&'q ast::Expr],
    ) -> Result<Node<'q>> {
        let given: Vec<DataType> = args.iter().map(|arg| self.ty(arg)).collect();
        let ty = self.choices.signature(function, &given).map_or(DataType::Text, |own| own.result.clone());
        let args = self.taken_arguments(function, args)?;
        let pattern = Node::Call { name: function.to_owned(), args, variadic: false };
        let types = self.operand_types(symbol, &self.ty(value), &ty);
        let mut operands = self.arguments(&[value], &types)?;
        operands.push(self.cast(pattern, &ty, &types[1], true)?);
        Ok(match self.choices.operator(symbol, &[self.ty(value), ty]) {
            Some(operator) => self.applied(operator, operands),
            None => binary(&stored_operator(symbol, &types[..2]), operands),
        })
    }

    /// `left symbol quantifier (query)`, where the left side may be a row.
    pub(super) fn subquery_of(
        &mut self,
        left: &'q ast::Expr,
        (symbol, quantifier): (&str, &str),
        query: &'q ast::Query,
    ) -> Result<Node<'q>> {
        let items = row_items(left).unwrap_or_else(|| vec![left]);
        let (mut operands, mut shown) = (Vec::with_capacity(items.len()), symbol.to_owned());
        for (item, column) in items.iter().zip(self.findings.types(query)) {
            let types = self.operand_types(symbol, &self.ty(item), column);
            if operands.is_empty() {
                shown = stored_operator(symbol, &types[..2]);
            }
            operands.extend(self.arguments(&[item], &types)?);
        }
        // IN cannot name the schema of an extension's operator.
        let words = match (shown.as_str(), quantifier) {
            ("=", "ANY ") => " IN ".to_owned(),
            _ => format!(" {shown} {quantifier}"),
        };
        Ok(Node::Subquery { left: operands, words, query })
    }

    pub(super) fn quantified(
        &mut self,
        left: &'q ast::Expr,
        op: &BinaryOperator,
        right: &'q ast::Expr,
        all: bool,
    ) -> Result<Node<'q>> {
        let symbol = operator_symbol(op)?;
        if let ast::Expr::Subquery(query) = strip_nested(right)
            && (matches!(right, ast::Expr::Subquery(_)) || self.ty(right).element().is_none())
        {
            return self.subquery_of(left, (&symbol, if all { "ALL " } else { "ANY " }), query);
        }
        let ty = match self.ty(right) {
            DataType::Unknown => self.choices.taken("", &[DataType::Unknown]).remove(0),
            known => known,
        };
        let element = ty.element().unwrap_or(DataType::Text).without_modifier();
        let types = self.operand_types(&symbol, &self.ty(left), &element);
        let array = self.coerced(right, &ty)?;
        self.with_elements(left, (&symbol, &types), (array, &ty), all)
    }

    pub(super) fn case(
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
        // Only a written comparison can call an operator's function, or give the literals in a row their types.
        let is_row = |o: &ast::Expr| row_items(o).is_some() || self.ty(o).is_composite();
        let is_spelled_out =
            operand.is_some_and(is_row) || self.rows.is_some() && self.choices.has_operator();
        let mut branches = Vec::with_capacity(conditions.len());
        for c in conditions {
            let condition = match operand {
                // Within other rows, two rows are compared as values, as CASE does.
                Some(o) if row_items(o).is_some() && self.are_alike(o, &c.condition) => {
                    self.compare_rows("=", &[o], &[&c.condition])?
                }
                Some(o) if is_spelled_out => self.operator("=", o, &c.condition)?,
                Some(o) => {
                    let left = if self.ty(o) == DataType::Unknown { DataType::Text } else { self.ty(o) };
                    let types = self.operand_types("=", &left, &self.ty(&c.condition));
                    self.arguments(&[&c.condition], &types[1..])?.remove(0)
                }
                None => self.coerced(&c.condition, &DataType::Bool)?,
            };
            branches.push((condition, self.coerced(&c.result, &ty)?));
        }
        let otherwise = match otherwise {
            Some(e) => self.coerced(e, &ty)?,
            None => Node::Const { value: Datum::Null, ty },
        };
        let operand = operand.filter(|_| !is_spelled_out).map(|o| self.settled(o)).transpose()?.map(Box::new);
        Ok(Node::Case { operand, branches, otherwise: Box::new(otherwise) })
    }

    /// `true` if the operand of CASE and a value behind WHEN have the same types in all fields.
    fn are_alike(&self, operand: &'q ast::Expr, value: &'q ast::Expr) -> bool {
        if let (Some(a), Some(b)) = (row_items(operand), row_items(value)) {
            return a.len() == b.len() && a.into_iter().zip(b).all(|(x, y)| self.are_alike(x, y));
        }
        let ty = Some(self.ty(operand)).filter(|ty| *ty != DataType::Unknown).unwrap_or(DataType::Text);
        ty.same_type(&self.ty(value)) && ty.is_comparable()
    }

    /// `NULLIF(value, other)`, whose result has the type `ty`.
    pub(super) fn null_if(
        &mut self,
        value: &'q ast::Expr,
        other: &'q ast::Expr,
        ty: DataType,
    ) -> Result<Node<'q>> {
        if self.rows.is_none() || !self.choices.has_operator() {
            return Ok(Node::Conditional { name: "NULLIF", args: self.operands("=", value, other)?.1 });
        }
        let (equal, otherwise) = (self.operator("=", value, other)?, Box::new(self.coerced(value, &ty)?));
        Ok(Node::Case {
            operand: None,
            branches: vec![(equal, Node::Const { value: Datum::Null, ty })],
            otherwise,
        })
    }
}
