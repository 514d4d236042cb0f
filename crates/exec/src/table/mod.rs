//! The encoding of rows and index entries as keys and values.
//!
//! ```text
//! row    key    table/1/primary key columns         (nested: parent's row key / table/1/further columns)
//!        value  columns by id: all that the key does not hold exactly
//! entry  key    table/index/index columns/primary key columns that are not among them
//!        value  columns by id: stored ones, and key columns that the key does not hold exactly
//! unique key    table/index/index columns           (with the suffix above where some column is NULL)
//!        value  as above, and the primary key columns
//! token  key    table/index/token/primary key columns
//!        value  columns by id: primary key columns that the key does not hold exactly
//! ```
//!
//! - A key holds a value *exactly* unless equal values can print differently: `1.0` and `1.00`, `-0`, blank-padded
//!   strings, intervals. Such columns are also stored in the value, and read from there.
//! - A row written before ADD COLUMN lacks the column, and reads it as `ColumnDesc::missing`. So a NULL in such a
//!   column is stored explicitly. Index entries always hold the actual value.
//! - An inverted index has one entry for each token of a row. Other indexes have one for each row. A partial index has
//!   entries only for rows that satisfy its condition.
//! - An index expression counts as a column whose ordinal follows the table's. A *full* row includes those values.
//! - During an online rewrite, a table has a *successor* in another storage. Writers maintain each index of the
//!   successor, the primary one included, like a secondary index of the table.
//! - In a REGIONAL BY ROW table the row's region follows `table/index`, and is in no value ([`Homes`], [`holders`]).
//! - In a [family](meridian_keys::family) a key is `family/0/tenant/table/index/further columns`, with the same value.
//! - A row has references in the place of its [large values](crate::large). Index entries hold the values themselves.
//! - Generated columns are stored like others. Writers compute them with `TableWriter::complete`.

mod claims;
mod columns;
mod conflict;
mod entries;
mod generated;
mod homes;
mod key;
mod narrowing;
mod numbers;
mod pages;
mod reader;
mod sketch;
mod spans;
mod stored;
mod successor;
mod types;
mod writer;

pub use claims::{Wanted, holders};
pub(crate) use conflict::misfit;
pub use conflict::{awaits_schema_change, check_writable, held_by_job, outdated_plan, unfinished_change};
pub use entries::{Entries, all_entries};
pub(crate) use generated::follows_writer;
pub use homes::{Hit, Homes, Through, in_region};
pub use key::{Prefix, pieces_span, push_datum};
pub use numbers::lacks_numbers;
pub use reader::{Decoded, IndexReader};
pub use successor::Occasion;
pub use writer::{EntryBuffer, IndexWriter, TableWriter};

pub(crate) use claims::{conflicts, lock_moves};
pub(crate) use homes::Search;
pub(crate) use key::{after_token, key_direction, push_token, push_token_start};
pub(crate) use narrowing::{Narrowing, narrow_by_parents};
pub use pages::listed_pages;
pub(crate) use pages::relation_size;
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
