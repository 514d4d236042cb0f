//! Rows that do not fit into memory.
//!
//! ```text
//!   operator ── Sorter, RowStore, Partitions ── SpillFile ── TemporaryFiles
//!                 memory first, then blocks      one file     the node's folder
//! ```
//! Each holds rows in memory as long as the statement's account has room ([`crate::memory::Share`]), and writes them into a
//! file of its own from then on. A file ends with its operator, also when the statement is cancelled. Other processes
//! never read these files, so their format may change with every build.
//!
//! Reading and writing happens on threads for blocking calls, a block at a time: the statement's own thread goes on with other
//! tasks, and a statement that is cancelled does not wait for the disk.

use meridian_tuning::tunable;

mod file;
mod folder;
mod order;
mod rows;
mod sorter;
mod tape;

pub use folder::TemporaryFiles;
pub(crate) use order::sorted_rows;
pub(crate) use rows::{LEVELS, Part, Partitions, RowStore, StoredRows};
pub(crate) use sorter::{SortedRows, Sorter};
pub use tape::Tape;

tunable! {
    /// Rows of a block, at most: operators expect batches of a few thousand.
    const BLOCK_ROWS: usize = 4096, small = 16;
}

/// What an operator has needed, for EXPLAIN ANALYZE.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spent {
    /// The most memory that it held at a time, in bytes.
    pub(crate) memory: u64,
    /// What it wrote into files, in bytes.
    pub(crate) disk: u64,
    /// In how many parts it has looked at its rows.
    pub(crate) batches: u64,
}
