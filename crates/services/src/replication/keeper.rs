//! A slot that a session holds: renewed in time, whatever the session is busy with.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{SLOT_LEASE, Slot, SlotReader};
use meridian_datum::{Result, SqlError};
use meridian_exec::Slots;
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// Renewals within one lease.
const RENEWALS: u32 = 5;

/// A stream without changes stores its progress this often. Each time costs a commit.
const IDLE_STORE_EVERY: meridian_types::Duration = meridian_types::Duration::from_millis(500);

#[derive(Default)]
struct State {
    /// What the subscriber has by its own words.
    confirmed: Timestamp,
    /// Why the slot is not the session's any more.
    lost: Option<SqlError>,
}

/// Holds a slot until it is let go. One that is dropped is free when its lease is over.
pub struct SlotKeeper {
    slots: Slots,
    pub name: String,
    pub is_temporary: bool,
    reader: SlotReader,
    /// The stored [`Slot::sent`].
    sent: Timestamp,
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

impl SlotKeeper {
    /// Of a slot that the session has taken.
    pub fn new(slots: Slots, slot: &Slot, reader: SlotReader) -> Self {
        let state = Arc::new(Mutex::new(State { confirmed: slot.confirmed, lost: None }));
        let (name, shared, task_slots) = (slot.name.clone(), state.clone(), slots.clone());
        let pause = Duration::from(SLOT_LEASE) / RENEWALS;
        let task = tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                let confirmed = shared.lock().confirmed;
                let renewed = task_slots.renew(&name, reader, Some(confirmed)).await;
                // What can't be reached now may be in time for the next one. A slot that is somebody else's is lost.
                if let Err(error) = renewed
                    && matches!(
                        error.state,
                        meridian_datum::SqlState::OBJECT_IN_USE | meridian_datum::SqlState::UNDEFINED_OBJECT
                    )
                {
                    shared.lock().lost = Some(error);
                    return;
                }
            }
        });
        SlotKeeper {
            slots,
            name: slot.name.clone(),
            is_temporary: slot.is_temporary,
            reader,
            sent: slot.sent,
            state,
            task,
        }
    }

    /// Precedes messages with places up to `at`. The slot must know of them first, or a subscriber that comes back with
    /// such a place could not be told from one of another history.
    pub async fn cover(&mut self, at: Timestamp) -> Result<()> {
        if at > self.sent && self.slots.stores_sent() {
            self.sent = self.slots.store_sent(&self.name, self.reader, at).await?;
        }
        Ok(())
    }

    /// The moment that a keepalive may name, once the stream has reached `seen`.
    pub async fn tellable(&mut self, seen: Timestamp, is_asked: bool) -> Result<Timestamp> {
        if !is_asked && seen <= self.sent + IDLE_STORE_EVERY && self.slots.stores_sent() {
            return Ok(seen.min(self.sent));
        }
        self.cover(seen).await.map(|()| seen)
    }

    /// The subscriber has everything up to here.
    pub fn confirm(&self, up_to: Timestamp) {
        let mut state = self.state.lock();
        state.confirmed = state.confirmed.max(up_to);
    }

    /// Fails once another session has the slot.
    pub fn check(&self) -> Result<()> {
        self.state.lock().lost.clone().map_or(Ok(()), Err)
    }

    /// Lets the slot go, with what was confirmed last. A temporary one is gone then.
    pub async fn release(self) -> Result<()> {
        self.task.abort();
        if self.check().is_err() {
            return Ok(());
        }
        self.store_confirmed().await?;
        self.slots.release(&self.name, self.reader).await
    }

    /// Stores the subscriber's last confirmation.
    pub async fn store_confirmed(&self) -> Result<()> {
        let confirmed = self.state.lock().confirmed;
        self.slots.renew(&self.name, self.reader, Some(confirmed)).await.map(drop)
    }
}

impl Drop for SlotKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}
