//! Decodes keys and values into columns.

use std::sync::OnceLock;

use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc, IndexId, TableDesc};
use meridian_datum::large::{Reference, StandIn, has_references, references};
use meridian_datum::{Batch, DataType, Datum, Result, RowDecoder};
use meridian_keys::{IndexKey, KeyReader};
use meridian_types::KeyValues;
use smallvec::SmallVec;

use super::columns::{self, Source};
use super::corrupted;
use super::key::{Prefix, is_exact_at, key_direction, read_datum, read_into};
use super::sketch::sketch_of;

/// One column of a key, in key order.
#[derive(Clone, Debug)]
struct KeyPart {
    ty: DataType,
    direction: Direction,
    /// The output position, if the column is requested and the key holds it exactly.
    output: Option<usize>,
}

/// The primary key columns in an entry of a unique index. They are normally in the value. If an indexed column is NULL,
/// uniqueness does not apply, and they are at the end of the key instead.
#[derive(Clone, Debug)]
struct Suffix {
    /// The number of key columns before the suffix.
    own: usize,
    /// Decodes the value of an entry whose key has the suffix.
    values: RowDecoder,
}

/// Reads chosen columns of the rows of one index.
#[derive(Clone, Debug)]
pub struct IndexReader {
    layout: Layout,
    parts: SmallVec<[KeyPart; 4]>,
    /// The number of leading key columns to decode; later ones are not requested.
    parts_needed: usize,
    /// `Some` if a requested column is in the suffix of a unique index.
    suffix: Option<Suffix>,
    values: RowDecoder,
    types: Vec<DataType>,
    sources: Vec<Source>,
    needs_values: bool,
    /// Bytes that a decoded row may have beyond the stored one: the blanks of `char(n)`, and defaults of added columns.
    unstored_bytes: usize,
    /// `None` if a large value is an error. Set once the reader has made a stand-in for one.
    stand_ins: Option<OnceLock<()>>,
}

/// Tells a table's own rows from interleaved ones in the same span.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decoded {
    /// A row of the index.
    Row,
    /// A row of another table that is interleaved with it.
    Foreign,
}

/// The columns of an index's keys in order: the index's own, and then the remaining primary key columns. An inverted
/// index has a token in place of its own columns.
pub(crate) fn key_columns(table: &TableDesc, index: &IndexDesc) -> Vec<(usize, Direction)> {
    let own = if index.is_inverted() { &[][..] } else { &index.columns };
    let mut columns: Vec<(usize, Direction)> =
        own.iter().map(|c| (table.ordinal(c.column), c.direction)).collect();
    if index.id != IndexId::PRIMARY {
        for c in &table.primary.columns {
            let ordinal = table.ordinal(c.column);
            // A nondeterministic sort key may be the same for two rows.
            if !own.iter().any(|part| part.column == c.column && part.equality().is_none()) {
                columns.push((ordinal, Direction::Ascending));
            }
        }
    }
    columns
}

/// The storage format of an index, and the requested columns. A reader needs nothing else from the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) prefix: Prefix,
    /// The key's columns, each with its place among `columns` if it is wanted and exact in the key.
    pub(crate) key: SmallVec<[(Direction, Option<usize>); 4]>,
    /// For a unique secondary index: the position in the key where the optional suffix starts.
    pub(crate) suffix_from: Option<usize>,
    /// The requested columns: id, type, and the value for rows that predate the column.
    pub(crate) columns: Vec<(u32, DataType, Option<Datum>)>,
    /// Rows of other tables may be interleaved with this one's.
    pub(crate) has_children: bool,
    /// Values end with a sketch, the compact approximation of a vector.
    pub(crate) has_sketch: bool,
}

impl IndexReader {
    /// A reader of the ordinals in `columns`, which may include this index's expressions. None may come twice,
    /// because only its first place would get the value.
    pub fn new(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        index: &IndexDesc,
        columns: &[usize],
    ) -> Result<IndexReader> {
        debug_assert!(
            columns.iter().collect::<std::collections::HashSet<_>>().len() == columns.len(),
            "a reader is asked for a column twice: {columns:?}"
        );
        let prefix = Prefix::of(catalog, table, index)?;
        let is_primary = index.id == IndexId::PRIMARY;
        let token = index.is_inverted().then_some((Direction::Ascending, None));
        let key = key_columns(table, index);
        let region = table.region_ordinal().filter(|_| prefix.is_regional()).map(|region| {
            let is_repeated = key.iter().any(|(ordinal, _)| *ordinal == region);
            (Direction::Ascending, columns.iter().position(|&c| c == region).filter(|_| !is_repeated))
        });
        let part = |(at, (ordinal, direction))| {
            let output = columns.iter().position(|&c| c == ordinal);
            (direction, output.filter(|_| is_exact_at(index, at, table.part_type(ordinal))))
        };
        let column = |&ordinal: &usize| {
            // Only primary rows can lack a column. Secondary entries hold the actual value.
            let stored = table.columns.get(ordinal).filter(|_| is_primary);
            (
                table.part_id(ordinal).field(),
                table.part_type(ordinal).clone(),
                stored.and_then(|c| c.missing.clone()),
            )
        };
        Ok(IndexReader::of(Layout {
            key: region.into_iter().chain(token).chain(key.into_iter().enumerate().map(part)).collect(),
            suffix_from: (!is_primary && index.unique)
                .then_some(usize::from(region.is_some()) + index.columns.len()),
            columns: columns.iter().map(column).collect(),
            has_children: is_primary
                && index.family.is_none()
                && (prefix.is_interleaved() || catalog.has_rows_of_children(table)),
            has_sketch: index.near.is_some(),
            prefix,
        }))
    }

    /// Builds a reader without a catalog, as a fragment must.
    pub(crate) fn of(layout: Layout) -> IndexReader {
        let Layout { key, columns, suffix_from, .. } = &layout;
        let part = |&(direction, output): &(Direction, Option<usize>)| KeyPart {
            ty: output.map_or(DataType::Bytea, |at| columns[at].1.clone()),
            direction,
            output,
        };
        let parts: SmallVec<[KeyPart; 4]> = key.iter().map(part).collect();
        let (always, behind) = parts.split_at(suffix_from.unwrap_or(parts.len()).min(parts.len()));
        let beside = |parts: &[KeyPart]| -> Vec<(u32, DataType, usize)> {
            let wanted =
                columns.iter().enumerate().filter(|(at, _)| parts.iter().all(|p| p.output != Some(*at)));
            wanted.map(|(at, (id, ty, _))| (*id, ty.clone(), at)).collect()
        };
        let in_values = beside(always);
        let suffix = behind.iter().any(|part| part.output.is_some());
        let suffix = suffix.then(|| Suffix { own: always.len(), values: RowDecoder::new(beside(&parts)) });
        let last = always.iter().rposition(|p| p.output.is_some()).map_or(0, |p| p + 1);
        let blanks =
            |ty: &DataType| if let DataType::Char(Some(length)) = ty.base() { length as usize } else { 0 };
        let unstored_bytes = columns
            .iter()
            .map(|(_, ty, missing)| blanks(ty) + missing.as_ref().map_or(0, Datum::heap_size))
            .sum();
        let missing = |id: u32| columns.iter().find(|column| column.0 == id)?.2.clone();
        IndexReader {
            // Whether a key has a suffix shows only after all of the index's own columns.
            parts_needed: if suffix.is_some() { always.len() } else { last },
            suffix,
            unstored_bytes,
            stand_ins: None,
            needs_values: !in_values.is_empty(),
            values: RowDecoder::new(in_values).with_missing(missing),
            types: columns.iter().map(|(_, ty, _)| ty.clone()).collect(),
            sources: columns.iter().map(|(id, ty, missing)| Source::new(*id, ty, missing.clone())).collect(),
            parts,
            layout,
        }
    }

    /// A reader that gives [stand-ins](StandIn) for large values. The caller must replace those that are looked at.
    #[must_use]
    pub fn with_stand_ins(self) -> Self {
        IndexReader { stand_ins: Some(OnceLock::new()), ..self }
    }

    /// Whether a batch that this reader has filled has stand-ins.
    pub(crate) fn left_stand_ins(&self, batch: &Batch) -> bool {
        self.stand_ins.as_ref().is_some_and(|made| made.get().is_some()) && crate::large::in_batch(batch)
    }

    /// The large values of a stored row that this reader wants, with the ids of their columns.
    pub fn large_values(&self, key: &[u8], value: &[u8]) -> Result<Vec<(u32, StandIn)>> {
        if !has_references(value) || !self.is_row(key)? {
            return Ok(Vec::new());
        }
        let mut found = references(value)?;
        found.retain(|(id, _)| self.layout.columns.iter().any(|column| column.0 == *id));
        found.into_iter().map(|(id, reference)| Ok((id, self.stand_in(key, id, reference)?))).collect()
    }

    /// The place of a column that a row of a primary index stores as a value of another type.
    pub(crate) fn mistyped_column(&self, key: &[u8], value: &[u8]) -> Result<Option<usize>> {
        if self.needs_values && self.is_row(key)? { self.values.mistyped_column(value) } else { Ok(None) }
    }

    fn stand_in(&self, key: &[u8], id: u32, reference: Reference) -> Result<StandIn> {
        let prefix =
            meridian_keys::pieces::prefix(self.layout.prefix.storage(), key, id).map_err(corrupted)?;
        Ok(StandIn { reference, prefix: prefix.as_bytes().to_vec() })
    }

    fn on_reference(&self, key: &[u8], id: u32, reference: Reference) -> Result<Datum> {
        let Some(made) = &self.stand_ins else { return RowDecoder::refuse(id, reference) };
        made.get_or_init(|| ());
        Ok(self.stand_in(key, id, reference)?.datum())
    }

    /// The types of the columns read.
    pub(crate) fn types(&self) -> &[DataType] {
        &self.types
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// An empty batch of the columns read.
    pub fn batch(&self, rows: usize) -> Batch {
        Batch::with_capacity(&self.types, rows)
    }

    /// Whether the key is a row of this index, which it may not be where tables are interleaved.
    fn classify(&self, key: &[u8]) -> Result<Decoded> {
        let mut reader = IndexKey::parse(key).map_err(corrupted)?.columns;
        for (position, part) in self.parts.iter().enumerate() {
            if !self.layout.prefix.enter(&mut reader, position)? {
                return Ok(Decoded::Foreign);
            }
            reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?;
        }
        Ok(if reader.is_at_end() { Decoded::Row } else { Decoded::Foreign })
    }

    /// `false` if the key alone has all requested columns.
    pub(crate) fn needs_values(&self) -> bool {
        self.needs_values
    }

    /// Whether the key is a row of this index.
    pub fn is_row(&self, key: &[u8]) -> Result<bool> {
        Ok(!self.layout.has_children || self.classify(key)? == Decoded::Row)
    }

    fn columns<'k>(&self, key: &'k [u8]) -> Result<KeyReader<'k>> {
        Ok(IndexKey::parse(key).map_err(corrupted)?.columns)
    }

    /// The suffix, if the key goes on behind the index's own columns. A family's member may stand between them.
    #[inline]
    fn suffix_at(&self, key: &mut KeyReader<'_>) -> Result<Option<&Suffix>> {
        let Some(suffix) = &self.suffix else { return Ok(None) };
        self.layout.prefix.enter(key, suffix.own)?;
        Ok((!key.is_at_end()).then_some(suffix))
    }

    /// Appends a row to a batch made by [`IndexReader::batch`].
    pub fn read(&self, key: &[u8], value: &[u8], out: &mut Batch) -> Result<Decoded> {
        let value = if self.layout.has_sketch && self.needs_values { sketch_of(value)?.1 } else { value };
        if self.layout.has_children && self.classify(key)? == Decoded::Foreign {
            return Ok(Decoded::Foreign);
        }
        if self.types.is_empty() {
            out.push_empty_row();
            return Ok(Decoded::Row);
        }
        out.push_with(|columns| {
            if self.parts_needed > 0 {
                let mut reader = self.columns(key)?;
                for (position, part) in self.parts[..self.parts_needed].iter().enumerate() {
                    self.layout.prefix.enter(&mut reader, position)?;
                    match part.output {
                        Some(at) => read_into(&mut reader, &part.ty, part.direction, &mut columns[at])?,
                        None => reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?,
                    }
                }
                if let Some(suffix) = self.suffix_at(&mut reader)? {
                    for part in &self.parts[suffix.own..] {
                        match part.output {
                            Some(at) => read_into(&mut reader, &part.ty, part.direction, &mut columns[at])?,
                            None => {
                                reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?;
                            }
                        }
                    }
                    return suffix.values.decode_columns(value, columns);
                }
            }
            let large = |id, reference| self.on_reference(key, id, reference);
            if self.needs_values { self.values.decode_columns_with(value, columns, &large) } else { Ok(()) }
        })?;
        Ok(Decoded::Row)
    }

    /// Appends rows to a batch, and skips those of interleaved tables.
    pub(crate) fn read_all<'r>(
        &self,
        rows: impl Iterator<Item = (&'r [u8], &'r [u8])>,
        out: &mut Batch,
    ) -> Result<()> {
        for (key, value) in rows {
            let _: Decoded = self.read(key, value, out)?;
        }
        Ok(())
    }

    /// The most rows to read at a time. The store limits a page's stored bytes, but decoded rows can be much larger.
    pub(crate) fn page_rows(&self) -> usize {
        (crate::ops::BATCH_BYTES.get() / self.unstored_bytes.max(1))
            .clamp(1, meridian_types::limits::SCAN_PAGE_ROWS)
    }

    /// The columns of a cached page without a copy, if an earlier scan has decoded them.
    pub(crate) fn kept_columns(&self, rows: &KeyValues) -> Option<Vec<std::sync::Arc<columns::KeptColumn>>> {
        if self.layout.has_children { None } else { columns::of_whole(rows, &self.sources) }
    }

    /// Decodes a page of a scan. Reuses the decoded columns of a cached page.
    pub(crate) fn read_page(&self, rows: &KeyValues) -> Result<Batch> {
        let decode = |rows: &KeyValues| {
            let mut batch = self.batch(rows.len());
            self.read_all(rows.iter(), &mut batch).map(|()| batch)
        };
        // The next reader of a kept column would not know of its stand-ins.
        let to_keep = |rows: &KeyValues| decode(rows).ok().filter(|batch| !self.left_stand_ins(batch));
        let kept =
            if self.layout.has_children { None } else { columns::of_kept(rows, &self.sources, to_keep) };
        kept.map_or_else(|| decode(rows), Ok)
    }

    /// The columns of one row of this index.
    pub fn read_row(&self, key: &[u8], value: &[u8]) -> Result<Vec<Datum>> {
        let mut row = vec![Datum::Null; self.types.len()];
        self.decode(key, value, &mut row)?;
        Ok(row)
    }

    /// Decodes one row into `row`, which the caller has filled with NULLs.
    pub fn read_datums(&self, key: &[u8], value: &[u8], row: &mut [Datum]) -> Result<Decoded> {
        if self.layout.has_children && self.classify(key)? == Decoded::Foreign {
            return Ok(Decoded::Foreign);
        }
        self.decode(key, value, row)?;
        Ok(Decoded::Row)
    }

    fn decode(&self, key: &[u8], value: &[u8], row: &mut [Datum]) -> Result<()> {
        let value = if self.layout.has_sketch && self.needs_values { sketch_of(value)?.1 } else { value };
        if self.parts_needed > 0 {
            let mut reader = self.columns(key)?;
            for (position, part) in self.parts[..self.parts_needed].iter().enumerate() {
                self.layout.prefix.enter(&mut reader, position)?;
                match part.output {
                    Some(at) => row[at] = read_datum(&mut reader, &part.ty, part.direction)?,
                    None => reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?,
                }
            }
            if let Some(suffix) = self.suffix_at(&mut reader)? {
                for part in &self.parts[suffix.own..] {
                    match part.output {
                        Some(at) => row[at] = read_datum(&mut reader, &part.ty, part.direction)?,
                        None => reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?,
                    }
                }
                return suffix.values.decode_datums(value, row);
            }
        }
        let large = |id, reference| self.on_reference(key, id, reference);
        if self.needs_values { self.values.decode_datums_with(value, row, &large) } else { Ok(()) }
    }
}
