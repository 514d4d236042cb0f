//! Transactions take turns at a read whose rows often change before the commit (docs/decisions/0069).
//!
//! If several clients read a row and then write it, only one can commit at SERIALIZABLE. Once a statement has
//! caused many such failures, a transaction first locks a key derived from the statement and its values. So it reads
//! after its predecessor has committed. Turns only schedule: the commit still validates every read.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_catalog::CatalogSnapshot;
use meridian_keys::home::{Home, Kind};
use meridian_keys::{Direction, SystemKey};
use meridian_kv_api::{Kv, KvError, Locking, ReadWriteOptions, Reads};
use meridian_plan::session::Isolation;
use meridian_services::statistics::contention::{PENALTY, TURNS};
use meridian_services::statistics::shape_text;
use meridian_tuning::shortcut;
use meridian_types::Key;

use super::Txn;
use super::journal::Call;

shortcut! {
    /// Transactions wait for each other at a contended read, rather than conflict.
    const TAKING_TURNS;
}

/// The longest wait for a turn. The holder may be idle, or may even wait for this session's client.
const WAIT_MAX: Duration = Duration::from_millis(500);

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
            && self.is_explicit()
            && !self.is_failed()
            && !self.available.is_at_base()
            && !self.modes.read_only
            && self.turn.is_none()
            && self.modes.reads(weakest) == Reads::Proved
            && self.attempt.kv.as_ref().is_none_or(|kv| kv.written_bytes() == 0)
            && contention.spend(1)
            && TAKING_TURNS.is_allowed()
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
        if let Some(kv) = &self.attempt.kv {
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
