//! A sample of the tombstones whose runs the node has not [surveyed](crate::upkeep) yet
//! (docs/decisions/0076).
//!
//! The sample is only a hint. A tombstone that is lost here costs the first scan its time, and changes no answer.

use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_keys::version;
use meridian_mvcc::TOMBSTONES_PER_SAMPLE;
use meridian_storage::{Family, Mutation, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Key, Timestamp};
use parking_lot::Mutex;

tunable! {
    /// Beyond this memory, every other tombstone of the sample is dropped. Long runs keep some.
    const BYTES_MAX: usize = 2 << 20, small = 512;
}

/// A deleted row of a table or an index.
#[derive(Clone, Debug)]
pub(crate) struct Tombstone {
    pub(crate) key: Key,
    /// Set if a large transaction has written it, which may still be open.
    pub(crate) mark: Option<Timestamp>,
}

impl Tombstone {
    fn bytes(&self) -> usize {
        self.key.as_bytes().len() + size_of::<Tombstone>()
    }
}

#[derive(Default)]
struct State {
    sample: Vec<Tombstone>,
    bytes: usize,
    /// Rounds that have begun. One runs at a time.
    rounds: u64,
    is_surveying: bool,
}

impl State {
    fn push(&mut self, tombstone: Tombstone) {
        self.bytes += tombstone.bytes();
        self.sample.push(tombstone);
        if BYTES_MAX.is_exceeded_by(self.bytes) {
            self.sample = std::mem::take(&mut self.sample).into_iter().step_by(2).collect();
            self.bytes = self.sample.iter().map(Tombstone::bytes).sum();
        }
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Tombstones {
    written: AtomicUsize,
    state: Mutex<State>,
}

impl Tombstones {
    /// Samples the tombstones of a batch that the engine has written.
    pub(super) fn note(&self, batch: &WriteBatch) {
        let note = |key: &[u8], stored: &[u8]| {
            if let Some(mark) = meridian_mvcc::as_tombstone(stored)
                && (self.written.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(TOMBSTONES_PER_SAMPLE)
                && let Some(row) = version::row_prefix(key)
            {
                self.add(row, mark);
            }
        };
        for mutation in batch.mutations() {
            if let Mutation::Put { family: Family::Data, key, value } = mutation {
                note(key, value);
            } else if let Mutation::PutRows { rows } = mutation {
                rows.iter().for_each(|(key, value)| note(key, value));
            }
        }
    }

    /// Adds the row with this prefix, unless it is a system row.
    pub(crate) fn add(&self, row: &[u8], mark: Option<Timestamp>) {
        if meridian_keys::user_span().contains(row) {
            self.state.lock().push(Tombstone { key: version::user_key_around(row), mark });
        }
    }

    /// Takes the sample; `None` if it is empty, or a round is running.
    pub(crate) fn begin_round(&self) -> Option<Vec<Tombstone>> {
        let mut state = self.state.lock();
        if state.is_surveying || state.sample.is_empty() {
            return None;
        }
        (state.is_surveying, state.bytes) = (true, 0);
        state.rounds += 1;
        Some(std::mem::take(&mut state.sample))
    }

    /// Ends the round, and keeps `left` for the next.
    pub(crate) fn end_round(&self, left: Vec<Tombstone>) {
        let mut state = self.state.lock();
        left.into_iter().for_each(|tombstone| state.push(tombstone));
        state.is_surveying = false;
    }

    /// The number of rounds that have begun; `None` if nothing is left to survey.
    pub(crate) fn round(&self) -> Option<u64> {
        let state = self.state.lock();
        (state.is_surveying || !state.sample.is_empty()).then_some(state.rounds)
    }
}
