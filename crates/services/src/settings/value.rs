//! The values that settings take: parsing, bounds and the normal form that `SHOW` prints.

use meridian_datum::{
    Abbreviations, DateStyle, Datum, Encoding, EvalContext, Formats, SqlError, SqlState, TimeZone,
};
use meridian_text::Config;

/// The base unit of a numeric setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// A plain number.
    None,
    /// `ms`
    Milliseconds,
    /// `s`
    Seconds,
    /// `min`
    Minutes,
    /// `B`
    Bytes,
    /// `MB`
    Megabytes,
    /// `kB`
    Kilobytes,
    /// Blocks of 8 kB.
    Pages,
}

/// Which values a setting takes.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `on`, `off` and their synonyms.
    Bool,
    /// Anything.
    Text,
    /// A floating-point number.
    Real {
        /// Smallest.
        min: f64,
        /// Largest.
        max: f64,
    },
    /// Up to 100 milliseconds, with a fraction.
    Delay {
        /// Smallest.
        min: f64,
    },
    /// The permissions of a file, in octal. Sessions set none.
    Mode,
    /// An integer with a unit.
    Int {
        /// Smallest.
        min: i64,
        /// Largest.
        max: i64,
        /// The base unit.
        unit: Unit,
    },
    /// An integer from 0 that `SHOW` prints without its unit, as PostgreSQL does where the kernel keeps the value.
    Bare {
        /// Largest that the kernel takes.
        max: i64,
        /// The base unit.
        unit: Unit,
    },
    /// One of these words.
    Enum(&'static [&'static str]),
    /// The name of an object of which there are these alone.
    Object(&'static str, &'static [&'static str]),
    /// A comma-separated list of identifiers.
    List,
    /// Some of the words `set` and `inherit`, separated by commas.
    SelfGrant,
    /// A known time zone.
    TimeZone,
    /// A list of abbreviations of time zones.
    Abbreviations,
    /// ISO output with an input order.
    DateStyle,
    /// An encoding in which texts need no conversion.
    Encoding,
    /// A locale; all that is written follows the standard one.
    Locale {
        /// English ones are the same here: messages are English.
        english: bool,
    },
    /// A text search configuration.
    TextSearch,
    /// `strong`, `exact 10s`, `max 10s`, `min_read_timestamp ...`
    Staleness,
    /// Spanner's words for the same.
    SpannerStaleness,
    /// The text of `SHOW receipt`.
    Receipt,
    /// A number of nodes, or `table`. Writes also take `committed`.
    Quorum { is_for_writes: bool },
}

fn invalid(name: &str, value: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{name}\": \"{value}\""),
    )
}

/// `on`/`off` and what PostgreSQL takes for them: unique prefixes of true, false, yes, no, on, off, and 1, 0.
pub fn parse_bool(value: &str) -> Option<bool> {
    let v = value.to_ascii_lowercase();
    let is_prefix = |word: &str, least: usize| v.len() >= least && word.starts_with(&v);
    if is_prefix("true", 1) || is_prefix("yes", 1) || v == "on" || v == "1" {
        Some(true)
    } else if is_prefix("false", 1) || is_prefix("no", 1) || is_prefix("off", 2) || v == "0" {
        Some(false)
    } else {
        None
    }
}

/// The largest value of a [`Kind::Delay`].
pub(super) const LONGEST_DELAY: f64 = 100.0;

const MEMORY_UNITS: &str = "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\".";
const TIME_UNITS: &str =
    "Valid units for this parameter are \"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\".";

impl Unit {
    /// Multipliers of the base unit, largest first, as PostgreSQL prints them.
    fn scale(self) -> &'static [(&'static str, i64)] {
        match self {
            Unit::None => &[],
            Unit::Minutes => &[("d", 1440), ("h", 60), ("min", 1)],
            Unit::Bytes => &[("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)],
            Unit::Megabytes => &[("TB", 1 << 20), ("GB", 1 << 10), ("MB", 1)],
            Unit::Milliseconds => {
                &[("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)]
            }
            Unit::Seconds => &[("d", 86_400), ("h", 3600), ("min", 60), ("s", 1)],
            Unit::Kilobytes => &[("TB", 1 << 30), ("GB", 1 << 20), ("MB", 1 << 10), ("kB", 1)],
            Unit::Pages => &[("TB", 1 << 27), ("GB", 1 << 17), ("MB", 1 << 7)],
        }
    }

    /// A unit's length in the base unit, and that of the next smaller one.
    fn factor(self, suffix: &str) -> Option<(f64, Option<f64>)> {
        let parts: &[(&str, f64)] = match self {
            Unit::None => return None,
            Unit::Minutes | Unit::Bytes | Unit::Megabytes => &[],
            Unit::Milliseconds => &[("us", 0.001)],
            Unit::Seconds => &[("ms", 0.001), ("us", 1e-6)],
            Unit::Kilobytes => &[("B", 1.0 / 1024.0)],
            Unit::Pages => &[("kB", 1.0 / 8.0), ("B", 1.0 / 8192.0)],
        };
        let units: Vec<(&str, f64)> =
            self.scale().iter().map(|(name, f)| (*name, *f as f64)).chain(parts.iter().copied()).collect();
        let at = units.iter().position(|(name, _)| *name == suffix)?;
        Some((units[at].1, units.get(at + 1).map(|(_, f)| *f)))
    }

    /// The base unit behind a number, as messages have it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Unit::None => "",
            Unit::Minutes => " min",
            Unit::Bytes => " B",
            Unit::Megabytes => " MB",
            Unit::Milliseconds => " ms",
            Unit::Seconds => " s",
            Unit::Kilobytes => " kB",
            Unit::Pages => " 8kB",
        }
    }
}

/// Why a text is no number.
enum NotANumber {
    Syntax,
    Unit(&'static str),
    TooLarge,
}

/// A number with an optional unit, in the base unit, not rounded. Only an integer setting reads `010` as octal.
fn parse_number(value: &str, unit: Unit, is_integer: bool) -> Result<f64, NotANumber> {
    let v = value.trim_start();
    let (sign, digits) = match v.strip_prefix(['-', '+']) {
        Some(rest) => (if v.starts_with('-') { -1.0 } else { 1.0 }, rest),
        None => (1.0, v),
    };
    let hexadecimal = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    let (number, suffix) = if let Some(digits) = hexadecimal {
        let end = digits.bytes().take_while(u8::is_ascii_hexdigit).count();
        let number = i64::from_str_radix(&digits[..end], 16).map_err(|_| NotANumber::Syntax)?;
        (number as f64, &digits[end..])
    } else {
        let end = decimal_length(digits);
        let text = &digits[..end];
        let octal = text.len() > 1 && text.starts_with('0') && text.bytes().all(|b| matches!(b, b'0'..=b'7'));
        let number = if octal && is_integer {
            i64::from_str_radix(text, 8).map_err(|_| NotANumber::TooLarge)? as f64
        } else {
            text.parse::<f64>().map_err(|_| NotANumber::Syntax)?
        };
        (number, &digits[end..])
    };
    let suffix = suffix.trim();
    if suffix.is_empty() {
        return Ok(sign * number);
    }
    let hint = match unit {
        Unit::None => return Err(NotANumber::Syntax),
        Unit::Milliseconds | Unit::Seconds | Unit::Minutes => TIME_UNITS,
        Unit::Kilobytes | Unit::Pages | Unit::Bytes | Unit::Megabytes => MEMORY_UNITS,
    };
    let (factor, smaller) = unit.factor(suffix).ok_or(NotANumber::Unit(hint))?;
    let scaled = number * factor;
    // What is left of a whole number counts in the next smaller unit.
    let rounded = match smaller {
        Some(smaller) if number.fract() != 0.0 => (scaled / smaller).round_ties_even() * smaller,
        _ => scaled,
    };
    Ok(sign * rounded)
}

/// The length of `12`, `1.5`, `.5` or `1e3` at the beginning of a text.
fn decimal_length(text: &str) -> usize {
    let digits =
        |from: usize| from + text.as_bytes()[from..].iter().take_while(|b| b.is_ascii_digit()).count();
    let mut end = digits(0);
    if text[end..].starts_with('.') {
        end = digits(end + 1);
    }
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']) {
        let signed = usize::from(exponent.starts_with(['-', '+']));
        if exponent[signed..].starts_with(|c: char| c.is_ascii_digit()) {
            end = digits(end + 1 + signed);
        }
    }
    end
}

/// An integer with an optional unit, in the base unit. For values that were checked.
pub fn parse_int(value: &str, unit: Unit) -> Option<i64> {
    parse_number(value, unit, true).ok().map(|n| n.round_ties_even() as i64)
}

/// A number with an optional unit, in the base unit. For values that were checked.
pub(super) fn parse_real(value: &str, unit: Unit) -> Option<f64> {
    parse_number(value, unit, false).ok()
}

fn print_int(value: i64, unit: Unit) -> String {
    if value > 0 {
        if let Some((name, factor)) = unit.scale().iter().find(|(_, f)| value % f == 0) {
            return format!("{}{name}", value / factor);
        }
        if unit == Unit::Pages {
            return format!("{}kB", value * 8);
        }
    }
    value.to_string()
}

/// Six digits, as C's `%g` has them.
pub(super) fn print_real(value: f64) -> String {
    let mut context = EvalContext::new(TimeZone::Utc, 0, 0);
    *context.formats = Formats { extra_float_digits: 6 - 15, ..Formats::default() };
    meridian_datum::to_text(&context, &Datum::Float8(value), &meridian_datum::DataType::Float8)
}

/// A date style as the value names it; the empty value is PostgreSQL's own.
pub(crate) fn date_style(value: &str) -> DateStyle {
    DateStyle::parse(value, DateStyle::default()).unwrap_or_default()
}

fn encoding(name: &str, value: &str) -> Result<String, SqlError> {
    match Encoding::named(value) {
        Some(Encoding::Utf8) if value == "UNICODE" => Ok(value.to_owned()),
        Some(Encoding::Utf8) => Ok("UTF8".to_owned()),
        Some(Encoding::SqlAscii) => Ok("SQL_ASCII".to_owned()),
        Some(Encoding::Page(page)) => Ok(page.name.to_owned()),
        Some(Encoding::Other) => Err(SqlError::unsupported(format_args!("client encoding \"{value}\""))),
        None => Err(invalid(name, value)),
    }
}

/// What words such as `true` mean to a setting that knows `on`, `off` and more.
fn synonym(value: &str) -> Option<&'static str> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => Some("on"),
        "false" | "no" | "0" => Some("off"),
        "debug" => Some("debug2"),
        _ => None,
    }
}

impl Kind {
    /// The normal form of a value. `current` is the value in force, which a list need not say again.
    pub(crate) fn normalise(self, name: &str, value: &str, current: &str) -> Result<String, SqlError> {
        match self {
            Kind::Text | Kind::Mode => Ok(value.to_owned()),
            Kind::Bool => match parse_bool(value) {
                Some(true) => Ok("on".to_owned()),
                Some(false) => Ok("off".to_owned()),
                None => {
                    let message = format!("parameter \"{name}\" requires a Boolean value");
                    Err(SqlError::invalid_parameter(message))
                }
            },
            Kind::List => match meridian_catalog::split_names(value) {
                Some(_) => Ok(value.to_owned()),
                None => Err(invalid(name, value).with_detail("List syntax is invalid.")),
            },
            Kind::Real { min, max } => {
                let v = number(name, value, Unit::None, false)?;
                if !(min..=max).contains(&v) {
                    let [v, min, max] = [v, min, max].map(print_real);
                    return Err(out_of_range(name, &v, "", &min, &max));
                }
                Ok(print_real(v))
            }
            Kind::Delay { min } => {
                let v = number(name, value, Unit::Milliseconds, false)?;
                if !(min..=LONGEST_DELAY).contains(&v) {
                    let [v, min, max] = [v, min, LONGEST_DELAY].map(print_real);
                    return Err(out_of_range(name, &v, Unit::Milliseconds.name(), &min, &max));
                }
                Ok(match v {
                    ..=0.0 => print_real(v),
                    _ if v.fract() == 0.0 => format!("{v}ms"),
                    _ => format!("{}us", print_real(v * 1000.0)),
                })
            }
            Kind::Int { min, max, unit } => {
                let v = number(name, value, unit, true)?.round_ties_even();
                if v.abs() > f64::from(i32::MAX) {
                    return Err(invalid(name, value).with_hint("Value exceeds integer range."));
                }
                let v = v as i64;
                if v < min || v > max {
                    let unit = unit.name();
                    return Err(out_of_range(name, &v.to_string(), unit, &min.to_string(), &max.to_string()));
                }
                Ok(print_int(v, unit))
            }
            Kind::Bare { max, unit } => {
                Kind::Int { min: 0, max, unit }.normalise(name, value, current)?;
                Ok(parse_int(value, unit).expect("it was parsed above").to_string())
            }
            Kind::Enum(words) => {
                let word = |v: &str| words.iter().find(|w| w.eq_ignore_ascii_case(v));
                match word(value).or_else(|| synonym(value).and_then(word)) {
                    Some(w) => Ok((*w).to_owned()),
                    // PostgreSQL takes this level, and lists it nowhere.
                    None if name == "client_min_messages" && value.eq_ignore_ascii_case("info") => {
                        Ok("info".to_owned())
                    }
                    None => {
                        Err(invalid(name, value)
                            .with_hint(format!("Available values: {}.", words.join(", "))))
                    }
                }
            }
            Kind::Object(what, names) => {
                if !names.contains(&value) {
                    let detail = format!("{what} \"{value}\" does not exist.");
                    return Err(invalid(name, value).with_detail(detail));
                }
                Ok(value.to_owned())
            }
            Kind::SelfGrant => {
                let words = meridian_catalog::split_names(value).ok_or_else(|| invalid(name, value))?;
                match words.iter().find(|word| !matches!(word.as_str(), "set" | "inherit")) {
                    Some(word) => {
                        Err(invalid(name, value).with_detail(format!("Unrecognized key word: \"{word}\".")))
                    }
                    None => Ok(value.to_owned()),
                }
            }
            Kind::TimeZone => TimeZone::parse(value).map(|zone| zone.name()),
            Kind::Abbreviations => match Abbreviations::named(value) {
                Some(_) => Ok(value.to_owned()),
                None => Err(invalid(name, value)),
            },
            Kind::DateStyle => match DateStyle::parse(value, date_style(current)) {
                Some(style) => Ok(style.to_string()),
                None => Err(invalid(name, value)),
            },
            Kind::Encoding => encoding(name, value),
            Kind::Locale { english } => {
                let standard = matches!(value, "" | "C" | "POSIX" | "C.UTF-8" | "C.utf8");
                if standard || english && value.starts_with("en") {
                    Ok(value.to_owned())
                } else {
                    Err(invalid(name, value))
                }
            }
            Kind::TextSearch => {
                let plain = value.strip_prefix("pg_catalog.").unwrap_or(value);
                // `Setter::check` looks for a user's configuration.
                Ok(Config::named(plain).map_or_else(|| value.to_owned(), |_| format!("pg_catalog.{plain}")))
            }
            Kind::Quorum { is_for_writes } => {
                super::available::normal_quorum(value, is_for_writes).ok_or_else(|| invalid(name, value))
            }
            Kind::Receipt => {
                value.parse::<crate::receipts::token::Receipt>().map(|_| value.trim().to_owned())
            }
            Kind::Staleness => super::staleness::parse(value).map(|_| value.trim().to_ascii_lowercase()),
            Kind::SpannerStaleness => super::staleness::parse_spanner(value).map(|_| value.trim().to_owned()),
        }
    }
}

/// The normal form of a custom setting's value. Those of PL/pgSQL are checked, because a wrong one would silently act as
/// the default. An empty value stands for none.
pub(super) fn normal_custom(name: &str, value: &str) -> Result<String, SqlError> {
    let kind = match name {
        _ if value.is_empty() => Kind::Text,
        "plpgsql.check_asserts" | "plpgsql.print_strict_params" => Kind::Bool,
        "plpgsql.variable_conflict" => Kind::Enum(&["error", "use_variable", "use_column"]),
        _ => Kind::Text,
    };
    kind.normalise(name, value, "")
}

fn number(name: &str, value: &str, unit: Unit, is_integer: bool) -> Result<f64, SqlError> {
    parse_number(value, unit, is_integer).map_err(|why| match why {
        NotANumber::Syntax => invalid(name, value),
        NotANumber::Unit(hint) => invalid(name, value).with_hint(hint),
        NotANumber::TooLarge => invalid(name, value).with_hint("Value exceeds integer range."),
    })
}

fn out_of_range(name: &str, value: &str, unit: &str, min: &str, max: &str) -> SqlError {
    SqlError::invalid_parameter(format!(
        "{value}{unit} is outside the valid range for parameter \"{name}\" ({min} .. {max})"
    ))
}
