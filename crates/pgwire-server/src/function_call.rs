//! FunctionCall, by which libpq and JDBC use large objects.
//!
//! The message has the fields of a Bind, with a function's oid for the statement. It runs as `SELECT function($1, ...)`,
//! so it has the privileges, timeouts and retries of any statement.

use bytes::{BufMut, BytesMut};

use crate::encode::{begin, end};

/// The name of the statement and of the portal. No client can send it.
pub(crate) const NAME: &str = "\0call";

/// Turns the statement's answer, which begins at `from`, into a FunctionCallResponse. Notices stay.
pub(crate) fn respond(buffer: &mut BytesMut, from: usize, is_done: bool) {
    let answer = buffer.split_off(from);
    let mut messages = &answer[..];
    while let Some(([tag, length @ ..], rest)) = messages.split_first_chunk::<5>() {
        let body;
        (body, messages) = rest.split_at(u32::from_be_bytes(*length) as usize - 4);
        let (tag, body) = match *tag {
            b'D' if is_done => (b'V', &body[2..]),
            b'2' | b'C' | b'D' => continue,
            other => (other, body),
        };
        let start = begin(buffer, tag);
        buffer.put_slice(body);
        end(buffer, start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_becomes_the_response() {
        let mut buffer = BytesMut::from(&b"x2\0\0\0\x04D\0\0\0\x0b\0\x01\0\0\0\x017C\0\0\0\x05\0"[..]);
        respond(&mut buffer, 1, true);
        assert_eq!(&buffer[..], b"xV\0\0\0\x09\0\0\0\x017");
    }
}
