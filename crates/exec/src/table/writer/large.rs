//! Writes of rows with large values. As with index entries, the old row says which keys to remove.

use meridian_budget::unchecked;
use meridian_catalog::IndexState;
use meridian_datum::large::{
    Content, LARGE_BYTES_MAX, Reference, StandIn, encode_with_references, looks_large,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys as keys;
use meridian_kv_api::KvWrite;
use meridian_types::Key;

use super::{IndexWriter, TableWriter, ValuePart};
use crate::large::pieces::{self, PIECE_BYTES};
use crate::large::{LargeValues, in_row};
use crate::table::corrupted;

/// The row that was at the same key, and what its statement has read.
type Before<'a> = Option<(&'a [Datum], &'a LargeValues)>;

/// How many pieces a stored value has. An older release's large value has none, and removing them does no harm.
fn pieces_of(value: &Datum) -> usize {
    pieces::count(match StandIn::of(value) {
        Some(stand_in) => stand_in.reference.bytes(),
        None => Content::of(value).map_or(0, |content| content.bytes.len()),
    })
}

fn remove(prefix: &Key, numbers: std::ops::Range<usize>, out: &mut Vec<KvWrite>) {
    out.extend(
        numbers.map(|number| KvWrite { key: keys::pieces::key(prefix.as_bytes(), number), value: None }),
    );
}

impl IndexWriter {
    /// `false` if a converted row certainly has neither large values nor stand-ins for this index.
    #[inline]
    pub(super) fn has_large(&self, row: &[Datum]) -> bool {
        self.value.iter().any(|part| part.can_be_large && looks_large(&row[part.ordinal]))
    }

    fn pieces_prefix(&self, row: &Key, part: &ValuePart) -> Result<Key> {
        keys::pieces::prefix(self.prefix.storage(), row.as_bytes(), part.id).map_err(corrupted)
    }

    /// The key and the value of a row that was read with stand-ins. The pieces of its large values are left to the caller.
    ///
    /// # Errors
    /// The key cannot be made.
    pub fn row_without_pieces(&self, row: &[Datum]) -> Result<(Key, Vec<u8>)> {
        let large = self.value.iter().filter_map(|p| Some((p.id, StandIn::of(&row[p.ordinal])?.reference)));
        let references: Vec<(u32, Reference)> = large.collect();
        let mut value = Vec::new();
        encode_with_references(
            self.value.iter().map(|p| (p.id, &row[p.ordinal], p.keeps_null)),
            &references,
            &mut value,
        );
        Ok((self.key(row)?, value))
    }

    /// Appends the writes of a converted row and of its pieces.
    pub(super) fn put_large(
        &self,
        key: Key,
        row: &[Datum],
        before: Before<'_>,
        out: &mut Vec<KvWrite>,
    ) -> Result<()> {
        let (mut references, mut of_pieces) = (Vec::new(), Vec::new());
        for part in self.value.iter().filter(|part| part.can_be_large) {
            let prefix = self.pieces_prefix(&key, part)?;
            let old = before.map(|(old, known)| (&old[part.ordinal], known));
            let reference =
                self.put_value(&prefix, &row[part.ordinal], part.compresses, old, &mut of_pieces)?;
            let count = reference.map_or(0, |reference| pieces::count(reference.bytes()));
            remove(&prefix, count..old.map_or(0, |(old, _)| pieces_of(old)), &mut of_pieces);
            references.extend(reference.map(|reference| (part.id, reference)));
        }
        let (columns, mut value) =
            (self.value.iter().map(|p| (p.id, &row[p.ordinal], p.keeps_null)), Vec::new());
        encode_with_references(columns, &references, &mut value);
        out.push(KvWrite { key, value: Some(value.into()) });
        out.append(&mut of_pieces);
        Ok(())
    }

    /// Appends the pieces of a value that are not stored yet. Returns `None` if the value stays in its row.
    fn put_value(
        &self,
        prefix: &Key,
        value: &Datum,
        compresses: bool,
        old: Option<(&Datum, &LargeValues)>,
        out: &mut Vec<KvWrite>,
    ) -> Result<Option<Reference>> {
        if let Some(stand_in) = StandIn::of(value) {
            let stays = stand_in.prefix == prefix.as_bytes()
                && old.is_some_and(|(old, _)| StandIn::of(old).as_ref() == Some(&stand_in));
            return if stays { Ok(Some(stand_in.reference)) } else { Err(unread(&self.name)) };
        }
        let Some(content) = Content::of(value).filter(|_| self.makes_pieces) else { return Ok(None) };
        if content.bytes.len() > LARGE_BYTES_MAX {
            return Err(too_large(content.bytes.len()));
        }
        let reference = content.reference(crc32c::crc32c(&content.bytes));
        let stored = old.and_then(|(old, known)| {
            let old = Content::of(old)?;
            let reference = if old.bytes == content.bytes {
                reference
            } else {
                old.reference(crc32c::crc32c(&old.bytes))
            };
            known.has_found(&StandIn { reference, prefix: prefix.as_bytes().to_vec() }).then_some(old.bytes)
        });
        let mut stored = stored.as_deref().unwrap_or_default().chunks(PIECE_BYTES);
        for (number, piece) in content.bytes.chunks(PIECE_BYTES).enumerate() {
            if stored.next() != Some(piece) {
                let key = keys::pieces::key(prefix.as_bytes(), number);
                out.push(KvWrite { key, value: Some(pieces::pack(piece, compresses)) });
            }
        }
        Ok(Some(reference))
    }

    /// Appends the removals of a stored row's pieces, if this is a primary index.
    pub(super) fn remove_pieces(&self, row: &[Datum], out: &mut Vec<KvWrite>) -> Result<()> {
        if !self.is_primary {
            return Ok(());
        }
        // A row that cannot be converted has no successor.
        let Some(row) = unchecked(|| self.convert(row)).ok().filter(|row| self.has_large(row)) else {
            return Ok(());
        };
        let key = self.key_of_full(&row, None)?;
        for part in self.value.iter().filter(|part| part.can_be_large) {
            remove(&self.pieces_prefix(&key, part)?, 0..pieces_of(&row[part.ordinal]), out);
        }
        Ok(())
    }

    /// [`IndexWriter::change`] for a primary index.
    pub(super) fn change_row(
        &self,
        old: &[Datum],
        new: &[Datum],
        known: &LargeValues,
        out: &mut Vec<KvWrite>,
    ) -> Result<()> {
        let Some(before) = unchecked(|| self.convert(old)).ok().filter(|row| self.has_large(row)) else {
            return self.change(old, new, out);
        };
        if self.state != IndexState::DeleteOnly {
            let after = self.convert(new)?;
            let key = self.key_of_full(&after, None)?;
            if key == self.key_of_full(&before, None)? {
                return self.put_large(key, &after, Some((&before[..], known)), out);
            }
        }
        self.remove_pieces(old, out)?;
        self.change(old, new, out)
    }
}

impl TableWriter {
    /// Whether an update of the `changed` ordinals, or without them a removal, looks at a column's old value.
    pub(crate) fn reads(&self, ordinal: usize, changed: Option<&[usize]>) -> bool {
        let reads = |index: &IndexWriter| {
            let is_used = index.unique || changed.is_none_or(|changed| !index.is_untouched_by(changed));
            index.is_of_successor() || is_used && !index.is_untouched_by(&[ordinal])
        };
        self.log.is_some()
            || self.stamping.is_some()
            || self.secondary.iter().any(reads)
            // A removal through a parent table computes the generated columns too.
            || self.generated.involves(ordinal)
            || changed.is_some_and(|changed| self.primary.is_constrained_by(changed))
    }

    /// Refuses an old row with a stand-in that would get into an entry, a generated column or the change log.
    pub(super) fn check_read(&self, row: &[Datum], changed: Option<&[usize]>) -> Result<()> {
        let is_missed = |at: usize| StandIn::of(&row[at]).is_some() && self.reads(at, changed);
        if in_row(row) && (0..row.len()).any(is_missed) { Err(unread(&self.primary.name)) } else { Ok(()) }
    }
}

#[cold]
fn unread(index: &str) -> SqlError {
    SqlError::internal(format!("a write to \"{index}\" needs a large value that was not read"))
}

#[cold]
fn too_large(bytes: usize) -> SqlError {
    let message = format!("value of {bytes} bytes exceeds the limit of {LARGE_BYTES_MAX} bytes");
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .with_hint("A stored value has 256 MB at most. Use a large object, or several rows.")
}
