//! Cursors of PL/pgSQL. They belong to the transaction, so that other functions and the client can fetch from them by name.
//! Like the [rows of a loop](super::feed), theirs are read as they are fetched, until another statement runs or the call ends.

use super::variables::Place;
use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::DataType;
use meridian_datum::{Batch, Datum, Result, SqlError, SqlState};
use meridian_plan::PlannedStatement;
use meridian_plan::routine::syntax::{Declared, Direction, Into, Opened, Sql, Target};

use super::Wanted;
use super::assign::Assigned;
use super::postponed::Postponed;
use super::readers::Readers;
use super::sql::{Keys, Rows, apart};
use super::steps::Run;
use super::variables::{RowValue, Slot};
use crate::current_of::{CursorPlace, CursorScan, LoopCursor, no_cursor};

/// An open cursor.
#[derive(Clone, Debug)]
pub struct Cursor {
    read: Arc<Read>,
    /// The row that it stands on, from 1; 0 is before the first.
    pub at: usize,
    /// The rows up to `at` that it has [skipped](CursorScan::skips). An absolute position does not count them.
    skipped: usize,
    /// It can go back.
    pub scrolls: bool,
    /// A rollback has brought it back after it was handed to the client, so `at` may not be its last row.
    is_revived: bool,
    /// The operators that wait until their row is fetched, by any routine or by the client.
    pub(super) postponed: Option<Postponed>,
}

/// What its query has given.
#[derive(Clone, Debug)]
struct Read {
    rows: Rows,
    keys: Option<Keys>,
    bytes: usize,
    memory: Arc<crate::Holding>,
    readers: Readers,
}

impl Read {
    /// Takes more rows, and returns how many it has.
    fn add(&mut self, batch: &Batch) -> usize {
        for mut row in (0..batch.len()).map(|at| batch.row(at)) {
            if let Some(keys) = &mut self.keys {
                keys.push(row.split_off(self.rows.fields.len()));
            }
            self.bytes += row.iter().map(|d| d.heap_size() + size_of::<Datum>()).sum::<usize>();
            self.rows.rows.push(row);
        }
        self.memory.set(self.bytes);
        self.rows.rows.len()
    }
}

pub(super) fn bytes_of(rows: &[Vec<Datum>]) -> usize {
    rows.iter().flatten().map(|d| d.heap_size() + size_of::<Datum>()).sum()
}

impl Cursor {
    /// Its query, with its text.
    pub fn query(&self) -> &(Arc<str>, Arc<PlannedStatement>) {
        &self.read.rows.query
    }

    /// The role and the settings by which a policy has chosen its rows.
    pub fn readers(&self) -> &Readers {
        &self.read.readers
    }

    /// The position, for `WHERE CURRENT OF`.
    pub fn place(&self) -> CursorPlace {
        let key = self.at.checked_sub(1).and_then(|at| self.read.keys.as_ref()?.get(self.origin(at)?));
        CursorPlace { scan: self.read.rows.scan.clone(), key: key.filter(|_| !self.is_revived).cloned() }
    }

    /// The number that one of its rows has among those of the query.
    fn origin(&self, at: usize) -> Option<usize> {
        self.postponed.as_ref().map_or(Some(at), |postponed| postponed.origin(at))
    }

    /// How many rows it is known to have.
    fn count(&self) -> usize {
        let filtered = self.postponed.as_ref().filter(|postponed| postponed.rejects());
        filtered.map_or(self.read.rows.rows.len(), |postponed| postponed.count)
    }

    /// How many rows must be known for a move.
    fn rows_for(&self, direction: Direction) -> usize {
        match direction {
            Direction::Relative(by) | Direction::Counted(by) => self.at.saturating_add_signed(by as isize),
            Direction::Absolute(..0) if !self.scrolls => 0,
            Direction::Absolute(n) => usize::try_from(n).unwrap_or(usize::MAX),
        }
    }

    /// A row as the query has given it, counted from 0.
    pub(super) fn row_as_read(&self, at: usize) -> Option<Vec<Datum>> {
        self.read.rows.rows.get(at).cloned()
    }

    /// Takes a copy of its postponed operators that has computed more rows.
    pub(super) fn advance(&mut self, postponed: Postponed) {
        self.read.memory.set(self.read.bytes + postponed.bytes);
        self.postponed = Some(postponed);
    }

    /// Appends the key columns to the row with this number.
    pub(super) fn with_key(&self, mut row: Vec<Datum>, at: usize) -> Vec<Datum> {
        row.extend(self.read.keys.iter().flat_map(|keys| &keys[at]).cloned());
        row
    }

    /// The rows that wait for no postponed operators, with all columns that the query has.
    pub fn rows(&self) -> impl Iterator<Item = Vec<Datum>> {
        (0..self.read.rows.rows.len()).map_while(move |at| {
            let row = match &self.postponed {
                Some(postponed) => postponed.row(at)?,
                None => self.row_as_read(at)?,
            };
            Some(self.with_key(row, self.origin(at)?))
        })
    }
}

/// The cursors that functions have opened in a transaction.
#[derive(Clone, Debug, Default)]
pub struct Cursors {
    /// By name.
    pub open: BTreeMap<String, Cursor>,
    /// The positions of those that have become portals of the session, and are not closed.
    handed: BTreeMap<String, usize>,
    /// How many have got a name that no function has chosen.
    unnamed: u64,
}

impl Cursors {
    /// Takes a cursor out, to become a portal of the session.
    pub fn hand_over(&mut self, name: &str) -> Option<Cursor> {
        let (name, cursor) = self.open.remove_entry(name)?;
        self.handed.insert(name, cursor.at);
        Some(cursor)
    }

    /// Notes the position of a portal, if it was one of these. A rollback may bring it back.
    pub(crate) fn note_moved(&mut self, name: &str, at: usize) {
        if let Some(known) = self.handed.get_mut(name) {
            *known = at;
        }
    }

    /// `true` if a portal of the session began as one of these.
    pub(crate) fn has_handed(&self, name: &str) -> bool {
        self.handed.contains_key(name)
    }

    /// The size of the rows that their queries have given.
    pub(super) fn bytes(&self) -> usize {
        self.open.values().map(|open| open.read.bytes).sum()
    }

    /// `true` if there is none, here or among the session's portals.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.handed.is_empty()
    }

    /// Closes a cursor for good, or all of them. Returns `true` if the named one was among `open`.
    pub fn close(&mut self, name: Option<&str>) -> bool {
        let Some(name) = name else {
            self.open.clear();
            self.handed.clear();
            return false;
        };
        self.handed.remove(name);
        self.open.remove(name).is_some()
    }

    /// After a rollback, leaves the cursors as they were before it. PostgreSQL undoes neither FETCH nor CLOSE.
    pub(crate) fn keep_places(&mut self, latest: &Cursors) {
        self.open.retain(|name, cursor| match latest.open.get(name) {
            // The copies of a cursor share their holding. Another cursor may have taken the name.
            Some(moved) if Arc::ptr_eq(&moved.read.memory, &cursor.read.memory) => {
                cursor.clone_from(moved);
                true
            }
            // The rollback has dropped the portal that it had become.
            _ => {
                cursor.is_revived = true;
                cursor.at = latest.handed.get(name).copied().unwrap_or(cursor.at);
                if let Some(postponed) = &mut cursor.postponed {
                    postponed.catch_up(cursor.at);
                }
                latest.handed.contains_key(name)
            }
        });
        for (name, at) in &latest.handed {
            self.note_moved(name, *at);
        }
    }

    fn unique_name(&mut self) -> String {
        self.unnamed += 1;
        format!("<unnamed portal {}>", self.unnamed)
    }
}

impl<'h, 'b> Run<'h, 'b> {
    /// The rows of a cursor's own query, over its arguments.
    pub(super) async fn bound_rows(
        &mut self,
        name: &str,
        arguments: &[(Option<String>, Sql)],
        wanted: Wanted,
    ) -> Result<Rows> {
        let slot = self.frame.find(name).map(|at| self.frame.slot(at).cursor);
        let declaration = match slot {
            Some(Some(declaration)) => declaration,
            Some(None) => {
                let message = "cursor FOR loop must use a bound cursor variable";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            None => {
                let message = format!("\"{name}\" is not a known variable");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        let Declared::Cursor { parameters, query, .. } = &declaration.what else {
            return Err(SqlError::internal("a bound cursor has a query"));
        };
        if arguments.len() != parameters.len() {
            let message = match parameters.is_empty() {
                true => format!("cursor \"{name}\" has no arguments"),
                false if arguments.is_empty() => format!("cursor \"{name}\" has arguments"),
                false if arguments.len() < parameters.len() => {
                    format!("not enough arguments for cursor \"{name}\"")
                }
                false => format!("too many arguments for cursor \"{name}\""),
            };
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let mut values = Vec::with_capacity(parameters.len());
        for (at, (parameter, ty)) in parameters.iter().enumerate() {
            let given = arguments.iter().find(|(name, _)| name.as_ref() == Some(parameter));
            let (_, sql) = given.unwrap_or(&arguments[at]);
            let (ty, _) = self.declared(ty, &declaration.kept)?;
            values.push((Slot::new(parameter.as_str(), ty), self.assigned(sql).await?));
        }
        let later = self.frame.hide_after(declaration);
        self.frame.enter(&declaration.name);
        let rows = self.rows_over(values, query, wanted).await;
        self.frame.leave();
        self.frame.restore(later);
        rows
    }

    /// Declares the parameters of a cursor with their values, and runs its query.
    async fn rows_over(
        &mut self,
        parameters: Vec<(Slot<'b>, Assigned)>,
        query: &Sql,
        wanted: Wanted,
    ) -> Result<Rows> {
        for (parameter, value) in parameters {
            let name = parameter.name.clone();
            self.frame.declare(parameter);
            let slot = self.frame.find(&name).expect("just declared");
            self.put(Place { slot, field: None }, value).await?;
        }
        self.keeps_keys = true;
        let rows = self.statement(query, wanted).await;
        self.keeps_keys = false;
        rows.and_then(|rows| rows.check_opened().map(|()| rows))
    }

    /// The name that a variable holds, if it holds one.
    fn held_name(&self, place: Place) -> Option<String> {
        let value = self.frame.value_at(place);
        (!value.is_null()).then(|| self.text_of(&value, &self.frame.type_at(place).unwrap_or(DataType::Text)))
    }

    fn cursor_name(&self, target: &Target) -> Result<String> {
        self.held_name(self.frame.place(target)?).ok_or_else(|| {
            let message = format!("cursor variable \"{}\" is null", target.path.join("."));
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
        })
    }

    pub(super) fn cursors<T>(&self, change: impl FnOnce(&mut Cursors) -> T) -> T {
        self.host.statement().eval.note(meridian_datum::Input::Session);
        self.host.statement().deferred.cursors(change)
    }

    /// The name that the cursor of a variable gets, unless it is to have a unique one.
    fn wanted_name(&self, place: Place, variable: &str) -> Option<String> {
        // Since PostgreSQL 16 a bound cursor has a unique name too, so that routines can't clash.
        let is_named = self.frame.slot(place.slot).cursor.is_some() && !self.profile.postgres_version.is_18();
        self.held_name(place).or_else(|| is_named.then(|| variable.to_owned()))
    }

    /// `true` if a routine or the session has a cursor of this name.
    fn is_open(&self, name: &str) -> bool {
        let stmt = self.host.statement();
        stmt.deferred.cursor_place(name).is_some() || stmt.session.cursor_place(name).is_some()
    }

    /// Adds a cursor to `loop_cursors`, and declares a variable with its name that hides the bound one.
    pub(super) async fn open_for_loop(
        &mut self,
        variable: &'b str,
        scan: Option<Arc<CursorScan>>,
    ) -> Result<Arc<LoopCursor>> {
        let bound =
            Place { slot: self.frame.find(variable).expect("the cursor's query has run"), field: None };
        // Earlier releases gave loops no names, so their programs may have several of one name.
        let name = self.wanted_name(bound, variable).filter(|name| !self.is_open(name));
        let name = name.unwrap_or_else(|| self.cursors(Cursors::unique_name));
        let ty = self.frame.type_at(bound).unwrap_or(DataType::Text);
        let value = self.convert(Datum::from(name.as_str()), &DataType::Text, &ty).await?;
        self.frame
            .declare(Slot { cursor: self.frame.slot(bound.slot).cursor, ..Slot::value(variable, ty, value) });
        let cursor = Arc::new(LoopCursor { name, place: CursorPlace { scan, key: None }.into() });
        self.loop_cursors.push(cursor.clone());
        self.list_loop_cursors();
        Ok(cursor)
    }

    /// Makes the cursors of the running loops known to the transaction.
    pub(super) fn list_loop_cursors(&self) {
        for cursor in &self.loop_cursors {
            self.host.statement().deferred.tracker(|tracker| tracker.list_loop(cursor));
        }
    }

    pub(super) async fn open(&mut self, cursor: &Target, what: &Opened, scrolls: bool) -> Result<()> {
        let place = self.frame.place(cursor)?;
        // As in `open_for_loop`, a name that the program has not chosen must not clash with a loop's or the session's.
        let name = self.wanted_name(place, &cursor.path.join(".")).filter(|name| {
            let stmt = self.host.statement();
            let is_free = || {
                stmt.deferred.tracker(|tracker| tracker.place_of_loop(name).is_none())
                    && stmt.session.cursor_place(name).is_none()
            };
            self.held_name(place).is_some() || is_free()
        });
        let name = name.unwrap_or_else(|| self.cursors(Cursors::unique_name));
        if self.is_open(&name) {
            let message = format!("cursor \"{name}\" already in use");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, message));
        }
        let (mut rows, keys) = match what {
            Opened::Own(arguments) => {
                apart(self.bound_rows(&cursor.path.join("."), arguments, Wanted::AsFetched).await?)
            }
            Opened::Query(source) => self.with_keys(source).await?,
        };
        let rest = self.rest.take();
        let (bytes, postponed) = (bytes_of(&rows.rows), rows.postponed.take().map(|postponed| *postponed));
        let others = self.cursors(|cursors| cursors.bytes());
        self.host.statement().memory.check(others + bytes)?;
        let memory = self.host.statement().memory.node().holding();
        memory.set(bytes);
        let declared = self.frame.slot(place.slot).cursor.map(|declaration| &declaration.what);
        let scrolls = scrolls && !matches!(declared, Some(Declared::Cursor { scrolls: false, .. }));
        let mut readers = Readers::default();
        readers.note(&rows.query.1, self.host.statement());
        let opened = Cursor {
            read: Arc::new(Read { rows, keys, bytes, memory: Arc::new(memory), readers }),
            at: 0,
            skipped: 0,
            scrolls,
            is_revived: false,
            postponed,
        };
        self.cursors(|cursors| cursors.open.insert(name.clone(), opened));
        self.open_query = rest.map(|rest| (name.clone(), rest));
        // A constant that has its name is left alone.
        if self.held_name(place).is_some() {
            return Ok(());
        }
        let ty = self.frame.type_at(place).unwrap_or(DataType::Text);
        let name = self.convert(Datum::from(name), &DataType::Text, &ty).await?;
        self.frame.set(place, name)
    }

    /// Runs the open query until its cursor has so many rows.
    pub(super) async fn fill_cursor(&mut self, wanted: usize) -> Result<()> {
        while let Some((name, mut rest)) = self.open_query.take() {
            let batch = match rest.first.take() {
                None => rest.execution.next().await?,
                first => first,
            };
            rest.execution.leave_place();
            let Some(batch) = batch else { break };
            let added = self.cursors(|cursors| {
                let count = Arc::make_mut(&mut cursors.open.get_mut(&name)?.read).add(&batch);
                Some((count, cursors.bytes()))
            });
            let Some((count, bytes)) = added else { break };
            self.host.statement().memory.check(bytes)?;
            self.open_query = Some((name, rest));
            if count >= wanted {
                break;
            }
        }
        Ok(())
    }

    /// The rows that a move needs, if the cursor's query has yet to give some of them, or they have yet to pass its conditions.
    fn rows_lacking(&self, name: &str, direction: Direction) -> Option<usize> {
        self.cursors(|cursors| {
            let open = cursors.open.get(name)?;
            let wanted = open.rows_for(direction);
            (wanted > open.count()).then_some(wanted)
        })
    }

    /// How many rows a move passes over besides those that it counts.
    fn rows_to_skip(&self, name: &str, direction: Direction) -> usize {
        let found = self.cursors(|cursors| {
            let open = cursors.open.get(name)?;
            let scan = open.read.rows.scan.clone().filter(|scan| scan.locks())?;
            Some((scan, open.read.clone(), open.at, open.skipped))
        });
        let Some((scan, read, at, earlier)) = found else { return 0 };
        let mut left = match direction {
            Direction::Relative(by) | Direction::Counted(by) => by,
            Direction::Absolute(n) => n.saturating_sub(at as i64 - earlier as i64),
        };
        let mut skipped = 0;
        for key in read.keys.as_ref().and_then(|keys| keys.get(at..)).unwrap_or_default() {
            if left <= 0 {
                break;
            }
            if scan.skips(self.host.statement(), key) { skipped += 1 } else { left -= 1 }
        }
        skipped
    }

    pub(super) async fn fetch(
        &mut self,
        cursor: &Target,
        direction: Direction,
        count: Option<&Sql>,
        into: Option<&Into>,
    ) -> Result<()> {
        let name = self.cursor_name(cursor)?;
        let times = match count {
            Some(count) => self.integer(count).await?,
            None => Some(1),
        };
        let times = times.ok_or_else(|| {
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "relative or absolute cursor position is null")
        })?;
        let direction = match direction {
            Direction::Relative(n) => Direction::Relative(n * times),
            Direction::Counted(n) => Direction::Counted(n * times),
            Direction::Absolute(n) => Direction::Absolute(n * times),
        };
        let read =
            self.cursors(|cursors| cursors.open.get(&name).map(|open| (open.readers().clone(), open.at)));
        read.map_or(Ok(()), |(readers, at)| readers.check(self.host.statement(), at == 0))?;
        if let Some(wanted) = self.rows_lacking(&name, direction) {
            if self.open_query.as_ref().is_some_and(|(running, _)| *running == name) {
                Box::pin(self.fill_cursor(wanted)).await?;
            }
            Box::pin(self.compute_postponed(&name, wanted)).await?;
        }
        let skipped = self.rows_to_skip(&name, direction);
        let moved = self.cursors(|cursors| {
            let open = cursors.open.get_mut(&name)?;
            let count = open.count() as i64;
            let to = match direction {
                Direction::Relative(by) | Direction::Counted(by) => {
                    (open.at as i64).saturating_add(by).saturating_add(skipped as i64)
                }
                Direction::Absolute(0) => 0,
                Direction::Absolute(n @ 1..) => n.saturating_add((open.skipped + skipped) as i64),
                Direction::Absolute(n) => count + 1 + n,
            };
            if !open.scrolls && (to < open.at as i64 || matches!(direction, Direction::Absolute(..0))) {
                return Some(Err(only_forward()));
            }
            let from = std::mem::replace(&mut open.at, to.clamp(0, count + 1) as usize);
            open.skipped = if open.at == 0 { 0 } else { open.skipped + skipped };
            open.is_revived = false;
            Some(Ok((from, open.clone())))
        });
        let Some((from, Cursor { read, at, postponed, .. })) = moved.transpose()? else {
            return Box::pin(self.fetch_from_session(&name, direction, into)).await;
        };
        let row = match postponed {
            None => at.checked_sub(1).and_then(|at| read.rows.rows.get(at)).cloned(),
            Some(_) => {
                Box::pin(self.compute_postponed(&name, at)).await?;
                self.cursors(|cursors| cursors.open.get(&name)?.postponed.as_ref()?.row(at.checked_sub(1)?))
            }
        };
        let fields = read.rows.fields.clone();
        self.row_count = match direction {
            // The places before the first row and behind the last one have no row.
            Direction::Counted(_) if at != from => {
                (at.abs_diff(from) - skipped - usize::from(row.is_none())) as u64
            }
            _ => u64::from(row.is_some()),
        };
        self.set_found(self.row_count > 0)?;
        if let Some(into) = into {
            let values = row.unwrap_or_else(|| vec![Datum::Null; fields.len()]);
            self.put_row(&into.targets, RowValue { fields, values }).await?;
        }
        Ok(())
    }

    pub(super) async fn close(&mut self, cursor: &Target) -> Result<()> {
        let name = self.cursor_name(cursor)?;
        self.open_query.take_if(|(running, _)| *running == name);
        if !self.cursors(|cursors| cursors.close(Some(&name))) {
            Box::pin(self.ask_session("CLOSE", &name)).await?;
        }
        Ok(())
    }

    /// Runs a command on a cursor that the client has declared or fetched from.
    async fn ask_session(&mut self, command: &str, name: &str) -> Result<Rows> {
        self.host.statement().session.cursor_place(name).ok_or_else(|| no_cursor(name))?;
        let text = format!("{command} \"{}\"", name.replace('"', "\"\"")).into();
        self.statement(&Sql { text, line: 0, kept: Default::default() }, Wanted::All).await
    }

    async fn fetch_from_session(
        &mut self,
        name: &str,
        direction: Direction,
        into: Option<&Into>,
    ) -> Result<()> {
        let (word, count) = match direction {
            Direction::Relative(n) => ("RELATIVE", n),
            Direction::Counted(n) => ("FORWARD", n),
            Direction::Absolute(n) => ("ABSOLUTE", n),
        };
        let (verb, count) =
            (if into.is_some() { "FETCH" } else { "MOVE" }, count.clamp(i32::MIN.into(), i32::MAX.into()));
        let Rows { fields, mut rows, affected, .. } =
            self.ask_session(&format!("{verb} {word} {count} FROM"), name).await?;
        self.row_count = affected.max(rows.len() as u64);
        self.set_found(self.row_count > 0)?;
        let Some(into) = into else { return Ok(()) };
        let values = rows.pop().unwrap_or_else(|| vec![Datum::Null; fields.len()]);
        self.put_row(&into.targets, RowValue { fields, values }).await
    }
}

/// The error of a cursor that cannot go back.
pub fn only_forward() -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .with_hint("Declare it with SCROLL option to enable backward scan.")
}
