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

use async_trait::boxed;
use meridian_catalog::{TableId, TriggerEvent};
use meridian_datum::{Datum, Result};
use parking_lot::Mutex;

use crate::available::with_settings_of;
use crate::context::Statement;
use crate::dml::{Fired, Orphans};
use crate::foreign_keys::{Cause, KeyEvent};
use crate::memory::{MemoryAccount, Reservation};

/// Something that has happened, and asks for more.
#[derive(Debug)]
pub(crate) enum Event {
    /// To rows that a foreign key ties to others.
    Key(KeyEvent),
    /// To rows that a trigger is about.
    Trigger(Fired),
    /// Like `Trigger`, for the calls that come before the keys of their write.
    EarlyTriggers(Vec<Fired>),
    /// To rows that have interleaved children.
    Orphans(Orphans),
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
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Event>,
    /// The events of the present write that further keys may join: each one's constraint, cause and position.
    joinable: Vec<(u32, Cause, usize)>,
    /// What the events hold.
    memory: Option<Reservation>,
    writes: Vec<Write>,
    /// See [`Statement::first_batch`].
    first_batch: Option<u32>,
}

/// All that a statement does to a table in one way, in whichever of its parts and cascades. To triggers it is one write, until
/// one of them has been shown its rows.
#[derive(Debug)]
struct Write {
    of: (TableId, TriggerEvent),
    has_begun: bool,
    rows: Arc<Written>,
}

impl Queue {
    fn write(&mut self, of: (TableId, TriggerEvent)) -> &mut Write {
        let at = self.writes.iter().position(|write| write.of == of).unwrap_or_else(|| {
            self.writes.push(Write { of, has_begun: false, rows: Arc::default() });
            self.writes.len() - 1
        });
        &mut self.writes[at]
    }
}

impl Events {
    pub(crate) fn push(&self, event: Event) {
        self.0.lock().waiting.push_back(event);
    }

    /// Adds a call ahead of the keys that the present write has touched in the trigger's table.
    pub(crate) fn push_before_keys(&self, fired: Fired) {
        let Queue { waiting, joinable, .. } = &mut *self.0.lock();
        let is_of_table = |at: &usize| {
            let Event::Key(KeyEvent { link, cause, .. }) = &waiting[*at] else { return false };
            let table = if *cause == Cause::Referring { link.child() } else { link.parent() };
            table.id == fired.table()
        };
        let Some(first) = joinable.iter().map(|open| open.2).filter(is_of_table).min() else {
            return waiting.push_back(Event::Trigger(fired));
        };
        if let Some(before) = first.checked_sub(1)
            && let Event::EarlyTriggers(earlier) = &mut waiting[before]
        {
            return earlier.push(fired);
        }
        waiting.insert(first, Event::EarlyTriggers(vec![fired]));
        joinable.iter_mut().filter(|open| open.2 >= first).for_each(|open| open.2 += 1);
    }

    /// Adds keys of a foreign key. They join the write's earlier keys with the same cause, unless the other action lies
    /// between: one parent may have taken the key of a deleted one, so the actions must keep their order.
    pub(crate) fn push_keys(&self, event: KeyEvent) {
        let Queue { waiting, joinable, .. } = &mut *self.0.lock();
        let (oid, cause) = (event.link.key().oid, event.cause);
        if let Some((.., at)) = joinable.iter().find(|open| (open.0, open.1) == (oid, cause)) {
            let Event::Key(earlier) = &mut waiting[*at] else { unreachable!("only keys are joinable") };
            return earlier.keys.extend(event.keys);
        }
        if cause != Cause::Referring {
            joinable.retain(|open| open.0 != oid || open.1 == Cause::Referring);
        }
        joinable.push((oid, cause, waiting.len()));
        waiting.push_back(Event::Key(event));
    }

    /// Takes memory for events from a statement's account.
    ///
    /// # Errors
    /// 53200 when the statement would hold more than its limit.
    pub(crate) fn hold(&self, account: &MemoryAccount, bytes: usize) -> Result<()> {
        self.0.lock().memory.get_or_insert_with(|| account.reservation()).grow(bytes)
    }

    /// Returns the number that the first call has given.
    pub(crate) fn first_batch(&self, number: u32) -> u32 {
        *self.0.lock().first_batch.get_or_insert(number)
    }

    /// Where the rows are kept that are written to a table.
    pub(crate) fn written(&self, table: TableId, event: TriggerEvent) -> Arc<Written> {
        self.0.lock().write((table, event)).rows.clone()
    }

    /// Something is about to write to a table: whether it is the first part of its write.
    pub(crate) fn begin_write(&self, table: TableId, event: TriggerEvent) -> bool {
        !std::mem::replace(&mut self.0.lock().write((table, event)).has_begun, true)
    }

    /// A further part of a write is made: takes back the calls that were to follow its end.
    pub(crate) fn prolong_write(&self, rows: &Arc<Written>) {
        let Queue { waiting, joinable, .. } = &mut *self.0.lock();
        let ends = |e: &Event| matches!(e, Event::Trigger(fired) if fired.ends(rows));
        for (.., at) in joinable {
            *at -= waiting.range(..*at).filter(|e| ends(e)).count();
        }
        waiting.retain(|e| !ends(e));
    }

    /// A trigger is shown these rows. What is written to their table from now on belongs to another write.
    pub(crate) fn end_write(&self, rows: &Arc<Written>) {
        self.0.lock().writes.retain(|write| !Arc::ptr_eq(&write.rows, rows));
    }

    /// Removes the waiting events of foreign keys that `wanted` selects. Call it before an event's first write.
    pub(crate) fn take_keys(&self, mut wanted: impl FnMut(&KeyEvent) -> bool) -> Vec<KeyEvent> {
        let (mut queue, mut taken) = (self.0.lock(), Vec::new());
        for event in std::mem::take(&mut queue.waiting) {
            match event {
                Event::Key(event) if wanted(&event) => taken.push(event),
                other => queue.waiting.push_back(other),
            }
        }
        queue.joinable.clear();
        taken
    }

    fn next(&self) -> Option<Event> {
        let mut queue = self.0.lock();
        let next = queue.waiting.pop_front();
        queue.joinable.clear();
        if next.is_none() {
            queue.writes.clear();
            queue.first_batch = None;
        }
        next
    }
}

impl Statement {
    /// Does what the statement's writes have left to do, and what that leaves in turn.
    ///
    /// # Errors
    /// 23503 and the like: the statement as a whole is refused.
    #[boxed]
    pub async fn settle(&self) -> Result<()> {
        while let Some(event) = self.events.next() {
            self.checkpoint().await?;
            self.nested_writes.release_rows();
            match event {
                Event::Key(event) if event.writes() => {
                    let owner = self.for_action(event.link.child());
                    let is_merged = self.turn.is_some() && self.trigger_depth == 0;
                    let role = is_merged.then(|| event.link.child().owner.clone());
                    let action = Box::pin(event.follow(&owner));
                    match role {
                        Some(role) => with_settings_of(self, &role, action).await?,
                        None => action.await?,
                    }
                }
                Event::Key(event) => event.follow(self).await?,
                Event::Trigger(fired) => fired.follow(self).await?,
                Event::EarlyTriggers(all) => {
                    for fired in all {
                        self.checkpoint().await?;
                        Box::pin(fired.follow(self)).await?;
                    }
                }
                Event::Orphans(orphans) => Box::pin(orphans.follow(self)).await?,
            }
        }
        // A statement of a function may run in the middle of another, whose rows are not all written. So it
        // checks only its own.
        if !self.deferred.is_empty() {
            Box::pin(self.look_at_suspects(false, self.depth)).await?;
        }
        Ok(())
    }
}
