//! A session's sequence state: `currval`, `lastval`, and the values that a retry reuses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Counter, ObjectId, Reversal, Run, SequenceDesc};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{Basis, SequenceCall, Series, sql_error};
use meridian_types::Timestamp;
use parking_lot::Mutex;

use super::grants::exhausted;
use super::node::NodeSequences;
use super::pool::Want;
use super::retry::{Drawn, Trails, Verdict};
use crate::peers::message::SpareValues;
use crate::planted::{self, Bug};

/// So many values of a sequence with a cache travel with a visit. A request that draws more stays at its client's node.
const SPARE_VALUES: usize = 32;

/// The last draw from a counter in the current [`Series`].
struct LastDraw {
    counter: ObjectId,
    /// The number of rows that followed it.
    more: u64,
    /// Values that have come along for those rows, and a time before their draw.
    spare: Run,
    since: Timestamp,
}

/// The values of `currval` and `lastval`. A copy shares them until the next draw.
#[derive(Clone, Default)]
pub struct CurrentValues {
    by_sequence: Arc<HashMap<ObjectId, i64>>,
    /// The sequence of `lastval`.
    last: Option<ObjectId>,
}

impl CurrentValues {
    fn of(&self, sequence: ObjectId) -> Option<i64> {
        self.by_sequence.get(&sequence).copied()
    }

    fn set(&mut self, sequence: ObjectId, value: i64) {
        Arc::make_mut(&mut self.by_sequence).insert(sequence, value);
    }
}

#[derive(Default)]
struct State {
    current: CurrentValues,
    /// Values that were drawn ahead for visits, by counter. The session gives them before any other, so its values
    /// ascend although each node has its own batch.
    spare: BTreeMap<u32, SpareValues>,
    /// The session is a visit that must not draw from its node's batches.
    draws_only_spare: bool,
    /// The counters that the open transaction has made, or whose sequences it has given another type.
    own_counters: Vec<ObjectId>,
    /// The steps of a journal are running again.
    is_replaying: bool,
    /// The values that the current statement has drawn or set.
    drawn: Vec<Drawn>,
    /// Values of an earlier attempt that this one has not reused yet.
    reserved: VecDeque<Drawn>,
    series: Vec<LastDraw>,
    trails: Trails,
    /// The counters of temporary sequences.
    temporary: HashMap<ObjectId, Counter>,
}

impl State {
    fn temporary(&self, of: &SequenceDesc) -> Counter {
        self.temporary.get(&of.counter_id()).copied().unwrap_or_else(|| of.untouched())
    }

    fn next_temporary(&mut self, of: &SequenceDesc) -> Result<i64, SqlError> {
        loop {
            let counter = self.temporary(of);
            let (_, last) = of.take(&counter, 1).ok_or_else(|| exhausted(of))?;
            self.temporary.insert(of.counter_id(), Counter { last, is_called: true, ..counter });
            if let Some(value) = of.value(last) {
                return Ok(value);
            }
        }
    }

    /// Takes the last draw from the counter, if that was for this row or the one before.
    fn last_draw(&mut self, counter: ObjectId, more: u64) -> Option<LastDraw> {
        let at = self.series.iter().position(|last| last.counter == counter)?;
        Some(self.series.swap_remove(at)).filter(|last| (more..=more + 1).contains(&last.more))
    }

    fn note(&mut self, drawn: Drawn) {
        if drawn.set.is_none() {
            self.current.set(drawn.of, drawn.value);
            self.current.last = Some(drawn.of);
        }
        if self.drawn.len() < Drawn::REMEMBERED_MAX {
            self.drawn.push(drawn);
        }
    }

    /// The next of the spare values. The bounds may have changed since their draw.
    fn next_spare(&mut self, of: &SequenceDesc) -> Option<i64> {
        let values = &mut self.spare.get_mut(&of.counter_id().0)?.values;
        values.retain(|value| (of.min..=of.max).contains(value));
        (!values.is_empty()).then(|| values.remove(0))
    }

    /// A call that has just reached the counter.
    fn new_call(&self, of: &SequenceDesc, value: i64, set: Option<bool>, since: Timestamp) -> Drawn {
        let (counter, epoch) = (of.counter_id(), self.trails.epoch(of.head.id));
        Drawn { of: of.head.id, counter, epoch, value, set, is_unseen: true, since }
    }

    /// The next reserved value, if the earlier attempt made the same call here, and the counter still reflects it. After
    /// another call all reserved values are dropped. `set` has the arguments of `setval`.
    fn reuse(&mut self, of: &SequenceDesc, set: Option<(i64, bool)>) -> Option<Drawn> {
        let next = self.reserved.pop_front()?;
        let is_same = next.of == of.head.id && next.set.map(|is_called| (next.value, is_called)) == set;
        if !is_same {
            self.reserved.clear();
        }
        (is_same && !self.trails.is_void(&next, of)).then_some(next)
    }
}

pub struct SessionSequences {
    node: Arc<NodeSequences>,
    state: Mutex<State>,
}

/// `true` if the values ascend only within each node's batch.
fn has_batches(of: &SequenceDesc) -> bool {
    !of.asks_for_order() && of.reversal.is_none()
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
        state.series.clear();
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
        let State { drawn, reserved, trails, .. } = &mut *self.state.lock();
        trails.forget_confirmations();
        for value in drawn.drain(kept.min(drawn.len())..).rev() {
            reserved.push_front(value);
        }
    }

    /// Precedes a retry of a transaction that has also written the rows of so many of its first row locks.
    pub fn set_written_locks(&self, count: usize) {
        self.state.lock().trails.written_locks = count;
    }

    /// Takes the values that are reserved from an earlier attempt.
    pub fn take_reserved(&self) -> Vec<Drawn> {
        std::mem::take(&mut self.state.lock().reserved).into()
    }

    /// The values of `currval` by the oids of their sequences, and the sequence of `lastval`.
    pub fn current_values(&self) -> (BTreeMap<u32, i64>, Option<u32>) {
        let state = self.state.lock();
        let CurrentValues { by_sequence, last } = &state.current;
        (by_sequence.iter().map(|(id, value)| (id.0, *value)).collect(), last.map(|id| id.0))
    }

    /// Takes over the [`Self::current_values`] of another session.
    pub fn adopt(&self, current: &BTreeMap<u32, i64>, last: Option<u32>) {
        let by_sequence = Arc::new(current.iter().map(|(id, value)| (ObjectId(*id), *value)).collect());
        self.rewind(&CurrentValues { by_sequence, last: last.map(ObjectId) });
    }

    /// The sequence of `lastval`.
    pub(crate) fn last_sequence(&self) -> Option<ObjectId> {
        self.state.lock().current.last
    }

    /// The present values, for [`Self::rewind`].
    #[inline]
    pub fn mark(&self) -> CurrentValues {
        self.state.lock().current.clone()
    }

    /// Sets `currval` and `lastval` back for work that runs again.
    pub fn rewind(&self, mark: &CurrentValues) {
        self.state.lock().current = mark.clone();
    }

    /// Gives `currval` and `lastval` the values that a statement has drawn which does not run again.
    pub fn recall(&self, drawn: &[Drawn]) {
        let mut state = self.state.lock();
        for drawn in drawn.iter().filter(|drawn| drawn.set.is_none()) {
            state.current.set(drawn.of, drawn.value);
            state.current.last = Some(drawn.of);
        }
    }

    /// Says whether the steps of a journal are running again.
    pub fn set_replaying(&self, is_replaying: bool) {
        self.state.lock().is_replaying = is_replaying;
    }

    /// `DISCARD SEQUENCES`
    pub fn discard(&self) {
        let mut state = self.state.lock();
        (state.current, state.spare) = Default::default();
    }

    /// Draws spare values for a visit from those of the sequences that have a cache. An error is left to the visit's
    /// own draw, which finds no value and ends the visit.
    pub async fn draw_ahead(&self, catalog: &CatalogSnapshot, sequences: &[ObjectId]) {
        for id in sequences {
            let Some(of) = catalog.sequence(*id).filter(|of| has_batches(of)) else { continue };
            let counter = of.counter_id().0;
            let known = self.state.lock().spare.get(&counter).map_or(0, |spare| spare.values.len());
            for _ in known..SPARE_VALUES {
                let Ok((value, _)) = self.draw(catalog, of, 0).await else { break };
                self.state.lock().spare.entry(counter).or_default().values.push(value);
            }
        }
    }

    /// The spare values, by counter.
    pub fn spare_values(&self) -> BTreeMap<u32, SpareValues> {
        self.state.lock().spare.clone()
    }

    /// Replaces the spare values. With `is_all`, a draw that finds none ends the visit.
    pub fn set_spare_values(&self, spare: BTreeMap<u32, SpareValues>, is_all: bool) {
        let mut state = self.state.lock();
        (state.spare, state.draws_only_spare) = (spare, is_all);
    }

    /// `true` if a visit could draw the next value only out of its session's order.
    pub(crate) fn lacks_value(&self, of: &SequenceDesc) -> bool {
        has_batches(of) && {
            let state = self.state.lock();
            let is_valid = |value: &i64| (of.min..=of.max).contains(value);
            let spare = state.spare.get(&of.counter_id().0);
            state.draws_only_spare && !spare.is_some_and(|spare| spare.values.iter().any(is_valid))
        }
    }

    #[inline]
    pub(crate) fn begin_transaction(&self) {
        self.state.lock().own_counters.clear();
    }

    /// Notes a counter that the transaction has made, and sets it to `position` if there is one.
    pub(crate) async fn begin_counter(
        &self,
        catalog: &CatalogSnapshot,
        of: &SequenceDesc,
        position: Option<Counter>,
    ) -> Result<(), SqlError> {
        self.state.lock().own_counters.push(of.counter_id());
        let Some(Counter { last, is_called: true, .. }) = position else { return Ok(()) };
        self.node.pools.set(catalog, of, last, true, None).await
    }

    /// `true` if the open transaction has made this counter, or changed its sequence's type.
    pub(crate) fn is_own_counter(&self, counter: ObjectId) -> bool {
        self.state.lock().own_counters.contains(&counter)
    }

    /// Forgets the temporary sequences, whose ids the session's next temporary objects get again.
    pub fn discard_temporary(&self) {
        let State { current, temporary, .. } = &mut *self.state.lock();
        temporary.clear();
        Arc::make_mut(&mut current.by_sequence).retain(|id, _| !id.is_temporary());
        current.last.take_if(|id| id.is_temporary());
    }

    /// Calls a function on sequences.
    pub(crate) async fn call(&self, call: SequenceCall, catalog: &CatalogSnapshot) -> Result<i64, SqlError> {
        match call {
            SequenceCall::Next { of, series, basis } => self.next(catalog, &of, series, basis).await,
            SequenceCall::Hidden { of, more } => Ok(self.draw(catalog, &of, more).await?.0),
            SequenceCall::Current(of) => {
                let current = self.state.lock().current.of(of.head.id);
                current.ok_or_else(|| not_yet(&format!("currval of sequence \"{}\"", of.head.name)))
            }
            SequenceCall::Last => {
                let state = self.state.lock();
                let last = state.current.last.filter(|id| catalog.sequence(*id).is_some());
                last.and_then(|id| state.current.of(id)).ok_or_else(|| not_yet("lastval"))
            }
            SequenceCall::Set { of, value, is_called } => self.set(catalog, &of, value, is_called).await,
        }
    }

    async fn next(
        &self,
        catalog: &CatalogSnapshot,
        of: &Arc<SequenceDesc>,
        series: Series,
        basis: Basis,
    ) -> Result<i64, SqlError> {
        let id = of.head.id;
        let reserved = {
            let mut state = self.state.lock();
            if !series.continues && !planted::has(Bug::RunOutlastsWait) {
                state.series.clear();
            }
            state.reuse(of, None)
        };
        if let Some(drawn) = reserved
            && Box::pin(self.may_keep(catalog, of, drawn, basis)).await?
        {
            self.state.lock().note(drawn);
            return Ok(drawn.value);
        }
        let spare = if has_batches(of) { self.state.lock().next_spare(of) } else { None };
        let (value, since) = if let Some(value) = spare {
            (value, Timestamp::ZERO)
        } else if id.is_temporary() {
            (self.state.lock().next_temporary(of)?, Timestamp::ZERO)
        } else {
            self.draw(catalog, of, series.more).await?
        };
        let mut state = self.state.lock();
        let drawn = state.new_call(of, value, None, since);
        state.trails.note(of, &drawn);
        state.note(drawn);
        Ok(value)
    }

    /// A new value for a row that `more` rows follow, and a time before its draw.
    async fn draw(
        &self,
        catalog: &CatalogSnapshot,
        of: &Arc<SequenceDesc>,
        more: u64,
    ) -> Result<(i64, Timestamp), SqlError> {
        let counter = of.counter_id();
        loop {
            let last = self.state.lock().last_draw(counter, more);
            let since = match &last {
                Some(last) => last.since,
                None => self.node.pools.kv.now().map_err(sql_error)?.earliest(),
            };
            let mut spare = match last {
                Some(last) if last.spare.left() > 0 => last.spare,
                _ => {
                    // Two rows in succession show that each one draws, and that nothing waits between them.
                    let run = if last.is_some_and(|last| last.more > more) { 1 + more } else { 1 };
                    self.node.next(catalog, of, Want { run, more }).await?
                }
            };
            let number = spare.give().expect("a draw has a value");
            if more > 0 {
                self.state.lock().series.push(LastDraw { counter, more, spare, since });
            }
            if let Some(value) = of.value(number) {
                return Ok((value, since));
            }
        }
    }

    /// `true` if O-2 lets a retry use the value of an earlier attempt.
    async fn may_keep(
        &self,
        catalog: &CatalogSnapshot,
        of: &Arc<SequenceDesc>,
        drawn: Drawn,
        basis: Basis,
    ) -> Result<bool, SqlError> {
        if of.head.id.is_temporary()
            || !self.node.is_ordered(catalog, of)
            || planted::has(Bug::RetryKeepsAllValues)
        {
            return Ok(true);
        }
        let verdict = self.state.lock().trails.judge(&drawn, basis);
        let is_kept = match verdict {
            Verdict::Keep => return Ok(true),
            Verdict::KeepIfLast(last) => self.node.counter(of).await?.last == last,
            Verdict::DrawAnew => false,
        };
        self.state.lock().trails.conclude(&drawn, basis, is_kept);
        Ok(is_kept)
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
        let known = self.state.lock().current.of(id);
        // `setval` names a number of the counter, and `currval` a value.
        let reversed = |number| if of.reversal.is_some() { Reversal::reverse(number) } else { number };
        // A retry must not repeat `setval`: other sessions may have drawn values since.
        let reserved = self.state.lock().reuse(of, Some((value, is_called)));
        if reserved.is_none() && !id.is_temporary() {
            self.node.pools.set(catalog, of, value, is_called, known.map(reversed)).await?;
        }
        let state = &mut *self.state.lock();
        if reserved.is_none() {
            if id.is_temporary() {
                state.temporary.insert(of.counter_id(), Counter { last: value, is_called, ..of.untouched() });
            }
            state.spare.remove(&of.counter_id().0);
            state.trails.note_set(id, state.is_replaying);
        }
        state.note(reserved.unwrap_or_else(|| state.new_call(of, value, Some(is_called), Timestamp::ZERO)));
        // With `is_called` false, `setval` leaves `currval` unchanged.
        if is_called {
            state.current.set(id, reversed(value));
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
