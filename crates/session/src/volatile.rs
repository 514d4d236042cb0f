//! The inputs of volatile functions. A retry pins the seed, so that these functions repeat their values.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use meridian_datum::{Clock, DrawState, Draws, EvalContext, SecretKey};
use meridian_exec::{RunClock, RunContext};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The salt is added to a time, so no small multiple of its step may be near a difference of two times.
const SALT_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// The inputs of one statement's volatile functions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seed {
    /// `statement_timestamp()`, in microseconds of the PostgreSQL epoch.
    pub(crate) now: i64,
    /// Seeds `random()` and similar functions.
    pub(crate) random: u64,
    /// Seeds `gen_random_uuid()`.
    pub(crate) key: SecretKey,
    /// The state behind `setseed` and `uuidv7()`.
    pub(crate) draws: DrawState,
    /// How many seeds [`VolatileSources::inner_seed`] has derived from this one.
    derived: u32,
}

/// A session's sources of random numbers, row ids and clock readings.
pub(crate) struct VolatileSources {
    /// Random source for back-off and for volatile functions.
    pub(crate) rng: Mutex<StdRng>,
    /// The seed of the running statement, if the journal records it.
    pub(crate) pinned: Option<Seed>,
    /// The next key for a row of a table without a primary key.
    row_ids: Arc<AtomicU64>,
    /// See [`EvalContext::session_salt`].
    salt: u64,
    pub(crate) draws: Arc<Draws>,
    /// For `clock_timestamp()`.
    clock: Clock,
}

impl VolatileSources {
    pub(crate) fn new(seed: [u8; 32], clock: Clock) -> Self {
        let mut rng = StdRng::from_seed(seed);
        let salt: u64 = rng.random();
        let row_ids = Arc::new(salt.into());
        VolatileSources { rng: Mutex::new(rng), pinned: None, row_ids, salt, draws: Arc::default(), clock }
    }

    /// Tells the next transaction from the last one. All transactions of a query string have the same `now()`.
    pub(crate) fn begin_transaction(&mut self) {
        self.salt = self.salt.wrapping_add(SALT_STEP);
    }

    pub(crate) fn new_seed(&self, now: i64) -> Seed {
        let mut rng = self.rng.lock();
        Seed {
            now,
            random: rng.random(),
            key: SecretKey(rng.random()),
            draws: self.draws.begin(),
            derived: 0,
        }
    }

    /// Pins the seed of a statement that has run before.
    pub(crate) fn repeat(&mut self, seed: Seed) {
        self.draws.repeat(seed.draws);
        self.pinned = Some(seed);
    }

    /// The pinned seed, or else a new one.
    pub(crate) fn seed(&self, now: i64) -> Seed {
        self.pinned.unwrap_or_else(|| self.new_seed(now))
    }

    /// The seed of a part of the running statement, such as a routine's body or one of its commands. Each part gets
    /// another one, and a retry gets the same series.
    pub(crate) fn inner_seed(&mut self, now: i64) -> Seed {
        let Some(outer) = &mut self.pinned else { return self.new_seed(now) };
        outer.derived = outer.derived.wrapping_add(1);
        let mut words = outer.key.0;
        words[0] ^= outer.derived;
        let mut rng = StdRng::from_seed(std::array::from_fn(|at| words[at / 4].to_le_bytes()[at % 4]));
        Seed { random: rng.random(), key: SecretKey(rng.random()), ..*outer }
    }

    /// The clock of a statement that started at `now`, in a transaction that started at `transaction`.
    pub(crate) fn clock(&self, now: i64, transaction: Option<i64>) -> RunClock {
        let statement = self.pinned.map_or(now, |seed| seed.now);
        RunClock {
            transaction: transaction.unwrap_or(statement),
            statement,
            source: Some(self.clock.clone()),
        }
    }

    /// An evaluation context that draws its random numbers from `seed`.
    pub(crate) fn eval(&self, context: &RunContext, seed: Seed) -> EvalContext {
        let mut eval = context.eval(seed.random).with_key(seed.key);
        eval.row_ids = Some(self.row_ids.clone());
        eval.session_salt = self.salt;
        eval.draws = Some(self.draws.clone());
        eval
    }
}
