//! The pretty form of a stored expression, as `pg_get_constraintdef(oid, true)` and similar functions give it.
//!
//! The stored form has parentheses around every operator. It is parsed, and the tree decides which of them are printed.
//! The rule is PostgreSQL's (`isSimpleNode` of `ruleutils.c`), because tools compare the texts. All other tokens keep
//! their spelling and layout.
//!
//! Invariant: the result parses to the same tree, except that chains of AND and of OR have no inner grouping.

use std::collections::HashSet;
use std::ops::ControlFlow::Continue;

use sqlparser::ast::{BinaryOperator, Expr, Ident, UnaryOperator, Value};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::dialect::Postgres;
use super::{STORED, lexer, limits, parser_of};
use crate::planner::DEEP_STACK;
use crate::walk::{Step, rewrite_exprs, walk};

static LOCATING: Postgres = Postgres { is_lenient: true, locates_groups: true };

/// The prefix of the node that stands for a pair of parentheses. Its span reaches from one to the other.
const GROUP: &str = "(";

/// A list of expressions in the pretty form. Any other text, such as a partition's bound, has only one form.
pub fn pretty(text: &str) -> String {
    let print = || {
        let printed = printed(text, &expressions(&LOCATING, text)?);
        (meaning(&printed)? == meaning(text)?).then_some(printed)
    };
    let printed = match super::is_deep_expression(text) {
        Ok(true) => stacker::grow(DEEP_STACK, print),
        Ok(false) => print(),
        Err(_) => None,
    };
    printed.unwrap_or_else(|| text.to_owned())
}

/// Reads `(a)` or `(a, b)`.
pub(super) fn group(parser: &mut Parser) -> Result<Expr, ParserError> {
    let open = parser.next_token();
    let mut items = parser.parse_comma_separated(Parser::parse_expr)?;
    let close = parser.expect_token(&Token::RParen)?;
    if items.len() > 1 {
        return Ok(Expr::Tuple(items));
    }
    let prefix = Ident::with_span(open.span.union(&close.span), GROUP);
    Ok(Expr::Prefixed { prefix, value: Box::new(items.remove(0)) })
}

fn expressions(dialect: &'static Postgres, text: &str) -> Option<Vec<Expr>> {
    let tokens = lexer::tokens(text).ok()?;
    limits::check(&tokens).ok()?;
    let mut parser = parser_of(dialect, tokens);
    let list = parser.parse_comma_separated(Parser::parse_expr).ok()?;
    (parser.peek_token_ref().token == Token::EOF).then_some(list)
}

/// The trees of a text without parentheses, with chains of AND and of OR grouped from the left.
fn meaning(text: &str) -> Option<Vec<Expr>> {
    fn regroup(e: &mut Expr) {
        let Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } = e else {
            return;
        };
        let (mut last, mut tail) = (take(right), Vec::new());
        while let Expr::BinaryOp { left: rest, op: own, right: operand } = &mut last
            && *own == *op
        {
            tail.push(take(operand));
            last = take(rest);
        }
        for operand in tail.into_iter().rev() {
            **left = Expr::BinaryOp { left: Box::new(take(left)), op: op.clone(), right: Box::new(last) };
            last = operand;
        }
        **right = last;
    }
    fn take(e: &mut Expr) -> Expr {
        std::mem::replace(e, Expr::Value(Value::Null.into()))
    }
    let mut trees = expressions(&STORED, text)?;
    rewrite_exprs(&mut trees, |e| match e {
        Expr::Nested(inner) => *e = take(inner),
        _ => regroup(e),
    });
    Some(trees)
}

/// The text with the parentheses that its trees need.
fn printed(text: &str, trees: &Vec<Expr>) -> String {
    let (mut needed, mut left_out) = (HashSet::new(), HashSet::new());
    // A node comes before its children, so its parentheses are decided when the walk reaches them.
    let _ = walk(trees, &mut |step| {
        let Step::Expr(e) = step else { return Continue(()) };
        match as_group(e) {
            Some((at, inner)) if !needed.contains(&at) && !has_own_parentheses(inner) => left_out.extend(at),
            Some(_) => {}
            None => needed.extend(enclosed(e).into_iter().filter_map(as_group).map(|(at, _)| at)),
        }
        Continue(())
    });
    text.chars().zip(1u64..).filter(|(_, at)| !left_out.contains(at)).map(|(c, _)| c).collect()
}

/// The positions of a pair of parentheses, and the expression between them.
fn as_group(e: &Expr) -> Option<([u64; 2], &Expr)> {
    let Expr::Prefixed { prefix, value } = e else { return None };
    (prefix.value == GROUP).then(|| ([prefix.span.start.column, prefix.span.end.column - 1], &**value))
}

fn ungrouped(mut e: &Expr) -> &Expr {
    while let Some((_, inner)) = as_group(e) {
        e = inner;
    }
    e
}

/// `true` for the expressions that PostgreSQL prints in parentheses in both forms.
fn has_own_parentheses(e: &Expr) -> bool {
    match e {
        Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => matches!(**right, Expr::Subquery(_)),
        _ => matches!(e, Expr::AtTimeZone { .. } | Expr::Exists { .. } | Expr::InSubquery { .. }),
    }
}

/// The children of a node that keep their parentheses. Arguments, elements and the parts of CASE need none.
fn enclosed(parent: &Expr) -> Vec<&Expr> {
    use Expr as E;
    let (mut operands, mut always): (Vec<&Expr>, Vec<&Expr>) = (Vec::new(), Vec::new());
    match parent {
        E::BinaryOp { left, right, .. }
        | E::IsDistinctFrom(left, right)
        | E::IsNotDistinctFrom(left, right)
        | E::AtTimeZone { timestamp: left, time_zone: right } => operands.extend([&**left, &**right]),
        E::UnaryOp { expr, .. }
        | E::Prefixed { value: expr, .. }
        | E::Cast { expr, .. }
        | E::Collate { expr, .. }
        | E::InList { expr, .. }
        | E::InSubquery { expr, .. }
        | E::IsNormalized { expr, .. }
        | E::IsJson { expr, .. }
        | E::IsNull(expr)
        | E::IsNotNull(expr)
        | E::IsTrue(expr)
        | E::IsNotTrue(expr)
        | E::IsFalse(expr)
        | E::IsNotFalse(expr)
        | E::IsUnknown(expr)
        | E::IsNotUnknown(expr) => operands.push(expr),
        E::Between { expr, low, high, .. } => operands.extend([&**expr, &**low, &**high]),
        E::Like { expr, pattern, escape_char, .. }
        | E::ILike { expr, pattern, escape_char, .. }
        | E::SimilarTo { expr, pattern, escape_char, .. } => {
            operands.extend([&**expr, &**pattern].into_iter().chain(escape_char.as_deref()));
        }
        E::AnyOp { left, right, .. } | E::AllOp { left, right, .. } => {
            operands.push(left);
            operands.extend(as_group(right).map(|(_, array)| array));
            always.push(right);
        }
        E::CompoundFieldAccess { root, .. } => always.push(root),
        E::Position { expr, r#in } => always.extend([&**expr, &**r#in]),
        _ => {}
    }
    always.extend(operands.into_iter().filter(|operand| !is_simple(operand, parent)));
    always
}

/// `true` if an operand of `parent` needs no parentheses.
fn is_simple(operand: &Expr, parent: &Expr) -> bool {
    use BinaryOperator::{And, Or};
    use Expr as E;
    let own = ungrouped(operand);
    let in_connective =
        matches!(parent, E::BinaryOp { op: And | Or, .. } | E::UnaryOp { op: UnaryOperator::Not, .. });
    match own {
        E::BinaryOp { op: And, .. } | E::UnaryOp { op: UnaryOperator::Not, .. } => {
            matches!(parent, E::BinaryOp { op: And | Or, .. })
        }
        E::BinaryOp { op: Or, .. } => matches!(parent, E::BinaryOp { op: Or, .. }),
        E::BinaryOp { op, .. } => match parent {
            E::BinaryOp { left, op: outer, .. } if !in_connective => priority(op)
                .zip(priority(outer))
                .is_some_and(|(own, outer)| own > outer || own == outer && std::ptr::eq(&**left, operand)),
            _ => in_connective,
        },
        E::AnyOp { .. } | E::AllOp { .. } | E::Collate { .. } => has_own_parentheses(own),
        E::Identifier(_)
        | E::CompoundIdentifier(_)
        | E::CompoundFieldAccess { .. }
        | E::Value(_)
        | E::TypedString(_)
        | E::Cast { .. }
        | E::Function(_)
        | E::Extract { .. }
        | E::Position { .. }
        | E::Substring { .. }
        | E::Trim { .. }
        | E::Overlay { .. }
        | E::Ceil { .. }
        | E::Floor { .. }
        | E::Array(_)
        | E::Tuple(_)
        | E::Case { .. }
        | E::Subquery(_) => true,
        _ => in_connective || has_own_parentheses(own),
    }
}

/// How tightly an operator of arithmetic binds. PostgreSQL's printer knows the precedence of no other.
fn priority(op: &BinaryOperator) -> Option<u8> {
    use BinaryOperator as B;
    match op {
        B::Plus | B::Minus => Some(1),
        B::Multiply | B::Divide | B::Modulo => Some(2),
        _ => None,
    }
}
