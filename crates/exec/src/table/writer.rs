//! Encodes rows as keys and values.

mod batch_keys;
mod large;
mod regional;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use meridian_budget::unchecked;
use meridian_catalog::{
    CatalogSnapshot, Direction, Hint, IndexDesc, IndexId, IndexState, Part, TableDesc, TableId,
};
use meridian_datum::inverted::{Class, Tokens};
use meridian_datum::plain::near::Lists;
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{Datum, Result, SqlError, encode_row_with_nulls};
use meridian_keys::KeyBuilder;
use meridian_kv_api::KvWrite;
use meridian_types::limits::KEY_BYTES_MAX;
use meridian_types::{Gate, Key, KeyValues, Span};
use smallvec::SmallVec;

use self::regional::Regional;
use super::entries::all_entries;
use super::generated::Generated;
use super::key::{Prefix, is_exact_at, push_token};
use super::reader::key_columns;
use super::sketch::{list_token, push_sketch};
use super::stored::Stored;
use super::successor::{Occasion, RowConverter};
use super::types::StoredTypes;
use crate::available::Stamping;
use crate::changes::TableLog;
use crate::context::Statement;
use crate::exclusion::Exclusion;

/// A column that is stored in an entry's value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ValuePart {
    id: u32,
    ordinal: usize,
    /// NULL is stored explicitly, because an absent column would read as `ColumnDesc::missing`.
    keeps_null: bool,
    /// A large value lies apart from the row.
    can_be_large: bool,
    /// `false` under STORAGE EXTERNAL.
    compresses: bool,
}

/// Makes the keys and values of one index from whole rows (one datum per column of the table, by ordinal).
#[derive(Clone, Debug)]
pub struct IndexWriter {
    prefix: Prefix,
    /// Ordinals of the key columns. The first `own` are the index's; the remaining primary key columns (the suffix)
    /// follow.
    key: Vec<(usize, Direction)>,
    own: usize,
    pub(crate) unique: bool,
    nulls_equal: bool,
    is_primary: bool,
    /// `false` while older nodes may read the rows, so that large values must stay in them.
    makes_pieces: bool,
    /// `true` while older nodes may read the rows, which would take an infinite interval for a finite one.
    refuses_infinity: bool,
    /// The same for hyphens in an `ltree`, which they would show as slashes.
    refuses_hyphens: bool,
    /// The value's columns, sorted by id. A unique entry whose key omits the suffix uses `value_with_suffix` instead.
    value: Vec<ValuePart>,
    value_with_suffix: Vec<ValuePart>,
    stored: Stored,
    /// `Some` if keys begin with the row's region.
    regional: Option<Box<Regional>>,
    /// For an inverted index: each column's ordinal and the operator class that extracts its tokens. The token precedes
    /// `key`.
    classes: Vec<(usize, &'static Class)>,
    /// For a vector index: the column's ordinal and the lists that vectors are assigned to. The list number precedes
    /// `key`.
    lists: Option<(usize, Lists)>,
    /// For an index of the table's successor: converts rows first. All other ordinals then refer to the converted row.
    pub(super) converter: Option<(RowConverter, Occasion)>,
    pub(crate) state: IndexState,
    /// For an index that may never come to exist: the name of its table. `None` in the job that builds it.
    pub(super) unfinished_in: Option<Arc<str>>,
    /// The name of the index, for error messages.
    pub name: String,
    pub(crate) id: IndexId,
}

impl IndexWriter {
    pub fn new(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<IndexWriter> {
        let prefix = Prefix::of(catalog, table, index)?;
        let key = key_columns(table, index);
        let own = if index.is_inverted() { 0 } else { index.columns.len() };
        let is_primary = index.id == IndexId::PRIMARY;
        let mut value = Vec::new();
        let mut value_with_suffix = Vec::new();
        for ordinal in 0..table.columns.len() + table.expressions().count() {
            let id = table.part_id(ordinal);
            let position = key.iter().position(|(o, _)| *o == ordinal);
            let inexact = position.is_some_and(|at| !is_exact_at(index, at, table.part_type(ordinal)));
            let is_kept = if is_primary { position.is_none() } else { index.storing.contains(&id) };
            let is_kept = is_kept && ordinal < table.columns.len();
            // A regional key has the region, and the entry of a global index needs it to lead to its row.
            let is_kept =
                if table.is_region_column(id) { index.is_global && position.is_none() } else { is_kept };
            let in_suffix = position.is_some_and(|p| p >= own);
            let column = table.columns.get(ordinal);
            let keeps_null = is_primary && column.is_some_and(|c| c.missing.is_some());
            let can_be_large = is_primary && is_kept && table.part_type(ordinal).can_be_large();
            let compresses =
                table.notes.hints.get(&(Part::Column(id), Hint::Storage)).is_none_or(|mode| mode != "e");
            let part = ValuePart { id: id.0, ordinal, keeps_null, can_be_large, compresses };
            if inexact || is_kept {
                value.push(part);
            }
            if inexact || is_kept || in_suffix {
                value_with_suffix.push(part);
            }
        }
        // Ordinal order is not id order if a column was added after an index expression.
        value.sort_unstable();
        value_with_suffix.sort_unstable();
        Ok(IndexWriter {
            prefix,
            key,
            own,
            unique: index.unique,
            nulls_equal: index.nulls_equal,
            is_primary,
            makes_pieces: catalog.has(Gate::Catalog3),
            refuses_infinity: !catalog.has(Gate::Sql4),
            refuses_hyphens: !catalog.has(Gate::Sql6),
            value,
            value_with_suffix,
            stored: Stored::of(catalog, table, index)?,
            regional: Regional::of(catalog, table, index)?,
            classes: index.token_classes(table),
            lists: index
                .near
                .as_ref()
                .map(|near| (table.ordinal(index.columns[0].column), near.lists.clone())),
            converter: None,
            state: index.state,
            unfinished_in: (index.state != IndexState::Public).then(|| table.name.as_str().into()),
            name: index.name.clone(),
            id: index.id,
        })
    }

    /// The error for a row that this index cannot take. An unfinished index makes the writer wait instead.
    #[cold]
    pub(crate) fn refusal(&self, error: SqlError) -> SqlError {
        match &self.unfinished_in {
            Some(table) => super::misfit(table, error),
            None => error,
        }
    }

    /// The ordinals of the table's columns that [`Self::vector_of`] reads, ascending.
    pub fn vector_reads(&self, table: &TableDesc) -> Vec<usize> {
        let own = self.lists.as_ref().map(|(ordinal, _)| *ordinal);
        let is_read = |o: &usize| own == Some(*o) || self.stored_reads().any(|read| read == *o);
        (0..table.columns.len()).filter(is_read).collect()
    }

    /// The vector that a vector index has for a row; NULL if it has none.
    ///
    /// # Errors
    /// The index's condition or its expression raises an error.
    pub fn vector_of(&self, row: &[Datum]) -> Result<Datum> {
        match &self.lists {
            Some((ordinal, _)) if self.covers(row)? => Ok(self.full(row)?[*ordinal].clone()),
            _ => Ok(Datum::Null),
        }
    }

    /// Whether it is the table's own primary index, not the one of its successor.
    pub fn is_table_primary(&self) -> bool {
        self.is_primary && self.converter.is_none()
    }

    /// Whether it is an index of the table's successor.
    pub fn is_of_successor(&self) -> bool {
        self.converter.is_some()
    }

    /// The successor table, if this index belongs to it.
    pub(crate) fn successor(&self) -> Option<&TableDesc> {
        self.converter.as_ref().map(|(converter, _)| converter.table())
    }

    /// Converts the row for an index of the successor. Other indexes take it unchanged.
    ///
    /// # Errors
    /// The conversion fails, so the row cannot be written.
    pub fn convert<'r>(&self, row: &'r [Datum]) -> Result<Cow<'r, [Datum]>> {
        match &self.converter {
            None => Ok(Cow::Borrowed(row)),
            Some((converter, occasion)) => {
                converter.make(row, *occasion).map(Cow::Owned).map_err(|e| self.refusal(e))
            }
        }
    }

    /// Ordinals of the index's own columns.
    pub(crate) fn own_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.key[..self.own].iter().map(|(o, _)| *o)
    }

    /// `true` if two full rows differ in the index's own columns.
    pub(crate) fn differs(&self, old: &[Datum], new: &[Datum]) -> bool {
        self.own_columns().any(|at| old[at] != new[at])
    }

    /// `true` if updating these ordinals can cause a conflict in this index: they include one of its own columns, its
    /// region, or a column that its condition or expressions read.
    pub(crate) fn is_constrained_by(&self, changed: &[usize]) -> bool {
        let changed = self.changed(changed);
        self.own_columns()
            .chain(self.region_ordinal())
            .chain(self.stored_reads())
            .any(|o| changed.contains(&o))
    }

    fn changed<'c>(&self, changed: &'c [usize]) -> Cow<'c, [usize]> {
        match &self.converter {
            None => Cow::Borrowed(changed),
            Some((converter, _)) => Cow::Owned(converter.changed(changed)),
        }
    }

    fn stored_reads(&self) -> impl Iterator<Item = usize> + '_ {
        self.stored.condition_reads().iter().chain(self.stored.expressions_read()).copied()
    }

    /// Whether the row gets an entry.
    ///
    /// # Errors
    /// The index's condition raises an error, so the row cannot be written.
    fn covers(&self, row: &[Datum]) -> Result<bool> {
        self.stored.covers(row).map_err(|e| self.refusal(e))
    }

    /// The sorted keys of a stored row's entries.
    ///
    /// A row for which the condition or an expression raises an error has no entries. It predates the index, whose
    /// build cannot succeed while the row exists. It must still be possible to update or delete that row.
    pub(crate) fn existing_keys(&self, row: &[Datum]) -> Result<SmallVec<[Key; 1]>> {
        let mut keys = SmallVec::new();
        let Ok(row) = unchecked(|| self.convert(row)) else { return Ok(keys) };
        if !unchecked(|| self.covers(&row)).unwrap_or(false) {
            return Ok(keys);
        }
        let Ok(full) = unchecked(|| self.full(&row)) else { return Ok(keys) };
        self.each(&full, &mut |token| {
            keys.push(self.key_of_full(&full, token)?);
            Ok(())
        })?;
        Ok(keys)
    }

    /// Calls `f` for each entry of a full row, with its token if the index is an inverted one.
    fn each(&self, full: &[Datum], f: &mut dyn FnMut(Option<&[u8]>) -> Result<()>) -> Result<()> {
        if let Some((ordinal, lists)) = &self.lists {
            let vector = &full[*ordinal];
            return if vector.is_null() { Ok(()) } else { f(Some(&list_token(lists.list_of(vector)))) };
        }
        if self.classes.is_empty() {
            return f(None);
        }
        let mut tokens = Tokens::default();
        for (place, (ordinal, class)) in self.classes.iter().enumerate() {
            tokens.add(place, class, &full[*ordinal]);
        }
        tokens.finish().iter().try_for_each(|token| f(Some(token.as_slice())))
    }

    /// Appends the values of the index's expressions to a converted row.
    ///
    /// # Errors
    /// An expression raises an error, so the row cannot be written.
    pub(crate) fn full<'r>(&self, row: &'r [Datum]) -> Result<Cow<'r, [Datum]>> {
        if self.refuses_infinity && row.iter().any(Datum::has_infinite_interval) {
            return Err(meridian_plan::during_upgrade("storing an infinite interval"));
        }
        let full = self.stored.full(row).map_err(|e| self.refusal(e))?;
        if self.refuses_hyphens && full.iter().any(Datum::has_hyphenated_label) {
            return Err(meridian_plan::until(Gate::Sql6, "storing a hyphen in a label of ltree"));
        }
        Ok(full)
    }

    /// `true` if uniqueness applies to the row, so that its key needs no suffix: the index is unique, and either it is
    /// NULLS NOT DISTINCT or none of its columns is NULL.
    fn has_unique_key(&self, full: &[Datum]) -> bool {
        self.unique && (self.nulls_equal || self.own_columns().all(|o| !full[o].is_null()))
    }

    /// The key to check for duplicates, or `None` if uniqueness does not apply to the row.
    ///
    /// # Errors
    /// The index's condition or an expression raises an error.
    pub fn constrained_key(&self, row: &[Datum]) -> Result<Option<Key>> {
        if !self.unique {
            return Ok(None);
        }
        let row = self.convert(row)?;
        if !self.covers(&row)? {
            return Ok(None);
        }
        let full = self.full(&row)?;
        if self.has_unique_key(&full) { self.key_of_full(&full, None).map(Some) } else { Ok(None) }
    }

    /// Like `constrained_key`, for a stored row. An error means that the row has no entry; see `existing_keys`.
    pub(crate) fn existing_constrained_key(&self, row: &[Datum]) -> Option<Key> {
        unchecked(|| self.constrained_key(row)).unwrap_or(None)
    }

    /// The key of a row's entry. Not for inverted or vector indexes.
    pub fn key(&self, row: &[Datum]) -> Result<Key> {
        self.key_of_full(&self.full(&self.convert(row)?)?, None)
    }

    fn key_of_full(&self, full: &[Datum], token: Option<&[u8]>) -> Result<Key> {
        let mut key = self.prefix.start();
        self.push_columns(&mut key, full, token)?;
        let key = key.finish();
        match &self.unfinished_in {
            // The store would refuse the key, and with it the writer's row.
            Some(table) if key.as_bytes().len() > KEY_BYTES_MAX => Err(super::conflict::unfinished(table)),
            _ => Ok(key),
        }
    }

    fn push_columns(&self, key: &mut KeyBuilder, full: &[Datum], token: Option<&[u8]>) -> Result<()> {
        let has_tokens = self.lists.is_some() || !self.classes.is_empty();
        assert!(token.is_some() == has_tokens, "entries of an inverted index have tokens");
        if let Some(regional) = &self.regional {
            regional.push(key, full)?;
        }
        let own = self.key[..self.own].iter().map(|(ordinal, direction)| (&full[*ordinal], *direction));
        if let Some(bucket) = self.prefix.bucket_of(own)? {
            self.prefix.push_bucket(key, bucket);
        }
        if let Some(token) = token {
            push_token(key, token);
        }
        let columns = if self.is_primary || self.has_unique_key(full) { self.own } else { self.key.len() };
        for (position, (ordinal, direction)) in self.key[..columns].iter().enumerate() {
            self.prefix.before_column(key, position);
            self.prefix.push(key, position, &full[*ordinal], *direction);
        }
        Ok(())
    }

    /// Encodes a key, or a key prefix, from values in key order. A regional index must be the primary one, and takes the
    /// values of `TableDesc::locator_ordinals`.
    ///
    /// # Errors
    /// Those of [`Self::bare_key`].
    pub fn key_of_values(&self, values: &[Datum]) -> Result<Key> {
        if self.regional.is_some() { self.located_key(values) } else { self.bare_key(values) }
    }

    /// Encodes a key, or a key prefix, from values in key order. It lacks the region that a regional index begins with.
    ///
    /// # Errors
    /// 0A000 for a prefix of a hash-sharded key, because the bucket depends on all columns.
    pub fn bare_key(&self, values: &[Datum]) -> Result<Key> {
        self.prefix.check_collators(&self.name)?;
        self.prefix.bare_key(self.directed(values))
    }

    /// Values in key order, each with its column's direction.
    fn directed<'d>(
        &self,
        values: &'d [Datum],
    ) -> impl ExactSizeIterator<Item = (&'d Datum, Direction)> + Clone {
        values.iter().zip(&self.key).map(|(value, (_, direction))| (value, *direction))
    }

    /// The keys of the index that begin with `prefix`.
    pub fn span_of(&self, prefix: &Key) -> Span {
        self.prefix.span_of(prefix)
    }

    /// The value of a full row's entry.
    fn value(&self, full: &[Datum]) -> Bytes {
        let mut out = Vec::with_capacity(16 + self.value.len() * 10);
        self.push_value(&mut out, full);
        Bytes::from(out)
    }

    fn push_value(&self, out: &mut Vec<u8>, full: &[Datum]) {
        let columns =
            if !self.is_primary && self.has_unique_key(full) { &self.value_with_suffix } else { &self.value };
        encode_row_with_nulls(columns.iter().map(|p| (p.id, &full[p.ordinal], p.keeps_null)), out);
        if let Some((ordinal, _)) = self.lists.as_ref().filter(|(ordinal, _)| !full[*ordinal].is_null()) {
            push_sketch(&full[*ordinal], out);
        }
    }

    /// Appends the writes of a row's entries, in key order. In a primary index the row's pieces follow.
    ///
    /// # Errors
    /// The index's condition or an expression raises an error.
    pub fn entries(&self, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        let row = self.convert(row)?;
        if !self.covers(&row)? {
            return Ok(());
        }
        let full = self.full(&row)?;
        if self.has_large(&full) {
            return self.put_large(self.key_of_full(&full, None)?, &full, None, out);
        }
        let value = self.value(&full);
        self.each(&full, &mut |token| {
            out.push(KvWrite { key: self.key_of_full(&full, token)?, value: Some(value.clone()) });
            Ok(())
        })
    }

    /// Appends the removals of a stored row's entries, and of its pieces.
    pub(crate) fn removals(&self, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        self.remove_pieces(row, out)?;
        out.extend(self.existing_keys(row)?.into_iter().map(|key| KvWrite { key, value: None }));
        Ok(())
    }

    /// Appends the writes that replace the entries of `old` with those of `new`.
    fn change(&self, old: &[Datum], new: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        let before = self.existing_keys(old)?;
        let from = out.len();
        if self.state != IndexState::DeleteOnly {
            self.entries(new, out)?;
        }
        let removal = |key: Key| KvWrite { key, value: None };
        if self.classes.is_empty() {
            let stays = out.get(from).is_some_and(|write| before.first() == Some(&write.key));
            out.extend(before.into_iter().filter(|_| !stays).map(removal));
            return Ok(());
        }
        let after = out.split_off(from);
        let has = |key: &Key| after.binary_search_by(|write| write.key.cmp(key)).is_ok();
        out.extend(before.iter().filter(|key| !has(key)).cloned().map(removal));
        // An update usually changes few tokens. Entries of the other tokens need no write, unless they store columns.
        let stays = |write: &KvWrite| self.value.is_empty() && before.binary_search(&write.key).is_ok();
        out.extend(after.into_iter().filter(|write| !stays(write)));
        Ok(())
    }

    /// Appends a row's entries to a bulk buffer. The caller converts the row once for all indexes, with
    /// [`Self::convert`].
    ///
    /// # Errors
    /// The index's condition or an expression raises an error.
    pub fn push_entries(&self, row: &[Datum], out: &mut EntryBuffer) -> Result<()> {
        if !self.covers(row)? {
            return Ok(());
        }
        let full = self.full(row)?;
        if self.has_large(&full) {
            let mut writes = Vec::new();
            self.put_large(self.key_of_full(&full, None)?, &full, None, &mut writes)?;
            for KvWrite { key, value } in writes {
                out.keys.push_key(&key);
                out.values.extend_from_slice(&value.unwrap_or_default());
                out.ends.push((out.keys.as_bytes().len(), out.values.len()));
            }
            return Ok(());
        }
        self.each(&full, &mut |token| {
            self.prefix.push_start(&mut out.keys);
            self.push_columns(&mut out.keys, &full, token)?;
            self.push_value(&mut out.values, &full);
            out.ends.push((out.keys.as_bytes().len(), out.values.len()));
            Ok(())
        })
    }

    /// True for a secondary index whose columns were assigned the values that they had. ORMs and BEFORE triggers assign
    /// all columns.
    fn keeps_entries(&self, old: &[Datum], new: &[Datum], changed: &[usize]) -> bool {
        let stays = |at: &usize| {
            self.is_untouched_by(&[*at])
                || old
                    .get(*at)
                    .zip(new.get(*at))
                    .is_some_and(|(old, new)| meridian_plan::same_value(old, new))
        };
        !self.is_primary
            && self.converter.is_none()
            && self.state == IndexState::Public
            && changed.iter().all(stays)
    }

    /// Whether an update of these ordinals leaves the entries as they are.
    pub fn is_untouched_by(&self, changed: &[usize]) -> bool {
        let changed = self.changed(changed);
        let mut key = self.key.iter().map(|(o, _)| o).chain(self.classes.iter().map(|(o, _)| o));
        let in_key = key.any(|o| changed.contains(o))
            || self.lists.as_ref().is_some_and(|(ordinal, _)| changed.contains(ordinal))
            || self.region_ordinal().is_some_and(|ordinal| changed.contains(&ordinal));
        let decides = self.stored_reads().any(|o| changed.contains(&o));
        !in_key && !decides && !self.value_with_suffix.iter().any(|p| changed.contains(&p.ordinal))
    }
}

/// The entries of many rows in two contiguous buffers, so that a backfill does not allocate for each entry.
#[derive(Default)]
pub struct EntryBuffer {
    keys: KeyBuilder,
    values: Vec<u8>,
    /// Where each entry's key and value end.
    ends: Vec<(usize, usize)>,
}

impl EntryBuffer {
    pub fn finish(self) -> KeyValues {
        KeyValues::new(self.keys.finish().into_bytes(), self.values, self.ends)
    }
}

/// Encodes a row's writes to all indexes of a table.
#[derive(Clone, Debug)]
pub struct TableWriter {
    table: TableId,
    pub primary: IndexWriter,
    /// The secondary indexes, and all of the successor's.
    pub secondary: Vec<IndexWriter>,
    pub(crate) exclusions: Vec<Exclusion>,
    generated: Generated,
    pub(crate) types: StoredTypes,
    /// Updated rows get a mark. Older nodes would compute `xmin` without it.
    marks_updates: bool,
    /// Marks name their transaction, and inserted rows get one too.
    marks_transactions: bool,
    pub(crate) has_commit_timestamps: bool,
    /// `None` unless the table is available.
    pub(crate) stamping: Option<Arc<Stamping>>,
    /// `None` unless the table is published.
    pub(crate) log: Option<Arc<TableLog>>,
}

impl TableWriter {
    /// A writer for ordinary statements.
    ///
    /// # Errors
    /// 40001 while a schema change has locked the table for a rewrite.
    pub fn new(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        super::conflict::check_writable(table)?;
        Self::prepared(catalog, table)
    }

    /// A writer that is made with a plan. Each execution checks the rewrite lock, because only executions are retried.
    pub(crate) fn prepared(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        table.check_collators()?;
        Ok(TableWriter { log: TableLog::of(catalog, table)?, ..Self::ignoring_lock(catalog, table)? })
    }

    /// A writer that ignores the rewrite lock and logs nothing for subscribers. The rewrite itself uses it.
    pub fn ignoring_lock(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        let mut secondary: Vec<IndexWriter> =
            table.indexes.iter().map(|i| IndexWriter::new(catalog, table, i)).collect::<Result<_>>()?;
        let others = all_entries(catalog, table, Occasion::Written)?;
        let exclusions = Exclusion::of_table(catalog, table, &others)?;
        secondary.extend(others.into_iter().map(|e| e.writer));
        let generated = Generated::of(catalog, table)?;
        Ok(TableWriter { secondary, exclusions, generated, ..Self::for_keys(catalog, table)? })
    }

    /// Encodes primary keys for a read, and must not write. It binds no stored text, so a broken one fails no read.
    pub(crate) fn for_keys(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        Ok(TableWriter {
            table: table.id,
            primary: IndexWriter::new(catalog, table, &table.primary)?,
            secondary: Vec::new(),
            exclusions: Vec::new(),
            generated: Generated::default(),
            types: StoredTypes::of(table),
            marks_updates: table.has_update_marks() && catalog.has(Gate::Sql4),
            marks_transactions: table.has_update_marks() && catalog.has(Gate::Sql5),
            stamping: Stamping::of(table),
            has_commit_timestamps: table.has_commit_timestamps(),
            log: None,
        })
    }

    /// Computes the generated columns that depend on the row alone.
    ///
    /// # Errors
    /// A generation expression raises an error.
    pub(crate) fn complete(&self, row: &mut [Datum]) -> Result<()> {
        self.generated.complete(row)
    }

    /// Computes the other generated columns, under the statement's settings.
    pub(crate) fn complete_by_writer(
        &self,
        stmt: &Statement,
        old: Option<&[Datum]>,
        new: &mut [Datum],
        assigned: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        self.generated.complete_by_writer(stmt.present_eval(), old, new, assigned)
    }

    /// Computes all generated columns, and stamps the row of an available table.
    pub(crate) fn complete_change(
        &self,
        stmt: &Statement,
        old: Option<&[Datum]>,
        new: &mut [Datum],
        assigned: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        let Some(stamping) = &self.stamping else {
            self.complete_by_writer(stmt, old, new, assigned)?;
            return self.complete(new);
        };
        // Generated columns read the sorted sets, and the stamps depend on a key that may be generated.
        let assigned = Vec::from_iter(assigned);
        stamping.sort_sets(old, new, &assigned);
        self.complete(new)?;
        stamping.stamp(stmt, old, new, &assigned)
    }

    /// The `assigned` ordinals, plus the generated columns and the stamps.
    pub(crate) fn changed(&self, mut assigned: Vec<usize>) -> Vec<usize> {
        if let Some(stamping) = self.stamping.as_ref().filter(|s| !assigned.contains(&s.ordinal)) {
            assigned.push(stamping.ordinal);
        }
        // A generated region whose inputs stay must not make the update count as one of the key.
        let stays = self.primary.regional.as_ref().and_then(|regional| regional.spared_by(&assigned));
        let mut changed = self.generated.changed(assigned);
        changed.retain(|ordinal| Some(*ordinal) != stays);
        changed
    }

    /// The primary index of the table's successor, if it has one.
    pub(crate) fn successor_primary(&self) -> Option<&IndexWriter> {
        self.secondary.iter().find(|index| index.is_primary)
    }

    /// The unique indexes in order of creation, the primary one first.
    pub fn unique_indexes(&self) -> impl Iterator<Item = &IndexWriter> {
        std::iter::once(&self.primary)
            .chain(self.secondary.iter().filter(|i| i.unique && i.state != IndexState::DeleteOnly))
    }

    /// Appends the writes that insert a row, and its claims. The caller has already encoded `primary_key`.
    pub fn insert(&self, primary_key: Key, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        self.insert_by(None, primary_key, row, out)
    }

    /// Like [`Self::insert`]. The row gets the mark of the statement's transaction.
    pub(crate) fn insert_by(
        &self,
        stmt: Option<&Statement>,
        primary_key: Key,
        row: &[Datum],
        out: &mut Vec<KvWrite>,
    ) -> Result<()> {
        self.types.check(row)?;
        let mark = stmt.filter(|_| self.marks_transactions).map(|stmt| Mark::of_insertion(&stmt.eval));
        out.extend(self.primary.claim_of(&primary_key)?);
        if self.primary.has_large(row) {
            let first = out.len();
            self.primary.put_large(primary_key, row, None, out)?;
            if let Some((mark, value)) = mark.zip(out[first].value.as_mut()) {
                *value = mark.put_on(value)?.into();
            }
        } else {
            let mut value = Vec::with_capacity(22 + self.primary.value.len() * 10);
            self.primary.push_value(&mut value, row);
            if let Some(mark) = mark {
                mark.add_to(&mut value);
            }
            out.push(KvWrite { key: primary_key, value: Some(value.into()) });
        }
        for index in self.secondary.iter().filter(|i| i.state != IndexState::DeleteOnly) {
            index.entries(row, out)?;
            out.extend(index.new_claim(None, row)?);
        }
        Ok(())
    }

    /// Appends the writes that delete a row and its index entries.
    pub fn delete(&self, primary_key: Key, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        out.push(KvWrite { key: primary_key, value: None });
        if self.primary.has_large(row) {
            self.check_read(row, None)?;
            self.primary.remove_pieces(row, out)?;
        }
        self.secondary.iter().try_for_each(|index| index.removals(row, out))
    }

    /// Appends the writes that update a row. Secondary indexes that use none of the `changed` ordinals are skipped.
    pub(crate) fn update(
        &self,
        stmt: &Statement,
        old: &[Datum],
        new: &[Datum],
        changed: &[usize],
        out: &mut Vec<KvWrite>,
    ) -> Result<()> {
        self.types.check(new)?;
        let has_large = self.primary.has_large(old);
        if has_large {
            self.check_read(old, Some(changed))?;
        }
        for index in std::iter::once(&self.primary).chain(&self.secondary) {
            let is_row = index.is_table_primary();
            if !is_row && (index.is_untouched_by(changed) || index.keeps_entries(old, new, changed)) {
                continue;
            }
            if index.has_claims() && index.is_constrained_by(changed) {
                out.extend(index.new_claim(Some(old), new)?);
            }
            let from = out.len();
            if index.is_primary && (has_large || index.is_of_successor()) {
                index.change_row(old, new, &stmt.large, out)?;
            } else if is_row && !index.is_constrained_by(changed) {
                index.entries(new, out)?;
            } else {
                index.change(old, new, out)?;
            }
            if is_row {
                let is_newcomer =
                    index.differs(old, new) || stmt.may_have_replaced(self.table, || index.key(old))?;
                // The row comes before its pieces.
                let row = out[from..].iter_mut().find_map(|write| write.value.as_mut());
                self.mark_updated(stmt, row, is_newcomer)?;
            }
        }
        Ok(())
    }

    /// Adds the transaction's update mark to the value of a row.
    pub(crate) fn mark_updated(
        &self,
        stmt: &Statement,
        row: Option<&mut Bytes>,
        is_newcomer: bool,
    ) -> Result<()> {
        if let Some(row) = row.filter(|_| self.marks_updates) {
            let mark = match self.marks_transactions {
                true => Mark::of_transaction(&stmt.eval),
                false => Mark::at(stmt.eval.transaction_timestamp),
            };
            *row = mark.for_newcomer(is_newcomer).put_on(row)?.into();
        }
        Ok(())
    }
}
