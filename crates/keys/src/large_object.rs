//! Keys of large objects. Those of a database are laid out like a table that has the database's id.
//!
//! ```text
//!   80 database 01 | 1 oid page    2 kB of an object
//!   80 database 01 | 2 oid 0       its comment
//!   80 database 01 | 3 oid 0       its head: owner, privileges and size
//! ```

use meridian_types::{Key, Span};

use crate::{Direction, IndexId, IndexKey, KeyBuilder, KeyError, TableId};

/// The kinds of entries. Heads come last, so that a restore shows no object before its pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// The contents.
    Pages = 1,
    /// Apart from the heads, because every read of `pg_description` scans them.
    Comments = 2,
    /// One entry for each object.
    Heads = 3,
}

/// The large objects of one database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space(u32);

impl Space {
    /// The key space of the database with this id.
    pub fn of(database: u32) -> Space {
        // The change log has the number 1, and no database has 2.
        Space(database.max(2))
    }

    /// The number that stands where a table's keys have their storage.
    pub fn storage(self) -> u32 {
        self.0
    }

    fn start(self, columns: &[i64]) -> Key {
        let mut key = KeyBuilder::index(TableId::new(self.0.into()), IndexId::PRIMARY);
        columns.iter().for_each(|column| key.push_int(*column, Direction::Ascending));
        key.finish()
    }

    /// The key of an entry.
    pub fn key(self, section: Section, oid: u32, page: i64) -> Key {
        self.start(&[section as i64, oid.into(), page])
    }

    /// All entries.
    pub fn span(self) -> Span {
        Span::prefix(&self.start(&[]))
    }

    /// All entries of a kind.
    pub fn section(self, section: Section) -> Span {
        Span::prefix(&self.start(&[section as i64]))
    }

    /// Some pages of an object.
    pub fn pages(self, oid: u32, pages: std::ops::Range<i64>) -> Span {
        Span::new(self.key(Section::Pages, oid, pages.start), Some(self.key(Section::Pages, oid, pages.end)))
    }
}

/// The arguments of [`Space::key`].
///
/// # Errors
/// It is no such key.
pub fn parse(key: &[u8]) -> Result<(Section, u32, i64), KeyError> {
    let mut columns = IndexKey::parse(key)?.columns;
    let mut next = || columns.read_int(Direction::Ascending);
    let section = match next()? {
        1 => Section::Pages,
        2 => Section::Comments,
        _ => Section::Heads,
    };
    Ok((section, next()? as u32, next()?))
}
