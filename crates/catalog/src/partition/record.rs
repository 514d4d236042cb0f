//! Partitions as they are stored. Tags are frozen.

use prost::Message;

use super::{Bound, Edge, PartitionKey, PartitionOf, Partitioning, Strategy};
use crate::collation::KeyCollationRecord;
use crate::ids::{ColumnId, TableId};
use crate::store::CodecError;
use crate::store::data_type;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartitioningRecord {
    /// 1 range, 2 list, 3 hash.
    #[prost(uint32, tag = "1")]
    strategy: u32,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<KeyPartRecord>,
    #[prost(message, repeated, tag = "115")]
    collations: Vec<KeyCollationRecord>,
}

/// A column, or 0 and a text.
#[derive(Clone, PartialEq, Message)]
struct KeyPartRecord {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(string, tag = "2")]
    text: String,
    #[prost(uint32, tag = "3")]
    type_oid: u32,
    #[prost(sint32, tag = "4")]
    type_modifier: i32,
    #[prost(bool, tag = "5")]
    is_call: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartitionRecord {
    #[prost(uint32, tag = "1")]
    parent: u32,
    /// 1 default, 2 list, 3 range, 4 hash.
    #[prost(uint32, tag = "2")]
    kind: u32,
    /// The values of a list, or where a range begins.
    #[prost(message, repeated, tag = "3")]
    values: Vec<EdgeRecord>,
    /// Where a range ends.
    #[prost(message, repeated, tag = "4")]
    end: Vec<EdgeRecord>,
    #[prost(uint32, tag = "5")]
    modulus: u32,
    #[prost(uint32, tag = "6")]
    remainder: u32,
}

#[derive(Clone, PartialEq, Message)]
struct EdgeRecord {
    /// 1 before all values, 2 a value, 3 behind all values.
    #[prost(uint32, tag = "1")]
    kind: u32,
    /// A list of one value, as rows are encoded.
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl PartitioningRecord {
    pub(crate) fn of(p: &Partitioning) -> Self {
        let key = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => KeyPartRecord { column: id.0, ..Default::default() },
            PartitionKey::Expression { text, ty, is_call } => KeyPartRecord {
                column: 0,
                text: text.clone(),
                type_oid: ty.oid(),
                type_modifier: ty.type_modifier(),
                is_call: *is_call,
            },
        };
        let strategy = match p.strategy {
            Strategy::Range => 1,
            Strategy::List => 2,
            Strategy::Hash => 3,
        };
        let collations =
            p.collations.iter().map(|c| c.map(KeyCollationRecord::of).unwrap_or_default()).collect();
        PartitioningRecord { strategy, keys: p.keys.iter().map(key).collect(), collations }
    }

    pub(crate) fn partitioning(self) -> Result<Partitioning, CodecError> {
        let key = |k: KeyPartRecord| {
            Ok(match k.column {
                0 => PartitionKey::Expression {
                    ty: data_type(k.type_oid, k.type_modifier)?,
                    text: k.text,
                    is_call: k.is_call,
                },
                column => PartitionKey::Column(ColumnId(column)),
            })
        };
        Ok(Partitioning {
            strategy: match self.strategy {
                1 => Strategy::Range,
                2 => Strategy::List,
                3 => Strategy::Hash,
                value => return Err(CodecError::Unknown { field: "strategy", value: u64::from(value) }),
            },
            keys: self.keys.into_iter().map(key).collect::<Result<_, CodecError>>()?,
            collations: self
                .collations
                .into_iter()
                .map(KeyCollationRecord::collation)
                .collect::<Result<_, _>>()?,
        })
    }
}

fn edge_records(edges: &[Edge<Vec<u8>>]) -> Vec<EdgeRecord> {
    let record = |edge: &Edge<Vec<u8>>| match edge {
        Edge::Min => EdgeRecord { kind: 1, value: Vec::new() },
        Edge::Value(value) => EdgeRecord { kind: 2, value: value.clone() },
        Edge::Max => EdgeRecord { kind: 3, value: Vec::new() },
    };
    edges.iter().map(record).collect()
}

fn edges(records: Vec<EdgeRecord>) -> Result<Vec<Edge<Vec<u8>>>, CodecError> {
    let edge = |record: EdgeRecord| match record.kind {
        1 => Ok(Edge::Min),
        2 => Ok(Edge::Value(record.value)),
        3 => Ok(Edge::Max),
        value => Err(CodecError::Unknown { field: "end of a range", value: u64::from(value) }),
    };
    records.into_iter().map(edge).collect()
}

impl PartitionRecord {
    pub(crate) fn of(p: &PartitionOf) -> Self {
        let record = PartitionRecord { parent: p.parent.0, ..Default::default() };
        match &p.bound {
            Bound::Default => PartitionRecord { kind: 1, ..record },
            Bound::List(values) => {
                let value = |value: &Vec<u8>| EdgeRecord { kind: 2, value: value.clone() };
                PartitionRecord { kind: 2, values: values.iter().map(value).collect(), ..record }
            }
            Bound::Range(from, to) => {
                PartitionRecord { kind: 3, values: edge_records(from), end: edge_records(to), ..record }
            }
            Bound::Hash { modulus, remainder } => {
                PartitionRecord { kind: 4, modulus: *modulus, remainder: *remainder, ..record }
            }
        }
    }

    pub(crate) fn partition(self) -> Result<PartitionOf, CodecError> {
        let bound = match self.kind {
            1 => Bound::Default,
            2 => Bound::List(self.values.into_iter().map(|v| v.value).collect()),
            3 => Bound::Range(edges(self.values)?, edges(self.end)?),
            4 if self.modulus > 0 => Bound::Hash { modulus: self.modulus, remainder: self.remainder },
            value => return Err(CodecError::Unknown { field: "bound", value: u64::from(value) }),
        };
        Ok(PartitionOf { parent: TableId(self.parent), bound })
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::DataType;

    use super::*;

    #[test]
    fn records_read_back() {
        let value = |byte| Edge::Value(vec![byte]);
        let bounds = [
            Bound::Default,
            Bound::List(vec![vec![1], Vec::new()]),
            Bound::Range(vec![value(1), Edge::Min], vec![value(2), Edge::Max]),
            Bound::Hash { modulus: 4, remainder: 3 },
        ];
        for bound in bounds {
            let partition = PartitionOf { parent: TableId(7), bound };
            assert_eq!(PartitionRecord::of(&partition).partition().unwrap(), partition);
        }
        let text = "lower(a)".to_owned();
        let expression = PartitionKey::Expression { text, ty: DataType::Text, is_call: true };
        let keys = vec![PartitionKey::Column(ColumnId(3)), expression];
        let partitioning = Partitioning { strategy: Strategy::Hash, keys, collations: Vec::new() };
        assert_eq!(PartitioningRecord::of(&partitioning).partitioning().unwrap(), partitioning);
    }
}
