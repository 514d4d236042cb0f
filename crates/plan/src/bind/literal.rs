//! Literals.

use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, parse_text};
use sqlparser::ast::{self, Value};

use super::expr::strip_nested;
use super::{At, Binder, pos};
use crate::expr::Expr;

impl Binder<'_> {
    pub(super) fn literal(&mut self, v: &ast::ValueWithSpan) -> Result<Expr> {
        let at = pos(v.span);
        match &v.value {
            Value::Number(n, _) => self.number(n, at),
            Value::SingleQuotedString(s)
            | Value::EscapedStringLiteral(s)
            | Value::UnicodeStringLiteral(s) => text(s, at),
            Value::NationalStringLiteral(s) => {
                let ty = DataType::Char(None);
                Ok(Expr::Const(parse_text(self.ctx.eval, s, &ty).at(at)?, ty))
            }
            Value::DollarQuotedString(d) => text(&d.value, at),
            Value::Boolean(b) => Ok(Expr::bool(*b)),
            Value::Null => Ok(Expr::Const(Datum::Null, DataType::Unknown)),
            Value::Placeholder(p) => self.parameter(p, at),
            Value::HexStringLiteral(digits) => self.bits(&format!("x{digits}"), at),
            Value::SingleQuotedByteStringLiteral(digits) => self.bits(&format!("b{digits}"), at),
            other => Err(SqlError::unsupported(format!("constant {other}")).at(at)),
        }
    }

    /// `B'101'`, `X'1F'`: of any length.
    fn bits(&self, text: &str, at: u32) -> Result<Expr> {
        let ty = DataType::from_name("bit").expect("a built-in type").without_modifier();
        Ok(Expr::Const(parse_text(self.ctx.eval, text, &ty).at(at)?, ty))
    }

    /// `integer`, else `bigint`, else `numeric`, as the value fits.
    pub(super) fn number(&mut self, n: &str, at: u32) -> Result<Expr> {
        let digits = n.strip_prefix('-').unwrap_or(n);
        if digits.bytes().all(|b| b.is_ascii_digit())
            && let Ok(v) = n.parse::<i64>()
        {
            let ty = if i32::try_from(v).is_ok() { DataType::Int4 } else { DataType::Int8 };
            return Ok(Expr::Const(Datum::Int(v), ty));
        }
        let value = parse_text(self.ctx.eval, n, &DataType::Numeric(None)).at(at)?;
        Ok(Expr::Const(value, DataType::Numeric(None)))
    }

    /// `-1` is a literal of its own, so that `-2147483648` is an integer.
    pub(super) fn negative_literal(&mut self, e: &ast::Expr) -> Result<Option<Expr>> {
        let Some((is_negative, digits, at)) = signed_number(e) else { return Ok(None) };
        let sign = if is_negative { "" } else { "-" };
        self.number(&format!("{sign}{digits}"), at).map(Some)
    }

    /// `DATE '2020-01-01'`.
    pub(super) fn typed_string(&mut self, t: &ast::TypedString) -> Result<Expr> {
        let ty = literal_type(t, self.resolver.data_type(&t.data_type)?);
        let value = self.literal(&t.value)?;
        let value = self.coerce(value, &ty, CastContext::Explicit, pos(t.value.span))?;
        self.declare_result(&ty);
        self.collated_as(value, &ty)
    }
}

/// The type of `type 'text'`, whose name means `ty`. Unlike in a cast, `char` and `bit` without a length take the whole
/// text.
pub(super) fn literal_type(t: &ast::TypedString, ty: DataType) -> DataType {
    use ast::DataType as A;
    let is_bare = matches!(t.data_type, A::Char(None) | A::Character(None) | A::Bit(None));
    if is_bare { ty.without_modifier() } else { ty }
}

/// A number behind any minus signs and parentheses: `true` if they make it negative, its digits and its position.
pub(super) fn signed_number(e: &ast::Expr) -> Option<(bool, &str, u32)> {
    let (mut e, mut is_negative) = (strip_nested(e), false);
    while let ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } = e {
        (e, is_negative) = (strip_nested(expr), !is_negative);
    }
    let ast::Expr::Value(v) = e else { return None };
    let Value::Number(digits, _) = &v.value else { return None };
    Some((is_negative, digits.as_str(), pos(v.span)))
}

/// A string literal, of no type yet.
fn text(s: &str, at: u32) -> Result<Expr> {
    // One that begins so is a label of an enum in the text of a descriptor (`EnumValue::stored_text`).
    // The constant of a row or an array has such labels within it.
    if s.find('\0').is_some_and(|at| at > 0) && !s.starts_with(['(', '{', '[']) {
        let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
        return Err(SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message).at(at));
    }
    Ok(Expr::Const(Datum::text(s), DataType::Unknown))
}
