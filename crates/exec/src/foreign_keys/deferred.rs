//! What a transaction does later: keys that it looks at again at SET CONSTRAINTS or before it commits, constraint triggers that it
//! calls then, notifications, and its change log.

use crate::routine::{Commands, Cursors};
use meridian_tuning::tunable;
use meridian_types::Key;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use meridian_catalog::{CatalogSnapshot, ObjectId, Stated, TableDesc, TableId, TableRef, Timing};
use meridian_datum::{Datum, Result};
use meridian_plan::session::Listening;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::follow::{Cause, broken_by, violation};
use super::link::Link;
use crate::available::UsedRights;
use crate::carry::Footprint;
use crate::changes::{LogState, PendingLog, WrittenTables};
use crate::context::Statement;
use crate::current_of::{CursorPlace, Step, Tracker};
use crate::ddl_event::Firing;
use crate::dml::{Fired, RowMap};
use crate::large_object::Descriptors;
use crate::memory::MemoryAccount;
use crate::notifications::PendingNotifications;

/// What a transaction has deferred. It begins with nothing.
#[derive(Clone, Debug)]
pub struct Deferred(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<Arc<State>>,
    /// Apart from `state`, because each statement marks the log, and a marked state is copied by its next change.
    log: Mutex<Log>,
    footprint: Mutex<Footprint>,
    commands: Commands,
    /// Set in an available transaction.
    rights: OnceLock<Box<UsedRights>>,
}

#[derive(Debug, Default)]
struct Log {
    now: LogState,
    tracker: Tracker,
    /// The number of batches of rows that an available transaction has written and not undone.
    batches: u32,
    before_statement: BeforeStatement,
}

/// The state to which a statement returns that runs again. It has the lengths of the long lists, because a
/// [`DeferredMark`] for each statement would copy them.
#[derive(Debug, Default)]
struct BeforeStatement {
    log: LogState,
    moves: Step,
    batches: u32,
    calls: usize,
    /// The number of portions and their bytes, for each constraint.
    suspects: Vec<(usize, usize)>,
    notifications: PendingNotifications,
    pending: usize,
    statistics: usize,
    /// These two are copied at their first use in the statement.
    descriptors: Option<Descriptors>,
    cursors: Option<Cursors>,
}

impl Default for Deferred {
    fn default() -> Self {
        // Most transactions defer nothing, and need not make and drop a state of their own. One for each thread, so that
        // processors do not fight over its count.
        thread_local!(static NOTHING: Arc<State> = Arc::default());
        let state = Mutex::new(NOTHING.with(Arc::clone));
        Deferred(Arc::new(Shared {
            state,
            log: Mutex::default(),
            footprint: Mutex::default(),
            commands: Commands::default(),
            rights: OnceLock::new(),
        }))
    }
}

/// How it was at a savepoint.
#[derive(Clone, Debug)]
pub struct DeferredMark(Arc<State>, LogState, Step, u32);

#[derive(Clone, Debug, Default)]
struct State {
    /// SET CONSTRAINTS ALL: whether they are deferred.
    all: Option<bool>,
    /// The same of single constraints, by oid, said since then.
    some: BTreeMap<u32, bool>,
    /// Keys that broke a constraint when they were last looked at: by table, constraint, and what has happened to them.
    keys: BTreeMap<(TableId, u32, Cause), BTreeSet<Vec<Datum>>>,
    /// Constraint triggers that are to be called, with the bytes that their rows take.
    calls: VecDeque<(Arc<Fired>, usize)>,
    /// The sum of those bytes.
    call_bytes: usize,
    /// Entries that may break deferrable unique and exclusion constraints, and the bytes that they take.
    suspects: Vec<(Exclusive, Suspects, usize)>,
    /// What it has to tell, and to what its session listens then.
    notifications: PendingNotifications,
    cursors: Cursors,
    firing: Option<Arc<Firing>>,
    descriptors: Descriptors,
    written: WrittenTables,
    /// The tables with pending commit timestamps.
    pending: Vec<TableId>,
    /// The transaction is a schema change's own, whose commit stamps no rows.
    refuses_pending: bool,
    statistics: Vec<(TableId, Arc<Stated>)>,
}

// A transaction that runs again begins with nothing deferred, and a statement returns by `Deferred::undo_statement`. A
// visit runs a whole transaction, and so does all that it has deferred.
crate::declare_parts!(Shared {
    state: (ByParts, ByParts),
    log: (ByParts, ByParts),
    footprint: (Unobservable, Unobservable),
    commands: (Restored, EndsVisit),
    rights: (Restored, EndsVisit),
});

crate::declare_parts!(Log {
    now: (Restored, Unobservable),
    tracker: (Restored, Unobservable),
    batches: (Restored, Unobservable),
    before_statement: (Unobservable, Unobservable),
});

crate::declare_parts!(State {
    all: (Restored, Unobservable),
    some: (Restored, Unobservable),
    keys: (Restored, Unobservable),
    calls: (Restored, Unobservable),
    call_bytes: (Restored, Unobservable),
    suspects: (Restored, Unobservable),
    notifications: (Restored, EndsVisit),
    cursors: (Restored, Unobservable),
    firing: (Restored, EndsVisit),
    descriptors: (Restored, Unobservable),
    written: (Restored, Unobservable),
    pending: (Restored, Unobservable),
    refuses_pending: (Unchanged, EndsVisit),
    statistics: (Restored, Unobservable),
});

/// A deferrable constraint that an index keeps: its table, its oid, and when it is checked. Last comes the depth of the
/// statements that have written the entries.
type Exclusive = (TableId, u32, Timing, u32);

/// Entries of such an index with their values, in the portions in which they were written. Marks share the portions.
type Suspects = Vec<Arc<[(Key, Vec<Datum>)]>>;

impl State {
    fn waits(&self, (oid, timing): (u32, Timing)) -> bool {
        let said = self.some.get(&oid).copied().or(self.all);
        timing != Timing::Immediate && said.unwrap_or(timing == Timing::Deferred)
    }
}

impl Deferred {
    /// The way from the transaction's functions to its session.
    pub fn commands(&self) -> &Commands {
        &self.0.commands
    }

    /// Says that the transaction's rows become a tentative write. Call it before the first statement runs.
    pub fn set_tentative(&self) {
        self.0.rights.get_or_init(Box::default);
    }

    /// `true` after [`Deferred::set_tentative`].
    pub fn is_tentative(&self) -> bool {
        self.used_rights().is_some()
    }

    /// `None` in a strict transaction.
    pub(crate) fn used_rights(&self) -> Option<&UsedRights> {
        self.0.rights.get().map(Box::as_ref)
    }

    /// The number of batches of rows that an available transaction has written and not undone.
    pub(crate) fn batches(&self) -> u32 {
        self.0.log.lock().batches
    }

    pub(crate) fn set_batches(&self, batches: u32) {
        self.0.log.lock().batches = batches;
    }

    /// Whether a constraint is not looked at now.
    pub(crate) fn waits(&self, constraint: (u32, Timing)) -> bool {
        self.0.state.lock().waits(constraint)
    }

    /// The result of SET CONSTRAINTS so far: whether all constraints are deferred, and the exceptions by oid.
    pub(crate) fn modes(&self) -> (Option<bool>, BTreeMap<u32, bool>) {
        let state = self.0.state.lock();
        (state.all, state.some.clone())
    }

    /// Replaces the [modes](Self::modes).
    pub(crate) fn set_modes(&self, all: Option<bool>, some: &BTreeMap<u32, bool>) {
        let mut state = self.0.state.lock();
        let state = Arc::make_mut(&mut state);
        (state.all, state.some) = (all, some.clone());
    }

    /// Has a trigger called later. Its rows take so many bytes, and all of them together what a statement may hold.
    ///
    /// # Errors
    /// 53200 where they take more.
    pub(crate) fn call(&self, fired: Fired, bytes: usize, memory: &MemoryAccount) -> Result<()> {
        let mut state = self.0.state.lock();
        let state = Arc::make_mut(&mut state);
        state.calls.push_back((Arc::new(fired), bytes));
        state.call_bytes += bytes;
        memory.check(state.call_bytes)
    }

    /// `true` if functions have cursors open. Unlike [`Self::cursors`], it copies nothing.
    pub fn has_cursors(&self) -> bool {
        !self.0.state.lock().cursors.open.is_empty()
    }

    /// Notes the position of a portal, if a function has opened it. For other portals it copies nothing.
    pub fn note_portal_moved(&self, name: &str, at: usize) {
        let is_of_function = self.0.state.lock().cursors.has_handed(name);
        if is_of_function {
            self.cursors(|cursors| cursors.note_moved(name, at));
        }
    }

    /// Looks at the cursors that functions have opened, or changes them.
    pub fn cursors<T>(&self, change: impl FnOnce(&mut Cursors) -> T) -> T {
        let mut state = self.0.state.lock();
        self.0.log.lock().before_statement.cursors.get_or_insert_with(|| state.cursors.clone());
        change(&mut Arc::make_mut(&mut state).cursors)
    }

    /// Where a cursor of a routine stands, if one has this name.
    pub(crate) fn cursor_place(&self, name: &str) -> Option<CursorPlace> {
        let of_loop = self.tracker(|tracker| tracker.place_of_loop(name));
        of_loop.or_else(|| Some(self.0.state.lock().cursors.open.get(name)?.place()))
    }

    pub(crate) fn tracker<T>(&self, change: impl FnOnce(&mut Tracker) -> T) -> T {
        change(&mut self.0.log.lock().tracker)
    }

    /// The innermost event whose triggers are running.
    pub fn firing(&self) -> Option<Arc<Firing>> {
        self.0.state.lock().firing.clone()
    }

    /// Sets [`Self::firing`].
    pub fn set_firing(&self, firing: Option<Arc<Firing>>) {
        Arc::make_mut(&mut self.0.state.lock()).firing = firing;
    }

    /// `true` if a large object is open.
    pub fn has_descriptors(&self) -> bool {
        !self.0.state.lock().descriptors.is_empty()
    }

    /// Looks at the descriptors of open large objects, or changes them.
    pub(crate) fn descriptors<T>(&self, change: impl FnOnce(&mut Descriptors) -> T) -> T {
        let mut state = self.0.state.lock();
        self.0.log.lock().before_statement.descriptors.get_or_insert_with(|| state.descriptors.clone());
        change(&mut Arc::make_mut(&mut state).descriptors)
    }

    /// Notes entries to be looked at again.
    pub(crate) fn suspect(
        &self,
        of: Exclusive,
        entries: Vec<(Key, Vec<Datum>)>,
        memory: &MemoryAccount,
    ) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let size = |(key, values): &(Key, Vec<Datum>)| {
            2 * key.as_bytes().len() + (2 + values.len()) * size_of::<Datum>()
        };
        let mut state = self.0.state.lock();
        let all = &mut Arc::make_mut(&mut state).suspects;
        let at = all.iter().position(|(known, ..)| *known == of).unwrap_or_else(|| {
            all.push((of, Vec::new(), 0));
            all.len() - 1
        });
        all[at].2 += entries.iter().map(size).sum::<usize>();
        all[at].1.push(entries.into());
        memory.check(all.iter().map(|(.., bytes)| bytes).sum())
    }

    /// Takes the entries of a constraint that is due, if they were written at `least_depth` or deeper.
    pub(crate) fn next_suspects(&self, is_end: bool, least_depth: u32) -> Option<(Exclusive, Suspects)> {
        let mut state = self.0.state.lock();
        let at = state.suspects.iter().position(|((_, oid, timing, depth), ..)| {
            *depth >= least_depth && (is_end || !state.waits((*oid, *timing)))
        })?;
        let (of, suspects, _) = Arc::make_mut(&mut state).suspects.remove(at);
        Some((of, suspects))
    }

    /// The next trigger that is to be called at the end, or that does not wait any more.
    fn next_call(&self, is_end: bool) -> Option<Arc<Fired>> {
        let mut state = self.0.state.lock();
        let at = state.calls.iter().position(|(fired, _)| is_end || !state.waits(fired.constraint()))?;
        let state = Arc::make_mut(&mut state);
        let (fired, bytes) = state.calls.remove(at)?;
        state.call_bytes -= bytes;
        Some(fired)
    }

    /// `true` if keys of the foreign key with this oid wait to be looked at again.
    pub(super) fn has_keys_of(&self, oid: u32) -> bool {
        self.0.state.lock().keys.keys().any(|(_, own, _)| *own == oid)
    }

    pub(super) fn add(&self, link: &Link, cause: Cause, mut keys: Vec<Vec<Datum>>) {
        // A parent's region may mean nothing under the catalog of the commit.
        keys.iter_mut().for_each(|key| key.truncate(link.from().len()));
        // The set must keep equal keys of different parents apart. Checks ignore what follows a key's columns.
        for key in &mut keys {
            let spellings: Vec<Datum> =
                key.iter().enumerate().filter_map(|(at, value)| link.spelling(at, value)).collect();
            key.extend(spellings);
        }
        let mut state = self.0.state.lock();
        let of = (link.child().id, link.key().oid, cause);
        Arc::make_mut(&mut state).keys.entry(of).or_default().extend(keys);
    }

    /// SET CONSTRAINTS, of those with these oids or of all.
    pub fn set(&self, constraints: Option<&[u32]>, is_deferred: bool) {
        let mut state = self.0.state.lock();
        let state = Arc::make_mut(&mut state);
        match constraints {
            None => (state.all, state.some) = (Some(is_deferred), BTreeMap::new()),
            Some(oids) => state.some.extend(oids.iter().map(|oid| (*oid, is_deferred))),
        }
    }

    /// Tells listening sessions something, once the transaction has committed.
    ///
    /// # Errors
    /// 22023 for a channel or a payload that is none, 54000 for too much at once.
    pub fn notify(&self, channel: &str, payload: &str) -> Result<()> {
        Arc::make_mut(&mut self.0.state.lock()).notifications.notify(channel, payload)
    }

    /// Changes the statistics of a table, once the transaction has committed.
    pub(crate) fn state_statistics(&self, table: TableId, stated: Stated) {
        Arc::make_mut(&mut self.0.state.lock()).statistics.push((table, Arc::new(stated)));
    }

    /// Those changes, in their order.
    pub fn stated_statistics(&self) -> Vec<(TableId, Arc<Stated>)> {
        self.0.state.lock().statistics.clone()
    }

    /// Changes to what the session listens, once the transaction has committed.
    pub fn listen(&self, change: Listening) {
        Arc::make_mut(&mut self.0.state.lock()).notifications.listen(change);
    }

    /// What is told and listened to then; `None` for nothing.
    pub fn notifications(&self) -> Option<PendingNotifications> {
        let state = self.0.state.lock();
        (!state.notifications.is_empty()).then(|| state.notifications.clone())
    }

    /// For a schema change that has its own transaction.
    pub fn of_schema_change() -> Self {
        let deferred = Deferred::default();
        Arc::make_mut(&mut deferred.0.state.lock()).refuses_pending = true;
        deferred
    }

    /// Notes that a table has a pending commit timestamp.
    pub(crate) fn note_pending(&self, table: TableId) -> Result<()> {
        let mut state = self.0.state.lock();
        if state.refuses_pending {
            return Err(crate::pending_with_schema_change());
        }
        if !state.pending.contains(&table) {
            Arc::make_mut(&mut state).pending.push(table);
        }
        Ok(())
    }

    /// The tables with pending commit timestamps.
    pub(crate) fn pending_tables(&self) -> Vec<TableId> {
        self.0.state.lock().pending.clone()
    }

    /// `true` if the commit must [stamp](Statement::stamp_at_commit) rows.
    pub fn has_pending(&self) -> bool {
        !self.0.state.lock().pending.is_empty()
    }

    /// Appends to the change log, which `new` begins if the transaction has none.
    pub(crate) fn with_log<T>(
        &self,
        new: impl FnOnce() -> PendingLog,
        append: impl FnOnce(&mut PendingLog) -> T,
    ) -> T {
        append(Arc::make_mut(self.0.log.lock().now.get_or_insert_with(|| Arc::new(new()))))
    }

    /// The change log, which the commit must [seal](PendingLog::seal).
    pub fn log(&self) -> Option<Arc<PendingLog>> {
        self.0.log.lock().now.clone()
    }

    /// Marks the state for [`Deferred::undo_statement`].
    pub fn begin_statement(&self) {
        let state = self.0.state.lock();
        let log = &mut *self.0.log.lock();
        log.before_statement = BeforeStatement {
            log: log.now.clone(),
            moves: log.tracker.moves.mark(),
            batches: log.batches,
            calls: state.calls.len(),
            suspects: state.suspects.iter().map(|(_, portions, bytes)| (portions.len(), *bytes)).collect(),
            notifications: state.notifications.clone(),
            pending: state.pending.len(),
            statistics: state.statistics.len(),
            descriptors: None,
            cursors: None,
        };
    }

    /// Drops all that the running statement has deferred, because it runs again within its transaction.
    pub fn undo_statement(&self) {
        let mut state = self.0.state.lock();
        let Log { now, tracker, batches, before_statement: before } = &mut *self.0.log.lock();
        let State {
            calls,
            call_bytes,
            suspects,
            notifications,
            cursors,
            descriptors,
            pending,
            statistics,
            // Only commands change these, and no statement runs again after one.
            all: _,
            some: _,
            firing: _,
            refuses_pending: _,
            // A key or a table too many costs only a check.
            keys: _,
            written: _,
        } = Arc::make_mut(&mut state);
        *call_bytes -= calls.drain(before.calls.min(calls.len())..).map(|(_, bytes)| bytes).sum::<usize>();
        suspects.truncate(before.suspects.len());
        for ((_, portions, bytes), (count, earlier)) in suspects.iter_mut().zip(&before.suspects) {
            portions.truncate(*count);
            *bytes = *earlier;
        }
        notifications.clone_from(&before.notifications);
        pending.truncate(before.pending);
        statistics.truncate(before.statistics);
        if let Some(before) = before.descriptors.take() {
            *descriptors = before;
        }
        if let Some(before) = before.cursors.take() {
            *cursors = before;
        }
        now.clone_from(&before.log);
        tracker.moves.roll_back_to(before.moves);
        *batches = before.batches;
    }

    /// Notes objects that the plan of the client's statement may not name.
    pub(crate) fn note_used(&self, uses: &[ObjectId]) {
        self.0.footprint.lock().note_used(uses);
    }

    /// Looks at the objects that the transaction has touched, or adds to them.
    pub fn footprint<T>(&self, look: impl FnOnce(&mut Footprint) -> T) -> T {
        look(&mut self.0.footprint.lock())
    }

    /// Takes the noted objects. The transaction must not outlive a change to any of them.
    pub fn take_used(&self) -> SmallVec<[ObjectId; 4]> {
        std::mem::take(&mut self.0.footprint.lock().used)
    }

    /// Notes that rows of a table are written, for [`Deferred::check_published`].
    pub fn note_written(&self, catalog: &CatalogSnapshot, table: &TableDesc) {
        if catalog.has_publications() && !catalog.logs_changes() && !self.0.state.lock().written.has(table) {
            Arc::make_mut(&mut self.0.state.lock()).written.note(table);
        }
    }

    /// Refuses the commit of a transaction that turns one catalog into another, where streams would miss rows that it has written.
    ///
    /// # Errors
    /// 0A000
    pub fn check_published(&self, before: &CatalogSnapshot, after: &CatalogSnapshot) -> Result<()> {
        self.0.state.lock().written.check(before, after)
    }

    /// Whether nothing is left to be looked at.
    pub fn is_empty(&self) -> bool {
        let state = self.0.state.lock();
        state.keys.is_empty() && state.calls.is_empty() && state.suspects.is_empty()
    }

    /// The numbers of foreign keys' values, of index entries and of trigger calls that wait for the commit.
    pub fn counts(&self) -> [usize; 3] {
        let state = self.0.state.lock();
        let entries =
            state.suspects.iter().flat_map(|(_, portions, _)| portions).map(|portion| portion.len());
        [state.keys.values().map(BTreeSet::len).sum(), entries.sum(), state.calls.len()]
    }

    /// The foreign keys with deferred checks, by table and oid.
    pub(crate) fn waiting_keys(&self) -> BTreeSet<(TableId, u32)> {
        self.0.state.lock().keys.keys().map(|(table, oid, _)| (*table, *oid)).collect()
    }

    /// Drops the deferred checks of a foreign key.
    pub(crate) fn forget_keys(&self, table: TableId, oid: u32) {
        Arc::make_mut(&mut self.0.state.lock()).keys.retain(|of, _| (of.0, of.1) != (table, oid));
    }

    /// Drops the deferred unique and exclusion checks of the entries in a span. A portion lies in one index.
    pub(crate) fn forget_suspects(&self, span: &meridian_types::Span) {
        for (_, portions, _) in &mut Arc::make_mut(&mut self.0.state.lock()).suspects {
            portions.retain(|portion| portion.first().is_some_and(|(key, _)| !span.contains(key.as_bytes())));
        }
    }

    /// Moves the deferred triggers of a table to its next version.
    pub(crate) fn carry_calls(&self, next: &TableRef, map: &RowMap<'_>) -> Result<()> {
        let mut calls = self.0.state.lock().calls.clone();
        for (fired, _) in calls.iter_mut().filter(|(fired, _)| fired.table() == next.id) {
            *fired = Arc::new(fired.carried(next, map)?);
        }
        Arc::make_mut(&mut self.0.state.lock()).calls = calls;
        Ok(())
    }

    /// `true` if a trigger or a check waits for the commit that did not at the mark.
    pub(crate) fn has_grown_since(&self, DeferredMark(then, ..): &DeferredMark) -> bool {
        let now = self.0.state.lock().clone();
        let calls: BTreeSet<_> = then.calls.iter().map(|(fired, _)| Arc::as_ptr(fired)).collect();
        let suspects = |state: &State| -> BTreeSet<_> {
            let waiting =
                state.suspects.iter().filter(|((_, oid, timing, _), ..)| now.waits((*oid, *timing)));
            waiting.flat_map(|(_, portions, _)| portions).map(|portion| portion.as_ptr()).collect()
        };
        now.calls.iter().any(|(fired, _)| !calls.contains(&Arc::as_ptr(fired)))
            || now.keys.iter().any(|(of, keys)| !then.keys.get(of).is_some_and(|known| keys.is_subset(known)))
            || !suspects(&now).is_subset(&suspects(then))
    }

    /// How it is now.
    pub fn mark(&self) -> DeferredMark {
        let state = self.0.state.lock().clone();
        let log = self.0.log.lock();
        DeferredMark(state, log.now.clone(), log.tracker.moves.mark(), log.batches)
    }

    /// `false` if so much is deferred that the copy at the first change after a [`Deferred::mark`] would be costly.
    pub fn is_cheap_to_mark(&self) -> bool {
        tunable! {
            const ITEMS_MAX: usize = 1024, small = 1;
        }
        let state = self.0.state.lock();
        let keys: usize = state.keys.values().map(BTreeSet::len).sum();
        let suspects: usize = state.suspects.iter().map(|(_, portions, _)| portions.len()).sum();
        !ITEMS_MAX.is_exceeded_by(keys + suspects + state.calls.len())
    }

    /// `true` if constraint triggers of the table wait to be called.
    pub(crate) fn has_calls(&self, table: TableId) -> bool {
        self.0.state.lock().calls.iter().any(|(fired, _)| fired.table() == table)
    }

    /// Brings back how it was.
    pub fn restore(&self, mark: &DeferredMark) {
        *self.0.state.lock() = mark.0.clone();
        let mut log = self.0.log.lock();
        log.now.clone_from(&mark.1);
        log.tracker.moves.roll_back_to(mark.2);
        log.batches = mark.3;
    }

    /// Like [`Deferred::restore`], for a user's savepoint: cursors and open large objects keep their places.
    pub fn roll_back_to(&self, mark: &DeferredMark) {
        let latest = self.0.state.lock().clone();
        self.restore(mark);
        if !mark.0.cursors.is_empty() {
            self.cursors(|all| all.keep_places(&latest.cursors));
        }
        if !mark.0.descriptors.is_empty() {
            self.descriptors(|all| all.keep_places(&latest.descriptors));
        }
    }
}

impl Statement {
    /// Looks at what was deferred: all of it, or only what does not wait any more.
    ///
    /// # Errors
    /// 23503 for a row without parent, and what the functions of triggers raise.
    pub fn look_at_deferred(&self, is_end: bool) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(self.run_deferred(is_end))
    }

    /// The first part of [`Self::look_at_deferred`]: calls the triggers.
    pub(crate) async fn call_deferred(&self, is_end: bool) -> Result<()> {
        let mut has_begun = false;
        // They may write, and defer more.
        while let Some(fired) = self.deferred.next_call(is_end) {
            if fired.is_dropped(self) {
                continue;
            }
            if let Some(used) =
                self.deferred.used_rights().filter(|_| !std::mem::replace(&mut has_begun, true))
            {
                used.note_deferred_triggers(self, is_end);
            }
            fired.follow(self).await?;
            self.settle().await?;
        }
        Ok(())
    }

    async fn run_deferred(&self, is_end: bool) -> Result<()> {
        self.call_deferred(is_end).await?;
        self.look_at_suspects(is_end, 0).await?;
        let state = self.deferred.mark().0;
        for (of, keys) in &state.keys {
            let (table, oid, cause) = *of;
            let table = self.catalog.table(table);
            // It may be gone by now.
            let key = table.and_then(|t| Some((t, t.foreign_keys.iter().find(|k| k.oid == oid)?)));
            if let Some((table, key)) = key {
                if !is_end && state.waits((key.oid, key.timing)) {
                    continue;
                }
                let link = Link::new(&self.catalog, table, key)?;
                let broken = broken_by(self, &link, cause, keys.iter().cloned().collect()).await?;
                if let Some(key) = broken.first() {
                    return Err(violation(self, &link, cause, key));
                }
            }
            Arc::make_mut(&mut self.deferred.0.state.lock()).keys.remove(of);
        }
        Ok(())
    }
}
