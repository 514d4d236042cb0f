//! Arrays and rows as text.

use bytes::BufMut;

use crate::array::{ArrayValue, Dimension, check_dimensions};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{parse_text, to_text};
use crate::state::SqlState;
use crate::types::DataType;

/// `array_out`.
pub(super) fn write_array<B: BufMut>(ctx: &EvalContext, array: &ArrayValue, out: &mut B) {
    if array.dimensions().iter().any(|d| d.lower != 1) {
        for d in array.dimensions() {
            out.put_slice(format!("[{}:{}]", d.lower, i64::from(d.lower) + i64::from(d.len) - 1).as_bytes());
        }
        out.put_u8(b'=');
    }
    if array.is_empty() {
        return out.put_slice(b"{}");
    }
    let mut elements = array.elements().iter();
    write_level(ctx, array, array.dimensions(), &mut elements, out);
}

fn write_level<'a, B: BufMut>(
    ctx: &EvalContext,
    array: &ArrayValue,
    dimensions: &[Dimension],
    elements: &mut impl Iterator<Item = &'a Datum>,
    out: &mut B,
) {
    out.put_u8(b'{');
    for i in 0..dimensions[0].len {
        if i > 0 {
            out.put_u8(array.element_type().delimiter() as u8);
        }
        if dimensions.len() > 1 {
            write_level(ctx, array, &dimensions[1..], elements, out);
        } else {
            let e = elements.next().expect("the dimensions count the elements");
            write_element(ctx, e, array.element_type(), out);
        }
    }
    out.put_u8(b'}');
}

fn write_element<B: BufMut>(ctx: &EvalContext, value: &Datum, element_type: &DataType, out: &mut B) {
    match value {
        Datum::Null => return out.put_slice(b"NULL"),
        Datum::Int(v) if !element_type.is_oid_like() => return super::number::write_i64(*v, out),
        _ => {}
    }
    let text = to_text(ctx, value, element_type);
    meridian_budget::reserve(2 * text.len());
    let delimiter = element_type.delimiter() as u8;
    let special = |b: u8| {
        matches!(b, b'"' | b'\\' | b'{' | b'}') || b == delimiter || b.is_ascii_whitespace() || b == 0x0b
    };
    if !text.is_empty() && !text.eq_ignore_ascii_case("null") && !text.bytes().any(special) {
        return out.put_slice(text.as_bytes());
    }
    out.put_u8(b'"');
    for b in text.bytes() {
        if matches!(b, b'"' | b'\\') {
            out.put_u8(b'\\');
        }
        out.put_u8(b);
    }
    out.put_u8(b'"');
}

/// What counts as a blank around elements and braces: ASCII's, no others.
fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0b' | '\x0c')
}

fn malformed(text: &str, detail: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{text}\""))
        .with_detail(detail)
}

/// `array_in`.
pub(super) fn parse_array(ctx: &EvalContext, text: &str, element_type: &DataType) -> Result<ArrayValue> {
    let mut parser = Parser {
        ctx,
        text,
        rest: text.trim_start_matches(is_blank),
        element_type,
        lens: Vec::new(),
        elements: Vec::new(),
    };
    let lowers = parser.explicit_dimensions()?;
    if !parser.rest.starts_with('{') {
        let detail = if lowers.is_empty() {
            "Array value must start with \"{\" or dimension information."
        } else {
            "Array contents must start with \"{\"."
        };
        return Err(malformed(text, detail));
    }
    parser.level(0)?;
    if !parser.rest.trim().is_empty() {
        return Err(malformed(text, "Junk after closing right brace."));
    }
    let Parser { lens, elements, .. } = parser;
    if elements.is_empty() && (lowers.is_empty() || !ctx.postgres_version().is_18()) {
        return Ok(ArrayValue::new(element_type.clone(), Vec::new()));
    }
    let lens: Vec<i32> = lens.into_iter().map(|l| l.expect("closed levels have lengths")).collect();
    if !lowers.is_empty()
        && (lowers.len() != lens.len() || lowers.iter().zip(&lens).any(|(d, l)| d.len != *l))
    {
        return Err(malformed(text, "Specified array dimensions do not match array contents."));
    }
    let dimensions = if lowers.is_empty() {
        lens.into_iter().map(|len| Dimension { len, lower: 1 }).collect()
    } else {
        lowers
    };
    Ok(ArrayValue::with_dimensions(element_type.clone(), dimensions, elements))
}

struct Parser<'a> {
    ctx: &'a EvalContext,
    text: &'a str,
    rest: &'a str,
    element_type: &'a DataType,
    /// The length of every level, known once its first sub-array is closed.
    lens: Vec<Option<i32>>,
    elements: Vec<Datum>,
}

impl Parser<'_> {
    /// PostgreSQL 17 has another parser, which words some errors anew and takes `{{},{}}`.
    fn is_18(&self) -> bool {
        self.ctx.postgres_version().is_18()
    }

    fn check_bounds(&self, lower: &str, upper: &str) -> Result<()> {
        let limit = |message: String| Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        match (lower.parse::<i128>(), upper.parse::<i128>()) {
            (Ok(_), Err(_)) if upper.is_empty() => {
                Err(malformed(self.text, "Missing array dimension value."))
            }
            (Ok(lower), Ok(upper)) if i32::try_from(lower).is_err() || i32::try_from(upper).is_err() => {
                limit("array bound is out of integer range".to_owned())
            }
            (Ok(_), Ok(upper)) if upper == i128::from(i32::MAX) => {
                limit(format!("array upper bound is too large: {upper}"))
            }
            _ => Ok(()),
        }
    }

    fn misquoted(&self) -> SqlError {
        let detail =
            if self.is_18() { "Incorrectly quoted array element." } else { "Unexpected array element." };
        malformed(self.text, detail)
    }

    fn explicit_dimensions(&mut self) -> Result<Vec<Dimension>> {
        let mut dimensions = Vec::new();
        while let Some(after) = self.rest.strip_prefix('[') {
            let bad = || malformed(self.text, "\"[\" must introduce explicitly-specified array dimensions.");
            let (inside, after) = after.split_once(']').ok_or_else(bad)?;
            let (lower, upper) = inside.split_once(':').unwrap_or(("1", inside));
            if self.is_18() {
                self.check_bounds(lower, upper)?;
            }
            let (Ok(lower), Ok(upper)) = (lower.trim().parse::<i32>(), upper.trim().parse::<i32>()) else {
                return Err(bad());
            };
            if upper < lower {
                return Err(SqlError::new(
                    SqlState::ARRAY_SUBSCRIPT_ERROR,
                    "upper bound cannot be less than lower bound",
                ));
            }
            let len = upper.checked_sub(lower).and_then(|l| l.checked_add(1)).ok_or_else(bad)?;
            dimensions.push(Dimension { len, lower });
            self.rest = after.trim_start_matches(is_blank);
        }
        if !dimensions.is_empty() {
            let Some(after) = self.rest.strip_prefix('=') else {
                return Err(malformed(self.text, "Missing \"=\" after array dimensions."));
            };
            self.rest = after.trim_start_matches(is_blank);
        }
        Ok(dimensions)
    }

    /// Reads `{...}`; `rest` begins with the brace.
    fn level(&mut self, depth: usize) -> Result<()> {
        check_dimensions(depth + 1)?;
        if self.lens.len() == depth {
            self.lens.push(None);
        }
        self.rest = self.rest[1..].trim_start_matches(is_blank);
        let mut count = 0;
        if let Some(after) = self.rest.strip_prefix('}') {
            if depth > 0 && !self.is_18() {
                return Err(malformed(self.text, "Unexpected \"}\" character."));
            }
            self.rest = after;
            return self.close(depth, 0);
        }
        loop {
            self.rest = self.rest.trim_start_matches(is_blank);
            if self.rest.starts_with('{') {
                if self.lens.len() == depth + 1 && (count > 0 || self.lens[depth].is_some()) {
                    return Err(self.ragged());
                }
                self.level(depth + 1)?;
            } else {
                if self.lens.len() > depth + 1 {
                    return Err(self.ragged());
                }
                let element = self.element()?;
                self.elements.push(element);
            }
            count += 1;
            self.rest = self.rest.trim_start_matches(is_blank);
            match self.rest.chars().next() {
                Some(sign) if sign == self.element_type.delimiter() => self.rest = &self.rest[1..],
                Some('}') => {
                    self.rest = &self.rest[1..];
                    return self.close(depth, count);
                }
                Some('{') if self.is_18() => return Err(malformed(self.text, "Unexpected \"{\" character.")),
                Some(_) if self.lens.len() == depth + 1 => return Err(self.misquoted()),
                Some(_) => return Err(malformed(self.text, "Unexpected array element.")),
                None => return Err(malformed(self.text, "Unexpected end of input.")),
            }
        }
    }

    fn ragged(&self) -> SqlError {
        malformed(self.text, "Multidimensional arrays must have sub-arrays with matching dimensions.")
    }

    fn close(&mut self, depth: usize, count: i32) -> Result<()> {
        match self.lens[depth] {
            None => self.lens[depth] = Some(count),
            Some(len) if len == count => {}
            Some(_) => return Err(self.ragged()),
        }
        Ok(())
    }

    fn element(&mut self) -> Result<Datum> {
        meridian_budget::tick(64);
        let mut value = String::new();
        let mut chars = self.rest.char_indices();
        if self.rest.starts_with('"') {
            chars.next();
            loop {
                match chars.next() {
                    Some((i, '"')) => {
                        self.rest = &self.rest[i + 1..];
                        return parse_text(self.ctx, &value, self.element_type);
                    }
                    Some((_, '\\')) => value.extend(chars.next().map(|(_, c)| c)),
                    Some((_, c)) => value.push(c),
                    None => return Err(malformed(self.text, "Unexpected end of input.")),
                }
            }
        }
        let mut escaped = false;
        // Blanks at the end do not count, unless a backslash protects them.
        let mut kept = 0;
        let end = loop {
            match chars.next() {
                Some((i, '}')) => break i,
                Some((i, sign)) if sign == self.element_type.delimiter() => break i,
                Some((_, '"')) => return Err(self.misquoted()),
                Some((i, '{')) => {
                    let _ = i;
                    return Err(malformed(self.text, "Unexpected \"{\" character."));
                }
                Some((_, '\\')) => {
                    escaped = true;
                    value.extend(chars.next().map(|(_, c)| c));
                    kept = value.len();
                }
                Some((_, c)) => {
                    value.push(c);
                    if !is_blank(c) {
                        kept = value.len();
                    }
                }
                None => return Err(malformed(self.text, "Unexpected end of input.")),
            }
        };
        value.truncate(kept);
        self.rest = &self.rest[end..];
        if value.is_empty() {
            let found = self.rest.chars().next().unwrap_or(',');
            return Err(malformed(self.text, format!("Unexpected \"{found}\" character.")));
        }
        if self.ctx.formats.array_nulls && !escaped && value.eq_ignore_ascii_case("null") {
            return Ok(Datum::Null);
        }
        parse_text(self.ctx, &value, self.element_type)
    }
}
