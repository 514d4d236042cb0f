//! Batches between nodes, and their division by hash.

use bytes::Bytes;
use meridian_datum::{Batch, Column, DataType, Result, TypeTable, decode_values};

use super::wire::Block;
use crate::fragment::{encoded, malformed};
use crate::ops::hash_rows;

/// Vectors are packed. Other values are encoded without their types, because the gateway's enums are bytes elsewhere.
pub(super) fn pack(batch: Batch) -> Block {
    let (rows, mut block, mut vectors) = (batch.len(), Block::default(), Vec::new());
    for (place, column) in (0..).zip(batch.into_columns()) {
        if let Column::Datum(values) = &column {
            block.places.push(place);
            block.values.push(encoded(values).into());
        } else {
            vectors.push(column);
        }
    }
    let mut packed = Vec::new();
    Batch::new(vectors, rows).pack(&mut TypeTable::default(), &mut packed);
    Block { packed: Bytes::from(packed), ..block }
}

pub(super) fn unpack(block: &Block, types: &[DataType]) -> Result<Batch> {
    let vectors = Batch::unpack(&block.packed, &TypeTable::default())?;
    let (rows, mut vectors) = (vectors.len(), vectors.into_columns().into_iter());
    let mut others = block.places.iter().zip(&block.values).peekable();
    let mut columns = Vec::with_capacity(types.len());
    for (at, ty) in (0..).zip(types) {
        columns.push(match others.next_if(|(place, _)| **place == at) {
            Some((_, values)) => Column::from_datums(ty, decode_values(values, &vec![ty.base(); rows])?),
            None => vectors.next().ok_or_else(malformed)?,
        });
    }
    Ok(Batch::new(columns, rows))
}

/// The size of a batch. Rows without columns count too.
pub(super) fn size(batch: &Batch) -> usize {
    batch.heap_size() + batch.len()
}

/// The partition of each row. It comes from the middle of the hash: spilling uses the first bits, and tables the last.
pub(super) fn partitions_by_hash(keys: &[&Column], rows: usize, partitions: u32) -> Vec<u32> {
    hash_rows(keys, rows).into_iter().map(|hash| u32::from((hash >> 28) as u16) % partitions).collect()
}

#[cfg(test)]
mod tests {
    use meridian_datum::{Datum, EvalContext, parse_text};

    use super::*;

    /// Builds that divide rows differently would lose matches during a rolling upgrade.
    #[test]
    fn partitions_change_only_with_the_version_of_tasks() {
        let ints = Column::from_datums(&DataType::Int8, [Datum::Int(1), Datum::Int(-7), Datum::Null]);
        let texts = Column::from_datums(&DataType::Text, ["tea", "", "x"].map(Datum::from));
        assert_eq!(
            (super::super::VERSION, partitions_by_hash(&[&ints, &texts], 3, 1_000)),
            (2, vec![852, 135, 99])
        );
    }

    #[test]
    fn vectors_and_other_columns_keep_their_places() {
        let types = [DataType::Bytea, DataType::Int8, DataType::array(DataType::Date), DataType::Text];
        let column = |(ty, text): (&DataType, &str)| {
            Column::from_datums(ty, [parse_text(&EvalContext::default(), text, ty).unwrap(), Datum::Null])
        };
        let batch = Batch::new(types.iter().zip(["ab", "-7", "{2020-02-29}", "é"]).map(column).collect(), 2);
        let read = unpack(&pack(batch.clone()), &types).unwrap();
        assert_eq!([read.row(0), read.row(1)], [batch.row(0), batch.row(1)]);
        assert_eq!(unpack(&pack(Batch::new(Vec::new(), 5)), &[]).unwrap().len(), 5);
    }
}
