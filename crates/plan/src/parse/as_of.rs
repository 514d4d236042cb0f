//! The times that `AS OF SYSTEM TIME` and `AT TIMESTAMP` name.

use std::sync::Arc;

use meridian_datum::{Result, SqlError};
use sqlparser::ast::Statement;

use super::{Command, ExtraClauses, Opaque, ParsedStatement, Syntax};
use crate::moment::Moment;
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

/// A query that reads another time than its statement.
#[derive(Clone, Debug)]
pub(crate) struct PastQuery {
    /// The position of its word SELECT.
    pub(crate) select: u32,
    pub(crate) clause: AsOfClause,
    /// `None` until the session has loaded the catalog of that time.
    pub(crate) moment: Option<Moment>,
}

impl ParsedStatement {
    /// `true` if queries within the statement have an `AS OF SYSTEM TIME` of their own.
    pub fn has_past_queries(&self) -> bool {
        self.has_past_queries
    }

    /// The times of those queries.
    ///
    /// # Errors
    /// 22023 for a literal that is no time.
    pub fn past_times(&self, eval: &meridian_datum::EvalContext) -> Result<Vec<AsOf>> {
        self.clauses.past_queries.iter().map(|query| query.clause.resolve(eval)).collect()
    }

    /// The statement with a moment for each of [`Self::past_times`]. Planning needs them.
    #[must_use]
    pub fn with_moments(&self, moments: impl IntoIterator<Item = Moment>) -> ParsedStatement {
        let mut clauses = ExtraClauses::clone(&self.clauses);
        clauses.past_queries.iter_mut().zip(moments).for_each(|(query, moment)| query.moment = Some(moment));
        ParsedStatement { clauses: Opaque::new(clauses), ..self.clone() }
    }

    /// The moments that [`Self::with_moments`] has given.
    pub fn moments(&self) -> impl Iterator<Item = Moment> + '_ {
        self.clauses.past_queries.iter().filter_map(|query| query.moment.clone())
    }

    /// `true` if both are the same statement of one parsed query string.
    pub fn has_same_origin(&self, other: &ParsedStatement) -> bool {
        Arc::ptr_eq(&self.source, &other.source) && self.position == other.position
    }

    /// `true` if it reads at an exact `read_staleness`: a query, also within EXPLAIN, DECLARE or COPY TO.
    pub fn reads_stale(&self) -> bool {
        match &*self.syntax {
            Syntax::Explain { statement, .. } => matches!(&**statement, Syntax::Ast(Statement::Query(_))),
            Syntax::Command(Command::Declare { .. }) => true,
            Syntax::Command(Command::Copy(copy)) => match &copy.source {
                super::copy::CopySource::Query(query, _) => matches!(&**query, Statement::Query(_)),
                super::copy::CopySource::Table { .. } => !copy.from,
            },
            _ => self.is_query(),
        }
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
    // The sign covers all fields, unless others have signs of their own, as in `-1 days -02:00:00`.
    let has_signs = trimmed.contains(" -") || trimmed.contains(" +");
    if let Some(span) = trimmed.strip_prefix('-')
        && let Ok(Datum::Interval(i)) =
            parse_text(eval, if has_signs { trimmed } else { span }, &DataType::Interval)
    {
        let micros = if has_signs { -i.span() } else { i.span() };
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
