//! The times that `AS OF SYSTEM TIME` and `AT TIMESTAMP` name.

use meridian_datum::{Result, SqlError};

use crate::planned::AsOf;

/// `AT TIMESTAMP 'value'` at the end of a schema change.
#[derive(Clone, Debug)]
pub(crate) struct AtClause {
    pub(crate) value: String,
    /// The position of the value.
    pub(crate) position: u32,
    /// The position of AT, where the text of the schema change ends.
    pub(crate) start: u64,
}

/// `AS OF SYSTEM TIME value`
#[derive(Clone, Debug)]
pub(crate) struct AsOfClause {
    pub(crate) value: String,
    /// The position of the value.
    pub(crate) position: u32,
}

impl AsOfClause {
    /// The moment that the literal names: an interval before now (`-10s`), nanoseconds since 1970 as a decimal, or a
    /// timestamp.
    pub(crate) fn resolve(&self, eval: &meridian_datum::EvalContext) -> Result<AsOf> {
        as_of_value(&self.value, eval).map_err(|e| e.or_position(self.position))
    }
}

/// Microseconds between 1970 and 2000, the epochs of Unix and of PostgreSQL.
pub(super) const EPOCH_MICROS: i64 = 946_684_800_000_000;

pub(crate) fn as_of_value(text: &str, eval: &meridian_datum::EvalContext) -> Result<AsOf> {
    use meridian_datum::{DataType, Datum, parse_text};
    let invalid = || SqlError::invalid_parameter(format!("invalid AS OF SYSTEM TIME value: \"{text}\""));
    let trimmed = text.trim();
    if !trimmed.is_empty() && trimmed.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        let whole = trimmed.split('.').next().unwrap_or(trimmed);
        let nanos: u64 = whole.parse().map_err(|_| invalid())?;
        return Ok(AsOf::At(meridian_types::Timestamp::from_nanos(nanos)));
    }
    if let Some(span) = trimmed.strip_prefix('-')
        && let Ok(Datum::Interval(i)) = parse_text(eval, span, &DataType::Interval)
    {
        let days = i64::from(i.months) * 30 + i64::from(i.days);
        let micros = days * 86_400_000_000 + i.us;
        let nanos = u64::try_from(micros).map_err(|_| invalid())?.saturating_mul(1_000);
        return Ok(AsOf::Ago(nanos));
    }
    // PostgreSQL's timestamps end at microseconds; the store's do not, so further digits are read here.
    let (stamp, nanos) = split_nanos(trimmed);
    match parse_text(eval, &stamp, &DataType::TimestampTz) {
        Ok(Datum::TimestampTz(t)) => {
            let micros =
                u64::try_from(t.checked_add(EPOCH_MICROS).ok_or_else(invalid)?).map_err(|_| invalid())?;
            Ok(AsOf::At(meridian_types::Timestamp::from_nanos(micros.saturating_mul(1_000) + nanos)))
        }
        _ => Err(invalid()),
    }
}

/// Takes digits seven to nine of the fraction of seconds out of a timestamp's text.
fn split_nanos(text: &str) -> (String, u64) {
    let Some(point) = text.find('.') else { return (text.to_owned(), 0) };
    let digits: String = text[point + 1..].chars().take_while(char::is_ascii_digit).collect();
    if digits.len() <= 6 {
        return (text.to_owned(), 0);
    }
    let mut extra: String = digits.chars().skip(6).take(3).collect();
    while extra.len() < 3 {
        extra.push('0');
    }
    let rest = &text[point + 1 + digits.len()..];
    (format!("{}{}{rest}", &text[..=point], &digits[..6]), extra.parse().unwrap_or(0))
}
