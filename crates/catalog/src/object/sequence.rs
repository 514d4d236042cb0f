//! Sequences. The next value is a record of its own ([`SystemKey::Sequence`](meridian_keys::SystemKey::Sequence)), which is
//! written far more often than the descriptor.

use meridian_datum::DataType;
use prost::Message;

use super::{Head, Reversal};
use crate::ids::{ColumnId, ObjectId, TableId};
use crate::notes::Part;
use crate::references::{Bond, Reference};
use crate::store::{CodecError, data_type};

/// A sequence.
///
/// Invariant: `min <= start <= max`, `increment` is not 0, and `cache` is at least 1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SequenceDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// `smallint`, `integer` or `bigint`.
    pub ty: DataType,
    /// What it begins with.
    pub start: i64,
    /// What the next value is greater by; below 0 it descends.
    pub increment: i64,
    /// The least value.
    pub min: i64,
    /// The greatest.
    pub max: i64,
    /// The fewest values that a node takes at once (`CACHE`).
    pub cache: i64,
    /// Whether it begins again at its end (`CYCLE`).
    pub cycle: bool,
    /// The column that it goes with (`OWNED BY`, `serial`), or belongs to (`IDENTITY`).
    pub owned_by: Option<(TableId, ColumnId, Bond)>,
    /// What its counter is kept under, where that is not its own id. RESTART gives it a new one, which is in force together
    /// with the descriptor.
    pub counter: Option<ObjectId>,
    /// What it gives first, while its counter has no record.
    pub first: i64,
    /// `ORDER`: its values follow time whatever its cache and its tables' localities are.
    pub keeps_order: bool,
    /// Set for a bit-reversed sequence. The other fields then describe its counter, which ascends by one.
    pub reversal: Option<Reversal>,
}

impl SequenceDesc {
    /// `true` if its options promise values in the order of time.
    pub fn asks_for_order(&self) -> bool {
        self.keeps_order || (self.cache == 1 && self.reversal.is_none())
    }

    /// The value for a number of its counter; `None` if that is skipped.
    pub fn value(&self, number: i64) -> Option<i64> {
        self.reversal.map_or(Some(number), |reversal| reversal.value(number))
    }

    /// What its counter is kept under.
    pub fn counter_id(&self) -> ObjectId {
        self.counter.unwrap_or(self.head.id)
    }

    /// `true` if both have the same start, step, bounds, cache and cycle.
    pub fn counts_like(&self, other: &SequenceDesc) -> bool {
        let options = |of: &SequenceDesc| (of.start, of.increment, of.min, of.max, of.cache, of.cycle);
        options(self) == options(other)
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        let column = self.owned_by.map(|(table, column, bond)| Reference {
            from: (self.head.id, Part::Whole),
            to: (table.into(), Part::Column(column)),
            bond,
        });
        column.into_iter().collect()
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SequenceRecord {
    #[prost(uint32, tag = "1")]
    type_oid: u32,
    #[prost(sint64, tag = "2")]
    start: i64,
    #[prost(sint64, tag = "3")]
    increment: i64,
    #[prost(sint64, tag = "4")]
    min: i64,
    #[prost(sint64, tag = "5")]
    max: i64,
    #[prost(sint64, tag = "6")]
    cache: i64,
    #[prost(bool, tag = "7")]
    cycle: bool,
    /// 0 for none.
    #[prost(uint32, tag = "8")]
    table: u32,
    #[prost(uint32, tag = "9")]
    column: u32,
    #[prost(uint32, tag = "10")]
    bond: u32,
    /// 0 for its own id.
    #[prost(uint32, tag = "11")]
    counter: u32,
    #[prost(sint64, tag = "12")]
    first: i64,
    #[prost(bool, tag = "100")]
    keeps_order: bool,
    #[prost(bool, tag = "101")]
    is_reversed: bool,
    #[prost(sint64, optional, tag = "102")]
    skip_min: Option<i64>,
    #[prost(sint64, optional, tag = "103")]
    skip_max: Option<i64>,
}

impl SequenceRecord {
    pub(super) fn of(s: &SequenceDesc) -> Self {
        let (table, column, bond) =
            s.owned_by.map_or((0, 0, 0), |(table, column, bond)| (table.0, column.0, bond as u32));
        let (skip_min, skip_max) = s.reversal.and_then(|reversal| reversal.skip).unzip();
        SequenceRecord {
            type_oid: s.ty.oid(),
            start: s.start,
            increment: s.increment,
            min: s.min,
            max: s.max,
            cache: s.cache,
            cycle: s.cycle,
            table,
            column,
            bond,
            counter: s.counter.map_or(0, |id| id.0),
            first: s.first,
            keeps_order: s.keeps_order,
            is_reversed: s.reversal.is_some(),
            skip_min,
            skip_max,
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<SequenceDesc, CodecError> {
        let owned_by = match self.table {
            0 => None,
            table => Some((TableId(table), ColumnId(self.column), Bond::from_record(self.bond)?)),
        };
        Ok(SequenceDesc {
            head,
            ty: data_type(self.type_oid, -1)?,
            start: self.start,
            increment: self.increment,
            min: self.min,
            max: self.max,
            cache: self.cache,
            cycle: self.cycle,
            owned_by,
            counter: (self.counter != 0).then_some(ObjectId(self.counter)),
            first: self.first,
            keeps_order: self.keeps_order,
            reversal: self.is_reversed.then_some(Reversal { skip: self.skip_min.zip(self.skip_max) }),
        })
    }
}
