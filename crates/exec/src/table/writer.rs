//! From rows to keys and values.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use meridian_budget::unchecked;
use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc, IndexId, IndexState, TableDesc};
use meridian_datum::inverted::{Class, Tokens};
use meridian_datum::plain::near::Lists;
use meridian_datum::{Column, Datum, Result, SqlError, encode_row_with_nulls};
use meridian_keys::KeyBuilder;
use meridian_kv_api::KvWrite;
use meridian_types::{Key, KeyValues};
use smallvec::SmallVec;

use super::entries::all_entries;
use super::generated::Generated;
use super::key::{Prefix, is_exact_in_key, push_datum, push_token};
use super::reader::key_columns;
use super::sketch::{list_token, push_sketch};
use super::stored::Stored;
use super::successor::{Heir, Occasion};
use crate::changes::TableLog;
use crate::exclusion::Exclusion;

/// A column of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ValuePart {
    id: u32,
    ordinal: usize,
    /// A row without the column reads as what is missing, so that NULL is written.
    keeps_null: bool,
}

/// Makes the keys and values of one index from whole rows (one datum per column of the table, by ordinal).
#[derive(Clone, Debug)]
pub struct IndexWriter {
    prefix: Prefix,
    /// The key: ordinals in order; for a secondary index the primary key's rest follows the first `own` ones.
    key: Vec<(usize, Direction)>,
    own: usize,
    pub(crate) unique: bool,
    nulls_equal: bool,
    is_primary: bool,
    /// The parts of the value, ascending by id; for a unique entry, `suffix` is merged in when the key lacks it.
    value: Vec<ValuePart>,
    value_with_suffix: Vec<ValuePart>,
    stored: Stored,
    /// Of an inverted index: its columns, as ordinals, with what takes their values apart. Entries have a token before `key`.
    classes: Vec<(usize, &'static Class)>,
    /// Of an index of vectors: their column, and the lists that entries are in. An entry has its list before `key`.
    lists: Option<(usize, Lists)>,
    /// The index is one of the table's successor: rows are made into theirs first. All other ordinals are of those then.
    pub(super) heir: Option<(Heir, Occasion)>,
    pub(crate) state: IndexState,
    pub(crate) name: String,
    pub(crate) id: IndexId,
}

impl IndexWriter {
    /// A writer of an index.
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
            let inexact = position.is_some() && !is_exact_in_key(table.part_type(ordinal));
            let is_kept = if is_primary { position.is_none() } else { index.storing.contains(&id) };
            let is_kept = is_kept && ordinal < table.columns.len();
            let in_suffix = position.is_some_and(|p| p >= own);
            let column = table.columns.get(ordinal);
            let keeps_null = is_primary && column.is_some_and(|c| c.missing.is_some());
            let part = ValuePart { id: id.0, ordinal, keeps_null };
            if inexact || is_kept {
                value.push(part);
            }
            if inexact || is_kept || in_suffix {
                value_with_suffix.push(part);
            }
        }
        // Ids of expressions and of columns that were added later may alternate.
        value.sort_unstable();
        value_with_suffix.sort_unstable();
        Ok(IndexWriter {
            prefix,
            key,
            own,
            unique: index.unique,
            nulls_equal: index.nulls_equal,
            is_primary,
            value,
            value_with_suffix,
            stored: Stored::of(catalog, table, index)?,
            classes: index.token_classes(table),
            lists: index
                .near
                .as_ref()
                .map(|near| (table.ordinal(index.columns[0].column), near.lists.clone())),
            heir: None,
            state: index.state,
            name: index.name.clone(),
            id: index.id,
        })
    }

    /// Whether it is the table's own primary index, not the one of its successor.
    pub(crate) fn is_of_rows(&self) -> bool {
        self.is_primary && self.heir.is_none()
    }

    /// Whether it is an index of the table's successor.
    pub fn is_of_successor(&self) -> bool {
        self.heir.is_some()
    }

    /// The successor, where the index is one of it.
    pub(crate) fn successor(&self) -> Option<&TableDesc> {
        self.heir.as_ref().map(|(heir, _)| heir.table())
    }

    /// The row as the index sees it.
    ///
    /// # Errors
    /// Those of making it: such a row cannot be written.
    pub fn seen<'r>(&self, row: &'r [Datum]) -> Result<Cow<'r, [Datum]>> {
        match &self.heir {
            None => Ok(Cow::Borrowed(row)),
            Some((heir, occasion)) => heir.make(row, *occasion).map(Cow::Owned),
        }
    }

    /// Ordinals of the index's own columns.
    pub(crate) fn own_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.key[..self.own].iter().map(|(o, _)| *o)
    }

    /// Whether an update of these ordinals may bring rows into conflict: of the index's own columns, and those that its
    /// condition and its expressions read.
    pub(crate) fn is_constrained_by(&self, changed: &[usize]) -> bool {
        let changed = self.changed(changed);
        self.own_columns().chain(self.stored_reads()).any(|o| changed.contains(&o))
    }

    fn changed<'c>(&self, changed: &'c [usize]) -> Cow<'c, [usize]> {
        match &self.heir {
            None => Cow::Borrowed(changed),
            Some((heir, _)) => Cow::Owned(heir.changed(changed)),
        }
    }

    fn stored_reads(&self) -> impl Iterator<Item = usize> + '_ {
        self.stored.condition_reads().iter().chain(self.stored.expressions_read()).copied()
    }

    /// Whether the row gets an entry.
    ///
    /// # Errors
    /// Those of the index's condition: such a row cannot be written.
    fn covers(&self, row: &[Datum]) -> Result<bool> {
        self.stored.covers(row)
    }

    /// The keys of the entries of a row that is there, in order. A row on which the condition or an expression fails has
    /// none: it is older than the index, which will not become readable while the row is there.
    pub(crate) fn existing_keys(&self, row: &[Datum]) -> Result<SmallVec<[Key; 1]>> {
        let mut keys = SmallVec::new();
        let Ok(row) = unchecked(|| self.seen(row)) else { return Ok(keys) };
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

    /// The row, as the index sees it, with the values of the index's expressions, by ordinal.
    ///
    /// # Errors
    /// Those of the expressions: such a row cannot be written.
    pub(crate) fn full<'r>(&self, row: &'r [Datum]) -> Result<Cow<'r, [Datum]>> {
        self.stored.full(row)
    }

    /// Whether the key of a full row is its alone: the index is unique, and the row has no NULL in its columns or those are
    /// equal, too.
    fn is_whole(&self, full: &[Datum]) -> bool {
        self.unique && (self.nulls_equal || self.own_columns().all(|o| !full[o].is_null()))
    }

    /// The key of a row that takes part in uniqueness.
    ///
    /// # Errors
    /// Those of the index's condition and expressions.
    pub fn constrained_key(&self, row: &[Datum]) -> Result<Option<Key>> {
        if !self.unique {
            return Ok(None);
        }
        let row = self.seen(row)?;
        if !self.covers(&row)? {
            return Ok(None);
        }
        let full = self.full(&row)?;
        if self.is_whole(&full) { self.key_of_full(&full, None).map(Some) } else { Ok(None) }
    }

    /// The same of a row that is there; `None` where the condition or an expression fails.
    pub(crate) fn existing_constrained_key(&self, row: &[Datum]) -> Option<Key> {
        unchecked(|| self.constrained_key(row)).unwrap_or(None)
    }

    /// The key of a row's entry, which is its only one.
    pub fn key(&self, row: &[Datum]) -> Result<Key> {
        self.key_of_full(&self.full(&self.seen(row)?)?, None)
    }

    fn key_of_full(&self, full: &[Datum], token: Option<&[u8]>) -> Result<Key> {
        let mut key = self.prefix.start();
        self.push_columns(&mut key, full, token)?;
        Ok(key.finish())
    }

    fn push_columns(&self, key: &mut KeyBuilder, full: &[Datum], token: Option<&[u8]>) -> Result<()> {
        let has_tokens = self.lists.is_some() || !self.classes.is_empty();
        assert!(token.is_some() == has_tokens, "entries of an inverted index have tokens");
        let own = self.key[..self.own].iter().map(|(ordinal, direction)| (&full[*ordinal], *direction));
        if let Some(bucket) = self.prefix.bucket_of(own)? {
            self.prefix.push_bucket(key, bucket);
        }
        if let Some(token) = token {
            push_token(key, token);
        }
        let columns = if self.is_primary || self.is_whole(full) { self.own } else { self.key.len() };
        for (position, (ordinal, direction)) in self.key[..columns].iter().enumerate() {
            self.prefix.before_column(key, position);
            push_datum(key, &full[*ordinal], *direction);
        }
        Ok(())
    }

    /// The key of a row given its own columns' values in key order.
    ///
    /// # Errors
    /// 0A000 for some of the columns of an index with buckets: rows that begin with them lie in all of these.
    pub(crate) fn key_of_values(&self, values: &[Datum]) -> Result<Key> {
        let mut key = self.prefix.start();
        if self.prefix.buckets() > 0 {
            let columns = values.iter().zip(&self.key).map(|(value, (_, direction))| (value, *direction));
            let bucket = self.prefix.bucket_of(columns)?;
            let bucket = bucket.ok_or_else(|| SqlError::unsupported("a part of a key that is USING HASH"))?;
            self.prefix.push_bucket(&mut key, bucket);
        }
        for (position, (value, (_, direction))) in values.iter().zip(&self.key).enumerate() {
            self.prefix.before_column(&mut key, position);
            push_datum(&mut key, value, *direction);
        }
        Ok(key.finish())
    }

    /// The same of values in columns.
    pub(crate) fn key_of_row(&self, columns: &[&Column], row: usize) -> Result<Key> {
        self.key_of_values(&columns.iter().map(|column| column.get(row)).collect::<SmallVec<[Datum; 4]>>())
    }

    /// The value of a full row's entry.
    fn value(&self, full: &[Datum]) -> Bytes {
        let mut out = Vec::with_capacity(16 + self.value.len() * 10);
        self.push_value(&mut out, full);
        Bytes::from(out)
    }

    fn push_value(&self, out: &mut Vec<u8>, full: &[Datum]) {
        let columns =
            if !self.is_primary && self.is_whole(full) { &self.value_with_suffix } else { &self.value };
        encode_row_with_nulls(columns.iter().map(|p| (p.id, &full[p.ordinal], p.keeps_null)), out);
        if let Some((ordinal, _)) = self.lists.as_ref().filter(|(ordinal, _)| !full[*ordinal].is_null()) {
            push_sketch(&full[*ordinal], out);
        }
    }

    /// Adds the writes of a row's entries, in the order of their keys.
    ///
    /// # Errors
    /// Those of the index's condition and expressions.
    pub fn entries(&self, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        let row = self.seen(row)?;
        if !self.covers(&row)? {
            return Ok(());
        }
        let full = self.full(&row)?;
        let value = self.value(&full);
        self.each(&full, &mut |token| {
            out.push(KvWrite { key: self.key_of_full(&full, token)?, value: Some(value.clone()) });
            Ok(())
        })
    }

    /// Adds the writes that make the entries of a row those of another one.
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
        // Of many tokens an update changes few. The entries of the others say the same as before, unless they have values.
        let stays = |write: &KvWrite| self.value.is_empty() && before.binary_search(&write.key).is_ok();
        out.extend(after.into_iter().filter(|write| !stays(write)));
        Ok(())
    }

    /// Adds the entries of a row as the index sees it, which is one for all indexes of a table.
    ///
    /// # Errors
    /// Those of the index's condition and expressions.
    pub fn push_entries(&self, row: &[Datum], out: &mut EntryBuffer) -> Result<()> {
        if !self.covers(row)? {
            return Ok(());
        }
        let full = self.full(row)?;
        self.each(&full, &mut |token| {
            self.prefix.push_start(&mut out.keys);
            self.push_columns(&mut out.keys, &full, token)?;
            self.push_value(&mut out.values, &full);
            out.ends.push((out.keys.as_bytes().len(), out.values.len()));
            Ok(())
        })
    }

    /// Whether an update of these ordinals leaves the entries as they are.
    pub fn is_untouched_by(&self, changed: &[usize]) -> bool {
        let changed = self.changed(changed);
        let mut key = self.key.iter().map(|(o, _)| o).chain(self.classes.iter().map(|(o, _)| o));
        let in_key = key.any(|o| changed.contains(o))
            || self.lists.as_ref().is_some_and(|(ordinal, _)| changed.contains(ordinal));
        let decides = self.stored_reads().any(|o| changed.contains(&o));
        !in_key && !decides && !self.value_with_suffix.iter().any(|p| changed.contains(&p.ordinal))
    }
}

/// Entries of many rows.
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

/// Makes all writes of a row.
#[derive(Clone, Debug)]
pub struct TableWriter {
    /// The primary index.
    pub primary: IndexWriter,
    /// The secondary indexes, and all of the successor's.
    pub(crate) secondary: Vec<IndexWriter>,
    /// What rows may not be together.
    pub(crate) exclusions: Vec<Exclusion>,
    generated: Generated,
    /// `None` unless the table is published.
    pub(crate) log: Option<Arc<TableLog>>,
}

impl TableWriter {
    /// A writer of a table.
    ///
    /// # Errors
    /// 40001 while a schema change rewrites the table.
    pub fn new(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        super::conflict::check_writable(table)?;
        Ok(TableWriter { log: TableLog::of(catalog, table)?, ..Self::of_any(catalog, table)? })
    }

    /// A writer for the schema change that has locked the table. Subscribers are not sent its writes.
    pub fn of_any(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<TableWriter> {
        let mut secondary: Vec<IndexWriter> =
            table.indexes.iter().map(|i| IndexWriter::new(catalog, table, i)).collect::<Result<_>>()?;
        let others = all_entries(catalog, table, Occasion::Written)?;
        let exclusions = Exclusion::of_table(catalog, table, &others)?;
        secondary.extend(others.into_iter().map(|e| e.writer));
        let generated = Generated::of(catalog, table)?;
        let primary = IndexWriter::new(catalog, table, &table.primary)?;
        Ok(TableWriter { primary, secondary, exclusions, generated, log: None })
    }

    /// Gives a row that is about to be written the values of its generated columns.
    ///
    /// # Errors
    /// Those of their expressions.
    pub(crate) fn complete(&self, row: &mut [Datum]) -> Result<()> {
        self.generated.complete(row)
    }

    /// The ordinals that an update may change which assigns to these.
    pub(crate) fn changed(&self, assigned: Vec<usize>) -> Vec<usize> {
        self.generated.changed(assigned)
    }

    /// The unique indexes in order of creation, the primary one first.
    pub fn unique_indexes(&self) -> impl Iterator<Item = &IndexWriter> {
        std::iter::once(&self.primary)
            .chain(self.secondary.iter().filter(|i| i.unique && i.state != IndexState::DeleteOnly))
    }

    /// The writes of a row that did not exist. `primary_key` is the key of its primary row.
    pub fn insert(&self, primary_key: Key, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        out.push(KvWrite { key: primary_key, value: Some(self.primary.value(row)) });
        for index in self.secondary.iter().filter(|i| i.state != IndexState::DeleteOnly) {
            index.entries(row, out)?;
        }
        Ok(())
    }

    /// The writes that remove a row.
    pub fn delete(&self, primary_key: Key, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        out.push(KvWrite { key: primary_key, value: None });
        for index in &self.secondary {
            out.extend(index.existing_keys(row)?.into_iter().map(|key| KvWrite { key, value: None }));
        }
        Ok(())
    }

    /// The writes that change a row; `changed` lists the ordinals that may differ.
    pub(crate) fn update(
        &self,
        old: &[Datum],
        new: &[Datum],
        changed: &[usize],
        out: &mut Vec<KvWrite>,
    ) -> Result<()> {
        for index in std::iter::once(&self.primary).chain(&self.secondary) {
            if !index.is_untouched_by(changed) {
                index.change(old, new, out)?;
            }
        }
        Ok(())
    }
}
