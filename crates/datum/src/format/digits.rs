//! The spellings of numbers that PostgreSQL 16 added: `1_000`, `0x1F`, `0o17` and `0b101`.

use num_bigint::BigInt;

use crate::decimal::MAX_INTEGER_DIGITS;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// The radix that the first two bytes of a number announce.
pub fn prefixed_radix(number: &[u8]) -> Option<u32> {
    match number {
        [b'0', b'x' | b'X', ..] => Some(16),
        [b'0', b'o' | b'O', ..] => Some(8),
        [b'0', b'b' | b'B', ..] => Some(2),
        _ => None,
    }
}

/// The digits of an integer without a sign, and their radix. An underscore stands between digits, or behind the prefix.
pub(super) fn integer_digits(text: &str) -> Option<(String, u32)> {
    let (digits, radix) = match prefixed_radix(text.as_bytes()) {
        Some(radix) => (text[2..].strip_prefix('_').unwrap_or(&text[2..]), radix),
        None => (text, 10),
    };
    let is_group = |group: &str| !group.is_empty() && group.chars().all(|c| c.is_digit(radix));
    digits.split('_').all(is_group).then(|| (digits.replace('_', ""), radix))
}

/// A number in decimal digits without underscores. `None` if its prefix or an underscore is out of place.
///
/// # Errors
/// 22003 for more digits than a `numeric` has.
pub fn plain_number(text: &str) -> Result<Option<String>> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if prefixed_radix(unsigned.as_bytes()).is_none() {
        let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
        let is_valid = text.match_indices('_').all(|(at, _)| at > 0 && is_digit(at - 1) && is_digit(at + 1));
        return Ok(is_valid.then(|| text.replace('_', "")));
    }
    let Some((digits, radix)) = integer_digits(unsigned) else { return Ok(None) };
    let length = digits.trim_start_matches('0').len().saturating_sub(1) as f64 * f64::from(radix).log10();
    if length > f64::from(MAX_INTEGER_DIGITS) {
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format"));
    }
    let sign = &text[..text.len() - unsigned.len()];
    Ok(BigInt::parse_bytes(digits.as_bytes(), radix).map(|value| format!("{sign}{value}")))
}
