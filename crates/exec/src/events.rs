//! What the writes of a statement leave to be done when all of them are made.
//!
//! ```text
//!   INSERT, UPDATE, DELETE ──> queue ──> look at a constraint, or write to another table ──┐
//!                                ^                                                         │
//!                                └───────────────────── events of these writes ────────────┘
//! ```
//! It is a queue and no recursion, however deep tables refer to each other: what a write brings about comes behind what is
//! waiting already, which is the order of PostgreSQL's triggers.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_catalog::{TableId, TriggerEvent};
use meridian_datum::{Datum, Result};
use parking_lot::Mutex;

use crate::context::Statement;
use crate::dml::Fired;
use crate::foreign_keys::KeyEvent;
use crate::memory::{MemoryAccount, Reservation};

/// Something that has happened, and asks for more.
#[derive(Debug)]
pub(crate) enum Event {
    /// To rows that a foreign key ties to others.
    Key(KeyEvent),
    /// To rows that a trigger is about.
    Trigger(Fired),
}

/// The rows that a write has changed, for triggers that ask for all of them.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// As they were.
    pub(crate) old: Mutex<Vec<Datum>>,
    /// As they are.
    pub(crate) new: Mutex<Vec<Datum>>,
}

/// The events of a statement.
#[derive(Debug, Default)]
pub(crate) struct Events(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Event>,
    /// Where the events begin of the write that is being made.
    own: usize,
    /// What the events hold.
    memory: Option<Reservation>,
    /// The rows of the writes that are being made.
    written: Vec<(TableId, TriggerEvent, Arc<Written>)>,
}

impl Events {
    /// Adds an event. Those of one write about one thing are one: `join` puts it to an earlier one, or gives it back.
    pub(crate) fn push(&self, event: Event, mut join: impl FnMut(&mut Event, Event) -> Option<Event>) {
        let mut queue = self.0.lock();
        let own = queue.own;
        let mut event = Some(event);
        for earlier in queue.waiting.range_mut(own..) {
            let Some(left) = event.take() else { return };
            event = join(earlier, left);
        }
        queue.waiting.extend(event);
    }

    /// Takes memory for events from a statement's account.
    ///
    /// # Errors
    /// 53200 when the statement would hold more than its limit.
    pub(crate) fn hold(&self, account: &MemoryAccount, bytes: usize) -> Result<()> {
        self.0.lock().memory.get_or_insert_with(|| account.reservation()).grow(bytes)
    }

    /// Where the rows are kept that are written to a table.
    pub(crate) fn written(&self, table: TableId, event: TriggerEvent) -> Arc<Written> {
        let written = &mut self.0.lock().written;
        if let Some((.., known)) = written.iter().find(|(id, of, _)| (*id, *of) == (table, event)) {
            return known.clone();
        }
        let new = Arc::new(Written::default());
        written.push((table, event, new.clone()));
        new
    }

    /// What is written to the table from now on belongs to another write.
    pub(crate) fn end_write(&self, table: TableId, event: TriggerEvent) {
        self.0.lock().written.retain(|(id, of, _)| (*id, *of) != (table, event));
    }

    fn next(&self) -> Option<Event> {
        let mut queue = self.0.lock();
        let next = queue.waiting.pop_front();
        queue.own = queue.waiting.len();
        next
    }
}

impl Statement {
    /// Does what the statement's writes have left to do, and what that leaves in turn.
    ///
    /// # Errors
    /// 23503 and the like: the statement as a whole is refused.
    pub(crate) async fn settle(&self) -> Result<()> {
        while let Some(event) = self.events.next() {
            self.checkpoint().await?;
            self.meddling.release_rows();
            match event {
                Event::Key(event) => event.follow(self).await?,
                Event::Trigger(fired) => fired.follow(self).await?,
            }
        }
        // A statement of a function may run in the middle of another, whose rows are not all written.
        if self.depth == 0 && !self.deferred.is_empty() {
            Box::pin(self.look_at_suspects(false)).await?;
        }
        Ok(())
    }
}
