//! Tables over keys: how rows and index entries are laid out, written and read.
//!
//! ```text
//! row    key    table/1/primary key columns         (interleaved: parent's row key / table/1/further columns)
//!        value  columns by id: all that the key does not hold exactly
//! entry  key    table/index/index columns/primary key columns that are not among them
//!        value  columns by id: stored ones, and key columns that the key does not hold exactly
//! unique key    table/index/index columns           (with the suffix above where some column is NULL)
//!        value  as above, and the primary key columns
//! token  key    table/index/token/primary key columns
//!        value  columns by id: primary key columns that the key does not hold exactly
//! ```
//! A row that is older than a column lacks it, and reads as what is missing (`ColumnDesc::missing`); NULLs of such columns are
//! in the value. Entries are made from rows as they read.
//!
//! An inverted index has an entry for each token of a row. All others have one for each row.
//!
//! A partial index has entries of the rows for which its condition is true. An expression in a key is a column like any
//! other, with an ordinal behind those of the table; a row with the values of an index's expressions is a *full* row.
//!
//! While a table is on its way to another storage, what its rows become there are entries like others: each index of the successor,
//! the primary one included, is an index of the table to whoever writes.
//!
//! Generated columns are in rows like others: each writer completes the rows that it makes ([`TableWriter::complete`]).
//!
//! A key holds a value exactly unless equal values may print differently: `1.0` and `1.00`, `-0`, blank-padded strings,
//! intervals. Such columns are in the value too, and read from there.

mod columns;
mod conflict;
mod entries;
mod generated;
mod key;
mod reader;
mod sketch;
mod spans;
mod stored;
mod successor;
mod writer;

pub use conflict::{REWRITE_LOCK, check_writable, outdated_plan};
pub use entries::{Entries, all_entries};
pub use key::{Prefix, push_datum};
pub use reader::{Decoded, IndexReader};
pub use successor::Occasion;
pub use writer::{EntryBuffer, IndexWriter, TableWriter};

pub(crate) use key::{after_token, push_token, push_token_start};
pub(crate) use reader::Layout;
pub(crate) use sketch::{list_token, sketch_of};
pub(crate) use spans::{KeySpans, evaluate as evaluate_spans};

use meridian_datum::SqlError;
use meridian_keys::KeyError;

/// XX001 for a stored key that cannot be decoded.
#[cold]
pub fn corrupted(e: KeyError) -> SqlError {
    SqlError::new(meridian_datum::SqlState::DATA_CORRUPTED, format!("malformed key: {e}"))
}
