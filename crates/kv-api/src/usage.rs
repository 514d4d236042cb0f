//! How often tables are read and written, as each node counts it for `pg_stat_user_tables`.

/// What is counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Use {
    /// Scans that began, and keys that were looked up.
    Scans,
    /// Rows that they found.
    Read,
    /// Rows that were inserted, whatever became of the transaction.
    Inserted,
    /// The same of updates.
    Updated,
    /// The same of deletions.
    Deleted,
}

/// The counts of a table or of one of its indexes since a node started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The number of the table's descriptor.
    pub table: u32,
    /// The index's number within the table; [`Usage::WHOLE`] for writes and for scans of all rows.
    pub index: u32,
    /// By [`Use`].
    pub counts: [u64; 5],
}

impl Usage {
    /// No index has this number.
    pub const WHOLE: u32 = 0;
}
