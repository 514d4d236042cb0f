//! How ranges are written: `[1,5)`, `empty`, `{[1,5),[7,9)}`, and their binary form.

use super::sets::joined;
use super::{Cut, Element, Span, spans_of};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{parse_binary, parse_text, to_text, write_binary};
use crate::plain::{expect_plain, malformed};
use crate::state::SqlState;

/// The bits of the first byte of the binary form.
const IS_EMPTY: u8 = 0x01;
const LOWER_IN: u8 = 0x02;
const UPPER_IN: u8 = 0x04;
const NO_LOWER: u8 = 0x08;
const NO_UPPER: u8 = 0x10;

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0b' | '\x0c')
}

fn invalid(kind: &str, literal: &str, detail: &'static str) -> SqlError {
    let message = format!("malformed {kind} literal: \"{literal}\"");
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_detail(detail)
}

/// The bytes of a datum that was just made.
fn bytes(datum: &Datum) -> Vec<u8> {
    expect_plain(datum).bytes().to_vec()
}

/// Reads a bound and leaves what is behind it; `None` where nothing is written.
fn read_bound(rest: &mut &str) -> Result<Option<String>, &'static str> {
    const END: &str = "Unexpected end of input.";
    if rest.starts_with([',', ')', ']']) {
        return Ok(None);
    }
    let (mut bound, mut is_quoted) = (String::new(), false);
    let mut chars = rest.char_indices().peekable();
    loop {
        let (at, c) = chars.next().ok_or(END)?;
        match c {
            ',' | ')' | ']' if !is_quoted => {
                *rest = &rest[at..];
                return Ok(Some(bound));
            }
            '\\' => bound.push(chars.next().ok_or(END)?.1),
            '"' if is_quoted && chars.peek().is_some_and(|(_, next)| *next == '"') => {
                chars.next();
                bound.push('"');
            }
            '"' => is_quoted = !is_quoted,
            c => bound.push(c),
        }
    }
}

/// The bounds of a range, and whether they are in it.
type Bounds = (Option<String>, bool, Option<String>, bool);

/// Takes a range's text apart; `None` is the empty range.
fn bounds(literal: &str) -> Result<Option<Bounds>, &'static str> {
    let text = literal.trim_start_matches(is_blank);
    if text.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("empty")) {
        let is_all = text[5..].trim_start_matches(is_blank).is_empty();
        return if is_all { Ok(None) } else { Err("Junk after \"empty\" key word.") };
    }
    let is_lower_in = text.starts_with('[');
    let mut rest = text.strip_prefix(['[', '(']).ok_or("Missing left parenthesis or bracket.")?;
    let lower = read_bound(&mut rest)?;
    rest = rest.strip_prefix(',').ok_or("Missing comma after lower bound.")?;
    let upper = read_bound(&mut rest)?;
    let is_upper_in = rest.starts_with(']');
    rest = rest.strip_prefix([']', ')']).ok_or("Too many commas.")?;
    if !rest.trim_start_matches(is_blank).is_empty() {
        return Err("Junk after right parenthesis or bracket.");
    }
    Ok(Some((lower, is_lower_in, upper, is_upper_in)))
}

fn read_span(ctx: &EvalContext, literal: &str, element: Element) -> Result<Option<Span>> {
    let parts = bounds(literal).map_err(|detail| invalid("range", literal, detail))?;
    let Some((lower, is_lower_in, upper, is_upper_in)) = parts else { return Ok(None) };
    let value = |bound: Option<String>, is_in: bool| {
        bound.map(|b| Ok((parse_text(ctx, &b, &element.data_type())?, is_in))).transpose()
    };
    let (lower, upper) = (value(lower, is_lower_in)?, value(upper, is_upper_in)?);
    element.span(lower, upper)
}

pub(super) fn read_range(ctx: &EvalContext, literal: &str, element: Element) -> Result<Vec<u8>> {
    Ok(bytes(&element.range(read_span(ctx, literal, element)?)))
}

/// Where the range at the start of a text ends.
fn end_of_range(text: &str) -> Option<usize> {
    let (mut is_quoted, mut chars) = (false, text.char_indices());
    while let Some((at, c)) = chars.next() {
        match c {
            ')' | ']' if !is_quoted => return Some(at + 1),
            // Two quotes in a row end and begin.
            '"' => is_quoted = !is_quoted,
            '\\' => _ = chars.next(),
            _ => {}
        }
    }
    None
}

pub(super) fn read_multirange(ctx: &EvalContext, literal: &str, element: Element) -> Result<Vec<u8>> {
    const END: &str = "Unexpected end of input.";
    let fail = |detail| invalid("multirange", literal, detail);
    let text = literal.trim_start_matches(is_blank);
    let mut rest = text.strip_prefix('{').ok_or_else(|| fail("Missing left brace."))?;
    let mut spans = Vec::new();
    let mut is_first = true;
    loop {
        rest = rest.trim_start_matches(is_blank);
        if is_first && rest.starts_with('}') {
            break;
        }
        is_first = false;
        if rest.starts_with(['[', '(']) {
            let end = end_of_range(rest).ok_or_else(|| fail(END))?;
            spans.extend(read_span(ctx, &rest[..end], element)?);
            rest = &rest[end..];
        } else if rest.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("empty")) {
            rest = &rest[5..];
        } else {
            return Err(fail(if rest.is_empty() { END } else { "Expected range start." }));
        }
        rest = rest.trim_start_matches(is_blank);
        match rest.chars().next() {
            Some(',') => rest = &rest[1..],
            Some('}') => break,
            Some(_) => return Err(fail("Expected comma or end of multirange.")),
            None => return Err(fail(END)),
        }
    }
    if !rest[1..].trim_start_matches(is_blank).is_empty() {
        return Err(fail("Junk after closing right brace."));
    }
    Ok(bytes(&element.multirange(&joined(spans))))
}

/// A bound's text, in quotes where it needs them.
fn write_bound(ctx: &EvalContext, value: &Datum, element: Element, out: &mut String) {
    let text = to_text(ctx, value, &element.data_type());
    let is_special = |c: char| matches!(c, '"' | '\\' | '(' | ')' | '[' | ']' | ',') || is_blank(c);
    if !text.is_empty() && !text.contains(is_special) {
        return out.push_str(&text);
    }
    out.push('"');
    for c in text.chars() {
        if matches!(c, '"' | '\\') {
            out.push(c);
        }
        out.push(c);
    }
    out.push('"');
}

fn write_span(ctx: &EvalContext, span: &Span, element: Element, out: &mut String) {
    match &span.lower {
        Cut::Beside { value, is_after } => {
            out.push(if *is_after { '(' } else { '[' });
            write_bound(ctx, value, element, out);
        }
        _ => out.push('('),
    }
    out.push(',');
    match &span.upper {
        Cut::Beside { value, is_after } => {
            write_bound(ctx, value, element, out);
            out.push(if *is_after { ']' } else { ')' });
        }
        _ => out.push(')'),
    }
}

pub(super) fn write_range(ctx: &EvalContext, value: &[u8], element: Element) -> String {
    let mut out = String::new();
    match spans_of(element, value).first() {
        Some(span) => write_span(ctx, span, element, &mut out),
        None => out.push_str("empty"),
    }
    out
}

pub(super) fn write_multirange(ctx: &EvalContext, value: &[u8], element: Element) -> String {
    let mut out = "{".to_owned();
    for (i, span) in spans_of(element, value).iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        write_span(ctx, span, element, &mut out);
    }
    out.push('}');
    out
}

/// Takes a part with its length in front.
pub(super) fn take<'a>(wire: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = wire.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(usize::try_from(i32::from_be_bytes(*len)).ok()?)?;
    *wire = rest;
    Some(part)
}

fn receive_span(wire: &[u8], element: Element) -> Result<Option<Span>> {
    let fail = || malformed("range");
    let (flags, mut rest) = wire.split_first().ok_or_else(fail)?;
    if flags & IS_EMPTY != 0 {
        return if rest.is_empty() { Ok(None) } else { Err(fail()) };
    }
    let mut bound = |no: u8, is_in: u8| {
        if flags & no != 0 {
            return Ok(None);
        }
        let value = parse_binary(take(&mut rest).ok_or_else(fail)?, &element.data_type())?;
        Ok(Some((value, flags & is_in != 0)))
    };
    let (lower, upper) = (bound(NO_LOWER, LOWER_IN)?, bound(NO_UPPER, UPPER_IN)?);
    if !rest.is_empty() {
        return Err(fail());
    }
    element.span(lower, upper)
}

pub(super) fn receive_range(wire: &[u8], element: Element) -> Result<Vec<u8>> {
    Ok(bytes(&element.range(receive_span(wire, element)?)))
}

pub(super) fn receive_multirange(wire: &[u8], element: Element) -> Result<Vec<u8>> {
    let fail = || malformed("multirange");
    let (count, mut rest) = wire.split_first_chunk::<4>().ok_or_else(fail)?;
    let mut spans = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        spans.extend(receive_span(take(&mut rest).ok_or_else(fail)?, element)?);
    }
    if !rest.is_empty() {
        return Err(fail());
    }
    Ok(bytes(&element.multirange(&joined(spans))))
}

fn send_span(span: &Span, element: Element) -> Vec<u8> {
    let mut out = vec![0];
    for (cut, no, is_in, is_upper) in
        [(&span.lower, NO_LOWER, LOWER_IN, false), (&span.upper, NO_UPPER, UPPER_IN, true)]
    {
        let Cut::Beside { value, is_after } = cut else {
            out[0] |= no;
            continue;
        };
        if *is_after == is_upper {
            out[0] |= is_in;
        }
        let mut bytes = Vec::new();
        write_binary(value, &element.data_type(), &mut bytes);
        out.extend((bytes.len() as u32).to_be_bytes());
        out.extend(bytes);
    }
    out
}

pub(super) fn send_range(value: &[u8], element: Element) -> Vec<u8> {
    spans_of(element, value).first().map_or_else(|| vec![IS_EMPTY], |span| send_span(span, element))
}

pub(super) fn send_multirange(value: &[u8], element: Element) -> Vec<u8> {
    let spans = spans_of(element, value);
    let mut out = (spans.len() as u32).to_be_bytes().to_vec();
    for span in &spans {
        let part = send_span(span, element);
        out.extend((part.len() as u32).to_be_bytes());
        out.extend(part);
    }
    out
}
