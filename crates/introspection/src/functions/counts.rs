//! The functions that read or reset the counts of the statistics views. The executor evaluates them.

use super::CatalogFunction;

impl CatalogFunction {
    /// Whether it reads or resets counts.
    pub fn is_about_counts(self) -> bool {
        use CatalogFunction as F;
        self.counted_columns().is_some()
            || matches!(
                self,
                F::ResetCounts | F::ResetRelationCounts | F::ResetSharedCounts | F::ResetStatementCounts
            )
    }

    /// The column that it reads for an index or a database, and the one for a table. A name is empty where there is none.
    pub fn counted_columns(self) -> Option<[&'static str; 2]> {
        use CatalogFunction as F;
        Some(match self {
            F::Scans => ["idx_scan", "seq_scan"],
            F::ReturnedRows => ["idx_tup_read", "seq_tup_read"],
            F::InsertedRows => ["", "n_tup_ins"],
            F::UpdatedRows => ["", "n_tup_upd"],
            F::DeletedRows => ["", "n_tup_del"],
            F::LiveRows => ["", "n_live_tup"],
            F::DeadRows => ["", "n_dead_tup"],
            F::ChangedRows => ["", "n_mod_since_analyze"],
            F::LastVacuum => ["", "last_vacuum"],
            F::LastAnalyze => ["", "last_analyze"],
            F::LastAutoAnalyze => ["", "last_autoanalyze"],
            F::Commits => ["xact_commit", ""],
            F::Rollbacks => ["xact_rollback", ""],
            _ => return None,
        })
    }
}
