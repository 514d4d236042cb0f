//! Intervals that name their fields, as types and as literals.

use meridian_datum::{
    CastContext, DataType, Datum, IntervalField as Field, IntervalFields, Result, SqlError, SqlState,
    TimeType,
};
use sqlparser::ast::{self, DateTimeField};

use super::expr::{Cx, position};
use super::{At, Binder};
use crate::expr::Expr;

/// `interval day to second(3)`
pub(super) fn interval_type(fields: ast::IntervalFields, precision: Option<u64>) -> Result<DataType> {
    use ast::IntervalFields as F;
    let (first, last) = match fields {
        F::Year => (Field::Year, Field::Year),
        F::Month => (Field::Month, Field::Month),
        F::Day => (Field::Day, Field::Day),
        F::Hour => (Field::Hour, Field::Hour),
        F::Minute => (Field::Minute, Field::Minute),
        F::Second => (Field::Second, Field::Second),
        F::YearToMonth => (Field::Year, Field::Month),
        F::DayToHour => (Field::Day, Field::Hour),
        F::DayToMinute => (Field::Day, Field::Minute),
        F::DayToSecond => (Field::Day, Field::Second),
        F::HourToMinute => (Field::Hour, Field::Minute),
        F::HourToSecond => (Field::Hour, Field::Second),
        F::MinuteToSecond => (Field::Minute, Field::Second),
    };
    between(first, last, precision)
}

fn between(first: Field, last: Field, precision: Option<u64>) -> Result<DataType> {
    let fields =
        IntervalFields::between(first, last).filter(|_| precision.is_none() || last == Field::Second);
    let fields = fields
        .ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, "syntax error in the fields of an interval"))?;
    let digits = precision.map_or(IntervalFields::ANY_DIGITS, |digits| digits.min(6) as u8);
    Ok(DataType::Rounded(TimeType::IntervalOf(fields), digits))
}

fn field(f: &DateTimeField) -> Result<Field> {
    Ok(match f {
        DateTimeField::Year | DateTimeField::Years => Field::Year,
        DateTimeField::Month | DateTimeField::Months => Field::Month,
        DateTimeField::Day | DateTimeField::Days => Field::Day,
        DateTimeField::Hour | DateTimeField::Hours => Field::Hour,
        DateTimeField::Minute | DateTimeField::Minutes => Field::Minute,
        DateTimeField::Second | DateTimeField::Seconds => Field::Second,
        other => return Err(SqlError::unsupported(format!("interval field {other}"))),
    })
}

impl Binder<'_> {
    /// `INTERVAL '1 day'`, and with fields: `INTERVAL '1' DAY`, `INTERVAL '1-2' YEAR TO MONTH`, `INTERVAL '1.5' SECOND(0)`.
    pub(super) fn interval(&mut self, i: &ast::Interval, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let at = position(&i.value);
        let value = self.expr(&i.value, cx)?;
        let precision = i.fractional_seconds_precision.or(i.leading_precision);
        let ty = match (&i.leading_field, precision) {
            (None, None) => DataType::Interval,
            (None, Some(digits)) => DataType::Rounded(TimeType::Interval, digits.min(6) as u8),
            (Some(first), _) => {
                let last = i.last_field.as_ref().unwrap_or(first);
                between(field(first).at(at)?, field(last).at(at)?, precision).at(at)?
            }
        };
        // Stored text has the literal with its digits cut, so only that value can be read back.
        let is_literal = matches!(value, Expr::Const(_, DataType::Unknown));
        let findings = self.findings.take_if(|_| is_literal);
        let coerced = self.coerce(value, &ty, CastContext::Explicit, at);
        if let Some(mut findings) = findings {
            if let Ok(Expr::Const(cut @ Datum::Interval(_), _)) = &coerced {
                findings.note_literal(cut, &DataType::Interval);
            }
            self.findings = Some(findings);
        }
        let value = coerced?;
        self.declare_result(&ty);
        Ok(value)
    }
}
