//! Messages from the client: framing, limits, decoding.
//!
//! A frame is taken from the stream only when it is complete, after its announced length was checked. [`bodies`] decodes
//! its inside. A frame whose inside is wrong fails as a statement does, since the stream is still in step; one whose
//! length or type is wrong ends the connection.

use bytes::{Buf, BytesMut};
use meridian_datum::{SqlError, SqlState};
use meridian_tuning::tunable;

use crate::bodies::{self, Message};
use crate::errors::protocol_violation;

/// Bytes of one message. PostgreSQL takes up to 1 GiB; a statement beyond this is refused with 54000,
/// so that one client can't take the node's memory.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Bytes of Bind and CopyData, which have room for the largest value in hexadecimal digits.
const DATA_BYTES_MAX: usize = 2 * meridian_datum::large::LARGE_BYTES_MAX + MESSAGE_BYTES_MAX;

/// A greater length is no length, as in PostgreSQL.
const LENGTH_MAX: usize = (1 << 30) - 1;

tunable! {
    /// Messages of a COPY are joined up to this size.
    const JOINED_BYTES_MAX: usize = 64 << 10, small = 16;
}

/// Why there is no next message.
pub(crate) enum FrameError {
    /// The inside of a message is wrong. Its frame was taken, so the stream is still in step.
    BadBody {
        /// The type of the message.
        tag: u8,
        error: SqlError,
    },
    /// The frame can't be right; the connection can't go on.
    Broken(SqlError),
}

/// The decoding state of a connection after start-up.
pub(crate) struct Frames {
    /// Bytes that are still to come of a message that was refused as too large.
    refused: usize,
    /// The client's encoding.
    pub(crate) page: Option<&'static meridian_datum::CodePage>,
    /// CopyData carries the rows of a COPY. In a replication stream each is a message of its own.
    pub(crate) is_copying: bool,
}

impl Frames {
    pub(crate) fn new() -> Self {
        Frames { refused: 0, page: None, is_copying: false }
    }

    /// The next message of `buffer`, or `None` until more bytes arrive. Its bytes move to `frame`.
    pub(crate) fn next<'f>(
        &mut self,
        buffer: &mut BytesMut,
        frame: &'f mut BytesMut,
    ) -> Result<Option<Message<'f>>, FrameError> {
        if self.refused > 0 {
            self.skip(buffer);
        }
        if buffer.len() < 5 {
            return Ok(None);
        }
        let length = u32::from_be_bytes([buffer[1], buffer[2], buffer[3], buffer[4]]) as usize;
        if !(4..=LENGTH_MAX).contains(&length) {
            return Err(FrameError::Broken(protocol_violation("invalid message length")));
        }
        let limit = if matches!(buffer[0], b'B' | b'd') { DATA_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        if length > limit {
            let tag = buffer[0];
            self.refused = 1 + length;
            self.skip(buffer);
            let message = format!("message of {length} bytes exceeds the limit of {limit} bytes");
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Send large data as parameters or with COPY. A value has 256 MB at most.");
            return Err(FrameError::BadBody { tag, error });
        }
        if buffer.len() < 1 + length {
            buffer.reserve(1 + length - buffer.len());
            return Ok(None);
        }
        let tag = buffer[0];
        let bad_body = |error| FrameError::BadBody { tag, error };
        *frame = buffer.split_to(1 + length);
        if tag == b'd' && self.is_copying {
            join_copy_data(buffer, frame);
        }
        if let Some(page) = self.page {
            *frame = crate::recode::incoming(page, std::mem::take(frame)).map_err(bad_body)?;
        }
        match bodies::decode(tag, &frame[5..]).map_err(bad_body)? {
            None => {
                Err(FrameError::Broken(protocol_violation(format!("invalid frontend message type {tag}"))))
            }
            message => Ok(message),
        }
    }

    /// Drops what has come of a refused message. To close the connection instead would hide the reason from a client that is
    /// still sending: its write would fail before it reads.
    fn skip(&mut self, buffer: &mut BytesMut) {
        let dropped = self.refused.min(buffer.len());
        buffer.advance(dropped);
        self.refused -= dropped;
    }
}

/// Appends the CopyData that has arrived behind a frame. Many clients send a message for each row, and a session's work
/// for a message costs more than that for its row.
fn join_copy_data(buffer: &mut BytesMut, frame: &mut BytesMut) {
    while let Some((&[b'd', length @ ..], rest)) = buffer.split_first_chunk::<5>()
        && let Some(bytes) = (u32::from_be_bytes(length) as usize).checked_sub(4)
        && let Some(data) =
            rest.get(..bytes).filter(|_| !JOINED_BYTES_MAX.is_exceeded_by(frame.len() + bytes))
    {
        frame.extend_from_slice(data);
        buffer.advance(5 + bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_whole_data_messages_that_have_arrived_as_one() {
        for behind in [&b"c\0\0\0\x04"[..], b"d\0\0\0\x06c", b"d\0\0\0\x03", b"d\0", b""] {
            for (is_copying, wanted) in [(true, &b"ab"[..]), (false, b"a")] {
                let mut buffer = BytesMut::from(&b"d\0\0\0\x05ad\0\0\0\x04d\0\0\0\x05b"[..]);
                buffer.extend_from_slice(behind);
                let (mut frames, mut frame) = (Frames { is_copying, ..Frames::new() }, BytesMut::new());
                let next = frames.next(&mut buffer, &mut frame);
                assert!(matches!(next, Ok(Some(Message::CopyData(data))) if data == wanted));
                assert_eq!(buffer == behind, is_copying);
            }
        }
    }

    #[test]
    fn a_message_that_is_too_large_is_refused_and_skipped() {
        let (mut frames, mut frame) = (Frames::new(), BytesMut::new());
        let length = MESSAGE_BYTES_MAX + 1;
        let mut buffer = BytesMut::from(&b"Q"[..]);
        buffer.extend_from_slice(&(length as u32).to_be_bytes());
        let Err(FrameError::BadBody { tag: b'Q', error }) = frames.next(&mut buffer, &mut frame) else {
            panic!("it is no message");
        };
        assert_eq!(error.state, SqlState::PROGRAM_LIMIT_EXCEEDED);
        let mut rest = length - 4;
        while rest > 0 {
            let part = rest.min(1 << 20);
            buffer.resize(part, b'x');
            rest -= part;
            if rest == 0 {
                buffer.extend_from_slice(b"S\0\0\0\x04");
            }
            let next = frames.next(&mut buffer, &mut frame);
            assert_eq!(matches!(next, Ok(Some(Message::Sync))), rest == 0);
            assert!(next.is_ok() && buffer.is_empty(), "nothing of it is kept");
        }
    }

    #[test]
    fn a_length_that_no_message_has_ends_the_connection() {
        for length in [3_u32, 1 << 30, u32::MAX] {
            let mut buffer = BytesMut::from(&b"Q"[..]);
            buffer.extend_from_slice(&length.to_be_bytes());
            assert!(matches!(
                Frames::new().next(&mut buffer, &mut BytesMut::new()),
                Err(FrameError::Broken(_))
            ));
        }
    }
}
