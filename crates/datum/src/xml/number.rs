//! XPath's conversions between numbers and texts.

use xpath_eval::Value;

use super::tree::Node;

/// The rules of the conversions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    /// PostgreSQL's library reads and writes exponents, and writes about 15 digits.
    Postgres,
    /// XPath 1.0 has no exponents, and writes all digits. It holds before cluster version 6.
    Standard,
}

impl Numbers {
    pub(super) fn number(self, value: &Value<Node<'_>>) -> f64 {
        match value {
            Value::NodeSet(_) | Value::String(_) if self == Numbers::Postgres => {
                read(&value.to_xpath_string())
            }
            _ => value.to_number(),
        }
    }

    pub(super) fn text(self, value: &Value<Node<'_>>) -> String {
        match value {
            Value::Number(number) if self == Numbers::Postgres && number.is_normal() => written(*number),
            _ => value.to_xpath_string(),
        }
    }
}

fn read(text: &str) -> f64 {
    let text = text.trim_matches([' ', '\t', '\r', '\n']);
    // Rust would also take a plus sign, and the names of infinity.
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        text.parse().unwrap_or(f64::NAN)
    } else {
        f64::NAN
    }
}

fn written(number: f64) -> String {
    let trimmed = |digits: &str| digits.trim_end_matches('0').trim_end_matches('.').to_owned();
    let size = number.abs();
    if number.fract() == 0.0 && size < f64::from(i32::MAX) {
        return number.to_string();
    }
    if (1e-5..=1e9).contains(&size) {
        let power = size.log10() as i32;
        let places = (15 - power - i32::from(power > 0)) as usize;
        return trimmed(&format!("{number:.places$}"));
    }
    let scientific = format!("{number:.14e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    format!("{}e{:+03}", trimmed(digits), exponent.parse::<i32>().unwrap_or_default())
}
