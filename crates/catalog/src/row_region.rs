//! The layout of REGIONAL BY ROW tables (docs/decisions/0133).
//!
//! The keys of every index begin with the row's region. The descriptors of the indexes do not show that prefix, as they
//! do not show a hash bucket. Tables of release 0.3 have another layout, and no [`RowRegion`]: their region is the first
//! column of a hidden primary key.

use std::ops::Range;

use meridian_datum::{DataType, Datum};
use meridian_keys::regional::{self, BLOCK, BUCKETS};
use meridian_keys::{self as keys, pieces};
use meridian_types::Span;
use prost::Message;

use crate::descriptor::{ColumnDesc, IndexDesc, TableDesc};
use crate::ids::{ColumnId, IndexId};
use crate::memo::Memo;
use crate::notes::Part;
use crate::region::{Locality, Regions};
use crate::snapshot::CatalogSnapshot;

/// Functions that make keys at random.
const RANDOM_KEYS: [&str; 3] = ["gen_random_uuid()", "uuid_generate_v4()", "unique_rowid()"];

/// How many foreign keys are followed to a generating default. The limit also ends circles.
const REFERENCES_MAX: usize = 8;

/// The column that has a row's region.
///
/// Invariant: the column exists, and its type [can name regions](RowRegion::admits). The table is not interleaved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowRegion {
    /// The hidden column, or the one that `AS` names.
    pub column: ColumnId,
    /// The columns that it is generated from; none if it is not generated.
    pub inputs: Vec<ColumnId>,
    /// The bound expression of a generated column.
    pub memo: Memo,
}

impl RowRegion {
    /// A column that is generated from `inputs`, or a plain one.
    pub fn new(column: ColumnId, inputs: Vec<ColumnId>) -> Self {
        RowRegion { column, inputs, memo: Memo::default() }
    }

    /// Whether a column of this type can have the regions.
    pub fn admits(ty: &DataType) -> bool {
        matches!(ty.base(), DataType::Text | DataType::Varchar(_))
    }
}

/// A part of a regional table, and where it belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionalSpan {
    /// The keys.
    pub span: Span,
    /// The table or the index, whose placement applies.
    pub part: Part,
    /// `None` for a GLOBAL index.
    pub home: Option<String>,
}

impl Regions {
    /// The buckets of claims and counters that are at home in a region. The primary region has the first ones. The
    /// range is empty for a foreign region, and may be if there are more regions than buckets.
    pub fn buckets_of(&self, region: &str) -> Range<u32> {
        let others = self.all.iter().filter(|other| **other != self.primary);
        let place = std::iter::once(&self.primary).chain(others).position(|other| other == region);
        let border = |place: usize| (place as u32 * BUCKETS).div_ceil(self.all.len() as u32);
        place.map_or(0..0, |place| border(place)..border(place + 1))
    }
}

/// A random uuid or number with the bits of its bucket changed, so that the bucket is one of these, if there are any.
pub fn in_buckets(random: &Datum, buckets: Range<u32>) -> Datum {
    let choose = |own: u32| buckets.start + own % (buckets.end - buckets.start);
    match random {
        _ if buckets.is_empty() => random.clone(),
        Datum::Int(number) => {
            let own = regional::bucket_of_number(*number);
            Datum::Int(number + (i64::from(choose(own)) - i64::from(own)) * BLOCK)
        }
        Datum::Uuid(bytes) => {
            let uuid = u128::from_be_bytes(*bytes);
            let own = regional::bucket_of_uuid(uuid);
            Datum::Uuid((uuid - u128::from(own) + u128::from(choose(own))).to_be_bytes())
        }
        other => other.clone(),
    }
}

impl ColumnDesc {
    /// Whether its default is a random uuid or number, whose bucket can be chosen.
    pub fn has_random_default(&self) -> bool {
        let is_random = |text: &String| RANDOM_KEYS.contains(&text.rsplit('.').next().unwrap_or(text));
        !self.generated && self.default.as_ref().is_some_and(is_random)
    }

    fn generates_keys(&self) -> bool {
        self.has_random_default() || self.default.as_ref().is_some_and(|text| text.starts_with("nextval("))
    }
}

/// Whether equal values of the type are the same in every respect, unlike `1.0` and `1.00`.
fn has_one_form(ty: &DataType) -> bool {
    use DataType as T;
    let ty = ty.base();
    ty.is_integer()
        || ty.is_enum()
        || matches!(ty, T::Bool | T::Text | T::Varchar(_) | T::Uuid | T::Date | T::Timestamp | T::TimestampTz)
}

impl TableDesc {
    /// The position of the column that has a row's region.
    pub fn region_ordinal(&self) -> Option<usize> {
        self.row_region.as_ref().map(|region| self.ordinal(region.column))
    }

    /// Whether the column has the rows' regions.
    pub fn is_region_column(&self, column: ColumnId) -> bool {
        self.row_region.as_ref().is_some_and(|region| region.column == column)
    }

    /// Whether the keys of an index begin with the row's region.
    pub fn is_regional(&self, index: &IndexDesc) -> bool {
        self.row_region.is_some() && !index.is_global
    }

    /// The columns that lead from an entry to its row: the primary key, and the region unless the key has it.
    pub fn locator_ordinals(&self) -> Vec<usize> {
        let mut ordinals = self.key_ordinals();
        let region = self.region_ordinal().filter(|region| !ordinals.contains(region));
        ordinals.extend(region);
        ordinals
    }

    /// The columns from which the region can be computed; none unless equal values give equal regions.
    pub fn region_inputs(&self) -> &[ColumnId] {
        let inputs = self.row_region.as_ref().map_or(&[][..], |region| &region.inputs[..]);
        if inputs.iter().all(|id| has_one_form(self.part_type(self.ordinal(*id)))) { inputs } else { &[] }
    }

    /// Whether the values of the columns for which `is_known` holds tell the region.
    pub fn is_region_known(&self, is_known: impl Fn(ColumnId) -> bool) -> bool {
        let inputs = self.region_inputs();
        self.row_region.as_ref().is_some_and(|region| is_known(region.column))
            || (!inputs.is_empty() && inputs.iter().all(|id| is_known(*id)))
    }

    /// Whether the values of a unique index have claims (W-2). Row ids need none, nor do keys that tell their region.
    pub fn has_claims(&self, index: &IndexDesc) -> bool {
        let is_in_key = |id| index.columns.iter().any(|c| c.column == id && c.equality().is_none());
        index.unique
            && self.is_regional(index)
            && (index.id != IndexId::PRIMARY || !self.has_row_id())
            && !self.is_region_known(is_in_key)
    }

    /// The broken invariant of the table's [`RowRegion`], if any.
    pub(crate) fn row_region_fault(&self) -> Option<String> {
        let region = self.row_region.as_ref()?;
        let column = |id: ColumnId| self.columns.iter().find(|c| c.id == id);
        let is_sound = column(region.column).is_some_and(|c| RowRegion::admits(&c.ty))
            && region.inputs.iter().all(|id| column(*id).is_some())
            && self.interleave.is_none()
            && !self.primary.is_global;
        (!is_sound).then(|| "rows that lie by region have a text column that names it".to_owned())
    }
}

impl CatalogSnapshot {
    /// Whether a default generates the values of a column, or of one that it refers to.
    fn has_generated_keys(&self, table: &TableDesc, column: ColumnId, depth: usize) -> bool {
        let Some(own) = table.columns.iter().find(|c| c.id == column) else { return false };
        // An identity column of a partition gets its values from the table above.
        let above = self.partitioned_parent(table).and_then(|above| {
            Some(self.has_generated_keys(above, above.column_by_name(&own.name)?.1.id, depth))
        });
        let refers_to_one = |key: &crate::ForeignKeyDesc| {
            let at = key.columns.iter().position(|id| *id == column)?;
            Some(self.has_generated_keys(self.table(key.parent)?, key.referenced[at], depth + 1))
        };
        own.generates_keys()
            || above == Some(true)
            || (depth < REFERENCES_MAX && table.enforced_keys().any(|key| refers_to_one(key) == Some(true)))
    }

    /// The parts of a table that has a [`RowRegion`]: its rows, pieces, indexes, claims and flags. Otherwise none.
    pub fn regional_spans(&self, table: &TableDesc) -> Vec<RegionalSpan> {
        let is_by_row = table.row_region.is_some() && self.locality_of(table) == Locality::ByRow;
        let Some(regions) = self.regions_of(table).filter(|_| is_by_row) else { return Vec::new() };
        let storage = keys::TableId::new(table.storage.0.into());
        let by_region = |index: keys::IndexId, part: Part| {
            regions.all.iter().map(move |region| RegionalSpan {
                span: regional::region_span(storage, index, region),
                part,
                home: Some(region.clone()),
            })
        };
        let is_in_key =
            |id| table.is_region_column(id) || table.primary.columns.iter().any(|c| c.column == id);
        let mut spans = Vec::new();
        if table.columns.iter().any(|c| !is_in_key(c.id) && c.ty.can_be_large()) {
            spans.extend(by_region(pieces::PIECES, Part::Whole));
        }
        let is_parent = !self.keys_to_rows(table).is_empty();
        for index in table.all_indexes() {
            let id = keys::IndexId::new(index.id.0);
            let part = if index.id == IndexId::PRIMARY { Part::Whole } else { Part::Index(index.id) };
            if index.is_global {
                spans.push(RegionalSpan { span: keys::index_span(storage, id), part, home: None });
                continue;
            }
            spans.extend(by_region(id, part));
            if !table.has_claims(index) {
                continue;
            }
            if is_parent {
                spans.extend(by_region(regional::flags_of(id), part));
            }
            let claims = |buckets: Range<u32>, region: &String| RegionalSpan {
                span: regional::buckets_span(storage, id, buckets),
                part,
                home: Some(region.clone()),
            };
            if self.has_generated_keys(table, index.columns[0].column, 0) {
                let dealt = regions.all.iter().map(|region| claims(regions.buckets_of(region), region));
                spans.extend(dealt.filter(|claims| !claims.span.is_empty()));
            } else {
                spans.push(claims(0..BUCKETS, &regions.primary));
            }
        }
        spans.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        spans
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RowRegionRecord {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(uint32, repeated, tag = "2")]
    inputs: Vec<u32>,
}

impl RowRegionRecord {
    pub(crate) fn of(region: &RowRegion) -> Self {
        RowRegionRecord { column: region.column.0, inputs: region.inputs.iter().map(|id| id.0).collect() }
    }

    pub(crate) fn row_region(self) -> RowRegion {
        RowRegion::new(ColumnId(self.column), self.inputs.into_iter().map(ColumnId).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_keys_come_into_their_buckets() {
        for bits in [0, 21, 22, 63, 0xff] {
            let number =
                in_buckets(&Datum::Int(i64::MAX - i64::from(bits) * BLOCK), 22..43).expect_int().unwrap();
            assert!((22..43).contains(&regional::bucket_of_number(number)));
            let Datum::Uuid(uuid) = in_buckets(&Datum::Uuid([bits; 16]), 22..43) else { panic!("no uuid") };
            assert!((22..43).contains(&regional::bucket_of_uuid(u128::from_be_bytes(uuid))));
            assert_eq!(uuid[..15], [bits; 15]);
        }
    }

    #[test]
    fn the_primary_region_has_the_first_buckets() {
        let mut regions = Regions::new("b".to_owned());
        assert_eq!(regions.buckets_of("b"), 0..64);
        regions.all.extend(["a", "c"].map(str::to_owned));
        assert_eq!(
            ["b", "a", "c", "d"].map(|region| regions.buckets_of(region)),
            [0..22, 22..43, 43..64, 0..0]
        );
    }
}
