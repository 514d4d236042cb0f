//! From keys and values to columns.

use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc, IndexId, TableDesc};
use meridian_datum::{Batch, DataType, Datum, Result, RowDecoder};
use meridian_keys::{IndexKey, KeyReader};
use meridian_types::KeyValues;
use smallvec::SmallVec;

use super::columns::{self, Source};
use super::corrupted;
use super::key::{Prefix, is_exact_in_key, key_direction, read_datum, read_into};
use super::sketch::sketch_of;

/// One column of a key, in key order.
#[derive(Clone, Debug)]
struct KeyPart {
    ty: DataType,
    direction: Direction,
    /// Where it goes in the output, if it is wanted and exact in the key.
    output: Option<usize>,
}

/// Columns of the primary key that an entry of a unique index has in its value; in its key where the entry takes no part
/// in uniqueness, since it has a NULL.
#[derive(Clone, Debug)]
struct Suffix {
    /// Key columns before it.
    own: usize,
    /// What is left to be read from the value where the key has the suffix.
    values: RowDecoder,
}

/// Reads chosen columns of the rows of one index.
#[derive(Clone, Debug)]
pub struct IndexReader {
    layout: Layout,
    parts: SmallVec<[KeyPart; 4]>,
    /// Key columns up to the last one that is wanted; the rest is not decoded.
    parts_needed: usize,
    /// Where some of what is wanted may be in the key or in the value.
    suffix: Option<Suffix>,
    values: RowDecoder,
    types: Vec<DataType>,
    sources: Vec<Source>,
    needs_values: bool,
    /// Bytes that a decoded row may have beyond the stored one: the blanks of `char(n)`, and defaults of added columns.
    unstored_bytes: usize,
}

/// What a key turned out to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decoded {
    /// A row of the index.
    Row,
    /// A row of another table that is interleaved with it.
    Foreign,
}

/// The columns of an index's keys in order: the index's own, then for a secondary index those of the primary key that
/// are not among them. In an inverted index they come behind a token, which is no column.
pub(crate) fn key_columns(table: &TableDesc, index: &IndexDesc) -> Vec<(usize, Direction)> {
    let own = if index.is_inverted() { &[][..] } else { &index.columns };
    let mut columns: Vec<(usize, Direction)> =
        own.iter().map(|c| (table.ordinal(c.column), c.direction)).collect();
    if index.id != IndexId::PRIMARY {
        for c in &table.primary.columns {
            let ordinal = table.ordinal(c.column);
            if !columns.iter().any(|(o, _)| *o == ordinal) {
                columns.push((ordinal, Direction::Ascending));
            }
        }
    }
    columns
}

/// How the rows of an index are stored, and what is wanted of them: all that a reader takes from the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) prefix: Prefix,
    /// The key's columns, each with its place among `columns` if it is wanted and exact in the key.
    pub(crate) key: SmallVec<[(Direction, Option<usize>); 4]>,
    /// Where the key of a unique secondary index may end.
    pub(crate) suffix_from: Option<usize>,
    /// What is wanted: identifier, type, and the value of rows that are older than the column.
    pub(crate) columns: Vec<(u32, DataType, Option<Datum>)>,
    /// Children's rows may lie between the rows.
    pub(crate) has_children: bool,
    /// A sketch lies behind the columns of a value.
    pub(crate) has_sketch: bool,
}

impl IndexReader {
    /// A reader of `columns` (ordinals; those of expressions are the index's own).
    pub fn new(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        index: &IndexDesc,
        columns: &[usize],
    ) -> Result<IndexReader> {
        let prefix = Prefix::of(catalog, table, index)?;
        let is_primary = index.id == IndexId::PRIMARY;
        let token = index.is_inverted().then_some((Direction::Ascending, None));
        let part = |(ordinal, direction)| {
            let output = columns.iter().position(|&c| c == ordinal);
            (direction, output.filter(|_| is_exact_in_key(table.part_type(ordinal))))
        };
        let column = |&ordinal: &usize| {
            // Entries of other indexes have what a row reads as.
            let stored = table.columns.get(ordinal).filter(|_| is_primary);
            (
                table.part_id(ordinal).0,
                table.part_type(ordinal).clone(),
                stored.and_then(|c| c.missing.clone()),
            )
        };
        Ok(IndexReader::of(Layout {
            key: token.into_iter().chain(key_columns(table, index).into_iter().map(part)).collect(),
            suffix_from: (!is_primary && index.unique).then_some(index.columns.len()),
            columns: columns.iter().map(column).collect(),
            has_children: is_primary && (prefix.is_interleaved() || catalog.has_rows_of_children(table.id)),
            has_sketch: index.near.is_some(),
            prefix,
        }))
    }

    /// A reader of rows that are stored so.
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
            // Only behind all of its own columns it shows whether a key has a suffix.
            parts_needed: if suffix.is_some() { always.len() } else { last },
            suffix,
            unstored_bytes,
            needs_values: !in_values.is_empty(),
            values: RowDecoder::new(in_values).with_missing(missing),
            types: columns.iter().map(|(_, ty, _)| ty.clone()).collect(),
            sources: columns.iter().map(|(id, ty, missing)| Source::new(*id, ty, missing.clone())).collect(),
            parts,
            layout,
        }
    }

    /// What it was made of.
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

    /// Whether the columns that it reads are not all in the key.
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
                if let Some(suffix) = self.suffix.as_ref().filter(|_| !reader.is_at_end()) {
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
            if self.needs_values { self.values.decode_columns(value, columns) } else { Ok(()) }
        })?;
        Ok(Decoded::Row)
    }

    /// Appends rows; those of interleaved tables are passed over.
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

    /// The most rows to read at a time. The store bounds only the bytes that it holds.
    pub(crate) fn page_rows(&self) -> usize {
        (crate::ops::BATCH_BYTES / self.unstored_bytes.max(1))
            .clamp(1, meridian_types::limits::SCAN_PAGE_ROWS)
    }

    /// The rows of a page of a scan.
    pub(crate) fn read_page(&self, rows: &KeyValues) -> Result<Batch> {
        let decode = |rows: &KeyValues| {
            let mut batch = self.batch(rows.len());
            self.read_all(rows.iter(), &mut batch).map(|()| batch)
        };
        let kept =
            if self.layout.has_children { None } else { columns::of_kept(rows, &self.sources, decode) };
        kept.map_or_else(|| decode(rows), Ok)
    }

    /// The columns of one row of this index.
    pub fn read_row(&self, key: &[u8], value: &[u8]) -> Result<Vec<Datum>> {
        let mut row = vec![Datum::Null; self.types.len()];
        self.decode(key, value, &mut row)?;
        Ok(row)
    }

    /// Puts the columns of one row in their places, which have NULLs.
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
            if let Some(suffix) = self.suffix.as_ref().filter(|_| !reader.is_at_end()) {
                for part in &self.parts[suffix.own..] {
                    match part.output {
                        Some(at) => row[at] = read_datum(&mut reader, &part.ty, part.direction)?,
                        None => reader.skip_value(key_direction(part.direction).0).map_err(corrupted)?,
                    }
                }
                return suffix.values.decode_datums(value, row);
            }
        }
        if self.needs_values { self.values.decode_datums(value, row) } else { Ok(()) }
    }
}
