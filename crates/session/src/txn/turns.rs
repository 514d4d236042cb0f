//! Transactions take turns at a read whose rows often change before the commit (docs/decisions/0069).
//!
//! If several clients read a row and then write it, only one can commit at SERIALIZABLE. Once a statement has
//! caused many such failures, a transaction first locks a key derived from the statement and its values. So it reads
//! after its predecessor has committed. Turns only schedule: the commit still validates every read.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use meridian_catalog::CatalogSnapshot;
use meridian_keys::home::{Home, Kind};
use meridian_keys::{Direction, SystemKey};
use meridian_kv_api::{Kv, KvError, Locking, ReadWriteOptions, Reads};
use meridian_plan::session::Isolation;
use meridian_types::Key;
use parking_lot::Mutex;

use super::Txn;
use super::journal::Call;
use crate::statistics::shape_text;

/// So many failures within [`WINDOW_MICROS`] make a statement contended.
const FAILURES_MIN: u32 = 8;
const WINDOW_MICROS: i64 = 2_000_000;

/// The turns after which a statement runs freely again, to see whether it is still contended.
const TURNS: u32 = 2_000;

/// The turns that a failure in spite of a turn uses up. The writers may be other transactions, which take none.
const PENALTY: u32 = 50;

/// The longest wait for a turn. The holder may be idle, or may even wait for this session's client.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The recent failures that a statement has caused.
#[derive(Debug, Default)]
pub(crate) struct Contention {
    /// The start of the window, and the failures in it.
    window: Mutex<(i64, u32)>,
    turns_left: AtomicU32,
}

impl Contention {
    fn note_failure(&self, now: i64) {
        let mut window = self.window.lock();
        let (start, failures) = *window;
        *window = if now.saturating_sub(start) > WINDOW_MICROS { (now, 1) } else { (start, failures + 1) };
        if window.1 >= FAILURES_MIN {
            self.turns_left.store(TURNS, Ordering::Relaxed);
        }
    }

    /// Uses up some turns. `false` if none was left.
    fn spend(&self, turns: u32) -> bool {
        let less = |left: u32| (left > 0).then(|| left.saturating_sub(turns));
        self.turns_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less).is_ok()
    }
}

impl Txn {
    /// Records that the transaction fails because the answer of `call` has changed.
    pub(super) fn note_stale(&mut self, call: &Call, now: i64) {
        let Some(shape) = call.plan.shape.as_ref().filter(|_| call.plan.planned.is_read_only) else { return };
        if self.turn.take().is_some() {
            shape.contention.spend(PENALTY);
        } else {
            shape.contention.note_failure(now);
        }
    }

    /// `true` if the transaction should wait for its turn before it runs `call`. One that has written does not wait,
    /// because its predecessor may need its locks.
    pub(crate) fn claims_turn(&self, call: &Call, weakest: Isolation) -> bool {
        let Some(contention) = call.plan.shape.as_ref().map(|shape| &shape.contention) else { return false };
        contention.turns_left.load(Ordering::Relaxed) > 0
            && self.is_explicit
            && !self.is_failed
            && !self.available.is_at_base()
            && !self.modes.read_only
            && self.turn.is_none()
            && self.modes.reads(weakest) == Reads::Proved
            && self.kv.as_ref().is_none_or(|kv| kv.written_bytes() == 0)
            && contention.spend(1)
    }

    /// Waits for the turn. If that fails, the statement runs without one.
    pub(crate) async fn take_turn(
        &mut self,
        store: &dyn Kv,
        catalog: &CatalogSnapshot,
        database: &str,
        call: &Call,
    ) {
        if self.lock_turn(store, turn_of(store, catalog, database, call)).await.is_err()
            && let Some(shape) = &call.plan.shape
        {
            shape.contention.spend(TURNS);
        }
    }

    async fn lock_turn(&mut self, store: &dyn Kv, key: Key) -> Result<(), KvError> {
        // At this level a transaction wounds no holder.
        let turn = store.begin(ReadWriteOptions { reads: Reads::Statement, ..Default::default() });
        let locked = tokio::time::timeout(WAIT_MAX, turn.get(key, Locking::EXCLUSIVE)).await;
        locked.map_err(|_| KvError::LockTimeout)??;
        self.turn = Some(turn);
        if let Some(kv) = &self.kv {
            // The snapshot of earlier statements lacks the predecessor's commit.
            kv.refresh().await?;
        }
        Ok(())
    }
}

/// In a database with regions, each region's transactions take turns among themselves, so that a turn costs no trip.
fn turn_of(store: &dyn Kv, catalog: &CatalogSnapshot, database: &str, call: &Call) -> Key {
    let text = call.plan.text();
    let text = if call.params.is_empty() { text.to_string() } else { shape_text(&text) };
    let mut hasher = DefaultHasher::new();
    (database, text, format!("{:?}", call.params)).hash(&mut hasher);
    let (hash, geography) = (hasher.finish() as u32, store.geography());
    let own = geography.own_region().filter(|_| geography.spans_regions());
    if let (Some(own), Some(database)) = (own, catalog.database(database))
        && database.notes.regions.as_ref().is_some_and(|regions| regions.all.contains(&*own))
    {
        let mut key = Home::of_database(database.id.0, &own).key(Kind::Turns);
        key.push_int(hash.into(), Direction::Ascending);
        return key.finish();
    }
    SystemKey::Turn(hash).encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_failures_start_turns_and_turns_run_out() {
        let contention = Contention::default();
        (1..100).for_each(|second| contention.note_failure(second * 1_000_000));
        assert!(!contention.spend(1));
        (0..FAILURES_MIN).for_each(|_| contention.note_failure(200_000_000));
        assert!(contention.spend(TURNS - 1) && contention.spend(PENALTY));
        assert!(!contention.spend(1));
    }
}
