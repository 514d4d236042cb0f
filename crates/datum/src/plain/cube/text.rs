//! The text and the binary form of a cube.

use super::{Cube, DIMENSIONS_MAX, expect_float, too_many};
use crate::error::{Result, SqlError};
use crate::plain::malformed;
use crate::{DataType, Datum, EvalContext, SqlState, parse_text, to_text};

/// The bit of the header that says that only one corner follows.
const POINT: u32 = 1 << 31;

fn invalid(detail: String) -> SqlError {
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid input syntax for cube").with_detail(detail)
}

fn near(text: &str) -> SqlError {
    invalid(match text.trim_start().chars().next() {
        Some(c) => format!("syntax error at or near \"{c}\""),
        None => "syntax error at end of input".to_owned(),
    })
}

/// The text within the first parentheses, and the text behind them.
fn parenthesized(text: &str) -> Result<(&str, &str)> {
    let inner = text.trim_start().strip_prefix('(').ok_or_else(|| near(text))?;
    inner.split_once(')').map(|(inner, rest)| (inner.trim(), rest.trim())).ok_or_else(|| near(""))
}

fn corner(ctx: &EvalContext, list: &str) -> Result<Vec<f64>> {
    let number = |part: &str| match parse_text(ctx, part, &DataType::Float8) {
        Err(e) if e.state == SqlState::INVALID_TEXT_REPRESENTATION => Err(near(part)),
        read => read.map(|number| expect_float(&number)),
    };
    if list.split(',').count() > DIMENSIONS_MAX {
        return Err(invalid(too_many()));
    }
    list.split(',').filter(|_| !list.is_empty()).map(number).collect()
}

/// `1, 2`, `(1, 2)`, `(1, 2),(3, 4)` or `[(1, 2),(3, 4)]`
pub(super) fn read(ctx: &EvalContext, text: &str) -> Result<Cube> {
    let text = text.trim();
    let bracketed =
        text.strip_prefix('[').map(|rest| rest.strip_suffix(']').ok_or_else(|| near(""))).transpose()?;
    let (first, rest) = match bracketed {
        None if !text.is_empty() && !text.starts_with('(') => (text, ""),
        _ => parenthesized(bracketed.unwrap_or(text))?,
    };
    let (second, junk) = match rest.strip_prefix(',') {
        Some(rest) => parenthesized(rest)?,
        None if bracketed.is_some() => return Err(near("]")),
        None => (first, rest),
    };
    if !junk.is_empty() {
        return Err(near(junk));
    }
    let (one, other) = (corner(ctx, first)?, corner(ctx, second)?);
    if one.len() != other.len() {
        let [first, second] = [first, second].map(|list| list.replace(' ', ""));
        return Err(invalid(format!("Different point dimensions in ({first}) and ({second}).")));
    }
    Ok(Cube(one.into_iter().zip(other).map(<[f64; 2]>::from).collect()))
}

/// The coordinates of the first corner, and unless it is a point those of the second.
fn corners(cube: &Cube) -> impl Iterator<Item = Vec<f64>> + '_ {
    (0..if cube.is_point() { 1 } else { 2 })
        .map(move |at: usize| cube.0.iter().map(|side| side[at]).collect())
}

pub(super) fn write(ctx: &EvalContext, cube: &Cube) -> String {
    let number = |x: f64| to_text(ctx, &Datum::Float8(x), &DataType::Float8);
    let corner =
        |numbers: Vec<f64>| format!("({})", numbers.into_iter().map(number).collect::<Vec<_>>().join(", "));
    corners(cube).map(corner).collect::<Vec<_>>().join(",")
}

pub(super) fn send(cube: &Cube) -> Vec<u8> {
    let header = cube.0.len() as u32 | if cube.is_point() { POINT } else { 0 };
    header.to_be_bytes().into_iter().chain(corners(cube).flatten().flat_map(f64::to_be_bytes)).collect()
}

pub(super) fn receive(bytes: &[u8]) -> Result<Cube> {
    let (header, rest) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed("cube"))?;
    let header = u32::from_be_bytes(*header);
    let dimensions = (header & !POINT) as usize;
    let second = if header & POINT == 0 { dimensions } else { 0 };
    if rest.len() != 8 * (dimensions + second) {
        return Err(malformed("cube"));
    }
    let (numbers, _) = rest.as_chunks::<8>();
    Ok(Cube((0..dimensions).map(|at| [numbers[at], numbers[second + at]].map(f64::from_be_bytes)).collect()))
}
