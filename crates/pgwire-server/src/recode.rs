//! The texts of messages, for a client whose encoding is not UTF-8. Values of rows, parameters and COPY are recoded where their
//! types are known.

use bytes::{BufMut, BytesMut};
use meridian_datum::{CodePage, SqlError};

use crate::encode::{begin, end};

/// Splits after the first zero, or at the end.
fn first_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.iter().position(|byte| *byte == 0).map_or(bytes.len(), |zero| zero + 1))
}

/// A whole frame of a client with its names and statements in UTF-8. What is malformed stays so.
pub(crate) fn incoming(page: &CodePage, frame: BytesMut) -> Result<BytesMut, SqlError> {
    let (tag, body) = (frame[0], &frame[5..]);
    let strings = match tag {
        b'Q' | b'f' | b'E' | b'D' | b'C' => 1,
        b'P' | b'B' => 2,
        _ => return Ok(frame),
    };
    let (mut out, mut rest) = (BytesMut::with_capacity(frame.len()), body);
    let start = begin(&mut out, tag);
    for _ in 0..strings {
        let (string, behind) = first_string(rest);
        out.put_slice(&page.decode(string)?);
        rest = behind;
    }
    out.put_slice(rest);
    end(&mut out, start);
    Ok(out)
}

/// Whole messages to a client with their names and texts in its encoding.
pub(crate) fn outgoing(page: &CodePage, mut messages: &[u8]) -> BytesMut {
    /// What follows a field's name in RowDescription.
    const FIELD_BYTES: usize = 18;
    let mut out = BytesMut::with_capacity(messages.len());
    while let Some(([tag, length @ ..], rest)) = messages.split_first_chunk::<5>() {
        let body;
        (body, messages) = rest.split_at(u32::from_be_bytes(*length) as usize - 4);
        let start = begin(&mut out, *tag);
        match tag {
            b'E' | b'N' | b'S' => out.put_slice(&page.encode_lossily(body)),
            b'A' => {
                out.put_slice(&body[..4]);
                out.put_slice(&page.encode_lossily(&body[4..]));
            }
            b'T' => {
                let (count, mut fields) = body.split_at(2);
                out.put_slice(count);
                while !fields.is_empty() {
                    let (name, rest) = first_string(fields);
                    out.put_slice(&page.encode_lossily(name));
                    out.put_slice(&rest[..FIELD_BYTES]);
                    fields = &rest[FIELD_BYTES..];
                }
            }
            _ => out.put_slice(body),
        }
        end(&mut out, start);
    }
    out
}
