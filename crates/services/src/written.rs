//! Statistics that follow the rows: what is written on this node is counted by table, and tables in which much has changed
//! are analyzed.
//!
//! Each node adds its counts to those of the others in the store, now and then. The node whose addition makes them enough
//! analyzes the table, so that one does and the others need not be asked. Within a minute of the last analysis, that
//! node asks again when the minute is over.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use meridian_catalog::{Analysis, TableId};
use meridian_types::{QuickMap, ReadMostly};
use tokio::time::Instant;

use crate::node::Services;
use crate::planted::{self, Bug};

/// How often a node looks at its counts.
const LOOK: Duration = Duration::from_secs(10);
/// So many looks a table is waited for that is written all the time.
const LOOKS_MAX: u32 = 6;
/// Counts below this part of a table's rows, and below [`FEW`], wait for the next look.
const PART: f64 = 0.02;
/// Rows that are too few to be worth a transaction.
const FEW: u64 = 50;

/// Rows written on this node, by table, that no other node knows of yet.
#[derive(Debug, Default)]
pub struct Written(ReadMostly<QuickMap<TableId, Count>>);

#[derive(Debug, Default)]
struct Count {
    rows: AtomicU64,
    /// How many there were at the last look, and how many looks found enough.
    seen: AtomicU64,
    looks: AtomicU32,
}

impl Count {
    /// The rows, if they are more than `few`; then they begin anew. Rows are counted before they are committed, so that a table
    /// is left alone until nothing is written for one look, or for [`LOOKS_MAX`] of them.
    fn take(&self, few: u64) -> Option<u64> {
        let rows = self.rows.load(Ordering::Relaxed);
        if rows <= few {
            return None;
        }
        let is_quiet = self.seen.swap(rows, Ordering::Relaxed) == rows;
        if !is_quiet && self.looks.fetch_add(1, Ordering::Relaxed) + 1 < LOOKS_MAX {
            return None;
        }
        self.seen.store(0, Ordering::Relaxed);
        self.looks.store(0, Ordering::Relaxed);
        Some(self.rows.swap(0, Ordering::Relaxed))
    }
}

impl Written {
    /// Rows of a table were written.
    pub(crate) fn note(&self, table: TableId, rows: u64) {
        if let Some(count) = self.0.read().get(&table) {
            count.rows.fetch_add(rows, Ordering::Relaxed);
            return;
        }
        self.0.write().entry(table).or_default().rows.fetch_add(rows, Ordering::Relaxed);
    }

    /// A table is to be analyzed, however little was written.
    pub fn ask(&self, table: TableId) {
        self.note(table, FEW + 1);
    }

    /// Takes off the rows by which ANALYZE has found a table changed. Rows that it could not see yet stay counted.
    pub fn deduct(&self, table: TableId, rows: u64) {
        if let Some(count) = self.0.read().get(&table) {
            let less = |counted: u64| Some(counted.saturating_sub(rows));
            count.rows.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less).ok();
        }
    }

    /// Drops the small counts of tables that do not exist. A large one may be of a table that is still being created.
    fn forget_dropped(&self, exists: impl Fn(TableId) -> bool) {
        self.0.write().retain(|table, count| exists(*table) || count.rows.load(Ordering::Relaxed) > FEW);
    }

    /// The counts that are more than `few` says; they begin anew.
    fn take(&self, few: impl Fn(TableId) -> u64) -> Vec<(TableId, u64)> {
        let counts = self.0.read();
        counts.iter().filter_map(|(table, count)| Some((*table, count.take(few(*table))?))).collect()
    }
}

impl Services {
    /// Analyzes tables in which much has changed, and renews the lists of their vectors, until `shutdown` resolves. The
    /// server spawns it once per node.
    pub async fn keep_statistics(self: Arc<Self>, shutdown: impl Future<Output = ()> + Send) {
        let services = match self.job_services() {
            Ok(services) => services,
            Err(error) => return tracing::error!(%error, "statistics cannot be kept on this node"),
        };
        // The learner runs whenever this loop waits.
        let shutdown = async {
            tokio::select! {
                biased;
                () = shutdown => {}
                () = self.learner.run(&services) => {}
            }
        };
        tokio::pin!(shutdown);
        // The tables that have changed enough, and when they may be analyzed again. No further write may come.
        let mut postponed: HashMap<TableId, Instant> = HashMap::new();
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = tokio::time::sleep(LOOK) => {}
            }
            let snapshot = self.catalog.latest();
            self.usage.keep_those_of(&snapshot);
            self.usage.date_scans(self.clock.now());
            self.written.forget_dropped(|table| snapshot.table(table).is_some());
            self.sequences.forget_idle();
            self.row_ids.keep_those_of(&snapshot);
            let few = |table| {
                let rows = snapshot.statistics(table).map_or(0.0, |known| known.rows);
                FEW.max((rows * PART) as u64)
            };
            let mut tables = self.written.take(few);
            for (id, at) in &postponed {
                if *at <= Instant::now() && tables.iter().all(|(written, _)| written != id) {
                    tables.push((*id, 0));
                }
            }
            for (id, rows) in tables {
                let services = services.clone();
                let analyzing =
                    services.pace.threads().spawn(async move { services.analyze_after(id, rows).await });
                let analyzed = tokio::select! {
                    biased;
                    () = &mut shutdown => return,
                    analyzed = analyzing => analyzed,
                };
                match analyzed {
                    Ok(Ok(Analysis::DueIn(_))) if planted::has(Bug::PostponedAnalysisIsForgotten) => {}
                    Ok(Ok(Analysis::DueIn(wait))) => {
                        postponed.insert(id, Instant::now() + Duration::from(wait));
                    }
                    Ok(Ok(Analysis::Due)) => {
                        postponed.remove(&id);
                        self.note_upkeep(id.0, meridian_kv_api::Upkeep::AutoAnalyze);
                        self.learner.note(&self.catalog.latest(), [id]);
                    }
                    Ok(Ok(Analysis::NotDue)) | Err(_) => {
                        postponed.remove(&id);
                    }
                    // A postponed table is tried again at the next look.
                    Ok(Err(error)) => tracing::debug!(%error, table = id.0, "a table was not analyzed"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_dropped_tables_go() {
        let written = Written::default();
        [(1, 2), (2, 2), (3, FEW + 1)]
            .into_iter()
            .for_each(|(table, rows)| written.note(TableId(table), rows));
        written.forget_dropped(|table| table == TableId(1));
        assert_eq!(
            [1, 2, 3].map(|table| written.0.read().contains_key(&TableId(table))),
            [true, false, true]
        );
    }

    #[test]
    fn rows_that_are_analyzed_already_count_no_more() {
        let written = Written::default();
        written.note(TableId(1), 100);
        written.note(TableId(2), 100);
        written.deduct(TableId(1), 120);
        written.deduct(TableId(2), 30);
        assert_eq!(written.take(|_| 10), []);
        assert_eq!(written.take(|_| 10), [(TableId(2), 70)]);
    }

    #[test]
    fn counts_are_taken_once_they_are_enough_and_rest() {
        let written = Written::default();
        written.note(TableId(1), 30);
        written.note(TableId(1), 30);
        written.note(TableId(2), 3);
        assert_eq!(written.take(|_| 10), [], "a transaction may be under way");
        assert_eq!(written.take(|_| 10), [(TableId(1), 60)]);
        assert_eq!(written.take(|_| 10), []);
        for _ in 1..LOOKS_MAX {
            written.note(TableId(2), 20);
            assert_eq!(written.take(|_| 10), []);
        }
        written.note(TableId(2), 20);
        assert_eq!(written.take(|_| 10), [(TableId(2), 123)], "a table that never rests has its turn, too");
    }
}
