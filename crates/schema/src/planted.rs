//! Bugs that only tests can switch on, to show that their checks find them.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// The removal of an index abandons all that its storage has in the family.
    IndexTakesItsTableAlong,
    /// A clean-up abandons only the storage's own span.
    RemovalForgetsFamily,
    /// A backup takes a table's new storage in a family for one that the backup before it has.
    BackupMissesRewrite,
    /// A restore declares a family, and writes the rows under the keys of the backup.
    RestoredRowsLieApart,
    /// A failed restore abandons only the storages' own spans.
    FailedRestoreLeavesMembers,
    /// KEEP deletes chains that another schedule keeps for longer.
    KeepIgnoresOtherSchedules,
    /// A table is analyzed again within a minute of its last automatic analysis.
    AnalysisHasNoPause,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    /// Each test has a runtime of one thread.
    pub static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "planted-bugs")]
pub(crate) fn has(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn has(_bug: Bug) -> bool {
    false
}
