//! What `datetime()` makes of a string: a date or a time that a path compares as one.

use std::cmp::Ordering;

use crate::calendar::{US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, check_date, check_timestamp};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{natural_type, write_json};
use crate::func::read_exactly;
use crate::state::SqlState;

/// A value of one of SQL's five types of dates and times.
///
/// Invariant: it has a day or a time, and a zone only with a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Days since 2000-01-01.
    day: Option<i32>,
    /// Microseconds since midnight, as its own zone counts them.
    time: Option<i64>,
    /// Microseconds east of Greenwich.
    zone: Option<i64>,
}

impl Moment {
    /// Reads a string by a template, or in one of the forms of ISO 8601.
    pub(super) fn read(text: &str, template: Option<&str>) -> Result<Moment> {
        if let Some(template) = template {
            return Moment::by_template(text, template);
        }
        let zones = |time: String| ["TZH:TZM", "TZH", ""].map(|zone| format!("{time}{zone}"));
        let seconds = |day: &str| ["", ".US"].map(|fraction| format!("{day}HH24:MI:SS{fraction}"));
        let times = ["YYYY-MM-DD\"T\"", "YYYY-MM-DD ", ""].into_iter().flat_map(seconds).flat_map(zones);
        let mut templates = std::iter::once("YYYY-MM-DD".to_owned()).chain(times);
        templates.find_map(|template| Moment::by_template(text, &template).ok()).ok_or_else(|| {
            let message = format!("datetime format is not recognized: \"{text}\"");
            SqlError::new(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, message)
                .with_hint("Use a datetime template argument to specify the input data format.")
        })
    }

    fn by_template(text: &str, template: &str) -> Result<Moment> {
        let [day, time, zone] = read_exactly(text, template)?;
        let wrong = |message| Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message));
        match (day, time, zone) {
            (None, None, _) => return wrong("datetime format is not dated and not timed"),
            (_, None, Some(_)) => return wrong("datetime format is zoned but not timed"),
            (Some(day), Some(time), _) => {
                check_timestamp(day.checked_mul(US_PER_DAY).and_then(|us| us.checked_add(time)))?;
            }
            _ => {}
        }
        Ok(Moment { day: day.map(check_date).transpose()?, time, zone })
    }

    /// Its type as `type()` and as messages name it.
    pub(super) fn type_names(self) -> (&'static str, &'static str) {
        match (self.day, self.time, self.zone) {
            (_, None, _) => ("date", "date"),
            (None, _, None) => ("time without time zone", "time"),
            (None, _, Some(_)) => ("time with time zone", "timetz"),
            (Some(_), _, None) => ("timestamp without time zone", "timestamp"),
            (Some(_), _, Some(_)) => ("timestamp with time zone", "timestamptz"),
        }
    }

    /// Microseconds since 2000-01-01, or since midnight, in its own zone. Dates go beyond 64 bits.
    fn local(self) -> i128 {
        i128::from(self.day.unwrap_or(0)) * i128::from(US_PER_DAY) + i128::from(self.time.unwrap_or(0))
    }

    /// The string that stands for it in a document.
    pub(super) fn text(self) -> String {
        let value = match (self.day, self.time) {
            (Some(day), None) => Datum::Date(day),
            (Some(_), Some(_)) => Datum::Timestamp(self.local() as i64),
            (None, time) => Datum::Time(time.unwrap_or(0)),
        };
        let mut json = String::new();
        write_json(&EvalContext::default(), &value, &natural_type(&value), &mut json);
        let text = json.trim_matches('"');
        let Some(east) = self.zone else { return text.to_owned() };
        let (sign, hours) = (if east < 0 { '-' } else { '+' }, east.abs() / US_PER_HOUR);
        let zone = format!("{sign}{hours:02}:{:02}", east.abs() % US_PER_HOUR / US_PER_MINUTE);
        text.strip_suffix(" BC").map_or_else(|| format!("{text}{zone}"), |text| format!("{text}{zone} BC"))
    }

    /// `None` where one has a day and the other has none. `session` lends its zone to the one that lacks it.
    pub(super) fn compare(self, other: Moment, session: Option<&EvalContext>) -> Result<Option<Ordering>> {
        if self.day.is_some() != other.day.is_some() {
            return Ok(None);
        }
        let place = |own: Moment, other: Moment| {
            let east = match (own.zone, other.zone, session) {
                (Some(east), ..) => east,
                (None, None, _) => 0,
                (None, Some(_), Some(ctx)) => {
                    let seconds = match (own.day, i64::try_from(own.local())) {
                        (Some(_), Ok(local)) => ctx.time_zone.offset_for_local(local),
                        // A date beyond all timestamps is so in every zone.
                        (Some(_), Err(_)) => 0,
                        (None, _) => ctx.time_zone.offset_at(ctx.now()),
                    };
                    i64::from(seconds) * US_PER_SECOND
                }
                (None, Some(_), None) => {
                    let (from, to) = (own.type_names().1, other.type_names().1);
                    let message = format!("cannot convert value from {from} to {to} without time zone usage");
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_hint("Use *_tz() function for time zone support."));
                }
            };
            // Times of day in different zones are never equal.
            Ok((own.local() - i128::from(east), if own.day.is_none() { -east } else { 0 }))
        };
        Ok(Some(place(self, other)?.cmp(&place(other, self)?)))
    }
}
