//! What the messages of `pgoutput` say, in protocol version 1 and with values as text.

use bytes::{Buf, Bytes};

use crate::error::PublisherError;

/// A column of a published table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Rows are known by it.
    pub is_key: bool,
}

/// A published table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remote {
    /// The number that rows come with.
    pub id: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// What is sent of it.
    pub columns: Vec<Column>,
    /// Rows are known by all their values (`REPLICA IDENTITY FULL`), so several may be alike.
    pub is_known_by_all: bool,
}

/// A value of a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// NULL.
    Null,
    /// Not sent. In a new row, it is what it was before.
    Unchanged,
    /// The text.
    Text(Bytes),
}

/// The values of a row, in the order of the columns.
pub type Row = Vec<Value>;

/// A message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A transaction begins, which was committed at this place.
    Begin(u64),
    /// It ends. The place is that of what comes next.
    Commit(u64),
    /// A table as it is from now on.
    Table(Remote),
    /// A new row.
    Insert(u32, Row),
    /// A row has changed. The old one is there where its key has changed, and where it has none: then it is whole.
    Update(u32, Option<Row>, Row),
    /// A row is gone: its key, or all of it.
    Delete(u32, Row),
    /// All rows of these tables are gone.
    Truncate {
        /// The tables, also those that `CASCADE` has emptied.
        tables: Vec<u32>,
        /// `RESTART IDENTITY`
        restarts: bool,
    },
    /// Something that changes no row.
    Other,
}

type Result<T> = std::result::Result<T, PublisherError>;

/// The commit time in the message of a [`Change::Begin`], in microseconds; `None` for other messages.
pub fn commit_time(message: &[u8]) -> Option<u64> {
    let time = message.strip_prefix(b"B")?.get(8..16)?;
    time.try_into().ok().map(u64::from_be_bytes)
}

struct Reader(Bytes);

fn cut_off() -> PublisherError {
    PublisherError::Protocol("a change that is cut off".into())
}

impl Reader {
    fn u8(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(|_| cut_off())
    }

    fn u16(&mut self) -> Result<u16> {
        self.0.try_get_u16().map_err(|_| cut_off())
    }

    fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(|_| cut_off())
    }

    fn u64(&mut self) -> Result<u64> {
        self.0.try_get_u64().map_err(|_| cut_off())
    }

    fn bytes(&mut self, len: usize) -> Result<Bytes> {
        if len <= self.0.len() { Ok(self.0.split_to(len)) } else { Err(cut_off()) }
    }

    fn text(&mut self) -> Result<String> {
        let len = self.0.iter().position(|byte| *byte == 0).ok_or_else(cut_off)?;
        let text = self.bytes(len + 1)?;
        Ok(String::from_utf8_lossy(&text[..len]).into_owned())
    }

    fn row(&mut self) -> Result<Row> {
        let count = self.u16()?;
        let mut row = Vec::with_capacity(usize::from(count));
        for _ in 0..count {
            row.push(match self.u8()? {
                b'n' => Value::Null,
                b'u' => Value::Unchanged,
                b't' => {
                    let len = self.u32()? as usize;
                    Value::Text(self.bytes(len)?)
                }
                other => return Err(PublisherError::Protocol(format!("a value of the kind {other}"))),
            });
        }
        Ok(row)
    }

    /// An old row of this kind. A key has no NULL, so the NULLs in its row stand for columns that are not sent.
    fn old_row(&mut self, kind: u8) -> Result<Row> {
        let sent = |value: Value| if kind == b'K' && value == Value::Null { Value::Unchanged } else { value };
        Ok(self.row()?.into_iter().map(sent).collect())
    }

    fn expect(&mut self, tag: u8) -> Result<()> {
        if self.u8()? == tag {
            Ok(())
        } else {
            Err(PublisherError::Protocol("a change without its row".into()))
        }
    }
}

/// Reads a message.
///
/// # Errors
/// It is none.
pub fn decode(message: Bytes) -> Result<Change> {
    let mut r = Reader(message);
    Ok(match r.u8()? {
        b'B' => Change::Begin(r.u64()?),
        b'C' => {
            r.bytes(9)?;
            Change::Commit(r.u64()?)
        }
        b'R' => {
            let (id, schema, name) = (r.u32()?, r.text()?, r.text()?);
            let is_known_by_all = r.u8()? == b'f';
            let count = r.u16()?;
            let mut columns = Vec::with_capacity(usize::from(count));
            for _ in 0..count {
                let is_key = r.u8()? & 1 == 1;
                columns.push(Column { is_key, name: r.text()? });
                r.bytes(8)?;
            }
            let schema = if schema.is_empty() { "pg_catalog".to_owned() } else { schema };
            Change::Table(Remote { id, schema, name, columns, is_known_by_all })
        }
        b'I' => {
            let table = r.u32()?;
            r.expect(b'N')?;
            Change::Insert(table, r.row()?)
        }
        b'U' => {
            let table = r.u32()?;
            let old = match r.u8()? {
                kind @ (b'K' | b'O') => {
                    let old = r.old_row(kind)?;
                    r.expect(b'N')?;
                    Some(old)
                }
                b'N' => None,
                _ => return Err(PublisherError::Protocol("a change without its row".into())),
            };
            Change::Update(table, old, r.row()?)
        }
        b'D' => {
            let table = r.u32()?;
            let kind = r.u8()?;
            Change::Delete(table, r.old_row(kind)?)
        }
        b'T' => {
            let (count, options) = (r.u32()?, r.u8()?);
            let tables = (0..count).map(|_| r.u32()).collect::<Result<_>>()?;
            Change::Truncate { tables, restarts: options & 2 != 0 }
        }
        b'Y' | b'O' | b'M' => Change::Other,
        other => return Err(PublisherError::Protocol(format!("a change of the kind {other}"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_and_pieces_of_them_refused() {
        let row = b"\0\x02t\0\0\0\x011n";
        let read = vec![Value::Text("1".into()), Value::Null];
        let column = |name: &str, is_key| Column { name: name.into(), is_key };
        let columns = vec![column("a", true), column("b", false)];
        let table = Remote { id: 7, schema: "s".into(), name: "t".into(), columns, is_known_by_all: false };
        let cases: [(Vec<u8>, Change); 6] = [
            ([b"C\0", &[0; 8][..], &[0, 0, 0, 0, 0, 0, 1, 2], &[0; 8]].concat(), Change::Commit(258)),
            (
                [b"R\0\0\0\x07s\0t\0d\0\x02\x01a\0", &[0; 8][..], b"\0b\0", &[0; 8]].concat(),
                Change::Table(table),
            ),
            ([b"I\0\0\0\x07N", &row[..]].concat(), Change::Insert(7, read.clone())),
            (
                [b"U\0\0\0\x07K", &row[..], b"N", row].concat(),
                Change::Update(7, Some(vec![read[0].clone(), Value::Unchanged]), read.clone()),
            ),
            ([b"D\0\0\0\x07O", &row[..]].concat(), Change::Delete(7, read)),
            (b"T\0\0\0\x01\x03\0\0\0\x07".to_vec(), Change::Truncate { tables: vec![7], restarts: true }),
        ];
        for (bytes, change) in cases {
            assert_eq!(decode(Bytes::from(bytes.clone())).unwrap(), change);
            for len in 0..bytes.len().min(17) {
                assert!(decode(Bytes::copy_from_slice(&bytes[..len])).is_err(), "{change:?} {len}");
            }
        }
    }
}
