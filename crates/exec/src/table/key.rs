//! Values in keys.

use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc, IndexId, TableDesc};
use meridian_datum::collation::Collator;
use meridian_datum::{Column, DataType, Datum, IntKind, Result, SqlError, TimeType};
use meridian_keys::{self as keys, KeyBuilder, KeyReader, Nulls};
use meridian_types::{FamilyMember, Key, Span};
use smallvec::{SmallVec, smallvec};

use super::corrupted;

/// The direction of a key column in the terms of the key encoding, and where its NULLs go.
pub(crate) fn key_direction(d: Direction) -> (keys::Direction, Nulls) {
    match d {
        Direction::Ascending => (keys::Direction::Ascending, Nulls::Last),
        Direction::Descending => (keys::Direction::Descending, Nulls::First),
    }
}

/// Whether a key gives back exactly the value that was put in.
pub(crate) fn is_exact_in_key(ty: &DataType) -> bool {
    match ty {
        DataType::User(t) => t.base().map_or(!ty.is_composite(), is_exact_in_key),
        DataType::Float4
        | DataType::Float8
        | DataType::Numeric(_)
        | DataType::Char(_)
        | DataType::Interval
        | DataType::Rounded(TimeType::Interval | TimeType::IntervalOf(_), _)
        | DataType::Int2Vector
        | DataType::OidVector
        | DataType::Array(_)
        | DataType::Record
        | DataType::Json
        | DataType::Jsonb
        | DataType::JsonPath
        | DataType::Void => false,
        DataType::Bool
        | DataType::Int2
        | DataType::Int4
        | DataType::Int8
        | DataType::Text
        | DataType::Varchar(_)
        | DataType::Bytea
        | DataType::Date
        | DataType::Time
        | DataType::Timestamp
        | DataType::TimestampTz
        | DataType::Rounded(TimeType::Time | TimeType::Timestamp | TimeType::TimestampTz, _)
        | DataType::Uuid
        | DataType::Name
        | DataType::InternalChar
        | DataType::Oid
        | DataType::RegClass
        | DataType::RegType
        | DataType::RegProc
        | DataType::RegNamespace
        | DataType::RegRole
        | DataType::RegProcedure
        | DataType::RegOper
        | DataType::RegOperator
        | DataType::RegCollation
        | DataType::Unknown => true,
        DataType::Plain(t) => t.is_exact_in_key(),
    }
}

/// Whether the keys of an index give back the value at a position, which is of this type.
pub(super) fn is_exact_at(index: &IndexDesc, position: usize, ty: &DataType) -> bool {
    is_exact_in_key(ty) && index.columns.get(position).is_none_or(|c| c.collator().is_none())
}

/// Appends a value.
pub fn push_datum(key: &mut KeyBuilder, value: &Datum, direction: Direction) {
    let (direction, nulls) = key_direction(direction);
    meridian_datum::push_key(value, direction, nulls, key);
}

/// Appends the token of an entry of an inverted index.
pub(crate) fn push_token(key: &mut KeyBuilder, token: &[u8]) {
    key.push_bytes(token, keys::Direction::Ascending);
}

/// Appends what entries of an inverted index have in common whose tokens begin alike.
pub(crate) fn push_token_start(key: &mut KeyBuilder, start: &[u8]) {
    key.push_bytes_start(start);
}

/// The part of an entry's key behind its token.
pub(crate) fn after_token(key: &[u8], is_regional: bool) -> Result<&[u8]> {
    let mut columns = keys::IndexKey::parse(key).map_err(corrupted)?.columns;
    for _ in 0..=usize::from(is_regional) {
        columns.skip_value(keys::Direction::Ascending).map_err(corrupted)?;
    }
    Ok(columns.rest())
}

/// Reads a value of a type that keys hold exactly.
pub(crate) fn read_datum(key: &mut KeyReader<'_>, ty: &DataType, direction: Direction) -> Result<Datum> {
    let (d, _) = key_direction(direction);
    if key.read_null(d).map_err(corrupted)? {
        return Ok(Datum::Null);
    }
    read_value(key, ty, direction)
}

/// A value that is not NULL.
fn read_value(key: &mut KeyReader<'_>, ty: &DataType, direction: Direction) -> Result<Datum> {
    let (d, _) = key_direction(direction);
    Ok(match ty {
        DataType::Bool => Datum::Bool(key.read_bool(d).map_err(corrupted)?),
        DataType::Date => Datum::Date(key.read_int(d).map_err(corrupted)? as i32),
        DataType::Time => Datum::Time(key.read_int(d).map_err(corrupted)?),
        DataType::Timestamp => Datum::Timestamp(key.read_int(d).map_err(corrupted)?),
        DataType::TimestampTz => Datum::TimestampTz(key.read_int(d).map_err(corrupted)?),
        DataType::Rounded(t, _) => return read_value(key, &t.exact(), direction),
        DataType::Bytea => Datum::bytea(key.read_bytes(d).map_err(corrupted)?),
        DataType::User(t) if t.base().is_some() => return read_value(key, &ty.of_values(), direction),
        DataType::User(t) => {
            let place = key.read_bytes(d).map_err(corrupted)?;
            let value = t.value_at(&place);
            Datum::Enum(value.ok_or_else(|| SqlError::internal("a key has a label that its enum has not"))?)
        }
        DataType::Plain(t) => t.of_key(&key.read_bytes(d).map_err(corrupted)?),
        DataType::Uuid => Datum::Uuid(key.read_uuid(d).map_err(corrupted)?.to_be_bytes()),
        t if t.is_string() => Datum::text(read_string(key, d)?),
        _ => Datum::Int(key.read_int(d).map_err(corrupted)?),
    })
}

fn read_string(key: &mut KeyReader<'_>, d: keys::Direction) -> Result<String> {
    let bytes = key.read_bytes(d).map_err(corrupted)?;
    String::from_utf8(bytes).map_err(|_| SqlError::internal("a key's text is not UTF-8"))
}

/// Reads a value of a type that keys hold exactly onto a column of that type.
pub(crate) fn read_into(
    key: &mut KeyReader<'_>,
    ty: &DataType,
    direction: Direction,
    column: &mut Column,
) -> Result<()> {
    let (d, _) = key_direction(direction);
    match column {
        Column::Int(kind, v) if *kind == IntKind::Int || *kind == IntKind::TimestampTz => {
            let null = key.read_null(d).map_err(corrupted)?;
            v.push(if null { None } else { Some(key.read_int(d).map_err(corrupted)?) });
        }
        Column::Text(v) => {
            if key.read_null(d).map_err(corrupted)? {
                v.push(None);
            } else {
                v.push(Some(&read_string(key, d)?));
            }
        }
        other => other.push(read_datum(key, ty, direction)?),
    }
    Ok(())
}

/// The ids along the path to an index: the table's own, and those of its family or of a nested table's ancestors.
///
/// Invariant: in a family, a key or a prefix that has the whole tenant also has the member, and each span names the member.
#[derive(Clone, Debug)]
pub struct Prefix {
    levels: SmallVec<[Level; 1]>,
    index: keys::IndexId,
    /// The family, and the number of its tenant's columns. There is one level then, and no region or bucket.
    family: Option<(keys::TableId, usize)>,
    /// Keys begin with the row's region.
    is_regional: bool,
    /// Keys go on with a bucket, of so many, if there are any.
    buckets: u32,
    /// The index's own columns, which decide on the bucket.
    own: usize,
    /// The collators of those columns. Empty if none has one, and in a fragment, which makes no keys.
    collators: Vec<Option<Collator>>,
}

/// Marks a regional index among [`Prefix::numbers`].
const REGIONAL: u64 = 1 << 32;
/// Marks that the last pair of [`Prefix::numbers`] is a family and its tenant's columns.
const IN_FAMILY: u64 = 1 << 33;

#[derive(Clone, Copy, Debug)]
struct Level {
    table: keys::TableId,
    /// Key columns above this level.
    columns_before: usize,
}

fn storage_id(table: &TableDesc) -> keys::TableId {
    keys::TableId::new(u64::from(table.storage.0))
}

/// The pieces of a table's large values.
pub fn pieces_span(table: &TableDesc) -> Span {
    keys::pieces::span(storage_id(table))
}

impl Prefix {
    /// The storage of the index's own table.
    pub(super) fn storage(&self) -> keys::TableId {
        self.levels[self.levels.len() - 1].table
    }

    /// The path to an index of a table. Secondary indexes are never nested.
    pub fn of(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<Prefix> {
        let index_id = keys::IndexId::new(index.id.0);
        let mut levels: SmallVec<[Level; 1]> =
            smallvec![Level { table: storage_id(table), columns_before: 0 }];
        if index.id == IndexId::PRIMARY {
            let mut interleave = table.interleave;
            while let Some(i) = interleave {
                let parent = catalog.table(i.parent).ok_or_else(|| {
                    SqlError::internal("the parent of an interleaved table is not in the catalog")
                })?;
                levels[0].columns_before = i.shared_columns;
                levels.insert(0, Level { table: storage_id(parent), columns_before: 0 });
                interleave = parent.interleave;
            }
        }
        let collators = index.columns.iter().map(|c| c.collator());
        let collators = if collators.clone().any(|c| c.is_some()) { collators.collect() } else { Vec::new() };
        Ok(Prefix {
            levels,
            index: index_id,
            family: index
                .family
                .map(|family| (keys::TableId::new(family.id.0.into()), family.tenant_columns)),
            is_regional: table.is_regional(index),
            buckets: index.buckets,
            own: index.columns.len(),
            collators,
        })
    }

    /// Appends the value of column `position`: its sort key, if the column has a collator. The member follows the tenant.
    #[inline]
    pub fn push(&self, key: &mut KeyBuilder, position: usize, value: &Datum, direction: Direction) {
        self.push_bound(key, position, value, direction);
        if self.follows_tenant(position + 1) {
            key.push_child(self.storage(), self.index);
        }
    }

    /// Like [`Prefix::push`], for the last value of a range's bound. A range of tenants ends at the border of a directory,
    /// so that it touches neither the next range's locks nor the next shard.
    #[inline]
    pub(super) fn push_bound(
        &self,
        key: &mut KeyBuilder,
        position: usize,
        value: &Datum,
        direction: Direction,
    ) {
        match self.collators.get(position) {
            Some(Some(collator)) => push_datum(key, &collator.key(value), direction),
            _ => push_datum(key, value, direction),
        }
    }

    /// Whether a family's member stands before column `position`.
    #[inline]
    fn follows_tenant(&self, position: usize) -> bool {
        self.family.is_some_and(|(_, tenant_columns)| tenant_columns == position)
    }

    /// The index as a member of its family.
    pub fn member(&self) -> Option<FamilyMember> {
        self.family.and_then(|_| FamilyMember::from_numbers(self.storage().get() as u32, self.index.get()))
    }

    /// All keys of the index. A nested table's span also has the rows of its relatives.
    pub fn span(&self) -> Span {
        self.span_of(&self.start().finish())
    }

    /// The keys of the index that begin with `prefix`.
    pub fn span_of(&self, prefix: &Key) -> Span {
        Span::prefix(prefix).of_member(self.member())
    }

    /// The keys of the index between two bounds.
    pub fn between(&self, start: Key, end: Option<Key>) -> Span {
        Span::new(start, end).of_member(self.member())
    }

    /// Whether texts in column `position` are equal only if their bytes are.
    pub(super) fn is_deterministic(&self, position: usize) -> bool {
        self.collators.get(position).copied().flatten().is_none_or(Collator::is_deterministic)
    }

    /// Fails if the stored keys of the index may differ from those that [`Prefix::push`] makes.
    pub(crate) fn check_collators(&self, index: &str) -> Result<()> {
        let outdated = self.collators.iter().flatten().find(|collator| !collator.is_current());
        outdated.map_or(Ok(()), |collator| Err(meridian_datum::collation::outdated_index(index, *collator)))
    }

    /// As numbers, for another node: index, buckets, own columns, and of each level its table and the columns above it.
    pub(crate) fn numbers(&self) -> Vec<u64> {
        let own = [
            u64::from(self.index.get()),
            u64::from(self.buckets),
            self.own as u64
                | if self.is_regional { REGIONAL } else { 0 }
                | self.family.map_or(0, |_| IN_FAMILY),
        ];
        own.into_iter()
            .chain(self.levels.iter().flat_map(|l| [l.table.get(), l.columns_before as u64]))
            .chain(self.family.into_iter().flat_map(|(id, columns)| [id.get(), columns as u64]))
            .collect()
    }

    /// The inverse of [`Prefix::numbers`].
    pub(crate) fn of_numbers(numbers: &[u64]) -> Option<Prefix> {
        let ([index, buckets, own], levels) = numbers.split_first_chunk()?;
        let level =
            |pair: &[u64]| Level { table: keys::TableId::new(pair[0]), columns_before: pair[1] as usize };
        let mut levels: SmallVec<[Level; 1]> = levels.chunks_exact(2).map(level).collect();
        let family = if own & IN_FAMILY == 0 { None } else { levels.pop() };
        let (index, buckets) = (keys::IndexId::new((*index).try_into().ok()?), (*buckets).try_into().ok()?);
        (!levels.is_empty()).then_some(Prefix {
            levels,
            index,
            buckets,
            is_regional: own & REGIONAL != 0,
            family: family.map(|pair| (pair.table, pair.columns_before)),
            own: (own & !(REGIONAL | IN_FAMILY)) as usize,
            collators: Vec::new(),
        })
    }

    /// A key without columns. All members of a family share it.
    pub fn start(&self) -> KeyBuilder {
        let (table, index) = self.root();
        KeyBuilder::index(table, index)
    }

    /// The ids that the keys begin with.
    fn root(&self) -> (keys::TableId, keys::IndexId) {
        self.family.map_or((self.levels[0].table, self.index), |(id, _)| (id, keys::family::INDEX))
    }

    /// Whether the keys have a region before their bucket and their columns.
    pub fn is_regional(&self) -> bool {
        self.is_regional
    }

    /// The index's number.
    pub(super) fn index(&self) -> keys::IndexId {
        self.index
    }

    /// Encodes a key or a key prefix from its columns, without a region.
    ///
    /// # Errors
    /// 0A000 for a prefix of a hash-sharded key, because the bucket depends on all columns.
    pub(crate) fn bare_key<'d>(
        &self,
        columns: impl ExactSizeIterator<Item = (&'d Datum, Direction)> + Clone,
    ) -> Result<Key> {
        let mut key = self.start();
        self.push_columns(&mut key, columns)?;
        Ok(key.finish())
    }

    /// Appends to [`Prefix::start`] the rest of a [`Prefix::bare_key`].
    pub(super) fn push_columns<'d>(
        &self,
        key: &mut KeyBuilder,
        columns: impl ExactSizeIterator<Item = (&'d Datum, Direction)> + Clone,
    ) -> Result<()> {
        if self.buckets > 0 {
            let bucket = self.bucket_of(columns.clone())?;
            let bucket = bucket.ok_or_else(|| SqlError::unsupported("a part of a key that is USING HASH"))?;
            self.push_bucket(key, bucket);
        }
        for (position, (value, direction)) in columns.enumerate() {
            self.before_column(key, position);
            self.push(key, position, value, direction);
        }
        Ok(())
    }

    /// Over how many buckets the keys are spread; 0 for none.
    pub fn buckets(&self) -> u32 {
        self.buckets
    }

    /// Appends a bucket to a key without columns.
    pub fn push_bucket(&self, key: &mut KeyBuilder, bucket: u32) {
        key.push_int(i64::from(bucket), keys::Direction::Ascending);
    }

    /// The bucket of keys that begin with some columns, if there are buckets and it follows from these.
    pub(crate) fn bucket_of<'d>(
        &self,
        columns: impl ExactSizeIterator<Item = (&'d Datum, Direction)>,
    ) -> Result<Option<u32>> {
        if self.buckets == 0 || columns.len() < self.own {
            return Ok(None);
        }
        let mut own = KeyBuilder::new();
        for (position, (value, direction)) in columns.take(self.own).enumerate() {
            self.push(&mut own, position, value, direction);
        }
        Ok(Some(keys::bucket(own.as_bytes(), self.buckets)))
    }

    /// The columns of a key, which its region and its bucket do not order.
    pub(crate) fn behind_bucket<'k>(&self, key: &'k [u8]) -> Result<&'k [u8]> {
        let mut columns = keys::IndexKey::parse(key).map_err(corrupted)?.columns;
        for _ in 0..usize::from(self.is_regional) + usize::from(self.buckets > 0) {
            columns.skip_value(keys::Direction::Ascending).map_err(corrupted)?;
        }
        Ok(columns.rest())
    }

    /// Appends [`Prefix::start`] behind other keys.
    pub(crate) fn push_start(&self, key: &mut KeyBuilder) {
        let (table, index) = self.root();
        key.push_index(table, index);
    }

    /// To be called before column `position` is appended.
    pub(crate) fn before_column(&self, key: &mut KeyBuilder, position: usize) {
        for level in &self.levels[1..] {
            if level.columns_before == position {
                key.push_child(level.table, self.index);
            }
        }
    }

    /// To be called before column `position` is read. False when the key is not of this index but of an ancestor, or
    /// of another table on its way. A region counts as a column.
    pub(crate) fn enter(&self, key: &mut KeyReader<'_>, position: usize) -> Result<bool> {
        if self.follows_tenant(position) {
            return Ok(key.read_child().map_err(corrupted)? == Some((self.storage(), self.index)));
        }
        if self.buckets > 0 && position == usize::from(self.is_regional) {
            key.skip_value(keys::Direction::Ascending).map_err(corrupted)?;
        }
        for level in &self.levels[1..] {
            if level.columns_before == position
                && key.read_child().map_err(corrupted)? != Some((level.table, self.index))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the table is nested, so that its spans also have rows of other tables.
    pub(crate) fn is_interleaved(&self) -> bool {
        self.levels.len() > 1
    }
}
