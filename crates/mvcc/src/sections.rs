//! Erasing one member of a family, whose keys lie in a section of each directory.
//!
//! A range deletion for each tenant would slow all reads of the engine down. So only large sections get one, and the
//! versions of the others are deleted one by one.

use bytes::Bytes;
use meridian_keys::{family, version};
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{FamilyKey, Key, Span};

use crate::{STEPS_BEFORE_SEEK, corrupt, erase_span, split};

tunable! {
    /// A section with more versions gets a range deletion.
    const SECTION_VERSIONS_MAX: usize = 2_048, small = 4;

    /// The most versions that one [`Erasure`] lists.
    const LISTED_MAX: usize = 8 * SECTION_VERSIONS_MAX.usual(), small = 8;
}

/// So many bytes of a directory's prefix count as one step, which bounds the size of a log entry.
const BYTES_PER_STEP: usize = 16;

/// The first directories in which a member has versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Directories {
    /// Ascending.
    pub prefixes: Vec<Key>,
    /// The first key that was not searched.
    pub rest: Option<Key>,
}

/// Searches a member's span, for about `limit` steps of a cursor.
///
/// # Panics
/// If the span names no member.
pub fn directories_in(reader: &dyn Reader, span: &Span, limit: usize) -> Result<Directories, StorageError> {
    let member = span.member().expect("only a member has sections");
    let mut cursor = reader.cursor(Family::Data, &version::versions_in(span));
    let (mut found, mut steps) = (Directories::default(), 0);
    let mut more = cursor.first()?;
    while more {
        let row = split(&*cursor)?.0;
        let key = version::user_key(row).map_err(|error| corrupt(row, &error.to_string()))?;
        if steps >= limit {
            return Ok(Directories { rest: Some(key), ..found });
        }
        let mut next = Vec::new();
        version::push_row_prefix(&mut next, family::skip_forward(member, key.as_bytes()).as_bytes());
        if let Some(own) = FamilyKey::parse(key.as_bytes()).filter(|own| member.covers(own.member)) {
            let prefix = Key::copy_from(&key.as_bytes()[..own.directory_len]);
            let section = version::versions_in(&family::section(prefix.as_bytes(), member));
            let mut versions = 1;
            while !SECTION_VERSIONS_MAX.is_reached_by(versions)
                && cursor.next()?
                && section.contains(cursor.key())
            {
                versions += 1;
            }
            steps += versions + own.directory_len / BYTES_PER_STEP;
            found.prefixes.push(prefix);
        }
        steps += STEPS_BEFORE_SEEK.get() as usize;
        more = cursor.seek(&next)?;
    }
    Ok(found)
}

/// The deletions that leave some sections of one engine without versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Erasure {
    versions: Vec<Bytes>,
    sections: Vec<Span>,
}

impl Erasure {
    /// Nothing may write the sections until the result is applied. A damaged section gets a range deletion, because its
    /// repair may have to wait for this very erasure.
    pub fn of(reader: &dyn Reader, sections: &[Span]) -> Result<Erasure, StorageError> {
        let mut erasure = Erasure::default();
        for section in sections {
            let listed = erasure.versions.len();
            let most = LISTED_MAX.cap(listed + SECTION_VERSIONS_MAX.get()) - listed;
            match list(reader, section, most) {
                Ok(Some(versions)) => erasure.versions.extend(versions),
                Ok(None) | Err(StorageError::Damaged { .. } | StorageError::Corruption { .. }) => {
                    erasure.sections.push(section.clone());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(erasure)
    }

    /// About how many versions it deletes.
    pub fn versions(&self) -> usize {
        self.versions.len() + self.sections.len() * SECTION_VERSIONS_MAX.get()
    }

    /// Adds the deletions to a batch.
    pub fn write(self, batch: &mut WriteBatch) {
        self.versions.into_iter().for_each(|version| batch.delete(Family::Data, version));
        self.sections.iter().for_each(|section| erase_span(batch, section));
    }
}

/// The keys of all versions in a span; `None` if there are more than `most`.
fn list(reader: &dyn Reader, span: &Span, most: usize) -> Result<Option<Vec<Bytes>>, StorageError> {
    let (mut cursor, mut versions) = (reader.cursor(Family::Data, &version::versions_in(span)), Vec::new());
    let mut more = cursor.first()?;
    while more && versions.len() < most {
        versions.push(Bytes::copy_from_slice(cursor.key()));
        more = cursor.next()?;
    }
    Ok((!more).then_some(versions))
}
