//! What `datetime()` makes of a string: a date or a time that a path compares as one.

use std::cmp::Ordering;

use crate::calendar::{US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, check_date, check_timestamp};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::format::{parse_text, to_text, write_json};
use crate::func::read_exactly;
use crate::state::SqlState;
use crate::types::DataType;

/// The type that an item method converts to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MomentType {
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

impl MomentType {
    pub(super) const ALL: [MomentType; 5] =
        [Self::Date, Self::Time, Self::TimeTz, Self::Timestamp, Self::TimestampTz];

    pub(super) fn method(self) -> &'static str {
        match self {
            Self::Date => "date",
            Self::Time => "time",
            Self::TimeTz => "time_tz",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamp_tz",
        }
    }
}

fn time_tz() -> DataType {
    DataType::from_name("timetz").expect("a built-in type")
}

fn needs_zone(from: &str, to: &str) -> SqlError {
    let message = format!("cannot convert value from {from} to {to} without time zone usage");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_hint("Use *_tz() function for time zone support.")
}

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
    pub(super) fn read(text: &str, template: Option<&str>, reads_zone_names: bool) -> Result<Moment> {
        if let Some(template) = template {
            return Moment::by_template(text, template, reads_zone_names);
        }
        let zones = |time: String| ["TZH:TZM", "TZH", "", "TZ"].map(|zone| format!("{time}{zone}"));
        let seconds = |day: &str| ["", ".US"].map(|fraction| format!("{day}HH24:MI:SS{fraction}"));
        let times = ["YYYY-MM-DD\"T\"", "YYYY-MM-DD ", ""].into_iter().flat_map(seconds).flat_map(zones);
        let mut templates = std::iter::once("YYYY-MM-DD".to_owned()).chain(times);
        templates.find_map(|template| Moment::by_template(text, &template, reads_zone_names).ok()).ok_or_else(
            || {
                let message = format!("datetime format is not recognized: \"{text}\"");
                SqlError::new(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, message)
                    .with_hint("Use a datetime template argument to specify the input data format.")
            },
        )
    }

    /// Reads a string in one of the forms of ISO 8601, converts it, and rounds it to `precision` digits.
    pub(super) fn read_as(
        text: &str,
        to: MomentType,
        precision: Option<&Decimal>,
        session: Option<&EvalContext>,
        caller: Option<&EvalContext>,
        is_earlier: bool,
    ) -> Result<Moment> {
        use MomentType as T;
        let method = to.method();
        let invalid = |message: String| {
            SqlError::new(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, message)
        };
        let unrecognized = || invalid(format!("{method} format is not recognized: \"{text}\""));
        let digits = precision
            .map_or(Some(6), Decimal::to_i64)
            .filter(|n| i32::try_from(*n).is_ok())
            .ok_or_else(|| {
                invalid(format!(
                    "time precision of jsonpath item method .{method}() is out of range for type integer"
                ))
            })?;
        let own = Moment::read(text, None, true).map_err(|_| unrecognized())?;
        let fits = match to {
            T::Date | T::Timestamp | T::TimestampTz => own.day.is_some(),
            T::Time => own.time.is_some(),
            T::TimeTz => own.day.is_none() || own.zone.is_some(),
        };
        if !fits {
            return Err(unrecognized());
        }
        let lender = || session.ok_or_else(|| needs_zone(own.type_names().1, &method.replace('_', "")));
        let zoned = match (own.zone, to) {
            (None, T::TimeTz | T::TimestampTz) => Moment { zone: Some(own.offset_in(lender()?)), ..own },
            // As in PostgreSQL, even a function that lends no zone shows this instant in that of the session.
            (Some(_), T::TimeTz) if own.day.is_some() => own.in_zone_of(session.or(caller)),
            (Some(_), T::Date | T::Time | T::Timestamp) => {
                Moment { zone: None, ..own.in_zone_of(Some(lender()?)) }
            }
            _ => own,
        };
        let unit = 10i64.pow(6 - digits.min(6) as u32);
        // As in a cast, half a unit of a timestamp is rounded away from the year 2000.
        let is_before = matches!(to, T::Timestamp | T::TimestampTz)
            && zoned.local() < i128::from(zoned.zone.unwrap_or(0));
        let half = (unit - i64::from(is_before && !is_earlier)) / 2;
        let time = (zoned.time.unwrap_or(0) + half) / unit * unit;
        let day = zoned.day.filter(|_| !matches!(to, T::Time | T::TimeTz));
        if let Some(day) = day.filter(|_| to != T::Date) {
            check_timestamp(i64::from(day).checked_mul(US_PER_DAY).and_then(|us| us.checked_add(time)))?;
        }
        Ok(Moment { day, time: (to != T::Date).then_some(time), zone: zoned.zone })
    }

    /// A value of one of the five types. A timestamp with a zone is shown in UTC.
    pub(super) fn of(value: &Datum) -> Result<Moment> {
        Ok(match value {
            Datum::Date(day) => Moment { day: Some(*day), time: None, zone: None },
            Datum::Time(time) => Moment { day: None, time: Some(*time), zone: None },
            Datum::Timestamp(us) => Moment::at(*us, None),
            Datum::TimestampTz(us) => Moment::at(*us, Some(0)),
            zoned => Moment::of_time_tz(&to_text(&EvalContext::default(), zoned, &time_tz()))?,
        })
    }

    /// Reads the output of a `timetz`. Its offset may have seconds, which no template reads.
    fn of_time_tz(text: &str) -> Result<Moment> {
        let split = text.rsplit_once(':').filter(|_| text.matches(':').count() == 4);
        let (start, seconds) =
            split.map_or((text, 0), |(start, end)| (start, end.parse::<i64>().unwrap_or(0)));
        let seconds = if text.contains('-') { -seconds } else { seconds };
        let moment = Moment::read(start, None, false)?;
        Ok(Moment { zone: moment.zone.map(|east| east + seconds * US_PER_SECOND), ..moment })
    }

    fn at(local: i64, zone: Option<i64>) -> Moment {
        Moment {
            day: Some(local.div_euclid(US_PER_DAY) as i32),
            time: Some(local.rem_euclid(US_PER_DAY)),
            zone,
        }
    }

    /// The offset that the session's zone has at this local time, or now for a time of day.
    fn offset_in(self, ctx: &EvalContext) -> i64 {
        let seconds = match (self.day, i64::try_from(self.local())) {
            (Some(_), Ok(local)) => ctx.time_zone.offset_for_local(local),
            // A date beyond all timestamps is so in every zone.
            (Some(_), Err(_)) => 0,
            (None, _) => ctx.time_zone.offset_at(ctx.now()),
        };
        i64::from(seconds) * US_PER_SECOND
    }

    /// The same instant in the session's zone, or in UTC. A time of day stays as it is.
    fn in_zone_of(self, session: Option<&EvalContext>) -> Moment {
        let (Some(_), Some(east)) = (self.day, self.zone) else { return self };
        let utc = self.local() as i64 - east;
        let east = session.map_or(0, |ctx| i64::from(ctx.time_zone.offset_at(utc)) * US_PER_SECOND);
        Moment::at(utc + east, Some(east))
    }

    /// The text that the output function of its type gives.
    pub(super) fn sql_text(self, ctx: &EvalContext) -> Result<String> {
        let (value, ty) = match (self.day, self.time, self.zone) {
            (Some(day), None, _) => (Datum::Date(day), DataType::Date),
            (Some(_), _, None) => (Datum::Timestamp(self.local() as i64), DataType::Timestamp),
            (Some(_), _, Some(east)) => {
                (Datum::TimestampTz(self.local() as i64 - east), DataType::TimestampTz)
            }
            (None, time, None) => (Datum::Time(time.unwrap_or(0)), DataType::Time),
            (None, _, Some(_)) => (parse_text(ctx, &self.text(), &time_tz())?, time_tz()),
        };
        Ok(to_text(ctx, &value, &ty))
    }

    fn by_template(text: &str, template: &str, reads_zone_names: bool) -> Result<Moment> {
        let [day, time, zone] = read_exactly(text, template, reads_zone_names)?;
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
        let (value, ty) = match (self.day, self.time) {
            (Some(day), None) => (Datum::Date(day), DataType::Date),
            (Some(_), Some(_)) => (Datum::Timestamp(self.local() as i64), DataType::Timestamp),
            (None, time) => (Datum::Time(time.unwrap_or(0)), DataType::Time),
        };
        let mut json = String::new();
        write_json(&EvalContext::default(), &value, &ty, &mut json);
        let text = json.trim_matches('"');
        let Some(east) = self.zone.filter(|_| !text.ends_with("infinity")) else { return text.to_owned() };
        let (sign, hours) = (if east < 0 { '-' } else { '+' }, east.abs() / US_PER_HOUR);
        let minutes = east.abs() % US_PER_HOUR / US_PER_MINUTE;
        let zone = match east.abs() % US_PER_MINUTE / US_PER_SECOND {
            0 => format!("{sign}{hours:02}:{minutes:02}"),
            seconds => format!("{sign}{hours:02}:{minutes:02}:{seconds:02}"),
        };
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
                (None, Some(_), Some(ctx)) => own.offset_in(ctx),
                (None, Some(_), None) => return Err(needs_zone(own.type_names().1, other.type_names().1)),
            };
            // Times of day in different zones are never equal.
            Ok((own.local() - i128::from(east), if own.day.is_none() { -east } else { 0 }))
        };
        Ok(Some(place(self, other)?.cmp(&place(other, self)?)))
    }
}
