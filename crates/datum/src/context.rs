//! What the environment of a statement lends to scalar functions: the session's time zone and formats, the times of the
//! transaction and the statement, and a source of randomness. Functions are pure but for this.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::date_style::DateStyle;
use crate::formats::Formats;
use crate::observed::Observed;
use crate::postgres_version::PostgresVersion;
use crate::timezone::TimeZone;

/// Tells the time in microseconds since 2000-01-01 00:00 UTC.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> i64 + Send + Sync>);

impl Clock {
    /// A clock that reads by calling `now`.
    pub fn new(now: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        Clock(Arc::new(now))
    }
}

impl std::fmt::Debug for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

/// A statement's allowance. Functions whose result can be far larger than their arguments ask before they allocate.
pub trait Budget: std::fmt::Debug + Send + Sync {
    /// Refuses a value of so many bytes, and any value once the statement is cancelled.
    ///
    /// # Errors
    /// 53200 and 57014.
    fn allow(&self, bytes: usize) -> crate::Result<()>;

    /// The bytes that the statement may hold.
    fn limit(&self) -> usize;
}

/// The catalog, for the text of `regclass` and its like within arrays and rows.
pub trait ObjectNames: std::fmt::Debug + Send + Sync {
    /// The name of an object, or else its number.
    fn name(&self, oid: u32, ty: &crate::DataType) -> String;

    /// The object that a text names.
    ///
    /// # Errors
    /// There is none.
    fn oid(&self, name: &str, ty: &crate::DataType) -> crate::Result<u32>;

    /// The oid and the definition of the configuration that `default_text_search_config` names.
    ///
    /// # Errors
    /// There is none.
    fn default_search_config(&self) -> crate::Result<(u32, Vec<crate::plain::text_search::Step>)>;
}

/// An input of a statement besides its text, its parameters, the catalog and stored rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input<'a> {
    /// The time of day.
    Clock,
    /// Random numbers.
    Random,
    /// A setting, by name.
    Setting(&'a str),
    /// Other state of the session or the node, such as a sequence. Effects on that state count too.
    Session,
    /// A table that is computed and not stored.
    VirtualTable,
}

/// Hears of each [`Input`] before it is used. The result cache thus need not trust a function's declared volatility.
pub trait Observer: std::fmt::Debug + Send + Sync {
    /// The statement is about to use `input`.
    fn note(&self, input: Input<'_>);
}

/// The largest value that is made outside of a statement: for a constant, an index or a generated column.
const UNBUDGETED_BYTES_MAX: usize = 64 << 20;

/// Room for the intermediate columns of a batch, under any limit.
const WORKING_BYTES: usize = 32 << 20;

/// The environment of one statement. Shared by all threads that evaluate it.
#[derive(Debug)]
pub struct EvalContext {
    /// The session's `TimeZone`.
    pub time_zone: Observed<TimeZone>,
    /// The session's `DateStyle`.
    pub date_style: Observed<DateStyle>,
    /// The session's other settings of how values are written and read.
    pub formats: Observed<Formats>,
    pub(crate) postgres_version: PostgresVersion,
    /// In the context of an index, the zone whose abbreviations come first. It stands apart from `time_zone` and the
    /// version, because an index records only what it reads.
    pub(crate) recorded_abbreviations: Option<TimeZone>,
    /// `now()`: microseconds since 2000-01-01 00:00 UTC. Functions read it through [`Self::now`].
    pub transaction_timestamp: i64,
    /// `statement_timestamp()`, in the same unit.
    pub statement_timestamp: i64,
    /// `clock_timestamp()`, in the same unit; where the caller has no clock the statement's time stands in for it.
    pub clock: Option<Clock>,
    /// Tells apart the transactions that two sessions begin in the same microsecond.
    pub session_salt: u64,
    random: AtomicU64,
    /// Odd. Two that begin alike differ by it.
    step: u64,
    /// What [`Self::secret`] makes its bytes of.
    key: SecretKey,
    secrets: AtomicU64,
    /// The session's next row id; `None` where there is no session.
    pub row_ids: Option<Arc<AtomicU64>>,
    /// The session's state of volatile functions; `None` where there is no session.
    pub draws: Option<Arc<crate::Draws>>,
    /// The running statement's limits; `None` where there is no statement.
    pub budget: Option<Arc<dyn Budget>>,
    /// `None` where there is no statement. Objects then have numbers for names.
    pub names: Option<Arc<dyn ObjectNames>>,
    /// `Some` while the statement's result may be cached.
    pub observer: Option<Arc<dyn Observer>>,
    has_told_time: AtomicBool,
}

/// 256 random bits, of which a statement makes values that must not be guessed. They come from the operating system,
/// and a repeated statement gets the same.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SecretKey(pub [u32; 8]);

impl std::fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretKey")
    }
}

impl SecretKey {
    /// The key of a seed, where values need only differ.
    fn of_seed(seed: u64, stream: u64) -> SecretKey {
        let halves = |v: u64| [v as u32, (v >> 32) as u32];
        let ([a, b], [c, d]) = (halves(seed), halves(stream));
        SecretKey([a, b, c, d, !a, !b, !c, !d])
    }

    /// The first half of ChaCha20's key stream at a block (RFC 8439, section 2.3), which nobody can tell from chance
    /// without the key.
    fn block(&self, counter: u64) -> [u32; 8] {
        let k = self.0;
        let start = [
            0x6170_7865,
            0x3320_646e,
            0x7962_2d32,
            0x6b20_6574, //
            k[0],
            k[1],
            k[2],
            k[3],
            k[4],
            k[5],
            k[6],
            k[7], //
            counter as u32,
            (counter >> 32) as u32,
            0,
            0,
        ];
        let mut s = start;
        for _ in 0..10 {
            for i in 0..4 {
                quarter(&mut s, [i, i + 4, i + 8, i + 12]);
            }
            for i in 0..4 {
                quarter(&mut s, [i, (i + 1) % 4 + 4, (i + 2) % 4 + 8, (i + 3) % 4 + 12]);
            }
        }
        std::array::from_fn(|i| s[i].wrapping_add(start[i]))
    }
}

fn quarter(s: &mut [u32; 16], [a, b, c, d]: [usize; 4]) {
    for (sum, add, turn, bits) in [(a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)] {
        s[sum] = s[sum].wrapping_add(s[add]);
        s[turn] = (s[turn] ^ s[sum]).rotate_left(bits);
    }
}

/// The step of a source of which there is one at a time.
pub(crate) const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The output function of SplitMix64.
pub(crate) fn mixed(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl EvalContext {
    /// An environment for a statement that began at `now` in a transaction that began at `now`.
    pub fn new(time_zone: TimeZone, now: i64, seed: u64) -> Self {
        EvalContext::with_formats(time_zone, Formats::default(), now, seed)
    }

    /// The same for a session that writes and reads values so.
    pub fn with_formats(time_zone: TimeZone, formats: Formats, now: i64, seed: u64) -> Self {
        EvalContext {
            time_zone: Observed::new(time_zone),
            date_style: Observed::new(DateStyle::default()),
            formats: Observed::new(formats),
            postgres_version: PostgresVersion::default(),
            recorded_abbreviations: None,
            transaction_timestamp: now,
            statement_timestamp: now,
            clock: None,
            session_salt: 0,
            random: AtomicU64::new(seed),
            step: STEP,
            key: SecretKey::of_seed(seed, 0),
            row_ids: None,
            draws: None,
            budget: None,
            names: None,
            observer: None,
            has_told_time: AtomicBool::new(false),
            secrets: AtomicU64::new(0),
        }
    }

    /// The same with one of many sources of randomness: 127 bits tell them apart.
    pub fn with_stream(time_zone: TimeZone, now: i64, seed: u64, stream: u64) -> Self {
        let key = SecretKey::of_seed(seed, stream);
        EvalContext { step: stream | 1, key, ..EvalContext::new(time_zone, now, seed) }
    }

    /// The same with a key for what must not be guessed.
    pub fn with_key(self, key: SecretKey) -> Self {
        EvalContext { key, ..self }
    }

    /// The same for a session of this version.
    pub fn with_postgres_version(self, postgres_version: PostgresVersion) -> Self {
        EvalContext { postgres_version, ..self }
    }

    /// The session's version. Every kept plan and cached result depends on it. An index records it as a
    /// [`crate::ValueSetting`] where it changes a value.
    #[inline]
    pub fn postgres_version(&self) -> PostgresVersion {
        self.postgres_version
    }

    /// The environment of a statement within this one, which draws other random numbers: the same ones when both are run again.
    pub fn within(&self) -> EvalContext {
        let mut key = self.key;
        for (word, byte) in key.0.iter_mut().zip(self.draw_secret().chunks_exact(2)) {
            *word ^= u32::from(byte[0]) << 8 | u32::from(byte[1]);
        }
        EvalContext {
            time_zone: Observed::new(self.time_zone.clone()),
            date_style: Observed::new(*self.date_style),
            formats: Observed::new(*self.formats),
            postgres_version: self.postgres_version,
            recorded_abbreviations: self.recorded_abbreviations.clone(),
            transaction_timestamp: self.transaction_timestamp,
            statement_timestamp: self.statement_timestamp,
            clock: self.clock.clone(),
            session_salt: self.session_salt,
            random: AtomicU64::new(self.draw_random()),
            step: self.step,
            key,
            row_ids: self.row_ids.clone(),
            draws: self.draws.clone(),
            budget: self.budget.clone(),
            names: self.names.clone(),
            observer: self.observer.clone(),
            has_told_time: AtomicBool::new(false),
            secrets: AtomicU64::new(0),
        }
    }

    /// Tells the observer of an input.
    #[inline]
    pub fn note(&self, input: Input<'_>) {
        if let Some(observer) = &self.observer {
            observer.note(input);
        }
    }

    /// `now()`
    pub fn now(&self) -> i64 {
        if !self.has_told_time() {
            self.has_told_time.store(true, Ordering::Relaxed);
        }
        self.note(Input::Clock);
        self.transaction_timestamp
    }

    /// `true` once [`Self::now`] was called.
    pub fn has_told_time(&self) -> bool {
        self.has_told_time.load(Ordering::Relaxed)
    }

    /// `statement_timestamp()`
    pub fn statement_time(&self) -> i64 {
        self.note(Input::Clock);
        self.statement_timestamp
    }

    /// Sixty-four random bits (SplitMix64, without a lock: every caller advances the state by one step). Neighbours can
    /// be computed from each other.
    pub fn next_random(&self) -> u64 {
        self.note(Input::Random);
        self.draw_random()
    }

    fn draw_random(&self) -> u64 {
        mixed(self.random.fetch_add(self.step, Ordering::Relaxed).wrapping_add(self.step))
    }

    /// The zone that an abbreviation in lower case means.
    pub(crate) fn abbreviation(&self, word: &str) -> Option<TimeZone> {
        self.own_abbreviation(word).or_else(|| self.formats.abbreviations.find(word))
    }

    /// The meaning of an abbreviation in the session's zone, which comes first since PostgreSQL 18.
    pub(crate) fn own_abbreviation(&self, word: &str) -> Option<TimeZone> {
        // The plan of a full name need not depend on the session's zone.
        if TimeZone::is_full_name(word) {
            return None;
        }
        self.abbreviating_zone()?.own_abbreviation(word)
    }

    /// The zone whose abbreviations come before those of `timezone_abbreviations`.
    pub(crate) fn abbreviating_zone(&self) -> Option<&TimeZone> {
        let of_session = || self.postgres_version.is_18().then(|| &*self.time_zone);
        let zone = self.recorded_abbreviations.as_ref().or_else(of_session);
        zone.filter(|zone| matches!(zone, TimeZone::Named(_)))
    }

    /// `true` if the two contexts take this abbreviation, or else any, for different zones. A word that one of them
    /// does not know is an error there, and so no other value.
    pub fn differs_in_abbreviation(&self, other: &EvalContext, word: Option<&str>) -> bool {
        let differs = |word: &str| {
            let meanings = [self, other].map(|ctx| crate::func::zone_named(ctx, word));
            matches!(meanings, [Ok(one), Ok(another)] if one != another)
        };
        if let Some(word) = word {
            return differs(word);
        }
        let zones = [self, other].into_iter().filter_map(EvalContext::abbreviating_zone);
        self.formats.abbreviations != other.formats.abbreviations
            || zones.flat_map(TimeZone::own_abbreviations).any(|word| differs(&word))
    }

    /// A [wide](crate::row_id) key for a new row in a table without a primary key. A session counts up from a random number:
    /// its rows lie in the order in which it made them, and those of other sessions elsewhere.
    pub fn next_row_id(&self) -> i64 {
        self.note(Input::Random);
        let id = self
            .row_ids
            .as_ref()
            .map_or_else(|| self.next_random(), |next| next.fetch_add(1, Ordering::Relaxed));
        crate::row_id::wide(id)
    }

    /// Random bytes that can't be guessed from any others.
    pub fn secret(&self) -> [u8; 16] {
        self.note(Input::Random);
        self.draw_secret()
    }

    fn draw_secret(&self) -> [u8; 16] {
        let block = self.key.block(self.secrets.fetch_add(1, Ordering::Relaxed));
        let mut out = [0; 16];
        for (bytes, word) in out.chunks_exact_mut(4).zip(block) {
            bytes.copy_from_slice(&word.to_le_bytes());
        }
        out
    }

    /// Asks the [`Budget`] for a value of so many bytes. Small values pass without a question.
    ///
    /// # Errors
    /// 53200 and 57014.
    pub fn allow(&self, bytes: usize) -> crate::Result<()> {
        match &self.budget {
            _ if bytes < 16 << 10 => return Ok(()),
            Some(budget) => budget.allow(bytes)?,
            None if bytes <= UNBUDGETED_BYTES_MAX => {}
            None => {
                return Err(crate::SqlError::new(crate::SqlState::OUT_OF_MEMORY, "out of memory")
                    .with_detail("An index or a generated column computes a value of more than 64 MB."));
            }
        }
        meridian_budget::reserve(bytes);
        Ok(())
    }

    /// Runs an evaluation that may be stopped at any tick. It may hold three times the statement's limit: an
    /// argument, the result, and the copy that is made of a complete value.
    ///
    /// # Errors
    /// The errors of the work, 53200 and 57014.
    pub fn interruptible<T>(&self, work: impl FnOnce() -> crate::Result<T>) -> crate::Result<T> {
        let limit =
            self.budget.as_ref().map_or(2 * UNBUDGETED_BYTES_MAX, |budget| budget.limit().saturating_mul(3));
        crate::interruptible(limit.saturating_add(WORKING_BYTES), work)
    }

    /// `clock_timestamp()`.
    pub fn clock_timestamp(&self) -> i64 {
        self.note(Input::Clock);
        self.clock.as_ref().map_or(self.statement_timestamp, |clock| (clock.0)())
    }
}

impl Default for EvalContext {
    /// UTC at the PostgreSQL epoch; for tests and for values that depend on no environment.
    fn default() -> Self {
        EvalContext::new(TimeZone::Utc, 0, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_stream_is_chacha20s() {
        // The keystream for a key, a counter and a nonce of zeros: test vector 1 of RFC 8439, appendix A.1.
        let block = SecretKey([0; 8]).block(0);
        assert_eq!(block[..4], [0xade0_b876, 0x903d_f1a0, 0xe56a_5d40, 0x28bd_8653]);
    }

    #[test]
    fn a_repeated_statement_has_the_same_secrets() {
        let context = || EvalContext::new(TimeZone::Utc, 0, 7).with_key(SecretKey([1, 2, 3, 4, 5, 6, 7, 8]));
        let (a, b) = (context(), context());
        let first = a.secret();
        assert_eq!(first, b.secret());
        assert_ne!(first, a.secret());
    }
}
