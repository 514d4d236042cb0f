//! Atomic batches.

use bytes::Bytes;
use meridian_types::{KeyValues, Span};

use crate::Family;

/// One change of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Mutation {
    /// Sets a key.
    Put {
        /// Where.
        family: Family,
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Sets many keys of [`Family::Data`].
    PutRows {
        /// The keys with their new values.
        rows: KeyValues,
    },
    /// Removes a key; removing what is not there is no error.
    Delete {
        /// Where.
        family: Family,
        /// The key.
        key: Bytes,
    },
    /// Removes every key of a span.
    DeleteSpan {
        /// Where.
        family: Family,
        /// The keys.
        span: Span,
    },
    /// Puts the rows of the sorted files at these keys of [`Family::Files`] into [`Family::Data`], and removes the files.
    Settle {
        /// Where the files are.
        files: Span,
    },
    /// Puts the rows of a sorted file into [`Family::Data`].
    Ingest {
        /// Where its rows are, from the prefix that the versions of the first one share.
        versions: Span,
        /// The file.
        file: Bytes,
    },
}

/// Changes that take effect together, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteBatch {
    mutations: Vec<Mutation>,
    bytes: usize,
    moves_files: bool,
    deletes_rows: bool,
    revives_rows: bool,
    replaces_rows: bool,
}

impl WriteBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key.
    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.bytes += key.len() + value.len();
        self.mutations.push(Mutation::Put { family, key, value });
    }

    /// Sets many keys of [`Family::Data`], without an allocation for each.
    pub fn put_rows(&mut self, rows: KeyValues) {
        self.bytes += rows.bytes();
        self.mutations.push(Mutation::PutRows { rows });
    }

    /// Removes a key.
    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.mutations.push(Mutation::Delete { family, key });
    }

    /// Removes every key of a span.
    pub fn delete_span(&mut self, family: Family, span: Span) {
        self.moves_files |= family == Family::Files;
        self.deletes_rows |= family == Family::Data && !span.is_empty();
        self.mutations.push(Mutation::DeleteSpan { family, span });
    }

    /// Puts the rows of sorted files ([`crate::Engine::sorted_file`]), which earlier batches have put under these keys of
    /// [`Family::Files`], into [`Family::Data`], and removes the files.
    pub fn settle(&mut self, files: Span) {
        self.moves_files = true;
        self.mutations.push(Mutation::Settle { files });
    }

    /// Puts the rows of a sorted file into [`Family::Data`]. Unlike other changes this is not atomic with its batch: the rows may be
    /// seen, and outlive a crash, without it. All earlier batches are durable then.
    ///
    /// # Panics
    /// When it is not the first change of the batch.
    pub fn ingest(&mut self, versions: Span, file: Bytes) {
        assert!(self.is_empty(), "a file is taken in before all else of its batch");
        self.moves_files = true;
        self.bytes += file.len();
        self.mutations.push(Mutation::Ingest { versions, file });
    }

    /// Appends all of `other`.
    ///
    /// # Panics
    /// When that [takes in a file](Self::ingest), and this one is not empty.
    pub fn append(&mut self, mut other: WriteBatch) {
        let ingests = matches!(other.mutations.first(), Some(Mutation::Ingest { .. }));
        assert!(self.is_empty() || !ingests, "a file is taken in before all else of its batch");
        if self.is_empty() && !self.revives_rows && !self.replaces_rows {
            *self = other;
            return;
        }
        // Each log entry's batch ends with its group's applied slot, of which only the last counts.
        if let (
            Some(Mutation::Put { family, key, value }),
            Some(Mutation::Put { family: same, key: again, .. }),
        ) = (self.mutations.last(), other.mutations.last())
            && (*family, *same) == (Family::State, Family::State)
            && key == again
        {
            self.bytes -= key.len() + value.len();
            self.mutations.pop();
        }
        self.bytes += other.bytes;
        self.moves_files |= other.moves_files;
        self.deletes_rows |= other.deletes_rows;
        self.revives_rows |= other.revives_rows;
        self.replaces_rows |= other.replaces_rows;
        self.mutations.append(&mut other.mutations);
    }

    /// A copy of some of the changes.
    pub fn part(&self, changes: std::ops::Range<usize>) -> WriteBatch {
        let mut part = WriteBatch {
            revives_rows: self.revives_rows,
            replaces_rows: self.replaces_rows,
            ..WriteBatch::new()
        };
        for mutation in self.mutations[changes].iter().cloned() {
            match mutation {
                Mutation::Put { family, key, value } => part.put(family, key, value),
                Mutation::PutRows { rows } => part.put_rows(rows),
                Mutation::Delete { family, key } => part.delete(family, key),
                Mutation::DeleteSpan { family, span } => part.delete_span(family, span),
                Mutation::Settle { files } => part.settle(files),
                Mutation::Ingest { versions, file } => part.ingest(versions, file),
            }
        }
        part
    }

    /// The changes in order.
    pub fn mutations(&self) -> &[Mutation] {
        &self.mutations
    }

    /// The changes in order, by value.
    pub fn into_mutations(self) -> Vec<Mutation> {
        self.mutations
    }

    /// Bytes of keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// True when sorted files may be taken in or removed by this batch, which takes an engine longer than other changes.
    pub fn moves_files(&self) -> bool {
        self.moves_files
    }

    /// True when a span of rows is deleted.
    pub fn deletes_rows(&self) -> bool {
        self.deletes_rows
    }

    /// Declares that the batch's deletions may remove a tombstone and leave the value beneath it.
    pub fn may_revive_rows(&mut self) {
        self.revives_rows = true;
    }

    /// True after [`WriteBatch::may_revive_rows`].
    pub fn revives_rows(&self) -> bool {
        self.revives_rows
    }

    /// Declares that the batch puts another replica's rows in the place of a span. They may lack the rows of files that
    /// were [placed](crate::Engine::place) here, so those are taken in again when they are settled.
    pub fn may_replace_rows(&mut self) {
        self.replaces_rows = true;
    }

    /// True after [`WriteBatch::may_replace_rows`].
    pub fn replaces_rows(&self) -> bool {
        self.replaces_rows
    }

    /// True when something is put: the rest makes room, sooner or later.
    pub fn puts(&self) -> bool {
        let puts = |m: &Mutation| {
            matches!(m, Mutation::Put { .. } | Mutation::PutRows { .. } | Mutation::Ingest { .. })
        };
        self.mutations.iter().any(puts)
    }

    /// True when there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.mutations.is_empty()
    }
}
