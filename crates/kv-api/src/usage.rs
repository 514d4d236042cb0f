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
    /// The number of the table's or the database's descriptor.
    pub table: u32,
    /// The index's number within the table; [`Usage::WHOLE`] for writes and for scans of all rows.
    pub index: u32,
    /// By [`Use`].
    pub counts: [u64; 5],
}

impl Usage {
    /// No index has this number.
    pub const WHOLE: u32 = 0;
    /// In the place of an index: a table's counts since it was last analyzed.
    pub const SINCE_ANALYZE: u32 = u32::MAX;
    /// How often each kind of [`Upkeep`] happened.
    pub const UPKEEP: u32 = u32::MAX - 1;
    /// When each happened last, in microseconds of the PostgreSQL epoch.
    pub const LAST_UPKEEP: u32 = u32::MAX - 2;
    /// The counts of all indexes of a database.
    pub const INDEXES: u32 = u32::MAX - 3;
    /// A database's commits and rollbacks.
    pub const TRANSACTIONS: u32 = u32::MAX - 4;
    /// A database's sessions, and their microseconds: in all, active, and idle in a transaction.
    pub const SESSIONS: u32 = u32::MAX - 5;
    /// A database's temporary files, under [`Use::Inserted`].
    pub const TEMPORARY_FILES: u32 = u32::MAX - 6;
    /// Their bytes.
    pub const TEMPORARY_BYTES: u32 = u32::MAX - 7;

    /// These counts together with others of the same kind.
    pub fn merged(&self, others: [u64; 5]) -> [u64; 5] {
        let merge = if self.index == Usage::LAST_UPKEEP { u64::max } else { u64::saturating_add };
        std::array::from_fn(|at| merge(self.counts[at], others[at]))
    }
}

/// Maintenance that is counted and timed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upkeep {
    /// The statement VACUUM.
    Vacuum,
    /// The statement ANALYZE.
    Analyze,
    /// An analysis that a node began by itself.
    AutoAnalyze,
    /// The counts were reset.
    Reset,
    /// A node noticed that the table or the index was scanned. It is only timed.
    Scan,
}
