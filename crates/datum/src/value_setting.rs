//! The settings on which the result of a built-in function can depend, as an index records them.

use meridian_text::Config;

use crate::{DateStyle, EvalContext, IntervalStyle, TimeZone};

/// One of those settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueSetting {
    /// `TimeZone`
    TimeZone,
    /// `DateStyle`
    DateStyle,
    /// `IntervalStyle`
    IntervalStyle,
    /// `extra_float_digits`
    FloatDigits,
    /// `bytea_output`
    ByteaOutput,
    /// `default_text_search_config`
    TextSearch,
}

impl ValueSetting {
    /// Each of them.
    pub const ALL: [ValueSetting; 6] = [
        Self::TimeZone,
        Self::DateStyle,
        Self::IntervalStyle,
        Self::FloatDigits,
        Self::ByteaOutput,
        Self::TextSearch,
    ];

    /// Its name in SQL, and in stored records.
    pub fn name(self) -> &'static str {
        match self {
            Self::TimeZone => "TimeZone",
            Self::DateStyle => "DateStyle",
            Self::IntervalStyle => "IntervalStyle",
            Self::FloatDigits => "extra_float_digits",
            Self::ByteaOutput => "bytea_output",
            Self::TextSearch => "default_text_search_config",
        }
    }

    /// Its value. Common spellings with the same effect give the same text.
    pub fn get(self, eval: &EvalContext) -> String {
        match self {
            Self::TimeZone => eval.time_zone.name().replace("Etc/UTC", "UTC"),
            Self::DateStyle => eval.date_style.to_string(),
            Self::IntervalStyle => String::from(match eval.formats.interval_style {
                IntervalStyle::Postgres => "postgres",
                IntervalStyle::PostgresVerbose => "postgres_verbose",
                IntervalStyle::SqlStandard => "sql_standard",
                IntervalStyle::Iso8601 => "iso_8601",
            }),
            Self::FloatDigits => eval.formats.extra_float_digits.min(1).to_string(),
            Self::ByteaOutput => String::from(if eval.formats.escapes_bytea { "escape" } else { "hex" }),
            Self::TextSearch => eval.formats.text_search.name.to_owned(),
        }
    }

    /// The inverse of [`Self::get`]. Returns `None` for a text that is no value of the setting.
    pub fn set(self, eval: &mut EvalContext, value: &str) -> Option<()> {
        match self {
            Self::TimeZone => *eval.time_zone = TimeZone::parse(value).ok()?,
            Self::DateStyle => *eval.date_style = DateStyle::parse(value, DateStyle::default())?,
            Self::IntervalStyle => eval.formats.interval_style = IntervalStyle::named(value)?,
            Self::FloatDigits => eval.formats.extra_float_digits = value.parse().ok()?,
            Self::ByteaOutput => eval.formats.escapes_bytea = value == "escape",
            Self::TextSearch => eval.formats.text_search = Config::named(value)?,
        }
        Some(())
    }
}
