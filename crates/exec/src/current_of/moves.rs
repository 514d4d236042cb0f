//! The log of the rows that a transaction deletes or gives other keys, while it has cursors on their tables.
//! For a cursor that locks its rows, it also has those that are updated in place.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};

use meridian_catalog::TableId;
use meridian_datum::{Datum, Result, SqlError, SqlState};

use super::CursorScan;
use crate::memory::MemoryAccount;
use crate::node_memory::Holding;

/// Numbers the writes in the log. The rows of one step move at once, and so may trade their keys.
pub(crate) type Step = u64;

/// A primary key that a row has left, and its next one unless the row was deleted.
pub(super) type Move = (Vec<Datum>, Option<Vec<Datum>>);

/// The key that stands for all rows of a table, for TRUNCATE.
pub(super) const ALL_ROWS: Vec<Datum> = Vec::new();

/// The memory of an entry beside its values, in a tree whose nodes are half full.
const ENTRY_BYTES: usize = 128;

/// Invariant: each move since a watched scan began is in the log, unless the scan is lost, or the move is a deletion and
/// no row has come to a watched table after it.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    watched: Vec<Watched>,
    next: Step,
    /// Made at the first move, which most transactions never log.
    log: Option<Box<Log>>,
}

#[derive(Debug)]
struct Watched {
    scan: Weak<CursorScan>,
    /// The first step that the scan has not seen; `None` once it is lost.
    first: Option<Step>,
}

#[derive(Debug)]
struct Log {
    entries: BTreeMap<(TableId, Vec<Datum>, Step), Option<Vec<Datum>>>,
    /// The rows that were updated under their keys. They have a memory limit of their own, so they never crowd out moves.
    updates: BTreeSet<(TableId, Vec<Datum>, Step)>,
    update_bytes: usize,
    /// The steps that rollbacks have undone, ascending and disjoint.
    undone: Vec<Range<Step>>,
    bytes: usize,
    memory: Holding,
    /// The memory limit was reached, so later moves are missing.
    is_full: bool,
}

impl Moves {
    pub(super) fn watch(&mut self, scan: &Arc<CursorScan>) {
        self.forget_closed();
        self.watched.push(Watched { scan: Arc::downgrade(scan), first: Some(self.next) });
    }

    fn forget_closed(&mut self) {
        self.watched.retain(|watched| watched.scan.strong_count() > 0);
        if self.watched.is_empty() {
            self.log = None;
        }
    }

    fn watched(&self, scan: &Arc<CursorScan>) -> Option<&Watched> {
        self.watched.iter().find(|watched| watched.scan.as_ptr() == Arc::as_ptr(scan))
    }

    /// `false` for a scan of an earlier transaction.
    pub(super) fn watches(&self, scan: &Arc<CursorScan>) -> bool {
        self.watched(scan).is_some()
    }

    /// Logs one step, if a cursor needs it. `adds_rows`: the step also puts rows under new keys.
    ///
    /// A write never fails for the log's size, since few cursors are used with WHERE CURRENT OF.
    pub(super) fn note(
        &mut self,
        table: TableId,
        moves: &mut dyn Iterator<Item = Move>,
        adds_rows: bool,
        account: &MemoryAccount,
    ) {
        self.forget_closed();
        let mut scans = self.watched.iter().filter_map(|watched| watched.first.and(watched.scan.upgrade()));
        if !scans.any(|scan| scan.tables.contains(&table)) {
            return;
        }
        let log = self.log.get_or_insert_with(|| Box::new(Log::new(account)));
        while !log.is_full
            && let Some((from, to)) = moves.next()
        {
            let values = from.iter().chain(to.iter().flatten());
            log.bytes +=
                ENTRY_BYTES + values.map(|value| size_of::<Datum>() + value.heap_size()).sum::<usize>();
            log.entries.insert((table, from, self.next), to);
            log.is_full = log.bytes > account.limits().0;
        }
        log.memory.set(log.bytes + log.update_bytes);
        self.next += 1;
        if log.is_full && adds_rows {
            self.watched.iter_mut().for_each(|watched| watched.first = None);
            self.log = None;
        }
    }

    /// Logs rows that were updated under their keys, if a locking cursor needs them and the memory limit allows.
    pub(super) fn note_updates(
        &mut self,
        table: TableId,
        keys: &mut dyn Iterator<Item = Vec<Datum>>,
        account: &MemoryAccount,
    ) {
        self.forget_closed();
        let mut scans = self.watched.iter().filter_map(|watched| watched.first.and(watched.scan.upgrade()));
        if !scans.any(|scan| scan.keys.are_locked && scan.tables.contains(&table)) {
            return;
        }
        let log = self.log.get_or_insert_with(|| Box::new(Log::new(account)));
        while log.update_bytes <= account.limits().0
            && let Some(key) = keys.next()
        {
            log.update_bytes +=
                ENTRY_BYTES + key.iter().map(|value| size_of::<Datum>() + value.heap_size()).sum::<usize>();
            log.updates.insert((table, key, self.next));
        }
        log.memory.set(log.bytes + log.update_bytes);
        self.next += 1;
    }

    /// `true` if the log has an update or the deletion of the row that a scan has seen under `key`.
    pub(super) fn has_changed(&self, scan: &Arc<CursorScan>, table: TableId, key: Vec<Datum>) -> bool {
        let first = self.watched(scan).and_then(|watched| watched.first);
        let (Some(first), Some(log)) = (first, &self.log) else { return false };
        log.next_move(table, &key, first).is_some()
            || log
                .updates
                .range((table, key.clone(), first)..(table, key, Step::MAX))
                .any(|(_, _, step)| !log.is_undone(*step))
    }

    /// The first step that a rollback to this moment undoes.
    pub(crate) fn mark(&self) -> Step {
        self.next
    }

    pub(crate) fn roll_back_to(&mut self, mark: Step) {
        if let Some(log) = self.log.as_mut().filter(|_| mark < self.next) {
            log.undone.truncate(log.undone.partition_point(|steps| steps.start < mark));
            log.undone.push(mark..self.next);
        }
    }

    /// The present key of the row that a scan has seen under `key`; `None` if the log has its deletion.
    ///
    /// # Errors
    /// 53200 if the scan is lost.
    pub(super) fn follow(
        &self,
        scan: &Arc<CursorScan>,
        table: TableId,
        mut key: Vec<Datum>,
    ) -> Result<Option<Vec<Datum>>> {
        let first = self.watched(scan).map(|watched| watched.first.ok_or_else(too_many_moves)).transpose()?;
        let (Some(mut first), Some(log)) = (first, &self.log) else { return Ok(Some(key)) };
        if log.next_move(table, &ALL_ROWS, first).is_some() {
            return Ok(None);
        }
        while let Some((step, to)) = log.next_move(table, &key, first) {
            let Some(to) = to else { return Ok(None) };
            (key, first) = (to.clone(), step + 1);
        }
        Ok(Some(key))
    }
}

impl Log {
    fn new(account: &MemoryAccount) -> Log {
        Log {
            entries: BTreeMap::new(),
            updates: BTreeSet::new(),
            update_bytes: 0,
            undone: Vec::new(),
            bytes: 0,
            memory: account.node().holding(),
            is_full: false,
        }
    }

    /// The first step from `first` on in which a row has left the key, and where it went.
    fn next_move(&self, table: TableId, key: &[Datum], first: Step) -> Option<(Step, &Option<Vec<Datum>>)> {
        let moves = self.entries.range((table, key.to_vec(), first)..(table, key.to_vec(), Step::MAX));
        moves.map(|((_, _, step), to)| (*step, to)).find(|(step, _)| !self.is_undone(*step))
    }

    fn is_undone(&self, step: Step) -> bool {
        let at = self.undone.partition_point(|steps| steps.end <= step);
        self.undone.get(at).is_some_and(|steps| steps.contains(&step))
    }
}

fn too_many_moves() -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory to follow the rows of a cursor")
        .with_detail("The transaction has deleted too many rows, or changed too many primary keys, since it opened the cursor.")
        .with_hint("Open the cursor again, or raise statement_memory_limit.")
}
