//! A transaction's records by which cursors, its own and those of others, tell the rows of a key apart.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use meridian_catalog::TableId;
use meridian_datum::Result;
use meridian_datum::row::update_mark::continues;
use meridian_types::{Key, Span};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::CursorPlace;
use super::moves::{ALL_ROWS, Move, Moves};
use crate::carry::Departure;
use crate::changes::Written;
use crate::context::Statement;
use crate::dml::TableRow;
use crate::foreign_keys::Deferred;
use crate::table::IndexWriter;

/// The cursor of a running `FOR ... IN cursor`.
#[derive(Debug)]
pub(crate) struct LoopCursor {
    pub(crate) name: String,
    pub(crate) place: Mutex<CursorPlace>,
}

/// A rollback to a savepoint concerns only `moves`.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    pub(crate) moves: Moves,
    /// The storages whose rows have kept their keys in a rewrite, each with its last timestamp.
    pub(super) departures: BTreeMap<TableId, Departure>,
    turnovers: SmallVec<[(TableId, Turnover); 2]>,
    loops: Vec<Weak<LoopCursor>>,
}

/// The transaction's changes to the set of a table's keys.
#[derive(Clone, Copy, Debug, Default)]
struct Turnover {
    has_vacated: bool,
    has_added: bool,
    /// It has added a row after it has vacated a key.
    may_have_refilled: bool,
}

impl Tracker {
    fn turnover(&self, table: TableId) -> Turnover {
        self.turnovers.iter().find(|(id, _)| *id == table).map(|(_, turnover)| *turnover).unwrap_or_default()
    }

    fn note_turnover(&mut self, table: TableId, vacates: bool, adds: bool) {
        let at = self.turnovers.iter().position(|(id, _)| *id == table).unwrap_or_else(|| {
            self.turnovers.push((table, Turnover::default()));
            self.turnovers.len() - 1
        });
        let turnover = &mut self.turnovers[at].1;
        turnover.has_vacated |= vacates;
        turnover.has_added |= adds;
        turnover.may_have_refilled |= adds && turnover.has_vacated;
    }

    /// `true` if the transaction has inserted rows into the table, or given them other keys.
    pub(super) fn has_added(&self, table: TableId) -> bool {
        self.turnover(table).has_added
    }

    /// Makes the cursor of a loop known by its name, until it is dropped.
    pub(crate) fn list_loop(&mut self, cursor: &Arc<LoopCursor>) {
        self.loops.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(cursor));
        self.loops.push(Arc::downgrade(cursor));
    }

    pub(crate) fn place_of_loop(&self, name: &str) -> Option<CursorPlace> {
        let cursor = self.loops.iter().filter_map(Weak::upgrade).find(|cursor| cursor.name == name)?;
        Some(cursor.place.lock().clone())
    }
}

impl Deferred {
    /// Tells the transaction's cursors that the rows of a storage have moved to its successor under the same keys.
    /// `departure` must have the storage's last timestamp.
    pub fn note_kept_keys(&self, storage: TableId, departure: Departure) {
        self.tracker(|tracker| tracker.departures.insert(storage, departure));
    }
}

impl Statement {
    /// Notes the primary keys that a write vacates, fills or updates.
    pub(crate) fn note_keys(&self, table: TableId, primary: &IndexWriter, rows: Written<'_>) {
        let key = |row: &TableRow| primary.own_columns().map(|at| row[at].clone()).collect();
        match rows {
            Written::Inserted(_) => self.note_inserted(table),
            Written::Deleted(rows) => self.note_step(table, rows.iter().map(|row| (key(row), None)), false),
            Written::Updated(old, new) => {
                let mut moved = old.iter().zip(new).filter(|(old, new)| primary.differs(old, new)).peekable();
                if moved.peek().is_some() {
                    self.note_step(table, moved.map(|(old, new)| (key(old), Some(key(new)))), true);
                }
                let mut keys = old.iter().map(key);
                self.deferred.tracker(|tracker| tracker.moves.note_updates(table, &mut keys, &self.memory));
            }
        }
    }

    pub(crate) fn note_inserted(&self, table: TableId) {
        self.note_step(table, std::iter::empty(), true);
    }

    /// Notes that TRUNCATE vacates all keys of a table.
    pub fn note_truncated(&self, table: TableId) {
        self.note_step(table, std::iter::once((ALL_ROWS, None)), false);
    }

    fn note_step(&self, table: TableId, moves: impl Iterator<Item = Move>, adds_rows: bool) {
        let mut moves = moves.peekable();
        self.deferred.tracker(|tracker| {
            tracker.note_turnover(table, moves.peek().is_some(), adds_rows);
            tracker.moves.note(table, &mut moves, adds_rows, &self.memory);
        });
    }

    /// `false` if the transaction has certainly neither moved the committed row of a stored key, nor put another there.
    pub(crate) fn may_have_replaced(
        &self,
        table: TableId,
        key: impl FnOnce() -> Result<Key>,
    ) -> Result<bool> {
        if !self.deferred.tracker(|tracker| tracker.turnover(table).may_have_refilled) {
            return Ok(false);
        }
        // The writes of a load have left the buffer.
        let Some(writes) = self.txn.buffered(&Span::point(&key()?)) else { return Ok(true) };
        let Some(write) = writes.first() else { return Ok(false) };
        Ok(!write.value.as_deref().map_or(Ok(false), continues)?)
    }
}
