//! Finds the row on which a cursor stands, for `WHERE CURRENT OF` (docs/decisions/0167).
//!
//! A cursor knows its row by the primary key that it had when the cursor was opened. Since then, the row may have been
//! deleted or given another key, and another row may have taken that one.
//!
//! ```text
//!   the cursor's key --[others' commits: `history`]--> the same row --[own writes: `moves`]--> its present key
//! ```
//! Other transactions come first, because this one has locked the row before it wrote it.
//!
//! Invariant: the statement changes the cursor's row, or no row if that one is deleted, or it fails.

mod history;
mod moves;
mod tracker;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_datum::{Datum, Result, SqlError, SqlState, to_text};
use meridian_kv_api::{KvTxn, Reads};
use meridian_plan::cursor::{CurrentOf, CursorKeys};
use meridian_types::Timestamp;

use crate::context::Statement;
use crate::eval::Row;
use crate::kv_error::sql_error;
use history::{Fate, History, Newcomers};
pub(crate) use moves::Step;
pub(crate) use tracker::{LoopCursor, Tracker};

/// The read of a table from which a cursor has its rows.
pub struct CursorScan {
    keys: CursorKeys,
    catalog: Arc<CatalogSnapshot>,
    /// The table, and those below it.
    tables: BTreeSet<TableId>,
    /// A timestamp at which the committed rows had these keys. `None` inside if the clock had no bound, which does not
    /// stop a cursor of an available transaction.
    read_at: OnceLock<Option<Timestamp>>,
    newcomers: Newcomers,
}

impl std::fmt::Debug for CursorScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CursorScan").field("tables", &self.tables).field("read_at", &self.read_at).finish()
    }
}

impl CursorScan {
    /// Call it before the statement runs. `None` unless that is the query of a cursor and gives keys.
    pub fn begin(stmt: &Statement) -> Option<Arc<CursorScan>> {
        let keys = stmt.planned.cursors.keys.clone()?;
        let tables =
            stmt.catalog.written_tables(&keys.layout.table, true).iter().map(|table| table.id).collect();
        let (catalog, read_at, newcomers) = (stmt.catalog.clone(), OnceLock::new(), Newcomers::default());
        let scan = Arc::new(CursorScan { keys, catalog, tables, read_at, newcomers });
        stmt.deferred.tracker(|tracker| tracker.moves.watch(&scan));
        Some(scan)
    }

    /// Call it when the query has given rows, before the transaction takes another snapshot.
    pub fn note_read(&self, stmt: &Statement) {
        self.read_at.get_or_init(|| {
            let snapshot = statement_snapshot(&*stmt.txn).filter(|_| !self.keys.are_locked);
            snapshot.or_else(|| after_locked_rows(stmt).ok())
        });
    }

    /// `true` if the query locks its rows.
    pub fn locks(&self) -> bool {
        self.keys.are_locked
    }

    /// `true` if the cursor passes over the row with these key columns. As in PostgreSQL, a cursor that locks its rows
    /// does not give those that its transaction has updated or deleted since it was opened.
    pub fn skips(self: &Arc<Self>, stmt: &Statement, values: &[Datum]) -> bool {
        self.locks()
            && self.keys.layout.row(&self.catalog, values).is_some_and(|(table, key)| {
                stmt.deferred.tracker(|tracker| tracker.moves.has_changed(self, table.id, key))
            })
    }
}

/// The snapshot of the last statement, if it has made one.
pub fn statement_snapshot(kv: &dyn KvTxn) -> Option<Timestamp> {
    kv.read_timestamp().or_else(|| {
        let at = kv.swap_snapshot(None);
        kv.swap_snapshot(at);
        at
    })
}

/// A timestamp at or above all commits to the keys that the transaction has locked. A lock is passed on before commit
/// wait, so the present may not be late enough.
fn after_locked_rows(stmt: &Statement) -> Result<Timestamp> {
    Ok(stmt.kv.now().map_err(sql_error)?.latest().max(stmt.txn.newest_locked()))
}

/// Where a cursor stands.
#[derive(Clone, Debug, Default)]
pub struct CursorPlace {
    /// `None` unless each of its rows is a row of one table.
    pub scan: Option<Arc<CursorScan>>,
    /// The key columns of the current row; `None` before the first row and behind the last.
    pub key: Option<Vec<Datum>>,
}

/// The row of a cursor, as its query gave it.
struct Current {
    scan: Arc<CursorScan>,
    values: Vec<Datum>,
    /// The client has the cursor, not a routine.
    is_portal: bool,
}

impl Statement {
    /// Finds the rows that the statement's `WHERE CURRENT OF` clauses name. Call it before a write reads its rows.
    pub(crate) async fn find_cursor_rows(&self) -> Result<()> {
        let clauses = &self.planned.cursors.current_of;
        if !clauses.is_empty() && self.cursor_rows.get().is_none() {
            let mut rows = Vec::with_capacity(clauses.len());
            for clause in clauses {
                rows.push(Box::pin(self.find_cursor_row(clause)).await?);
            }
            self.cursor_rows.get_or_init(|| rows);
        }
        Ok(())
    }

    /// The values for the clause's condition; `None` if the write has no row to change.
    async fn find_cursor_row(&self, clause: &CurrentOf) -> Result<Option<Vec<Datum>>> {
        let name = &self.cursor_name(clause)?;
        let target = &clause.layout.table;
        let is_written = |id: TableId| {
            id == target.id
                || self.catalog.written_tables(target, clause.goes_below).iter().any(|t| t.id == id)
        };
        let concerns =
            |scan: &CursorScan| scan.tables.contains(&target.id) || is_written(scan.keys.layout.table.id);
        let Current { scan, values, is_portal } =
            self.current_row((name, clause.variable.is_some()), &target.name, &concerns)?;
        let (then, key) =
            scan.keys.layout.row(&scan.catalog, &values).ok_or_else(|| not_a_scan(name, &target.name))?;
        let Some(table) = self.catalog.table(then.id).filter(|table| is_written(table.id)) else {
            return Ok(None);
        };

        let is_held_over = !self.deferred.tracker(|tracker| tracker.moves.watches(&scan));
        let history =
            History::new(self, &scan, table, is_held_over).ok_or_else(|| rewritten(name, &table.name))?;
        // At the other levels, a row that has changed since the snapshot is a conflict.
        let is_exposed = is_held_over || (self.txn.reads() == Reads::Statement && !scan.keys.are_locked);
        match if is_exposed { history.fate(&key).await? } else { Fate::Stays } {
            Fate::Stays => {}
            Fate::Deleted => return Ok(None),
            // A retry would put the client's cursor on the other row, which may look the same to the journal.
            Fate::Unknown => return Err(lost_row(name, !is_portal && !is_held_over)),
        }
        let key = self.deferred.tracker(|tracker| tracker.moves.follow(&scan, table.id, key))?;
        Ok(key.map(|key| clause.layout.values(table, &key)))
    }

    fn cursor_name(&self, clause: &CurrentOf) -> Result<String> {
        let Some(variable) = &clause.variable else { return Ok(clause.cursor.clone()) };
        Ok(match self.ctx().scope().datum(variable, Row::None)? {
            Datum::Null => clause.cursor.clone(),
            name => to_text(&self.eval, &name, &variable.ty()),
        })
    }

    /// The row of a cursor whose scan `concerns` the table. A routine and the client may each have a cursor of one name.
    /// As in FETCH, a variable then means the routine's, and a plain name the client's.
    fn current_row(
        &self,
        (name, is_variable): (&str, bool),
        table: &str,
        concerns: &dyn Fn(&CursorScan) -> bool,
    ) -> Result<Current> {
        let (CursorPlace { scan, key }, is_portal) =
            match (self.deferred.cursor_place(name), self.session.cursor_place(name)) {
                (Some(place), portal) if is_variable || portal.is_none() => (place, false),
                (_, portal) => (portal.ok_or_else(|| no_cursor(name))?, true),
            };
        let scan = scan.filter(|scan| concerns(scan)).ok_or_else(|| not_a_scan(name, table))?;
        let values = key.ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_CURSOR_STATE,
                format!("cursor \"{name}\" is not positioned on a row"),
            )
        })?;
        Ok(Current { scan, values, is_portal })
    }

    /// `CatalogFunction::CursorValue`
    pub(crate) fn cursor_value(&self, args: &[Datum]) -> Result<Datum> {
        let number = |at: usize| args[at].expect_int().unwrap_or_default() as usize;
        let rows = self
            .cursor_rows
            .get()
            .ok_or_else(|| SqlError::internal("the cursor's row was not looked for"))?;
        Ok(rows[number(0)].as_ref().map_or(Datum::Null, |values| values[number(1)].clone()))
    }

    /// `meridian_cursor_key(cursor, table, n)`
    pub(crate) fn cursor_key(&self, args: &[Datum]) -> Result<Datum> {
        let (Some(name), Some(oid), Some(at)) =
            (args[0].expect_str(), args[1].expect_int(), args[2].expect_int())
        else {
            return Ok(Datum::Null);
        };
        let id = TableId(oid as u32);
        let called = self.catalog.table(id).map_or("", |table| table.name.as_str());
        let Current { scan, values, .. } =
            self.current_row((name, false), called, &|scan| scan.keys.layout.table.id == id)?;
        let table = &scan.keys.layout.table;
        let ordinal = *table.key_ordinals().get(at as usize).ok_or_else(|| not_a_scan(name, called))?;
        Ok(match &values[at as usize] {
            Datum::Null => Datum::Null,
            value => Datum::from(to_text(&self.eval, value, &table.columns[ordinal].ty.of_values())),
        })
    }
}

/// 34000
pub(crate) fn no_cursor(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

fn not_a_scan(cursor: &str, table: &str) -> SqlError {
    let message = format!("cursor \"{cursor}\" is not a simply updatable scan of table \"{table}\"");
    SqlError::new(SqlState::INVALID_CURSOR_STATE, message)
}

fn rewritten(cursor: &str, table: &str) -> SqlError {
    let message = format!("table \"{table}\" was rewritten after cursor \"{cursor}\" had read it");
    SqlError::new(SqlState::INVALID_CURSOR_STATE, message).with_hint("Open the cursor again.")
}

fn lost_row(cursor: &str, is_retried: bool) -> SqlError {
    let error = SqlError::conflict("could not serialize access due to concurrent update");
    let error = if is_retried { error } else { error.without_retry() };
    error
        .with_detail(format!(
            "The row of cursor \"{cursor}\" may have been replaced, or given another primary key."
        ))
        .with_hint("Open the cursor again. FOR UPDATE keeps its rows in place.")
}
