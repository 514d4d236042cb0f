//! This node's counts of tables and databases since it started, or since they were reset.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::{CatalogSnapshot, DatabaseId, TableId, TableRef};
use meridian_kv_api::{Upkeep, Usage, Use};
use meridian_types::ReadMostly;

use crate::activity::SessionInfo;
use crate::node::Services;

/// By descriptor, and by index or kind of counts.
#[derive(Debug, Default)]
pub(crate) struct Counts(ReadMostly<BTreeMap<(u32, u32), Entry>>);

#[derive(Debug, Default)]
struct Entry {
    counts: [AtomicU64; 5],
    /// A table's database, whose totals keep the counts once the table is gone.
    database: Option<DatabaseId>,
    /// The revision of a table's statistics, and the counts at the time when this node first saw it.
    analyzed: (u64, [u64; 5]),
    /// The number of scans when it last changed, and the time at which this was noticed. Scans thus read no clock.
    scanned: (u64, u64),
}

impl Entry {
    fn read(&self) -> [u64; 5] {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// The share of a table's or an index's counts in those of the database.
    fn share(&self, index: u32) -> Option<Usage> {
        let index = if index == Usage::WHOLE { Usage::WHOLE } else { Usage::INDEXES };
        Some(Usage { table: self.database?.0, index, counts: self.read() })
    }
}

fn revision(catalog: &CatalogSnapshot, table: u32) -> u64 {
    catalog.statistics(TableId(table)).map_or(0, |known| known.revision())
}

impl Counts {
    fn add(&self, usage: impl IntoIterator<Item = Usage>) {
        let mut entries = self.0.write();
        usage.into_iter().for_each(|usage| merge(&mut entries, usage));
    }

    fn remove(&self, goes: impl Fn(u32) -> bool) {
        let mut entries = self.0.write();
        let mut shares = Vec::new();
        entries.retain(|(id, index), entry| {
            let goes = goes(*id);
            shares.extend(entry.share(*index).filter(|_| goes));
            !goes
        });
        shares.into_iter().for_each(|share| merge(&mut entries, share));
    }

    /// Forgets the tables that the catalog lacks. Those of open transactions and temporary ones begin anew by that.
    pub(crate) fn keep_those_of(&self, catalog: &CatalogSnapshot) {
        self.remove(|id| {
            meridian_catalog::relation_name(catalog, id).is_none()
                && catalog.database_by_id(DatabaseId(id)).is_none()
        });
        self.follow_statistics(catalog);
    }

    /// Dates the scans that have happened since the last call.
    pub(crate) fn date_scans(&self, now: i64) {
        for entry in self.0.write().values_mut() {
            let scans = entry.read()[Use::Scans as usize];
            if entry.scanned.0 != scans {
                entry.scanned = (scans, now.max(0) as u64);
            }
        }
    }

    /// Notices the tables that any node has analyzed.
    fn follow_statistics(&self, catalog: &CatalogSnapshot) {
        for ((id, _), entry) in self.0.write().iter_mut().filter(|((_, index), _)| *index == Usage::WHOLE) {
            let revision = revision(catalog, *id);
            if entry.analyzed.0 != revision {
                entry.analyzed = (revision, entry.read());
            }
        }
    }
}

fn merge(entries: &mut BTreeMap<(u32, u32), Entry>, usage: Usage) {
    let entry = entries.entry((usage.table, usage.index)).or_default();
    entry.counts = usage.merged(entry.read()).map(AtomicU64::new);
}

/// The counts of one session. They join the node's when it ends, so that its transactions touch nothing shared.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub commits: u64,
    pub rollbacks: u64,
    active_micros: u64,
    idle_in_transaction_micros: u64,
    /// Set if the session is not to be counted as a new one.
    pub reset_at: Option<i64>,
}

impl Tally {
    /// Counts the time that the session has spent in a state of `pg_stat_activity`.
    pub(crate) fn spend(&mut self, state: &str, micros: i64) {
        match state {
            "idle" => {}
            "active" => self.active_micros += micros.max(0) as u64,
            _ => self.idle_in_transaction_micros += micros.max(0) as u64,
        }
    }
}

impl Services {
    /// Counts reads of an index, or reads and writes of a whole table.
    pub(crate) fn note_use(&self, database: &str, table: TableId, index: u32, uses: &[(Use, u64)]) {
        let add = |entry: &Entry| {
            for (what, n) in uses {
                entry.counts[*what as usize].fetch_add(*n, Ordering::Relaxed);
            }
        };
        if let Some(entry) = self.usage.0.read().get(&(table.0, index)) {
            return add(entry);
        }
        let catalog = self.catalog.latest();
        let database = catalog.database(database).map(|d| d.id).filter(|id| id.0 != table.0);
        let new = Entry { database, analyzed: (revision(&catalog, table.0), [0; 5]), ..Entry::default() };
        add(self.usage.0.write().entry((table.0, index)).or_insert(new));
    }

    /// Records that a table was vacuumed or analyzed, or that counts were reset.
    pub(crate) fn note_upkeep(&self, id: u32, what: Upkeep) {
        let usage = |(index, n)| Usage {
            table: id,
            index,
            counts: std::array::from_fn(|at| if at == what as usize { n } else { 0 }),
        };
        self.usage.add([(Usage::UPKEEP, 1), (Usage::LAST_UPKEEP, self.clock.now().max(0) as u64)].map(usage));
        if matches!(what, Upkeep::Analyze | Upkeep::AutoAnalyze)
            && let Some(entry) = self.usage.0.write().get_mut(&(id, Usage::WHOLE))
        {
            entry.analyzed = (revision(&self.catalog.latest(), id), entry.read());
        }
    }

    /// The same for the tables that a statement names. Without any, it is about all of the database.
    pub fn note_upkeep_of(&self, database: &str, named: &[TableRef], what: Upkeep) {
        let catalog = self.catalog.latest();
        let all =
            catalog.database(database).filter(|_| named.is_empty()).map(|d| catalog.database_tables(d.id));
        named.iter().chain(all.into_iter().flatten()).for_each(|table| self.note_upkeep(table.id.0, what));
    }

    fn usage_of(&self, session: &SessionInfo) -> Vec<Usage> {
        let Some(table) = self.catalog.latest().database(&session.database).map(|d| d.id.0) else {
            return Vec::new();
        };
        let Tally { commits, rollbacks, active_micros, idle_in_transaction_micros, reset_at } = session.tally;
        let micros = (self.clock.now() - reset_at.unwrap_or(session.started)).max(0) as u64;
        vec![
            Usage { table, index: Usage::TRANSACTIONS, counts: [commits, rollbacks, 0, 0, 0] },
            Usage {
                table,
                index: Usage::SESSIONS,
                counts: [reset_at.is_none().into(), micros, active_micros, idle_in_transaction_micros, 0],
            },
        ]
    }

    /// Takes a session off the list, and keeps its counts.
    pub fn end_session(&self, id: u64) {
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.remove(&id) {
            self.usage.add(self.usage_of(&session.lock()));
        }
    }

    /// All counts of this node.
    pub(crate) fn counted(&self) -> Vec<Usage> {
        let catalog = self.catalog.latest();
        self.usage.follow_statistics(&catalog);
        self.usage.date_scans(self.clock.now());
        let mut sums = BTreeMap::new();
        // The list stays locked, or a session that ends meanwhile would count twice.
        let sessions = self.sessions.lock();
        sessions
            .values()
            .flat_map(|session| self.usage_of(&session.lock()))
            .for_each(|usage| merge(&mut sums, usage));
        for (&(table, index), entry) in self.usage.0.read().iter() {
            let counts = entry.read();
            merge(&mut sums, Usage { table, index, counts });
            entry.share(index).into_iter().for_each(|share| merge(&mut sums, share));
            let scanned = catalog.table(TableId(table)).and_then(|table| match index {
                Usage::WHOLE => Some(table.id.0),
                _ => table.all_indexes().find(|own| own.id.0 == index).map(|own| own.oid),
            });
            if let Some(table) = scanned {
                let counts =
                    std::array::from_fn(|at| if at == Upkeep::Scan as usize { entry.scanned.1 } else { 0 });
                merge(&mut sums, Usage { table, index: Usage::LAST_UPKEEP, counts });
            }
            if index == Usage::WHOLE {
                let counts = std::array::from_fn(|at| counts[at] - entry.analyzed.1[at]);
                merge(&mut sums, Usage { table, index: Usage::SINCE_ANALYZE, counts });
            }
        }
        sums.into_iter().map(|((table, index), sum)| Usage { table, index, counts: sum.read() }).collect()
    }

    /// Resets the counts of a database with its tables, of a table, of an index, or of a system view.
    pub(crate) fn reset_usage(&self, id: u32) {
        let catalog = self.catalog.latest();
        if let Some(database) = catalog.database_by_id(DatabaseId(id)) {
            for session in self.sessions.lock().values() {
                let mut session = session.lock();
                if session.database == database.name {
                    session.tally = Tally { reset_at: Some(self.clock.now()), ..Tally::default() };
                }
            }
            let tables: Vec<u32> = catalog.database_tables(database.id).map(|table| table.id.0).collect();
            self.usage.0.write().retain(|(of, _), entry| {
                entry.database != Some(database.id) && tables.binary_search(of).is_err()
            });
        } else if let Some((table, index)) = catalog.index_by_oid(id) {
            let entry = self.usage.0.write().remove(&(table.id.0, index.id.0));
            self.usage.add(entry.and_then(|entry| entry.share(index.id.0)));
        } else if crate::statistics::is_view(id) {
            self.statistics.reset();
        }
        self.usage.remove(|of| of == id);
        self.note_upkeep(id, Upkeep::Reset);
    }
}

impl Services {
    /// This node's counts of tables and databases.
    pub fn usage(&self) -> Vec<Usage> {
        self.counted()
    }
}
