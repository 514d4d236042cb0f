//! The settings on which the result of a built-in function can depend, as an index records them.

use meridian_text::Config;

use crate::timezone::Abbreviations;
use crate::{DateStyle, EvalContext, IntervalStyle, PostgresVersion, TimeZone};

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
    /// `timezone_abbreviations`. Under version 18, the zone whose own abbreviations come first follows behind a comma.
    Abbreviations,
    /// `postgres_version`
    PostgresVersion,
}

impl ValueSetting {
    /// Each of them.
    pub const ALL: [ValueSetting; 8] = [
        Self::TimeZone,
        Self::DateStyle,
        Self::IntervalStyle,
        Self::FloatDigits,
        Self::ByteaOutput,
        Self::TextSearch,
        Self::Abbreviations,
        Self::PostgresVersion,
    ];

    /// `true` for a setting that nodes below cluster version 6 do not know in a record.
    pub fn needs_version_6(self) -> bool {
        matches!(self, Self::Abbreviations | Self::PostgresVersion)
    }

    /// Its name in SQL, and in stored records.
    pub fn name(self) -> &'static str {
        match self {
            Self::TimeZone => "TimeZone",
            Self::DateStyle => "DateStyle",
            Self::IntervalStyle => "IntervalStyle",
            Self::FloatDigits => "extra_float_digits",
            Self::ByteaOutput => "bytea_output",
            Self::TextSearch => "default_text_search_config",
            Self::Abbreviations => "timezone_abbreviations",
            Self::PostgresVersion => "postgres_version",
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
            Self::Abbreviations => {
                let list = eval.formats.abbreviations.name();
                match eval.abbreviating_zone().map(TimeZone::name).filter(|zone| zone != "Etc/UTC") {
                    Some(zone) => format!("{list}, {zone}"),
                    None => list.to_owned(),
                }
            }
            Self::PostgresVersion => eval.postgres_version.name().to_owned(),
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
            Self::Abbreviations => {
                let (list, zone) = value.split_once(", ").unwrap_or((value, "UTC"));
                eval.formats.abbreviations = Abbreviations::named(list)?;
                eval.recorded_abbreviations = Some(TimeZone::named(zone)?);
            }
            Self::PostgresVersion => eval.postgres_version = PostgresVersion::named(value)?,
        }
        Some(())
    }
}
