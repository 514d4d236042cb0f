//! The times of a schedule, in the notation of pg_cron. All times are in UTC.

use chrono::DateTime;
use croner::Cron;
use croner::parser::{CronParser, Seconds};
use meridian_datum::{Result, SqlError};
use meridian_types::{Duration, Timestamp};

/// The parser can't be stopped. A schedule that lists every value of every field has less than half of this.
const BYTES_MAX: usize = 1_000;

/// When a schedule runs.
#[derive(Clone, Debug)]
pub enum Times {
    /// `'30 seconds'`, and the `EVERY` of a backup.
    Every(Duration),
    /// `'0 3 * * *'` or `'@daily'`.
    Calendar(Box<Cron>),
}

impl Times {
    /// Reads five fields, a nickname, or 1 to 59 seconds.
    ///
    /// # Errors
    /// 22023, and 0A000 for `@reboot`.
    pub fn parse(text: &str) -> Result<Times> {
        if text.len() > BYTES_MAX {
            return Err(SqlError::invalid_parameter("invalid schedule: it is too long")
                .with_hint(format!("A schedule may have {BYTES_MAX} bytes.")));
        }
        let invalid = || {
            SqlError::invalid_parameter(format!("invalid schedule: {text}"))
                .with_hint("Use cron format (e.g. 5 4 * * *), or interval format '[1-59] seconds'")
        };
        let lower = text.to_ascii_lowercase();
        let (pattern, is_both_days) = match lower.split_whitespace().collect::<Vec<_>>()[..] {
            [number, "second" | "seconds"] => {
                let seconds = number.parse().ok().filter(|seconds| (1..60).contains(seconds));
                return seconds.map(|seconds| Times::Every(Duration::from_secs(seconds))).ok_or_else(invalid);
            }
            ["@reboot" | "@restart"] => {
                return Err(SqlError::unsupported("the schedule @reboot")
                    .with_detail("The nodes of a cluster start one by one, while the others go on."));
            }
            ["@midnight"] => ("@daily".to_owned(), false),
            [nickname] if nickname.starts_with('@') => (nickname.to_owned(), false),
            // In cron, either day suffices only if neither of the two fields begins with a star.
            [minute, hour, day, month, weekday] => (
                format!("{minute} {hour} {} {month} {weekday}", day.replace('$', "L")),
                day.starts_with('*') || weekday.starts_with('*'),
            ),
            [_, _, _, _, _, _, ..] => {
                return Err(
                    invalid().with_detail("pg_cron ignores all behind the fifth field. Leave that out.")
                );
            }
            _ => return Err(invalid()),
        };
        let parser = CronParser::builder().seconds(Seconds::Disallowed).dom_and_dow(is_both_days).build();
        parser
            .parse(&pattern)
            .map(|cron| Times::Calendar(Box::new(cron)))
            .map_err(|error| invalid().with_detail(error.to_string()))
    }

    /// The first time after `now`; `None` if there is none, as for February 30. Intervals count from `due`.
    pub fn next(&self, due: Timestamp, now: Timestamp) -> Option<Timestamp> {
        match self {
            Times::Every(every) => {
                let every = every.as_nanos();
                Some(due + Duration::from_nanos((now.since(due).as_nanos() / every + 1) * every))
            }
            Times::Calendar(cron) => {
                let from = DateTime::from_timestamp((now.max(due).as_nanos() / 1_000_000_000) as i64, 0)?;
                let next = cron.find_next_occurrence(&from, false).ok()?.timestamp_nanos_opt()?;
                Some(Timestamp::from_nanos(u64::try_from(next).ok()?))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        let time = DateTime::parse_from_rfc3339(&format!("{text}Z")).unwrap();
        Timestamp::from_nanos(time.timestamp_nanos_opt().unwrap() as u64)
    }

    #[test]
    fn the_next_time_is_that_of_cron() {
        // A Thursday.
        let (due, now) = (at("2026-01-01T03:00:00"), at("2026-01-01T03:00:00.5"));
        for (times, next) in [
            ("* * * * *", "2026-01-01T03:01:00"),
            ("0 3 * * *", "2026-01-02T03:00:00"),
            ("@hourly", "2026-01-01T04:00:00"),
            ("@midnight", "2026-01-02T00:00:00"),
            ("0 0 * * 7", "2026-01-04T00:00:00"),
            ("0 0 $ feb *", "2026-02-28T00:00:00"),
            ("0 0 20 * MON", "2026-01-05T00:00:00"),
            ("0 0 */2 * sun", "2026-01-11T00:00:00"),
            (" 7 Seconds ", "2026-01-01T03:00:07"),
        ] {
            assert_eq!(Times::parse(times).unwrap().next(due, now), Some(at(next)), "{times}");
        }
        assert_eq!(Times::parse("0 0 30 2 *").unwrap().next(due, now), None);
        assert!(Times::parse(&format!("{}1 * * * *", "1,".repeat(BYTES_MAX))).is_err());
        for times in
            ["", "often", "60 * * * *", "* * * *", "* * * * * *", "0 seconds", "60 seconds", "@never"]
        {
            assert!(Times::parse(times).is_err(), "{times}");
        }
    }
}
