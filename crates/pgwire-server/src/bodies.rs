//! The insides of messages, decoded in one pass. A message borrows its texts and values from its frame.
//!
//! PostgreSQL reads a message field by field and answers what does not fit with an ordinary error; the stream stays in
//! step, since the frame's length was right. The decoders of the `pgwire` crate take the fields for granted, and copy
//! them. These give PostgreSQL's messages:
//!
//! | what is wrong | message |
//! |---|---|
//! | a string without its terminator | `invalid string in message` |
//! | fewer bytes than a count or a length says, or a negative length | `insufficient data left in message` |
//! | bytes behind the last field | `invalid message format` |
//! | a string that is not UTF-8 (22021) | `invalid byte sequence for encoding "UTF8"` |
//!
//! Parameter values of Bind are not texts yet: their format says what they are, and the session checks them.

use std::ffi::CStr;

use meridian_datum::{SqlError, client_text};

use crate::errors::protocol_violation;
use crate::function_call;

/// A message of a client after start-up.
pub(crate) enum Message<'a> {
    Query(&'a str),
    Parse(Parse<'a>),
    Bind(Bind<'a>),
    /// The function's oid, and its arguments as the parameters of [`function_call::NAME`].
    FunctionCall(u32, Bind<'a>),
    Describe(Target<'a>),
    Execute {
        portal: &'a str,
        max_rows: i32,
    },
    Close(Target<'a>),
    Flush,
    Sync,
    Terminate,
    CopyData(&'a [u8]),
    CopyDone,
    CopyFail(&'a str),
}

pub(crate) struct Parse<'a> {
    pub(crate) name: &'a str,
    pub(crate) query: &'a str,
    pub(crate) type_oids: Vec<u32>,
}

pub(crate) struct Bind<'a> {
    pub(crate) portal: &'a str,
    pub(crate) statement: &'a str,
    pub(crate) parameter_formats: &'a [[u8; 2]],
    pub(crate) parameters: Vec<Option<&'a [u8]>>,
    pub(crate) result_formats: &'a [[u8; 2]],
}

/// A statement (`S`) or a portal (`P`).
pub(crate) struct Target<'a> {
    pub(crate) kind: u8,
    pub(crate) name: &'a str,
}

/// Decodes the body of a message of this type; `None` if clients do not send that type.
pub(crate) fn decode(tag: u8, body: &[u8]) -> Result<Option<Message<'_>>, SqlError> {
    let mut fields = Fields { rest: body };
    let message = match tag {
        b'Q' => Message::Query(fields.string()?),
        b'P' => Message::Parse(Parse {
            name: fields.string()?,
            query: fields.string()?,
            type_oids: fields.list()?.iter().map(|oid| u32::from_be_bytes(*oid)).collect(),
        }),
        b'B' => Message::Bind(Bind {
            portal: fields.string()?,
            statement: fields.string()?,
            parameter_formats: fields.list()?,
            parameters: fields.values()?,
            result_formats: fields.list()?,
        }),
        b'F' => Message::FunctionCall(
            u32::from_be_bytes(*fields.take()?),
            Bind {
                portal: function_call::NAME,
                statement: function_call::NAME,
                parameter_formats: fields.list()?,
                parameters: fields.values()?,
                result_formats: std::slice::from_ref(fields.take()?),
            },
        ),
        b'E' => Message::Execute { portal: fields.string()?, max_rows: i32::from_be_bytes(*fields.take()?) },
        b'D' => Message::Describe(fields.target()?),
        b'C' => Message::Close(fields.target()?),
        b'H' => Message::Flush,
        b'S' => Message::Sync,
        b'f' => Message::CopyFail(fields.string()?),
        b'd' => return Ok(Some(Message::CopyData(body))),
        // PostgreSQL does not look at these bodies.
        b'c' => return Ok(Some(Message::CopyDone)),
        b'X' => return Ok(Some(Message::Terminate)),
        _ => return Ok(None),
    };
    if fields.rest.is_empty() { Ok(Some(message)) } else { Err(protocol_violation("invalid message format")) }
}

/// What is left of a body.
struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    fn string(&mut self) -> Result<&'a str, SqlError> {
        // Most names of portals and many of statements are empty.
        if let [0, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok("");
        }
        let string = CStr::from_bytes_until_nul(self.rest);
        let string = string.map_err(|_| protocol_violation("invalid string in message"))?.to_bytes();
        self.rest = &self.rest[string.len() + 1..];
        std::str::from_utf8(string).or_else(|_| client_text(string))
    }

    fn target(&mut self) -> Result<Target<'a>, SqlError> {
        let [kind] = *self.take()?;
        Ok(Target { kind, name: self.string()? })
    }

    /// A count, and as many fields of `N` bytes.
    fn list<const N: usize>(&mut self) -> Result<&'a [[u8; N]], SqlError> {
        let count = self.count()?;
        Ok(self.bytes(N * count)?.as_chunks().0)
    }

    /// A count, and as many values behind their lengths.
    fn values(&mut self) -> Result<Vec<Option<&'a [u8]>>, SqlError> {
        let count = self.count()?;
        let mut values = Vec::with_capacity(count.min(self.rest.len()));
        for _ in 0..count {
            values.push(match i32::from_be_bytes(*self.take()?) {
                -1 => None,
                length => Some(self.bytes(usize::try_from(length).map_err(|_| insufficient())?)?),
            });
        }
        Ok(values)
    }

    fn count(&mut self) -> Result<usize, SqlError> {
        Ok(usize::from(u16::from_be_bytes(*self.take()?)))
    }

    fn take<const N: usize>(&mut self) -> Result<&'a [u8; N], SqlError> {
        let (field, rest) = self.rest.split_first_chunk().ok_or_else(insufficient)?;
        self.rest = rest;
        Ok(field)
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], SqlError> {
        let (field, rest) = self.rest.split_at_checked(length).ok_or_else(insufficient)?;
        self.rest = rest;
        Ok(field)
    }
}

fn insufficient() -> SqlError {
    protocol_violation("insufficient data left in message")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: &str = "08P01 insufficient data left in message";
    const NO_END: &str = "08P01 invalid string in message";
    const TOO_LONG: &str = "08P01 invalid message format";

    #[track_caller]
    fn assert_check(tag: u8, body: &[u8], expected: &str) {
        let got = match decode(tag, body) {
            Ok(Some(_)) => "ok".to_owned(),
            Ok(None) => "unknown".to_owned(),
            Err(e) => format!("{} {}", e.state.code(), e.message),
        };
        assert_eq!(got, expected, "{} {body:?}", tag.escape_ascii());
    }

    /// Every prefix of a well-formed body is refused, and so is the body with a byte more.
    #[track_caller]
    fn assert_whole(tag: u8, body: &[u8]) {
        assert_check(tag, body, "ok");
        for end in 0..body.len() {
            let e = decode(tag, &body[..end]).err().unwrap();
            assert_eq!(e.state.code(), "08P01", "{end} bytes of {body:?}");
        }
        assert_check(tag, &[body, b"\0"].concat(), TOO_LONG);
    }

    #[test]
    fn query_is_one_string() {
        assert_whole(b'Q', b"select 1\0");
        assert_check(b'Q', b"", NO_END);
        assert_check(b'Q', b"select 1", NO_END);
        assert_check(b'Q', b"select 1\0garbage\0", TOO_LONG);
        let message = "22021 invalid byte sequence for encoding \"UTF8\": 0xff";
        assert_check(b'Q', b"select '\xff\xfe'\0", message);
        assert_check(b'Q', b"\xe2\x82\0", "22021 invalid byte sequence for encoding \"UTF8\": 0xe2 0x82");
    }

    #[test]
    fn parse_has_as_many_types_as_it_says() {
        assert_whole(b'P', b"s\0select $1\0\0\x01\0\0\0\x17");
        assert_check(b'P', b"", NO_END);
        assert_check(b'P', b"\0", NO_END);
        assert_check(b'P', b"\0select 1\0", SHORT);
        assert_check(b'P', b"\0select 1\0\x75\x30", SHORT);
        assert_check(b'P', b"\0select 1\0\xff\xff", SHORT);
        // An oid may look like anything.
        assert_check(b'P', b"\0select 1\0\0\x01\xff\xfe\xfd\0", "ok");
    }

    #[test]
    fn bind_has_the_values_that_it_says() {
        let whole = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x02ab\xff\xff\xff\xff\0\x01\0\0";
        assert_whole(b'B', whole);
        let Ok(Some(Message::Bind(bind))) = decode(b'B', whole) else { panic!("it is a Bind") };
        assert_eq!((bind.portal, bind.statement, bind.parameters), ("p", "s", vec![Some(&b"ab"[..]), None]));
        assert_eq!([bind.parameter_formats, bind.result_formats], [[[0, 1]], [[0, 0]]]);
        assert_check(b'B', b"", NO_END);
        assert_check(b'B', b"\0\0\x75\x30", SHORT);
        assert_check(b'B', b"\0\0\0\0\0\x01\0\0\x03\xe8x", SHORT);
        // A length of -5, and one beyond what a message can hold.
        assert_check(b'B', b"\0\0\0\0\0\x01\xff\xff\xff\xfb\0\0", SHORT);
        assert_check(b'B', b"\0\0\0\0\0\x01\x7f\xff\xff\xff\0\0", SHORT);
        // Result formats beyond the message.
        assert_check(b'B', b"\0\0\0\0\0\0\xff\xff\0\0", SHORT);
    }

    #[test]
    fn a_function_call_has_one_format_for_its_result() {
        let whole = b"\0\0\x03\xb8\0\0\0\x01\0\0\0\x017\0\x01";
        assert_whole(b'F', whole);
        let Ok(Some(Message::FunctionCall(952, call))) = decode(b'F', whole) else { panic!("it is a call") };
        assert_eq!((call.parameters, call.result_formats), (vec![Some(&b"7"[..])], &[[0, 1]][..]));
    }

    #[test]
    fn nobody_is_asked_for_a_password_after_start_up() {
        assert_check(b'p', b"secret\0", "unknown");
    }

    #[test]
    fn execute_has_a_name_and_a_count() {
        assert_whole(b'E', b"p\0\0\0\0\x05");
        assert_check(b'E', b"", NO_END);
        assert_check(b'E', b"p\0\0\0", SHORT);
    }

    #[test]
    fn describe_and_close_have_a_kind_and_a_name() {
        for tag in [b'D', b'C'] {
            assert_whole(tag, b"Sname\0");
            assert_check(tag, b"", SHORT);
            assert_check(tag, b"S", NO_END);
        }
    }

    #[test]
    fn sync_and_flush_are_empty() {
        for tag in [b'S', b'H'] {
            assert_whole(tag, b"");
        }
    }

    #[test]
    fn copy_data_is_anything_and_its_failure_a_string() {
        assert_check(b'd', b"\xff\0\xfe", "ok");
        assert_check(b'c', b"", "ok");
        assert_whole(b'f', b"no more\0");
    }
}
