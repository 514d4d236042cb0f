//! A session's sequence state: `currval`, `lastval`, and the values that a retry reuses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Counter, ObjectId, SequenceDesc};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::SequenceCall;
use parking_lot::Mutex;

use super::node::{NodeSequences, exhausted};

/// Values that a statement remembers for a retry. Beyond them a retry draws new values, which may change its answer.
const REMEMBERED_MAX: usize = 1 << 16;

/// A value that was drawn, or set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Drawn {
    of: ObjectId,
    value: i64,
    is_set: bool,
}

#[derive(Default)]
struct State {
    /// The values of `currval`.
    current: HashMap<ObjectId, i64>,
    /// The sequence of `lastval`.
    last: Option<ObjectId>,
    /// The values that the current statement has drawn or set.
    drawn: Vec<Drawn>,
    /// Values of an earlier attempt that this one has not reused yet.
    reserved: VecDeque<Drawn>,
    /// The counters of temporary sequences.
    temporary: HashMap<ObjectId, Counter>,
}

impl State {
    fn temporary(&self, of: &SequenceDesc) -> Counter {
        self.temporary.get(&of.counter_id()).copied().unwrap_or_else(|| of.untouched())
    }

    fn next_temporary(&mut self, of: &SequenceDesc) -> Result<i64, SqlError> {
        let counter = self.temporary(of);
        let (_, last) = of.take(&counter, 1).ok_or_else(|| exhausted(of))?;
        self.temporary.insert(of.counter_id(), Counter { last, is_called: true, ..counter });
        Ok(last)
    }

    fn note(&mut self, drawn: Drawn) {
        self.current.insert(drawn.of, drawn.value);
        if !drawn.is_set {
            self.last = Some(drawn.of);
        }
        if self.drawn.len() < REMEMBERED_MAX {
            self.drawn.push(drawn);
        }
    }

    /// The next reserved value, if the earlier attempt made the same call here. Otherwise all reserved values are
    /// dropped.
    fn reuse(&mut self, of: ObjectId, set: Option<i64>) -> Option<Drawn> {
        let next = self.reserved.pop_front()?;
        let is_same =
            next.of == of && next.is_set == set.is_some() && set.is_none_or(|value| value == next.value);
        if !is_same {
            self.reserved.clear();
        }
        is_same.then_some(next)
    }
}

pub struct SessionSequences {
    node: Arc<NodeSequences>,
    state: Mutex<State>,
}

#[cold]
fn not_yet(what: &str) -> SqlError {
    let message = format!("{what} is not yet defined in this session");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

impl SessionSequences {
    pub fn new(node: Arc<NodeSequences>) -> Arc<Self> {
        Arc::new(SessionSequences { node, state: Mutex::default() })
    }

    /// Begins a statement. It reuses the `reserved` values of an earlier attempt before it draws new ones.
    #[inline]
    pub fn begin(&self, reserved: Vec<Drawn>) {
        let mut state = self.state.lock();
        state.drawn.clear();
        state.reserved = reserved.into();
    }

    /// Takes the values drawn since [`Self::begin`].
    #[inline]
    pub fn drawn(&self) -> Vec<Drawn> {
        std::mem::take(&mut self.state.lock().drawn)
    }

    /// The number of values drawn since [`Self::begin`].
    #[inline]
    pub fn drawn_count(&self) -> usize {
        self.state.lock().drawn.len()
    }

    /// Reserves the drawn values for the next attempt, except the first `kept`, whose statements do not run again.
    pub fn run_again(&self, kept: usize) {
        let State { drawn, reserved, .. } = &mut *self.state.lock();
        for value in drawn.drain(kept.min(drawn.len())..).rev() {
            reserved.push_front(value);
        }
    }

    /// Takes the values that are reserved from an earlier attempt.
    pub fn take_reserved(&self) -> Vec<Drawn> {
        std::mem::take(&mut self.state.lock().reserved).into()
    }

    /// The values of `currval` by the oids of their sequences, and the sequence of `lastval`.
    pub fn current_values(&self) -> (BTreeMap<u32, i64>, Option<u32>) {
        let state = self.state.lock();
        (state.current.iter().map(|(id, value)| (id.0, *value)).collect(), state.last.map(|id| id.0))
    }

    /// Takes over the [`Self::current_values`] of another session.
    pub fn adopt(&self, current: &BTreeMap<u32, i64>, last: Option<u32>) {
        let mut state = self.state.lock();
        state.current = current.iter().map(|(id, value)| (ObjectId(*id), *value)).collect();
        state.last = last.map(ObjectId);
    }

    /// `DISCARD SEQUENCES`
    pub fn discard(&self) {
        let mut state = self.state.lock();
        state.current.clear();
        state.last = None;
    }

    /// Drops the counters of temporary sequences.
    pub fn discard_temporary(&self) {
        self.state.lock().temporary.clear();
    }

    /// Calls a function on sequences.
    pub(crate) async fn call(&self, call: SequenceCall, catalog: &CatalogSnapshot) -> Result<i64, SqlError> {
        match call {
            SequenceCall::Next { of, more } => self.next(catalog, &of, more).await,
            SequenceCall::Hidden { of, more } => self.node.next(catalog, &of, more).await,
            SequenceCall::Current(of) => {
                let current = self.state.lock().current.get(&of.head.id).copied();
                current.ok_or_else(|| not_yet(&format!("currval of sequence \"{}\"", of.head.name)))
            }
            SequenceCall::Last => {
                let state = self.state.lock();
                let last = state.last.filter(|id| catalog.sequence(*id).is_some());
                last.and_then(|id| state.current.get(&id).copied()).ok_or_else(|| not_yet("lastval"))
            }
            SequenceCall::Set { of, value, is_called } => self.set(catalog, &of, value, is_called).await,
        }
    }

    async fn next(&self, catalog: &CatalogSnapshot, of: &SequenceDesc, more: u64) -> Result<i64, SqlError> {
        let id = of.head.id;
        let reserved = self.state.lock().reuse(id, None);
        let drawn = match reserved {
            Some(drawn) => drawn,
            None => {
                let value = if id.is_temporary() {
                    self.state.lock().next_temporary(of)?
                } else {
                    self.node.next(catalog, of, more).await?
                };
                Drawn { of: id, value, is_set: false }
            }
        };
        self.state.lock().note(drawn);
        Ok(drawn.value)
    }

    async fn set(
        &self,
        catalog: &CatalogSnapshot,
        of: &SequenceDesc,
        value: i64,
        is_called: bool,
    ) -> Result<i64, SqlError> {
        if !(of.min..=of.max).contains(&value) {
            let (name, min, max) = (&of.head.name, of.min, of.max);
            let message =
                format!("setval: value {value} is out of bounds for sequence \"{name}\" ({min}..{max})");
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let id = of.head.id;
        // A retry must not repeat `setval`: other sessions may have drawn values since.
        let reserved = self.state.lock().reuse(id, Some(value));
        if id.is_temporary() {
            let counter = Counter { last: value, is_called, ..of.untouched() };
            self.state.lock().temporary.insert(of.counter_id(), counter);
        } else if reserved.is_none() {
            self.node.set(catalog, of, value, is_called).await?;
        }
        let mut state = self.state.lock();
        let known = state.current.get(&id).copied();
        state.note(Drawn { of: id, value, is_set: true });
        if !is_called {
            // With `is_called` false, `setval` leaves `currval` unchanged.
            match known {
                Some(known) => drop(state.current.insert(id, known)),
                None => drop(state.current.remove(&id)),
            }
        }
        Ok(value)
    }

    /// The sequence's stored counter.
    pub(crate) async fn counter(&self, of: &SequenceDesc) -> Result<Counter, SqlError> {
        if of.head.id.is_temporary() {
            return Ok(self.state.lock().temporary(of));
        }
        self.node.counter(of).await
    }
}
