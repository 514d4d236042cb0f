//! [`Draws`]: the state of volatile functions that outlasts a statement.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A session's seeded generator and its last UUID of version 7. All threads of a statement share it.
#[derive(Debug, Default)]
pub struct Draws {
    state: Mutex<DrawState>,
    /// `true` once `setseed` was called. Other sessions' `random()` takes no lock.
    is_seeded: AtomicBool,
    is_repeating: AtomicBool,
}

/// The state of [`Draws`] before a statement. A repeated statement starts from it again, and so gets the same values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DrawState {
    generator: Option<[u64; 2]>,
    last_tick: i64,
}

impl Draws {
    fn state(&self) -> MutexGuard<'_, DrawState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a new statement.
    pub fn begin(&self) -> DrawState {
        self.is_repeating.store(false, Ordering::Relaxed);
        *self.state()
    }

    /// Starts a statement again.
    pub fn repeat(&self, state: DrawState) {
        self.is_repeating.store(true, Ordering::Relaxed);
        self.rewind(state);
    }

    /// The present state, for [`Draws::rewind`].
    pub fn mark(&self) -> DrawState {
        *self.state()
    }

    /// Takes back the draws and the `setseed` calls of work that runs again.
    pub fn rewind(&self, state: DrawState) {
        *self.state() = state;
        self.is_seeded.store(state.generator.is_some(), Ordering::Relaxed);
    }

    pub(crate) fn is_repeating(&self) -> bool {
        self.is_repeating.load(Ordering::Relaxed)
    }

    /// Fills the generator by SplitMix64, as its authors advise.
    pub(crate) fn seed(&self, seed: u64) {
        let word = |n: u64| crate::context::mixed(seed.wrapping_add(n.wrapping_mul(crate::context::STEP)));
        self.state().generator = Some([word(1), word(2)]);
        self.is_seeded.store(true, Ordering::Relaxed);
    }

    /// `true` once `setseed` was called.
    pub fn is_seeded(&self) -> bool {
        self.is_seeded.load(Ordering::Relaxed)
    }

    /// The next bits of xoroshiro128**, which PostgreSQL uses too. `None` without a seed.
    pub(crate) fn seeded_bits(&self) -> Option<u64> {
        if !self.is_seeded() {
            return None;
        }
        let mut state = self.state();
        let [first, second] = state.generator?;
        let both = first ^ second;
        state.generator = Some([first.rotate_left(24) ^ both ^ (both << 16), both.rotate_left(37)]);
        Some(first.wrapping_mul(5).rotate_left(7).wrapping_mul(9))
    }

    /// `tick`, or the least one that is later than all earlier results.
    pub(crate) fn ascending(&self, tick: i64) -> i64 {
        let mut state = self.state();
        state.last_tick = tick.max(state.last_tick + 1);
        state.last_tick
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Draws;
    use crate::{Clock, DataType, Datum, EvalContext, TimeZone, lookup_function};

    #[test]
    fn a_repeated_statement_draws_the_same_and_later_ones_ascend() {
        let draws = Arc::new(Draws::default());
        draws.seed(7);
        let statement = |start: i64, clock: i64| {
            let mut ctx = EvalContext::new(TimeZone::Utc, start, 1);
            (ctx.draws, ctx.clock) = (Some(draws.clone()), Some(Clock::new(move || clock)));
            let none: [DataType; 0] = [];
            ["uuidv7", "random"].map(|name| lookup_function(name, &none).unwrap().call(&ctx, &[]).unwrap())
        };
        let before = draws.begin();
        let first: [Datum; 2] = statement(5_000_000, 5_000_100);
        draws.repeat(before);
        assert_eq!(statement(5_000_000, 9_000_000), first);
        draws.begin();
        // The clock has stepped back.
        let second = statement(1_000_000, 1_000_000);
        assert!(second[0] > first[0] && second[1] != first[1]);
    }
}
