//! The messages of `pgoutput`. Nothing is sent before its commit, so the messages of all protocol versions are the same.

use std::sync::Arc;

use bytes::BufMut;
use meridian_datum::{DataType, Datum, EvalContext, write_binary, write_text};
use meridian_types::Timestamp;

use crate::details::TableDetails;
use crate::lsn::{Lsn, postgres_micros};

/// Types with a greater object id are not known to every server, so the subscriber is told their names.
const LAST_KNOWN_OID: u32 = 9_999;

/// Which columns tell a subscriber what row has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplicaIdentity {
    /// Those of the primary key.
    #[default]
    Default,
    /// None.
    Nothing,
    /// All.
    Full,
    /// Those of a unique index.
    Index,
}

impl ReplicaIdentity {
    /// The inverse of [`ReplicaIdentity::byte`].
    pub fn of_byte(byte: u8) -> Option<Self> {
        [Self::Default, Self::Nothing, Self::Full, Self::Index].into_iter().find(|known| known.byte() == byte)
    }

    /// As in `pg_class.relreplident`.
    pub fn byte(self) -> u8 {
        match self {
            ReplicaIdentity::Default => b'd',
            ReplicaIdentity::Nothing => b'n',
            ReplicaIdentity::Full => b'f',
            ReplicaIdentity::Index => b'i',
        }
    }
}

/// A table as a subscriber is told of it.
#[derive(Clone, PartialEq, Debug)]
pub struct Relation {
    /// Its object id.
    pub oid: u32,
    /// Its schema's name.
    pub schema: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// How its rows are told apart.
    pub identity: ReplicaIdentity,
    /// The published columns, in order. Rows have a value for each.
    pub columns: Vec<RelationColumn>,
    /// The names of the types that other servers may not know.
    pub types: Vec<TypeName>,
    /// Empty for `pgoutput`.
    pub details: TableDetails,
}

/// A column of a [`Relation`].
#[derive(Clone, PartialEq, Debug)]
pub struct RelationColumn {
    /// Its name.
    pub name: Arc<str>,
    /// `pg_attribute.atttypid`
    pub type_oid: u32,
    /// `pg_attribute.atttypmod`
    pub type_modifier: i32,
    /// The type of its values in rows; `None` where they are [`rendered`].
    pub value_type: Option<DataType>,
    /// It is part of the replica identity.
    pub is_key: bool,
}

/// The name of a type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypeName {
    /// Its object id.
    pub oid: u32,
    /// Its schema's name.
    pub schema: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

impl TypeName {
    /// Whether subscribers have to be told the name of this type.
    pub fn is_needed(oid: u32) -> bool {
        oid > LAST_KNOWN_OID
    }
}

/// Which columns of a row are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Whole,
    /// Those of the replica identity; others read as NULL.
    Key,
}

/// Writes messages.
#[derive(Debug)]
pub struct Encoder {
    /// Values go in their binary form.
    pub is_binary: bool,
    /// How values are written as text.
    pub context: EvalContext,
}

impl Encoder {
    /// A transaction begins.
    pub fn begin(&self, out: &mut impl BufMut, at: Timestamp, transaction: u32) {
        out.put_u8(b'B');
        out.put_u64(Lsn::of_commit(at).0);
        out.put_i64(postgres_micros(at));
        out.put_u32(transaction);
    }

    /// A transaction ends.
    pub fn commit(&self, out: &mut impl BufMut, at: Timestamp) {
        out.put_u8(b'C');
        out.put_u8(0);
        out.put_u64(Lsn::of_commit(at).0);
        out.put_u64(Lsn::after(at).0);
        out.put_i64(postgres_micros(at));
    }

    /// The name of a type.
    pub fn type_name(&self, out: &mut impl BufMut, name: &TypeName) {
        out.put_u8(b'Y');
        out.put_u32(name.oid);
        text(out, &name.schema);
        text(out, &name.name);
    }

    /// What a table looks like. It comes before the first row, and again when the table has changed.
    pub fn relation(&self, out: &mut impl BufMut, relation: &Relation) {
        out.put_u8(b'R');
        out.put_u32(relation.oid);
        text(out, &relation.schema);
        text(out, &relation.name);
        out.put_u8(relation.identity.byte());
        out.put_u16(count(relation.columns.len()));
        for column in &relation.columns {
            out.put_u8(u8::from(column.is_key));
            text(out, &column.name);
            out.put_u32(column.type_oid);
            out.put_i32(column.type_modifier);
        }
    }

    /// A new row.
    pub fn insert(&self, out: &mut Vec<u8>, relation: &Relation, row: &[Datum]) {
        out.put_u8(b'I');
        out.put_u32(relation.oid);
        out.put_u8(b'N');
        self.row(out, relation, row, Part::Whole);
    }

    /// A changed row. What it was before is sent where that tells the subscriber which row it is.
    pub fn update(&self, out: &mut Vec<u8>, relation: &Relation, before: &[Datum], after: &[Datum]) {
        out.put_u8(b'U');
        out.put_u32(relation.oid);
        if relation.identity == ReplicaIdentity::Full {
            out.put_u8(b'O');
            self.row(out, relation, before, Part::Whole);
        } else if self.has_other_key(out, relation, before, after) {
            out.put_u8(b'K');
            self.row(out, relation, before, Part::Key);
        }
        out.put_u8(b'N');
        self.row(out, relation, after, Part::Whole);
    }

    /// `true` if a subscriber can tell the keys apart. Equal values may be spelled differently, as 1.0 and 1.00 are.
    /// The end of `scratch` is used and restored.
    fn has_other_key(
        &self,
        scratch: &mut Vec<u8>,
        relation: &Relation,
        before: &[Datum],
        after: &[Datum],
    ) -> bool {
        let mut values = relation.columns.iter().zip(before.iter().zip(after));
        if values.any(|(column, (before, after))| column.is_key && before != after) {
            return true;
        }
        let start = scratch.len();
        self.row(scratch, relation, before, Part::Key);
        let middle = scratch.len();
        self.row(scratch, relation, after, Part::Key);
        let differs = scratch[start..middle] != scratch[middle..];
        scratch.truncate(start);
        differs
    }

    /// A row that is gone.
    pub fn delete(&self, out: &mut Vec<u8>, relation: &Relation, before: &[Datum]) {
        out.put_u8(b'D');
        out.put_u32(relation.oid);
        let (byte, part) = match relation.identity {
            ReplicaIdentity::Full => (b'O', Part::Whole),
            _ => (b'K', Part::Key),
        };
        out.put_u8(byte);
        self.row(out, relation, before, part);
    }

    /// Tables that were emptied.
    pub fn truncate(&self, out: &mut impl BufMut, tables: &[u32], restarts_identity: bool) {
        out.put_u8(b'T');
        out.put_u32(tables.len() as u32);
        // The bit of CASCADE is never set: the list has every table that was emptied.
        out.put_u8(u8::from(restarts_identity) << 1);
        tables.iter().for_each(|oid| out.put_u32(*oid));
    }

    /// A message of `pg_logical_emit_message`.
    pub fn message(
        &self,
        out: &mut impl BufMut,
        is_transactional: bool,
        place: Lsn,
        prefix: &str,
        content: &[u8],
    ) {
        out.put_u8(b'M');
        out.put_u8(u8::from(is_transactional));
        out.put_u64(place.0);
        text(out, prefix);
        out.put_u32(u32::try_from(content.len()).expect("a value is below 4 GiB"));
        out.put_slice(content);
    }

    fn row(&self, out: &mut Vec<u8>, relation: &Relation, row: &[Datum], part: Part) {
        assert_eq!(relation.columns.len(), row.len(), "a row has a value for each published column");
        out.put_u16(count(row.len()));
        for (column, value) in relation.columns.iter().zip(row) {
            if value.is_null() || (part == Part::Key && !column.is_key) {
                out.put_u8(b'n');
                continue;
            }
            out.put_u8(if self.is_binary { b'b' } else { b't' });
            let length_at = out.len();
            out.put_u32(0);
            match &column.value_type {
                Some(ty) if self.is_binary => write_binary(value, ty, out),
                Some(ty) => write_text(&self.context, value, ty, out),
                None => out.put_slice(rendered_form(value, self.is_binary)),
            }
            let length = u32::try_from(out.len() - length_at - 4).expect("a value is below 4 GiB");
            out[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
        }
    }
}

/// A value in both forms that subscribers may ask for, so that it can be sent after its type has changed or gone: the
/// text, a zero byte, and the binary form. The change log stores it.
pub fn rendered(text: &str, value: &Datum, data_type: &DataType) -> Datum {
    let mut both = [text.as_bytes(), &[0]].concat();
    write_binary(value, data_type, &mut both);
    Datum::Bytea(both.into())
}

pub(crate) fn rendered_form(value: &Datum, is_binary: bool) -> &[u8] {
    let Datum::Bytea(both) = value else { panic!("a rendered value is a string of bytes") };
    both.splitn(2, |byte| *byte == 0).nth(usize::from(is_binary)).expect("a rendered value has two forms")
}

fn count(columns: usize) -> u16 {
    u16::try_from(columns).expect("a table has no more columns than a message can name")
}

fn text(out: &mut impl BufMut, text: &str) {
    out.put_slice(text.as_bytes());
    out.put_u8(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2000-01-01 00:00:01 UTC.
    const AT: Timestamp = Timestamp::from_nanos(946_684_801_000_000_000);

    fn relation(identity: ReplicaIdentity) -> Relation {
        let column = |name: &str, ty: DataType, is_key| RelationColumn {
            name: name.into(),
            type_oid: ty.oid(),
            type_modifier: ty.type_modifier(),
            value_type: Some(ty),
            is_key,
        };
        Relation {
            oid: 0x4001,
            schema: "public".into(),
            name: "t".into(),
            identity,
            columns: vec![
                column("id", DataType::Int4, true),
                column("n", DataType::Int8, identity == ReplicaIdentity::Full),
            ],
            types: Vec::new(),
            details: TableDetails::default(),
        }
    }

    fn written(is_binary: bool, write: impl Fn(&Encoder, &mut Vec<u8>)) -> Vec<u8> {
        let mut out = Vec::new();
        write(&Encoder { is_binary, context: EvalContext::default() }, &mut out);
        out
    }

    #[test]
    fn a_transaction_has_its_place_and_time() {
        // The commit's place is its time in nanoseconds: 0x0D23_50D1_B8D9_CA00.
        let begin = written(false, |e, out| e.begin(out, AT, 77));
        assert_eq!(begin[0], b'B');
        assert_eq!(begin[1..9], AT.as_nanos().to_be_bytes());
        assert_eq!(begin[9..17], 1_000_000i64.to_be_bytes());
        assert_eq!(begin[17..], 77u32.to_be_bytes());
        let commit = written(false, |e, out| e.commit(out, AT));
        assert_eq!(commit[..2], *b"C\0");
        assert_eq!(commit[2..10], AT.as_nanos().to_be_bytes());
        assert_eq!(commit[10..18], (AT.as_nanos() + 1).to_be_bytes());
        assert_eq!(commit[18..], 1_000_000i64.to_be_bytes());
    }

    #[test]
    fn a_relation_names_its_columns() {
        let bytes = written(false, |e, out| e.relation(out, &relation(ReplicaIdentity::Default)));
        let expected = b"R\0\0\x40\x01public\0t\0d\0\x02\
            \x01id\0\0\0\0\x17\xff\xff\xff\xff\
            \0n\0\0\0\0\x14\xff\xff\xff\xff";
        assert_eq!(bytes, expected);
        let name = TypeName { oid: 0x4002, schema: "public".into(), name: "mood".into() };
        assert_eq!(written(false, |e, out| e.type_name(out, &name)), b"Y\0\0\x40\x02public\0mood\0");
    }

    #[test]
    fn rows_are_text_or_binary() {
        let relation = relation(ReplicaIdentity::Default);
        let row = [Datum::Int(7), Datum::Null];
        let text = written(false, |e, out| e.insert(out, &relation, &row));
        assert_eq!(text, b"I\0\0\x40\x01N\0\x02t\0\0\0\x017n");
        let binary = written(true, |e, out| e.insert(out, &relation, &row));
        assert_eq!(binary, b"I\0\0\x40\x01N\0\x02b\0\0\0\x04\0\0\0\x07n");
    }

    #[test]
    fn the_old_row_is_sent_where_it_is_needed() {
        let (before, after) = ([Datum::Int(7), Datum::Int(1)], [Datum::Int(7), Datum::Int(2)]);
        let moved = [Datum::Int(8), Datum::Int(1)];
        let by_key = relation(ReplicaIdentity::Default);
        let update = written(false, |e, out| e.update(out, &by_key, &before, &after));
        assert_eq!(update, b"U\0\0\x40\x01N\0\x02t\0\0\0\x017t\0\0\0\x012");
        let update = written(false, |e, out| e.update(out, &by_key, &before, &moved));
        assert_eq!(update, b"U\0\0\x40\x01K\0\x02t\0\0\0\x017nN\0\x02t\0\0\0\x018t\0\0\0\x011");
        let delete = written(false, |e, out| e.delete(out, &by_key, &before));
        assert_eq!(delete, b"D\0\0\x40\x01K\0\x02t\0\0\0\x017n");
        let full = relation(ReplicaIdentity::Full);
        let update = written(false, |e, out| e.update(out, &full, &before, &after));
        assert_eq!(update, b"U\0\0\x40\x01O\0\x02t\0\0\0\x017t\0\0\0\x011N\0\x02t\0\0\0\x017t\0\0\0\x012");
        let delete = written(false, |e, out| e.delete(out, &full, &before));
        assert_eq!(delete, b"D\0\0\x40\x01O\0\x02t\0\0\0\x017t\0\0\0\x011");
    }

    #[test]
    fn truncate_lists_its_tables() {
        let bytes = written(false, |e, out| e.truncate(out, &[0x4001, 0x4003], false));
        assert_eq!(bytes, b"T\0\0\0\x02\0\0\0\x40\x01\0\0\x40\x03");
    }
}
