//! Large values, which lie apart from their rows (docs/decisions/0080).
//!
//! A stored row has a [`Reference`] in the place of such a value. A decoded row has a [`StandIn`] there until the value
//! is read. [`RowDecoder`](super::RowDecoder) fails on a reference unless its caller has asked for stand-ins.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;

use super::encode::write_field;
use super::{Cursor, TAG_BITS, TAG_BYTES, TAG_CHAR, TAG_NESTED, TAG_REFERENCE, WITH_REFERENCES, corrupt};
use super::{varint, write_bytes};
use crate::column::Column;
use crate::datum::Datum;
use crate::error::Result;
use crate::types::DataType;

/// A value of more bytes is large. Writers find the pieces of an old value by this number, so it is frozen.
pub const INLINE_BYTES_MAX: usize = 8 << 10;

/// The most bytes of a stored value.
pub const LARGE_BYTES_MAX: usize = 256 << 20;

const REFERENCE_BYTES: usize = 9;

impl DataType {
    /// Whether a column of this type can have large values.
    pub fn can_be_large(&self) -> bool {
        use DataType as D;
        match self {
            D::Varchar(Some(length)) | D::Char(Some(length)) => *length as usize > INLINE_BYTES_MAX / 4,
            D::Text | D::Varchar(None) | D::Char(None) | D::Bytea | D::Json | D::Jsonb => true,
            D::Plain(_) | D::Array(_) | D::User(_) => true,
            _ => false,
        }
    }
}

/// A quick test: `false` if the value is neither large nor a stand-in.
#[inline]
pub fn looks_large(value: &Datum) -> bool {
    match value {
        Datum::Text(s) | Datum::Char(s) => s.len() > INLINE_BYTES_MAX || s.as_bytes().first() == Some(&0),
        other => other.heap_size() > INLINE_BYTES_MAX,
    }
}

/// The stored form of a large value.
#[derive(Debug)]
pub struct Content<'a> {
    tag: u64,
    /// The payload of its field without the length, so that appending to a value leaves its beginning as it is.
    pub bytes: Cow<'a, [u8]>,
}

impl<'a> Content<'a> {
    /// `None` if the value is not large. It must not be a stand-in.
    pub fn of(value: &'a Datum) -> Option<Self> {
        let (tag, bytes) = match value {
            Datum::Text(s) => (TAG_BYTES, Cow::Borrowed(s.as_bytes())),
            Datum::Bytea(b) => (TAG_BYTES, Cow::Borrowed(&b[..])),
            Datum::Jsonb(v) => (TAG_BYTES, Cow::Borrowed(v.bytes())),
            Datum::Plain(v) => (TAG_BYTES, Cow::Borrowed(v.bytes())),
            Datum::Char(s) if crate::compare::trim_blanks(s).len() > INLINE_BYTES_MAX => {
                (TAG_CHAR, Cow::Borrowed(s.as_bytes()))
            }
            Datum::Array(_) | Datum::Record(_) if looks_large(value) => {
                let mut field = Vec::new();
                write_field(0, value, &mut field);
                let head = field.len() - Cursor { rest: &field[1..] }.bytes().ok()?.len();
                field.drain(..head);
                (TAG_NESTED, Cow::Owned(field))
            }
            _ => return None,
        };
        (bytes.len() > INLINE_BYTES_MAX).then_some(Content { tag, bytes })
    }

    /// The reference to these bytes, of which there are [`LARGE_BYTES_MAX`] at most.
    pub fn reference(&self, checksum: u32) -> Reference {
        Reference { tag: self.tag as u8, bytes: self.bytes.len() as u32, checksum }
    }
}

/// The size and checksum of a large value, as its row stores them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Reference {
    tag: u8,
    bytes: u32,
    /// CRC-32C of the content.
    pub checksum: u32,
}

impl Reference {
    /// The size of the content.
    pub fn bytes(self) -> usize {
        self.bytes as usize
    }

    fn encode(self) -> [u8; REFERENCE_BYTES] {
        let ([a, b, c, d], [e, f, g, h]) = (self.bytes.to_le_bytes(), self.checksum.to_le_bytes());
        [self.tag, a, b, c, d, e, f, g, h]
    }

    pub(super) fn decode(stored: &[u8]) -> Result<Self> {
        let &[tag, a, b, c, d, e, f, g, h] = stored else {
            return Err(corrupt("a reference has an odd length"));
        };
        let (bytes, checksum) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
        if bytes as usize > LARGE_BYTES_MAX || tag >> TAG_BITS != 0 {
            return Err(corrupt("a reference is out of range"));
        }
        Ok(Reference { tag, bytes, checksum })
    }

    /// A buffer that is the payload of an ordinary field once the content is appended to it.
    pub fn begin_payload(self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(self.bytes() + 8);
        if u64::from(self.tag) == TAG_CHAR {
            // The blanks are in the content.
            payload.push(0);
        }
        varint(self.bytes.into(), &mut payload);
        payload
    }

    /// The value of a whole payload.
    ///
    /// # Errors
    /// XX001 if it is none of this type.
    pub fn value(self, payload: &[u8], ty: &DataType) -> Result<Datum> {
        Cursor { rest: payload }.field(self.tag.into(), &ty.base())
    }
}

/// Like [`encode_row_with_nulls`](super::encode_row_with_nulls), with references in the place of the columns of these ids.
pub fn encode_with_references<'a>(
    columns: impl IntoIterator<Item = (u32, &'a Datum, bool)>,
    references: &[(u32, Reference)],
    out: &mut Vec<u8>,
) {
    if references.is_empty() {
        return super::encode_row_with_nulls(columns, out);
    }
    out.push(WITH_REFERENCES);
    let mut previous = 0;
    for (id, value, _) in columns.into_iter().filter(|(_, value, keeps_null)| *keeps_null || !value.is_null())
    {
        let delta = u64::from(id - std::mem::replace(&mut previous, id));
        match references.iter().find(|(of, _)| *of == id) {
            Some((_, reference)) => {
                varint(delta << TAG_BITS | TAG_REFERENCE, out);
                write_bytes(&reference.encode(), out);
            }
            None => write_field(delta, value, out),
        }
    }
}

/// Whether a stored row has references.
#[inline]
pub fn has_references(row: &[u8]) -> bool {
    row.first() == Some(&WITH_REFERENCES)
}

/// Calls `field` with the column id, the head and the payload of each field, and with its reference if it is one.
fn fields(row: &[u8], mut field: impl FnMut(u32, u64, &[u8], Option<Reference>)) -> Result<()> {
    let (mut cursor, mut id) = (Cursor { rest: row }, 0_u32);
    cursor.byte()?;
    while !cursor.rest.is_empty() {
        let head = cursor.varint()?;
        let (tag, rest) = (head & ((1 << TAG_BITS) - 1), cursor.rest);
        id = id.wrapping_add((head >> TAG_BITS) as u32);
        let reference = match tag {
            TAG_REFERENCE => Some(Reference::decode(cursor.bytes()?)?),
            _ => cursor.skip(tag).map(|()| None)?,
        };
        field(id, head, &rest[..rest.len() - cursor.rest.len()], reference);
    }
    Ok(())
}

/// The references of a stored row, with the ids of their columns.
///
/// # Errors
/// XX001.
pub fn references(row: &[u8]) -> Result<Vec<(u32, Reference)>> {
    let mut found = Vec::new();
    fields(row, |id, _, _, reference| found.extend(reference.map(|reference| (id, reference))))?;
    Ok(found)
}

/// Copies a stored row, and replaces the references of those columns for whose id `payload` has an answer.
///
/// # Errors
/// XX001.
pub fn inline(row: &[u8], mut payload: impl FnMut(u32) -> Option<Vec<u8>>, out: &mut Vec<u8>) -> Result<()> {
    out.extend(row.first());
    fields(row, |id, head, own, reference| match reference.and_then(|r| Some((r.tag, payload(id)?))) {
        Some((tag, payload)) => {
            varint(head - TAG_REFERENCE + u64::from(tag), out);
            out.extend_from_slice(&payload);
        }
        None => {
            varint(head, out);
            out.extend_from_slice(own);
        }
    })
}

/// A large value that is not read yet.
///
/// It travels as a text, whatever the column's type, so that batches, sorts and temporary files carry it unchanged. The
/// text begins with a zero byte, which SQL does not allow, and with a secret of the process, so no client can make one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StandIn {
    /// The row's reference to the value.
    pub reference: Reference,
    /// The key prefix of its pieces.
    pub prefix: Vec<u8>,
}

fn mark() -> &'static str {
    static MARK: OnceLock<String> = OnceLock::new();
    MARK.get_or_init(|| format!("\0{:016x}", RandomState::new().hash_one(0_u8)))
}

impl StandIn {
    /// As a value of a row.
    pub fn datum(&self) -> Datum {
        let mut text = String::with_capacity(mark().len() + 2 * (REFERENCE_BYTES + self.prefix.len()));
        text.push_str(mark());
        for byte in self.reference.encode().iter().chain(&self.prefix) {
            text.extend([char::from(b'@' | byte >> 4), char::from(b'@' | byte & 15)]);
        }
        Datum::text(text)
    }

    /// The stand-in that the bytes of a text are, if they are one.
    #[inline]
    pub fn of_text(text: &[u8]) -> Option<StandIn> {
        if text.first() == Some(&0) { Self::parse(text) } else { None }
    }

    fn parse(text: &[u8]) -> Option<StandIn> {
        let pairs = text.strip_prefix(mark().as_bytes())?.chunks_exact(2);
        let mut prefix: Vec<u8> = pairs.map(|pair| pair[0] << 4 | pair[1] & 15).collect();
        let reference = Reference::decode(prefix.get(..REFERENCE_BYTES)?).ok()?;
        prefix.drain(..REFERENCE_BYTES);
        Some(StandIn { reference, prefix })
    }

    /// The stand-in that a value is, if it is one.
    #[inline]
    pub fn of(value: &Datum) -> Option<StandIn> {
        match value {
            Datum::Text(s) | Datum::Char(s) => Self::of_text(s.as_bytes()),
            _ => None,
        }
    }

    /// The stand-in in a row of a column, if there is one.
    #[inline]
    pub fn at(column: &Column, row: usize) -> Option<StandIn> {
        match column {
            Column::Text(v) | Column::Char(v) => Self::of_text(v.bytes_at(row)),
            Column::Datum(v) => Self::of(&v[row]),
            _ => None,
        }
    }

    /// Whether a column has any.
    pub fn is_in(column: &Column) -> bool {
        matches!(column, Column::Text(_) | Column::Char(_) | Column::Datum(_))
            && (0..column.len()).any(|row| Self::at(column, row).is_some())
    }
}

/// The size of a text or a bytea, which its stand-in knows too.
pub(crate) fn octets(value: &Datum) -> usize {
    match (StandIn::of(value), value) {
        (Some(stand_in), _) => stand_in.reference.bytes(),
        (None, Datum::Bytea(bytes)) => bytes.len(),
        (None, text) => text.expect_str().map_or(0, str::len),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RowDecoder;

    #[test]
    fn a_reference_keeps_its_bytes_and_is_never_read_as_a_value() {
        let (small, large) = (Datum::Int(1), Datum::from("x".repeat(0x2001)));
        let content = Content::of(&large).unwrap();
        let (reference, mut row) = (content.reference(7), Vec::new());
        encode_with_references([(1, &large, false), (2, &small, false)], &[(1, reference)], &mut row);
        assert_eq!(row, [2, 0x1c, 9, 4, 1, 0x20, 0, 0, 7, 0, 0, 0, 0x12, 2]);
        let read = |row: &[u8], id, ty| {
            let mut out = [Datum::Null];
            RowDecoder::new([(id, ty, 0)]).decode_datums(row, &mut out).map(|()| out[0].clone())
        };
        assert_eq!(read(&row, 2, DataType::Int4).unwrap(), small);
        assert!(read(&row, 1, DataType::Text).is_err());
        let mut whole = Vec::new();
        inline(&row, |_| Some([reference.begin_payload(), content.bytes.to_vec()].concat()), &mut whole)
            .unwrap();
        assert_eq!(read(&whole, 1, DataType::Text).unwrap(), large);
    }
}
