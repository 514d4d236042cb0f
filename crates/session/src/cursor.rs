//! Cursors: a query whose rows are fetched by statements of their own.
//!
//! A cursor is a portal, as in PostgreSQL: it ends with its transaction, and the extended protocol can execute it by
//! name. Its rows are of the moment at which it was declared. They are made as they are fetched, unless the cursor
//! scrolls, outlives its transaction or is first asked to go back: then all are made at once, within the statement's
//! memory. So are those that are left when the transaction is about to write: what it writes is not for the cursor to
//! see.
//!
//! A savepoint keeps the cursors that it has found. Those declared after it go with a return to it.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableRef};
use meridian_datum::{Batch, DataType, Datum, SqlError, SqlState, to_text};
use meridian_exec::{CompiledPoint, Execution, Reservation, Statement, is_retry};
use meridian_plan::ddl::{AlterAction, Ddl};
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::session::FetchDirection;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::api::{CommandTag, ResultSink, RowDescription};
use crate::cache::CachedPlan;
use crate::control::only_in_block;
use crate::execute::drain;
use crate::extended::{cannot_be_run, duplicate_portal};
use crate::factory::CursorInfo;
use crate::portal::{Hold, Portal, PortalState, Running, Source};
use crate::session::Session;
use crate::statements::Prepared;
use crate::txn::journal::is_transient;

/// A cursor without SCROLL can go back until it has passed so many bytes of rows.
const BEHIND_BYTES_MAX: usize = 1 << 20;

/// Stored rows are copied for the client in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;
const PIECE_ROWS: usize = 4096;

fn reserved(statement: &Statement, rows: &Batch) -> Result<Reservation, SqlError> {
    let mut memory = statement.memory.reservation();
    memory.grow(rows.heap_size())?;
    Ok(memory)
}

fn plan_of_cursor(query: &PlannedStatement) -> Arc<CachedPlan> {
    Arc::new(CachedPlan::new(query.clone(), None, None, &CatalogSnapshot::default(), None))
}

/// `34000`
fn unknown_cursor(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

/// `55000`
fn only_forward() -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .with_hint("Declare it with SCROLL option to enable backward scan.")
}

/// The columns of a cursor's rows that are their keys in a table. They come behind those that the client sees.
#[derive(Clone, Debug)]
pub(crate) struct KeyColumns {
    pub(crate) table: u32,
    /// The number of the first.
    first: usize,
    types: Vec<DataType>,
}

impl KeyColumns {
    fn of(query: &PlannedStatement) -> Option<KeyColumns> {
        let columns = query.columns.as_deref()?;
        let first = columns.iter().position(|c| c.name.starts_with(KEY_COLUMN))?;
        let types = columns[first..].iter().map(|c| c.ty.clone()).collect();
        Some(KeyColumns { table: columns[first].origin.0, first, types })
    }

    /// The key of a row, as text.
    pub(crate) fn at(&self, batch: &Batch, row: usize, statement: &Statement) -> Vec<Option<String>> {
        let columns = self.types.iter().zip(self.first..);
        let text = |(ty, column): (&DataType, usize)| match batch.get(column, row) {
            Datum::Null => None,
            value => Some(to_text(&statement.eval, &value, ty)),
        };
        columns.map(text).collect()
    }

    /// What the client sees of rows.
    pub(crate) fn shown(&self, batch: &Batch) -> Batch {
        batch.project(&(0..self.first).collect::<Vec<_>>())
    }
}

/// Rows that are there, and a place among them.
pub(crate) struct Rows {
    all: Batch,
    /// The number of the row that was fetched last; 0 is before the first, and one more than there are is behind the
    /// last.
    at: i64,
    _memory: Reservation,
}

impl Rows {
    fn count(&self) -> i64 {
        self.all.len() as i64
    }

    /// What is left, as the extended protocol takes it.
    pub(crate) fn rest(&mut self) -> Option<Batch> {
        let numbers = self.go(FetchDirection::All);
        (!numbers.is_empty()).then(|| self.all.gather(&numbers))
    }

    /// Moves, and gives the rows on the way, counted from 0.
    fn go(&mut self, direction: FetchDirection) -> Vec<u32> {
        let (from, end) = (self.at, self.count() + 1);
        let rows = |numbers: &mut dyn Iterator<Item = i64>| -> Vec<u32> {
            numbers.filter(|n| (1..end).contains(n)).map(|n| (n - 1) as u32).collect()
        };
        let (to, is_one) = match direction {
            FetchDirection::All => (end, false),
            FetchDirection::AllBackward => (0, false),
            FetchDirection::Forward(0) => (from, true),
            FetchDirection::Forward(n) => (from.saturating_add(n), false),
            FetchDirection::Relative(n) => (from.saturating_add(n), true),
            FetchDirection::Absolute(n) if n < 0 => (end.saturating_add(n), true),
            FetchDirection::Absolute(n) => (n, true),
        };
        self.at = to.clamp(0, end);
        if is_one {
            return rows(&mut std::iter::once(self.at));
        }
        if self.at >= from { rows(&mut (from + 1..=self.at)) } else { rows(&mut (self.at..from).rev()) }
    }
}

/// Rows that were made before the transaction wrote.
pub(crate) struct Kept {
    batches: VecDeque<Batch>,
    /// An error among them, for when it is come to.
    error: Option<SqlError>,
    _memory: Reservation,
}

impl Kept {
    /// The next rows; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Batch>, SqlError> {
        match (self.batches.pop_front(), &self.error) {
            (None, Some(error)) => Err(error.clone()),
            (batch, _) => Ok(batch),
        }
    }
}

impl Running {
    /// Keeps rows that FETCH has passed, up to [`BEHIND_BYTES_MAX`].
    fn note_passed(&mut self, rows: impl FnOnce() -> Batch) {
        let Some(behind) = &mut self.behind else { return };
        let rows = rows();
        match behind.last_mut() {
            Some(last) => last.append(&rows),
            None => behind.push(rows),
        }
        if behind.iter().map(Batch::heap_size).sum::<usize>() > BEHIND_BYTES_MAX {
            self.behind = None;
        }
    }

    /// Lets a cursor without SCROLL go in either direction, as PostgreSQL does with simple queries.
    async fn turn_back(&mut self) -> Result<(), SqlError> {
        let behind = self
            .behind
            .take()
            .filter(|rows| rows.iter().map(Batch::len).sum::<usize>() as u64 == self.passed)
            .ok_or_else(only_forward)?;
        let types = self.statement.planned.columns.iter().flat_map(|columns| columns.iter()).map(|c| &c.ty);
        let mut all = Batch::with_capacity(types, 0);
        behind.iter().for_each(|rows| all.append(rows));
        let mut memory = self.statement.memory.reservation();
        while let Some(batch) = self.next().await? {
            memory.grow(batch.heap_size())?;
            all.append(&batch);
        }
        self.source = Source::Rows(Rows { all, at: self.passed as i64, _memory: memory });
        Ok(())
    }

    /// Makes what is left now.
    ///
    /// # Errors
    /// It does not fit into the statement's memory, or its transaction has met a conflict.
    async fn keep(&mut self) -> Result<(), SqlError> {
        let Source::Execution(execution) = &mut self.source else { return Ok(()) };
        let mut memory = self.statement.memory.reservation();
        let mut batches = VecDeque::new();
        let error = loop {
            match execution.next().await {
                Ok(Some(batch)) => {
                    memory.grow(batch.heap_size())?;
                    batches.push_back(batch);
                }
                Ok(None) => break None,
                Err(e) if is_transient(&e) => return Err(e),
                Err(e) => break Some(e),
            }
        };
        self.source = Source::Kept(Kept { batches, error, _memory: memory });
        Ok(())
    }
}

/// The tables that a change must not find in use, and the words that say what it does. Names may change under a cursor.
fn tables_to_itself(ddl: &Ddl) -> (&'static str, Vec<&TableRef>) {
    match ddl {
        Ddl::Several(changes) => {
            let tables = changes.iter().flat_map(|change| tables_to_itself(change).1);
            ("ALTER TABLE", tables.collect())
        }
        Ddl::Truncate { tables, .. } => ("TRUNCATE", tables.iter().collect()),
        Ddl::Drop(dropped) => ("DROP TABLE", dropped.tables.iter().collect()),
        Ddl::CreateIndex { table, .. } => ("CREATE INDEX", vec![table]),
        Ddl::AlterTable { table, actions } => {
            let is_name = |action: &AlterAction| {
                matches!(
                    action,
                    AlterAction::RenameTable { .. }
                        | AlterAction::RenameColumn { .. }
                        | AlterAction::RenameConstraint { .. }
                        | AlterAction::SetSchema { .. }
                )
            };
            let table = (!actions.iter().all(is_name)).then_some(table);
            ("ALTER TABLE", table.into_iter().collect())
        }
        _ => ("", Vec::new()),
    }
}

/// Rows to pass over, and rows to fetch behind them, from a place that so many rows are before.
fn steps(direction: FetchDirection, passed: u64) -> Result<(u64, u64), SqlError> {
    let forward = |n: i64| u64::try_from(n).ok().filter(|n| *n > 0).ok_or_else(only_forward);
    match direction {
        FetchDirection::Forward(n) => Ok((0, forward(n)?)),
        FetchDirection::All => Ok((0, u64::MAX)),
        FetchDirection::AllBackward => Err(only_forward()),
        FetchDirection::Relative(n) => Ok((forward(n)? - 1, 1)),
        FetchDirection::Absolute(n) => {
            let ahead =
                forward(n)?.checked_sub(passed).filter(|ahead| *ahead > 0).ok_or_else(only_forward)?;
            Ok((ahead - 1, 1))
        }
    }
}

/// The rows of a query that begins to run.
pub(crate) async fn source_of(
    query: &PlannedStatement,
    statement: &Arc<Statement>,
) -> Result<Source, SqlError> {
    if let StatementPlan::Query(_) = &query.plan {
        return Ok(Source::Execution(Execution::start(statement.clone())));
    }
    let point = CompiledPoint::new(&query.plan, &statement.catalog)?;
    let point = point.expect("a query is either run by operators or a point statement");
    let all = point.run(statement).await?.0.unwrap_or_default();
    let memory = reserved(statement, &all)?;
    Ok(Source::Rows(Rows { all, at: 0, _memory: memory }))
}

impl Session {
    /// DECLARE.
    pub(crate) async fn declare(
        &mut self,
        (name, scroll, hold): (&str, Option<bool>, bool),
        text: Arc<str>,
        query: &Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<(), SqlError> {
        if !hold && !self.transaction.as_ref().is_some_and(|t| t.is_block()) {
            return Err(only_in_block("DECLARE CURSOR"));
        }
        if self.portals.get(name).is_some() {
            return Err(duplicate_portal(name));
        }
        self.preserve_cursor_snapshots().await?;
        let statement = Arc::new(self.statement(query, params)?);
        let plan = plan_of_cursor(query);
        let source = match source_of(query, &statement).await? {
            Source::Execution(execution) if scroll == Some(true) || hold => {
                self.gather(execution, &statement).await?
            }
            source => source,
        };
        self.check_read()?;
        let behind = (query.is_read_only && scroll.is_none()).then(Vec::new);
        let running = Running { behind, ..Running::new(source, statement, KeyColumns::of(query)) };
        let prepared = Arc::new(Prepared::new(text, None, plan.clone(), true, self.now()));
        let hold = if hold { Hold::IfCommitted } else { Hold::Transaction };
        self.portals.insert(name, Portal::running(prepared, plan, running, hold));
        self.note_cursors();
        Ok(())
    }

    /// The transaction is about to write. What its cursors have yet to give is made now, as it was when they were
    /// declared.
    pub(crate) async fn materialize_cursors(&mut self) -> Result<(), SqlError> {
        let mut outcome = Ok(());
        for (name, mut portal) in self.portals.split_off(|portal| !portal.has_pending_reads()) {
            if let PortalState::Running(running) = &mut portal.state
                && outcome.is_ok()
            {
                outcome = running.keep().await;
            }
            self.portals.insert(&name, portal);
        }
        outcome
    }

    /// Refuses a schema change while a cursor of the transaction reads what it is about.
    pub(crate) fn check_unused(&self, ddl: &Ddl) -> Result<(), SqlError> {
        let (what, tables) = tables_to_itself(ddl);
        let Some(used) = tables.into_iter().find(|t| self.portals.any(|portal| portal.uses(t.id))) else {
            return Ok(());
        };
        let message = format!(
            "cannot {what} \"{}\" because it is being used by active queries in this session",
            used.name
        );
        Err(SqlError::new(SqlState::OBJECT_IN_USE, message))
    }

    /// Shows the cursors in `pg_cursors`.
    pub(crate) fn note_cursors(&self) {
        let named = self.portals.all().filter(|(name, _)| !name.is_empty());
        let cursors: Vec<CursorInfo> = named
            .map(|(name, portal)| CursorInfo {
                name: name.to_owned(),
                statement: portal.prepared.text().clone(),
                is_holdable: portal.is_holdable(),
                is_scrollable: portal.is_scrollable(),
                created: portal.prepared.created,
                place: portal.place(),
            })
            .collect();
        let mut info = self.info.lock();
        if !(cursors.is_empty() && info.cursors.is_empty()) {
            info.cursors = cursors;
        }
    }

    /// All rows of a query at once.
    async fn gather(&mut self, mut execution: Execution, statement: &Statement) -> Result<Source, SqlError> {
        let types = statement.planned.columns.iter().flat_map(|columns| columns.iter()).map(|c| &c.ty);
        let mut all = Batch::with_capacity(types, 0);
        let mut memory = statement.memory.reservation();
        while let Some(batch) = execution.next().await? {
            memory.grow(batch.heap_size())?;
            all.append(&batch);
        }
        Ok(Source::Rows(Rows { all, at: 0, _memory: memory }))
    }

    /// A transaction ends: portals do, but for those that outlive it.
    pub(crate) fn close_portals(&mut self, committed: bool) {
        let has_cursors = self.portals.all().any(|(name, _)| !name.is_empty());
        self.portals.retain(|p| p.survives(committed));
        if has_cursors {
            self.note_cursors();
        }
    }

    /// What FETCH from this cursor gives, where there is one.
    pub(crate) fn cursor_rows(&self, name: &str) -> Option<Arc<RowDescription>> {
        match self.portals.get(name) {
            Some(portal) => portal.rows.clone(),
            None => {
                let cursor =
                    self.transaction.as_ref()?.deferred.cursors(|cursors| cursors.open.get(name).cloned())?;
                plan_of_cursor(&cursor.query().1).rows.clone()
            }
        }
    }

    /// Makes a portal of the cursor that a function has opened under this name. From then on it is the client's alone.
    fn take_over(&mut self, name: &str) -> Result<(), SqlError> {
        let transaction = self.transaction.as_ref().filter(|_| self.portals.get(name).is_none());
        let Some(cursor) = transaction.and_then(|t| t.deferred.cursors(|cursors| cursors.open.remove(name)))
        else {
            return Ok(());
        };
        let (text, query) = cursor.query().clone();
        let types = query.columns.iter().flat_map(|columns| columns.iter()).map(|c| &c.ty);
        let mut all = Batch::with_capacity(types, 0);
        for row in cursor.rows() {
            all.push_with(|columns| {
                columns.iter_mut().zip(row).for_each(|(column, value)| column.push_ref(value));
                Ok::<(), SqlError>(())
            })?;
        }
        let (plan, statement) = (plan_of_cursor(&query), Arc::new(self.statement(&query, Vec::new())?));
        let memory = reserved(&statement, &all)?;
        let running = Running::new(
            Source::Rows(Rows { all, at: cursor.at as i64, _memory: memory }),
            statement,
            KeyColumns::of(&query),
        );
        let prepared = Arc::new(Prepared::new(text, None, plan.clone(), true, self.now()));
        self.portals.insert(name, Portal::running(prepared, plan, running, Hold::Transaction));
        Ok(())
    }

    /// FETCH and MOVE.
    pub(crate) async fn fetch_from(
        &mut self,
        (name, direction, is_move): (&str, FetchDirection, bool),
        describes: bool,
        rows: Option<&Arc<RowDescription>>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        self.take_over(name)?;
        let mut portal = self.portals.remove(name).ok_or_else(|| unknown_cursor(name))?;
        if portal.has_failed() {
            self.portals.insert(name, portal);
            return Err(cannot_be_run(name));
        }
        let rows = rows.cloned().or_else(|| portal.rows.clone()).unwrap_or_default();
        if describes && !is_move {
            sink.describe(&rows);
        }
        // One that Bind has made may not have begun.
        let fetched = match self.open_portal(&mut portal).await {
            Ok(()) => self.pull(&mut portal, direction, (!is_move).then_some(&*rows), sink).await,
            Err(e) => Err(e),
        };
        self.put_back(name, portal, &fetched);
        self.note_cursors();
        let count = fetched?;
        self.send_warnings(sink);
        sink.complete(if is_move { CommandTag::Move(count) } else { CommandTag::Fetch(count) });
        Ok(())
    }

    /// Takes rows from a cursor, and sends them where they are described. Returns how many there were.
    async fn pull(
        &mut self,
        portal: &mut Portal,
        direction: FetchDirection,
        rows: Option<&RowDescription>,
        sink: &mut dyn ResultSink,
    ) -> Result<u64, SqlError> {
        let Some(running) = portal.as_running() else {
            return if let FetchDirection::Absolute(_) = direction {
                Err(only_forward())
            } else {
                steps(direction, 0).map(|_| 0)
            };
        };
        if steps(direction, running.passed).is_err() && !matches!(running.source, Source::Rows(_)) {
            running.turn_back().await?;
        }
        if let Source::Rows(stored) = &mut running.source {
            let numbers = stored.go(direction);
            if let Some(keys) = &running.keys {
                let row = (1..=stored.count()).contains(&stored.at).then(|| stored.at as usize - 1);
                running.current = row.map(|row| keys.at(&stored.all, row, &running.statement));
            }
            let mut rest = numbers.as_slice();
            while let Some(rows) = rows
                && !rest.is_empty()
            {
                let count =
                    stored.all.rows_within(rest.iter().take(PIECE_ROWS).copied().map(Some), PIECE_BYTES);
                let mut fetched = stored.all.gather(&rest[..count]);
                rest = &rest[count..];
                if let Some(keys) = &running.keys {
                    fetched = keys.shown(&fetched);
                }
                sink.batch(rows, &fetched, &running.statement.eval)?;
                drain(sink).await?;
            }
            return Ok(numbers.len() as u64);
        }
        let (mut skip, wanted) = steps(direction, running.passed)?;
        let mut taken = 0;
        while taken < wanted {
            let Some(batch) = running.next().await? else {
                if running.turn_back().await.is_ok()
                    && let Source::Rows(rows) = &mut running.source
                {
                    rows.at = rows.count() + 1;
                    running.current = None;
                } else {
                    portal.end();
                }
                break;
            };
            self.check_read()?;
            let len = batch.len() as u64;
            let first = skip.min(len);
            let last = first + (len - first).min(wanted - taken);
            skip -= first;
            running.passed += last;
            taken += last - first;
            let part = |from: u64, to: u64| -> Batch { batch.slice(from as usize..to as usize) };
            if last < len {
                running.pending = Some(part(last, len));
            }
            running.note_passed(|| part(0, last));
            let mut fetched = part(first, last);
            if let Some(keys) = &running.keys {
                if last > 0 {
                    running.current = Some(keys.at(&batch, last as usize - 1, &running.statement));
                }
                fetched = keys.shown(&fetched);
            }
            if let Some(rows) = rows
                && first < last
            {
                sink.batch(rows, &fetched, &running.statement.eval)?;
                drain(sink).await?;
            }
        }
        Ok(taken)
    }

    /// A portal comes back from what was done with it. After an error it is not to be used any more, unless the
    /// transaction is run again.
    pub(crate) fn put_back<T>(&mut self, name: &str, mut portal: Portal, outcome: &Result<T, SqlError>) {
        if outcome.as_ref().is_err_and(|e| !is_retry(e)) {
            portal.fail();
        }
        self.portals.insert(name, portal);
    }

    /// CLOSE.
    pub(crate) fn close_cursor(&mut self, name: Option<&str>) -> Result<&'static str, SqlError> {
        match (name, &self.transaction) {
            (Some(name), _) => self.take_over(name)?,
            (None, Some(transaction)) => transaction.deferred.cursors(|cursors| cursors.open.clear()),
            (None, None) => {}
        }
        match name {
            None => {
                self.portals.clear();
                self.note_cursors();
                Ok("CLOSE CURSOR ALL")
            }
            Some(name) => match self.portals.remove(name) {
                Some(_) => {
                    self.note_cursors();
                    Ok("CLOSE CURSOR")
                }
                None => Err(unknown_cursor(name)),
            },
        }
    }
}
