//! Errors and notices on the wire.

use bytes::{BufMut, BytesMut};
use meridian_datum::{SqlError, SqlState};

use crate::encode;

/// Appends an ErrorResponse.
pub(crate) fn write_error(out: &mut BytesMut, severity: &str, error: &SqlError) {
    write_fields(out, b'E', &fields(severity, error));
}

/// Appends a NoticeResponse.
pub(crate) fn write_notice(out: &mut BytesMut, severity: &str, notice: &SqlError) {
    write_fields(out, b'N', &fields(severity, notice));
}

fn write_fields(out: &mut BytesMut, kind: u8, fields: &[(u8, String)]) {
    let start = encode::begin(out, kind);
    for (tag, text) in fields {
        out.put_u8(*tag);
        out.put_slice(text.as_bytes());
        out.put_u8(0);
    }
    out.put_u8(0);
    encode::end(out, start);
}

/// The fields of PostgreSQL's ErrorResponse in its order. Texts are cut at a size that always fits into a message.
fn fields(severity: &str, error: &SqlError) -> Vec<(u8, String)> {
    let mut fields = vec![
        (b'S', severity.to_string()),
        (b'V', severity.to_string()),
        (b'C', error.state.code().to_string()),
        (b'M', clip(&error.message)),
    ];
    let optional = [
        (b'D', error.detail.as_deref()),
        (b'H', error.hint.as_deref()),
        (b'W', error.context.as_deref()),
        (b's', error.schema.as_deref()),
        (b't', error.table.as_deref()),
        (b'c', error.column.as_deref()),
        (b'd', error.data_type.as_deref()),
        (b'n', error.constraint.as_deref()),
    ];
    fields.extend(optional.into_iter().filter_map(|(tag, text)| Some((tag, clip(text?)))));
    if let Some(position) = error.position {
        fields.push((b'P', position.to_string()));
    }
    if let Some(routine) = error.routine {
        fields.push((b'R', routine.to_owned()));
    }
    fields
}

/// Bytes of one field. Applications pass documents through RAISE, but an error may also quote a value of any size.
const FIELD_BYTES_MAX: usize = 1 << 20;

/// Field texts are C strings: a NUL would end them early, so it is left out.
fn clip(text: &str) -> String {
    let mut end = text.len().min(FIELD_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].replace('\0', "")
}

/// `08P01`
pub(crate) fn protocol_violation(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, message)
}
