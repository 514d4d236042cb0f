//! Reads the versions of one member of a family, and seeks over those of the others.
//!
//! ```text
//!   directory 7                       directory 8
//!   a | b b b b | c c c c c c c c     a | b b b b | c c c ...
//!   .   ------>   . . . . seek -----> .   ------>                 a scan of b; a dot is a step
//! ```
//! A *skip* leads to the member's section of a directory, or out of the directory. So a directory costs at most two skips,
//! however many members, rows and versions it has.

use meridian_keys::{family, version};
use meridian_storage::{Cursor, StorageError};
use meridian_tuning::tunable;
use meridian_types::{FamilyKey, FamilyMember, Key};

use crate::planted::{self, Planted};
use crate::{STEPS_BEFORE_SEEK, corrupt, split};

tunable! {
    /// A page ends after so many skips, so that a member which few tenants use holds no thread for long.
    pub(crate) const SKIPS_MAX: usize = 8_192, small = 2;
}

/// Hides other members' versions from the cursors of one page.
#[derive(Default)]
pub(crate) struct MemberFilter {
    member: Option<FamilyMember>,
    skips_max: usize,
    pub(crate) skips: usize,
    /// Set if the last move ran out of skips, and not out of keys: another member's key, up to which all was read.
    pub(crate) stopped_at: Option<Key>,
    /// The prefix of the versions in the member's section that was met last; empty before the first.
    section: Vec<u8>,
    buffer: Vec<u8>,
}

impl MemberFilter {
    /// Without a member it hides nothing, and costs nothing.
    pub(crate) fn new(member: Option<FamilyMember>, skips_max: usize) -> Self {
        MemberFilter { member, skips_max, ..MemberFilter::default() }
    }

    /// Calls `read` with a cursor that shows only the member's versions.
    pub(crate) fn read<T>(&mut self, cursor: &mut dyn Cursor, read: impl FnOnce(&mut dyn Cursor) -> T) -> T {
        match self.member.filter(|_| !planted::has(Planted::ScanTakesNeighbours)) {
            None => read(cursor),
            Some(member) => read(&mut Filtered { cursor, member, filter: self }),
        }
    }

    #[inline]
    fn is_in_section(&self, version: &[u8]) -> bool {
        !self.section.is_empty() && version.starts_with(&self.section)
    }
}

struct Filtered<'a> {
    cursor: &'a mut dyn Cursor,
    member: FamilyMember,
    filter: &'a mut MemberFilter,
}

impl Filtered<'_> {
    /// Moves on from the cursor's place to the nearest version of the member.
    fn settle(&mut self, mut is_on_key: bool, reverse: bool) -> Result<bool, StorageError> {
        self.filter.stopped_at = None;
        while is_on_key && !self.filter.is_in_section(self.cursor.key()) {
            let (row, _) = split(&*self.cursor)?;
            let MemberFilter { buffer: key, section, skips, skips_max, stopped_at, .. } = &mut *self.filter;
            key.clear();
            version::push_user_key(key, row).map_err(|e| corrupt(row, &e.to_string()))?;
            if let Some(parsed) = FamilyKey::parse(key).filter(|parsed| self.member.covers(parsed.member)) {
                section.clear();
                version::push_escaped(section, &key[..parsed.section_len]);
                break;
            }
            if *skips == *skips_max {
                *stopped_at = Some(Key::copy_from(key));
                return Ok(false);
            }
            *skips += 1;
            let skip = if reverse { family::skip_backward } else { family::skip_forward };
            let border = skip(self.member, key);
            is_on_key = self.cross(&border, reverse)?;
        }
        Ok(is_on_key)
    }

    /// Moves to the first version at or after a user key, or in reverse to the last one before it.
    fn cross(&mut self, border: &Key, reverse: bool) -> Result<bool, StorageError> {
        let target = &mut self.filter.buffer;
        target.clear();
        version::push_row_prefix(target, border.as_bytes());
        for _ in 0..STEPS_BEFORE_SEEK.get() {
            let is_on_key = if reverse { self.cursor.prev()? } else { self.cursor.next()? };
            if !is_on_key || (self.cursor.key() < target.as_slice()) == reverse {
                return Ok(is_on_key);
            }
        }
        if reverse { self.cursor.seek_before(target) } else { self.cursor.seek(target) }
    }
}

impl Cursor for Filtered<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let is_on_key = self.cursor.seek(key)?;
        self.settle(is_on_key, false)
    }

    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let is_on_key = self.cursor.seek_before(key)?;
        self.settle(is_on_key, true)
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        let is_on_key = self.cursor.first()?;
        self.settle(is_on_key, false)
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        let is_on_key = self.cursor.last()?;
        self.settle(is_on_key, true)
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        let is_on_key = self.cursor.prev()?;
        self.settle(is_on_key, true)
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        let Some((key, _)) = self.cursor.next_entry()? else { return Ok(false) };
        Ok(self.filter.is_in_section(key) || self.settle(true, false)?)
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> &[u8] {
        self.cursor.value()
    }
}
