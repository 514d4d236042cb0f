//! A node's list of reliances, and of the tables that schema changes have closed to new ones (docs/decisions/0165).
//!
//! Invariant: a reliance is listed under the lock under which a closure looks for it. So either the change learns of the
//! reliance, or the reliance waits until the change is in force.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, Impact, ObjectId, TableId};
use meridian_exec::Deferred;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::closure::{Request, Step};
use crate::planted::{Bug, has};

/// The longest time for which new reliances wait while a closure waits for old ones.
pub(super) const DRAIN_MAX: Duration = Duration::from_millis(100);
/// A waiting reliance looks so often whether a closure has expired.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A closure whose change has gone silent ends after this time. An activation beside a dead node takes less.
const CLOSURE_LASTS: Duration = Duration::from_secs(5);
/// The longest time for which a session that was in a change's way lets it go first.
const YIELD_MAX: Duration = Duration::from_secs(10);

/// The changes that must wait for some work of a transaction.
pub struct Need {
    pub pid: i32,
    pub impact: Impact,
    pub objects: Mutex<Vec<ObjectId>>,
    /// Set if the work may come to use more than `objects`.
    pub code: Option<Code>,
}

/// Tells which tables running work may use through routines, triggers and foreign keys.
pub struct Code {
    pub database: Arc<str>,
    /// The text of the DO or CALL, if the work is one.
    pub text: Arc<str>,
    /// Has the objects that functions have used.
    pub deferred: Deferred,
    pub is_in_link: Arc<AtomicBool>,
}

impl Need {
    /// The objects that the work has used or names, and whether it also computes statements.
    pub fn reach(&self, catalog: &CatalogSnapshot) -> (Vec<ObjectId>, bool) {
        let mut objects = self.objects.lock().clone();
        let Some(code) = &self.code else { return (objects, false) };
        code.deferred.footprint(|footprint| objects.extend(footprint.used()));
        // The change may be the very statement that dblink waits for.
        if code.is_in_link.load(Ordering::Relaxed) {
            return (objects, false);
        }
        let reach = catalog.reach_of_work(&objects, &code.text);
        objects.extend(reach.tables().map(ObjectId::from));
        (objects, reach.is_dynamic())
    }

    fn holds_off(&self, change: &Request, fears_dynamic_sql: bool, catalog: &CatalogSnapshot) -> bool {
        let spoiled = change.impacts.iter().filter(|(_, impact)| Impact(**impact).meets(self.impact));
        let spoiled: Vec<ObjectId> = spoiled.map(|(id, _)| ObjectId(*id)).collect();
        if spoiled.is_empty() || self.pid == change.pid {
            return false;
        }
        let (objects, is_dynamic) = self.reach(catalog);
        let database = self.code.as_ref().and_then(|code| catalog.database(&code.database)).map(|own| own.id);
        let is_near = |id: &ObjectId| {
            let schema = catalog.table(TableId(id.0)).and_then(|table| catalog.schema_by_id(table.schema));
            schema.is_some_and(|schema| Some(schema.database) == database)
        };
        spoiled.iter().any(|id| objects.contains(id) || (is_dynamic && fears_dynamic_sql && is_near(id)))
    }
}

/// A listed [`Need`]. Dropping it lets the changes go on.
pub struct Reliance {
    registry: Arc<Registry>,
    number: u64,
    pub need: Arc<Need>,
}

impl Reliance {
    /// Adds objects that the work has come to use.
    pub fn extend(&self, uses: &[ObjectId]) {
        let mut objects = self.need.objects.lock();
        for id in uses {
            if !objects.contains(id) {
                objects.push(*id);
            }
        }
    }
}

impl Drop for Reliance {
    fn drop(&mut self) {
        let mut state = self.registry.state.lock();
        state.listed.remove(&self.number);
        if !state.closures.is_empty() {
            self.registry.changed.notify_waiters();
        }
    }
}

/// The place of one session's [write locks](super::write_locks).
pub(super) struct Slot {
    pub(super) pid: i32,
    pub(super) written: Mutex<Written>,
}

#[derive(Default)]
pub(super) struct Written {
    pub(super) is_in_transaction: bool,
    pub(super) objects: Vec<ObjectId>,
    /// The tables that the transaction has locked in SHARE mode.
    pub(super) shared: Vec<ObjectId>,
    /// The tables that its schema changes guard. A guard's lock of the rows is a shared one too.
    pub(super) guarded: Vec<ObjectId>,
    /// Takes the place of a reliance's number: [`Registry::last_closed`] at the transaction's first write.
    number: u64,
}

impl Written {
    pub(super) fn add(&mut self, object: ObjectId, registry: &Registry) {
        if self.objects.is_empty() {
            self.number = registry.last_closed.load(Ordering::SeqCst);
        }
        if !has(Bug::WritersAreNotListed) {
            self.objects.push(object);
        }
    }
}

impl Slot {
    /// `true` if a lock must wait for a write of a transaction whose number is below `end`.
    fn holds_off(&self, change: &Request, end: u64) -> bool {
        let written = self.written.lock();
        self.pid != change.pid && written.number < end && written.objects.iter().any(|id| change.locks(*id))
    }
}

impl Request {
    /// `true` if it is for a lock of the whole object.
    fn locks(&self, object: ObjectId) -> bool {
        self.impacts.get(&object.0).is_some_and(|bits| Impact(*bits).meets(Impact::LOCK))
    }

    fn is_for_locks(&self) -> bool {
        self.impacts.values().any(|bits| Impact(*bits).meets(Impact::LOCK))
    }
}

/// One attempt at a schema change, as this node knows it. It stays after its end, so that a late request finds it ended.
struct Known {
    /// Its latest request.
    request: Request,
    expires: Instant,
    /// The sessions whose reliances have outlasted a closure.
    slow: BTreeSet<i32>,
    /// The number of the first reliance that was listed after the last closure.
    first_later: u64,
}

#[derive(Default)]
struct State {
    listed: BTreeMap<u64, Arc<Need>>,
    slots: BTreeMap<u64, Arc<Slot>>,
    next_number: u64,
    closures: Vec<Known>,
}

impl State {
    /// The sessions whose reliances with a number below `end` hold the change off.
    fn in_the_way_of(&self, change: &Request, end: u64, catalog: &CatalogSnapshot) -> BTreeSet<i32> {
        let listed = self.listed.range(..end).map(|(_, need)| need);
        let heeded = listed.filter(|need| !change.ignored.contains(&need.pid));
        let in_the_way = heeded.filter(|need| need.holds_off(change, change.fears_dynamic_sql, catalog));
        let mut pids: BTreeSet<i32> = in_the_way.map(|need| need.pid).collect();
        if change.is_for_locks() {
            let writers = self.slots.values().filter(|slot| slot.holds_off(change, end));
            pids.extend(writers.map(|slot| slot.pid).filter(|pid| !change.ignored.contains(pid)));
        }
        pids
    }

    /// `true` if the change waits for a session already, which must then not wait for the change.
    fn waits_for(&self, change: &Request, pid: i32, catalog: &CatalogSnapshot) -> bool {
        self.listed
            .values()
            .any(|need| need.pid == pid && need.holds_off(change, change.fears_dynamic_sql, catalog))
    }

    fn list(&mut self, registry: &Arc<Registry>, need: Arc<Need>) -> Reliance {
        let number = self.next_number;
        self.next_number += 1;
        self.listed.insert(number, need.clone());
        Reliance { registry: registry.clone(), number, need }
    }

    fn find(&mut self, change: &Request) -> Option<&mut Known> {
        self.closures.iter_mut().find(|known| known.request.attempt == change.attempt)
    }

    fn forget_expired(&mut self) {
        let now = Instant::now();
        self.closures.retain(|known| known.expires > now);
    }
}

/// Which changes a new reliance lets go first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Courtesy {
    /// None, because they wait for its session already.
    None,
    /// The changes that have closed its tables.
    Closures,
    /// Also the changes that have waited for its session's last transaction, which a loop of long ones would starve.
    Waiting { since: Instant },
}

#[derive(Default)]
pub struct Registry {
    state: Mutex<State>,
    /// Signals that a reliance has ended, or that tables were opened.
    pub changed: Notify,
    /// A lock of a whole table or sequence may be closed to writers.
    pub(super) has_locks: AtomicBool,
    /// The greatest [`Known::first_later`].
    last_closed: AtomicU64,
    /// Counts the closures that this node has begun.
    pub(super) attempts: AtomicU64,
}

impl Registry {
    /// Lists a need, or returns the pid of a change that goes first.
    pub fn try_list(
        self: &Arc<Self>,
        need: &Arc<Need>,
        courtesy: Courtesy,
        catalog: &CatalogSnapshot,
    ) -> Result<Reliance, i32> {
        let mut state = self.state.lock();
        state.forget_expired();
        let yields = matches!(courtesy, Courtesy::Waiting { since } if since.elapsed() < YIELD_MAX);
        let goes_first = |known: &&Known| {
            let step = known.request.step();
            let is_due =
                step == Step::Close || (step == Step::Reopen && yields && known.slow.contains(&need.pid));
            is_due
                && need.holds_off(&known.request, true, catalog)
                && !state.waits_for(&known.request, need.pid, catalog)
        };
        if courtesy != Courtesy::None
            && !has(Bug::ClosureStopsNobody)
            && let Some(known) = state.closures.iter().find(goes_first)
        {
            return Err(known.request.pid);
        }
        Ok(state.list(self, need.clone()))
    }

    /// Adds objects to a writer's reliance, or returns the pid of a change that has closed one of them.
    pub fn try_list_writer(
        self: &Arc<Self>,
        reliance: &mut Option<Reliance>,
        (pid, impact): (i32, Impact),
        objects: &[ObjectId],
        courtesy: Courtesy,
        catalog: &CatalogSnapshot,
    ) -> Result<(), i32> {
        let mut state = self.state.lock();
        if !state.closures.is_empty() && courtesy != Courtesy::None && !has(Bug::ClosureStopsNobody) {
            state.forget_expired();
            for change in state.closures.iter().map(|known| &known.request) {
                let is_closed =
                    |id: &ObjectId| change.impacts.get(&id.0).is_some_and(|bits| Impact(*bits).meets(impact));
                let is_in_the_way =
                    change.step() == Step::Close && change.pid != pid && objects.iter().any(is_closed);
                if is_in_the_way && !state.waits_for(change, pid, catalog) {
                    return Err(change.pid);
                }
            }
        }
        let impact = if has(Bug::WritersAreNotListed) { Impact::NONE } else { impact };
        let list = || state.list(self, Arc::new(Need { pid, impact, objects: Mutex::default(), code: None }));
        reliance.get_or_insert_with(list).extend(objects);
        Ok(())
    }

    pub(super) fn add_slot(&self, slot: Arc<Slot>) -> u64 {
        let mut state = self.state.lock();
        let number = state.slots.last_key_value().map_or(0, |(last, _)| last + 1);
        state.slots.insert(number, slot);
        number
    }

    pub(super) fn remove_slot(&self, number: u64) {
        self.state.lock().slots.remove(&number);
    }

    /// Adds an object to a writer's slot, or returns the pid of a session that has locked it.
    pub(super) fn try_list_in_slot(
        &self,
        slot: &Slot,
        object: ObjectId,
        courtesy: Courtesy,
    ) -> Result<(), i32> {
        let mut state = self.state.lock();
        state.forget_expired();
        self.note_locks(&state);
        let requests = state.closures.iter().map(|known| &known.request);
        let mut locks = requests.filter(|lock| lock.step() == Step::Close && lock.locks(object));
        // The holder of a lock writes without listing itself, so the next lock waits for it only at the rows. Two SHARE
        // locks do not meet there, and a new row of a table without a key has no lock of its own. So the holder of one
        // is a writer like any other. It passes a lock that waits for its own once `await_opening` has found that out.
        if locks.clone().any(|lock| lock.pid == slot.pid) {
            let mut written = slot.written.lock();
            if !written.shared.contains(&object) {
                // A schema change must not wait here, since a block may wait for its scaffold outside the graph.
                if written.guarded.contains(&object) {
                    written.add(object, self);
                }
                return Ok(());
            }
        }
        if courtesy != Courtesy::None
            && !has(Bug::ClosureStopsNobody)
            && let Some(first) = locks.find(|lock| lock.pid != slot.pid && !slot.holds_off(lock, u64::MAX))
        {
            return Err(first.pid);
        }
        slot.written.lock().add(object, self);
        Ok(())
    }

    fn note_locks(&self, state: &State) {
        let is_lock = |known: &Known| known.request.step() == Step::Close && known.request.is_for_locks();
        self.has_locks.store(state.closures.iter().any(is_lock), Ordering::SeqCst);
    }

    /// Takes a change's request in. Returns `false` if its attempt has ended.
    pub(super) fn note(&self, change: &Request) -> bool {
        let mut state = self.state.lock();
        state.forget_expired();
        let (request, expires) = (change.clone(), Instant::now() + CLOSURE_LASTS);
        match state.find(change) {
            Some(known) if known.request.step() == Step::End => return false,
            Some(known) => (known.request, known.expires) = (request, expires),
            None => state.closures.push(Known { request, expires, slow: BTreeSet::new(), first_later: 0 }),
        }
        self.note_locks(&state);
        self.changed.notify_waiters();
        change.step() != Step::End
    }

    /// Answers a change with the pids of the sessions in its way.
    pub(super) async fn answer(&self, change: &Request, catalog: &CatalogSnapshot) -> Vec<i32> {
        if !self.note(change) {
            return Vec::new();
        }
        let deadline = Instant::now() + DRAIN_MAX;
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.state.lock();
                let Some(known) = state.find(change) else { return Vec::new() };
                // A session that writes without a pause is in the way at every look, so only its old reliances count.
                if change.step() == Step::Reopen {
                    let (end, slow) = (known.first_later, known.slow.clone());
                    return state.in_the_way_of(change, end, catalog).intersection(&slow).copied().collect();
                }
                let (end, pids) = (state.next_number + 1, state.in_the_way_of(change, u64::MAX, catalog));
                if let Some(known) =
                    state.find(change).filter(|_| pids.is_empty() || Instant::now() >= deadline)
                {
                    known.slow.extend(&pids);
                    known.first_later = end;
                    state.next_number = end;
                    self.last_closed.store(end, Ordering::SeqCst);
                    return pids.into_iter().collect();
                }
            }
            let _late = timeout_at(deadline, changed).await;
        }
    }
}
