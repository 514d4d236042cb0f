//! Rows as text and in the binary format: `record_out`, `record_in`, `record_send`, `record_recv`.

use bytes::{Buf, BufMut};

use crate::cast::fit_input;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::binary::is_other_type;
use crate::format::{parse_binary, parse_text, to_text, write_binary};
use crate::record::RecordValue;
use crate::state::SqlState;
use crate::types::{DataType, Field};

/// What separates the parts of a row, and so has to be quoted within them.
fn is_special(b: u8) -> bool {
    matches!(b, b'"' | b'\\' | b'(' | b')' | b',') || b.is_ascii_whitespace() || b == 0x0b
}

/// Writes a row as text.
pub(super) fn write_record<B: BufMut>(ctx: &EvalContext, row: &RecordValue, of: &DataType, out: &mut B) {
    out.put_u8(b'(');
    for (i, (f, ty)) in row.typed(of).enumerate() {
        if i > 0 {
            out.put_u8(b',');
        }
        if f.is_null() {
            continue;
        }
        let text = to_text(ctx, f, &ty.base());
        // Quoting may double the text, at each level of nesting.
        meridian_budget::reserve(2 * text.len());
        if !text.is_empty() && !text.bytes().any(is_special) {
            out.put_slice(text.as_bytes());
            continue;
        }
        out.put_u8(b'"');
        for b in text.bytes() {
            if matches!(b, b'"' | b'\\') {
                out.put_u8(b);
            }
            out.put_u8(b);
        }
        out.put_u8(b'"');
    }
    out.put_u8(b')');
}

fn malformed(text: &str, detail: &'static str) -> SqlError {
    let message = format!("malformed record literal: \"{text}\"");
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_detail(detail)
}

/// Reads a row of a composite type from text. Each field is fitted to its length or precision.
pub(super) fn parse_record(ctx: &EvalContext, text: &str, ty: &DataType) -> Result<Datum> {
    let fields = ty.fields();
    let values = parse_fields(ctx, text, fields).or_else(|error| {
        // A dump shows the hidden region column in its table, and not in the values of the table's row type.
        let Some(at) = fields.iter().position(|field| field.name == "meridian_region") else {
            return Err(error);
        };
        let mut values =
            parse_fields(ctx, text, &[&fields[..at], &fields[at + 1..]].concat()).map_err(|_| error)?;
        values.insert(at, Datum::Null);
        Ok(values)
    })?;
    Ok(Datum::Record(RecordValue::of_type(values, ty.clone())))
}

fn parse_fields(ctx: &EvalContext, text: &str, fields: &[Field]) -> Result<Vec<Datum>> {
    let mut rest = text.trim_ascii_start();
    rest = rest.strip_prefix('(').ok_or_else(|| malformed(text, "Missing left parenthesis."))?;
    let mut values = Vec::with_capacity(fields.len());
    for (i, field) in fields.iter().enumerate() {
        if i > 0 && !(rest.starts_with(')') && ctx.formats.completes_rows) {
            rest = rest.strip_prefix(',').ok_or_else(|| malformed(text, "Too few columns."))?;
        }
        // Nothing at all is NULL; an empty string has quotes.
        if rest.starts_with([',', ')']) {
            values.push(Datum::Null);
            continue;
        }
        let (value, after) = part(rest).ok_or_else(|| malformed(text, "Unexpected end of input."))?;
        let value = parse_text(ctx, &value, &field.ty)?;
        values.push(match ctx.formats.completes_rows {
            // Releases up to 0.5 stored constants that are too long, and their definitions must still open.
            true => fit_input(value.clone(), &field.ty).unwrap_or(value),
            false => fit_input(value, &field.ty)?,
        });
        rest = after;
    }
    if rest.starts_with(',') {
        return Err(malformed(text, "Too many columns."));
    }
    rest = rest.strip_prefix(')').ok_or_else(|| malformed(text, "Too many columns."))?;
    if !rest.trim_ascii_start().is_empty() {
        return Err(malformed(text, "Junk after right parenthesis."));
    }
    Ok(values)
}

/// Reads a constant of a stored definition. Fields that its rows' types have gained since are NULL.
///
/// # Errors
/// The text is no value of the type.
pub fn parse_stored(text: &str, ty: &DataType) -> Result<Datum> {
    let mut ctx = EvalContext::default();
    ctx.formats.completes_rows = true;
    parse_text(&ctx, text, ty)
}

/// The next part and what follows it; `None` where the text ends within.
fn part(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut is_quoted = false;
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            ',' | ')' if !is_quoted => return Some((value, &text[at..])),
            '\\' => value.push(chars.next()?.1),
            '"' if is_quoted && chars.next_if(|(_, c)| *c == '"').is_some() => value.push('"'),
            '"' => is_quoted = !is_quoted,
            c => value.push(c),
        }
    }
    None
}

/// Writes a row in the binary format.
pub(super) fn send_record<B: BufMut>(row: &RecordValue, of: &DataType, out: &mut B) {
    out.put_i32(row.len() as i32);
    for (f, ty) in row.typed(of) {
        out.put_u32(ty.oid());
        if f.is_null() {
            out.put_i32(-1);
            continue;
        }
        let mut bytes = Vec::new();
        write_binary(f, &ty, &mut bytes);
        out.put_i32(bytes.len() as i32);
        out.put_slice(&bytes);
    }
}

/// Like [`parse_record`], from the binary format.
pub(super) fn receive_record(mut bytes: &[u8], ty: &DataType) -> Result<Datum> {
    let fields = ty.fields();
    let incomplete = || SqlError::new(SqlState::PROTOCOL_VIOLATION, "insufficient data left in message");
    let count = bytes.try_get_i32().map_err(|_| incomplete())?;
    if count != fields.len() as i32 {
        let message = format!("wrong number of columns: {count}, expected {}", fields.len());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    let mut values = Vec::with_capacity(fields.len());
    for (i, field) in fields.iter().enumerate() {
        let oid = bytes.try_get_u32().map_err(|_| incomplete())?;
        let expected = field.ty.oid();
        if is_other_type(oid, expected) {
            let message = format!(
                "binary data has type {oid} instead of expected {expected} in record column {}",
                i + 1
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let len = bytes.try_get_i32().map_err(|_| incomplete())?;
        if len == -1 {
            values.push(Datum::Null);
            continue;
        }
        let len = usize::try_from(len).ok().filter(|l| *l <= bytes.len()).ok_or_else(incomplete)?;
        values.push(fit_input(parse_binary(&bytes[..len], &field.ty)?, &field.ty)?);
        bytes.advance(len);
    }
    if !bytes.is_empty() {
        return Err(SqlError::invalid_binary("improper binary format in record column"));
    }
    Ok(Datum::Record(RecordValue::of_type(values, ty.clone())))
}
