//! The turns of a node: who writes a group's log, applies its entries and ticks it
//! (docs/decisions/0093, 0113 and 0114).
//!
//! ```text
//!   steps --events--> mailbox --> Turn::step --actions--> send, tick, sleep
//!                        ^                      +--> log queue: one write and one sync for all turns
//!                        |                      +--> data engine, in place or on the apply thread
//!                        +------ the end of a write or an apply ------+
//! ```
//! Nothing here reads a clock, waits or enters an engine. [`crate::actions`] carries the actions out, under a
//! [`Driver`].
//!
//! Any thread may step any replica, so safety never rests on which turn does. A turn owns only its groups' order of log
//! writes, their timers and their small applies.

mod applies;
mod backlog;
mod decide;
mod log_queue;
mod mailbox;
mod stalled;
#[cfg(test)]
mod tests;
mod timer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_rpc::peer::{TURNS_MAX, share_of};
use meridian_shard::{Outputs, RequestId};
use meridian_types::{Duration, GroupId, Timestamp};
use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::applies::{ApplyJob, ApplyWork, Gathered};
use self::backlog::Backlog;
pub(crate) use self::backlog::lighten;
pub(crate) use self::decide::{Action, Released, Taker};
use self::decide::{Event, LogJob, Turn};
use self::log_queue::{Appended, Batch, LogQueue};
pub(crate) use self::log_queue::{LogWrite, NextWrite};
use self::mailbox::Mailbox;
pub(crate) use self::timer::take_schedule;
use crate::copies::Records;
use crate::driver::{Driver, Worker};
use crate::node::NodeOptions;
use crate::planted::{Bugs, Planted};
use crate::replicas::cell::Cell;

/// A turn with its unfinished actions. The thread that holds it takes the turn.
pub(crate) struct Seat {
    turn: Turn,
    events: Vec<Event>,
    actions: VecDeque<Action>,
}

/// The state of one turn. Different turns share no cache line.
#[repr(align(128))]
struct Share {
    seat: Mutex<Seat>,
    mailbox: Mutex<Mailbox>,
    requests: AtomicU64,
}

/// The turns of a node, and the queues that they share.
pub(crate) struct Turns {
    shares: Vec<Share>,
    log: Mutex<LogQueue>,
    /// The work of the apply thread; `None` once the node has stopped.
    applies: Mutex<Option<VecDeque<ApplyWork>>>,
    backlog: Backlog,
    driver: Arc<dyn Driver>,
    bugs: Bugs,
}

impl Turns {
    /// # Panics
    /// If the number of turns is no power of two, or above [`TURNS_MAX`].
    pub(crate) fn new(options: &NodeOptions, driver: Arc<dyn Driver>, bugs: &Bugs) -> Turns {
        let count = options.turns;
        assert!(count.is_power_of_two() && count <= TURNS_MAX, "a node cannot have {count} turns");
        let share = |number| {
            let turn = Turn::new(number, options.stalled_rounds, bugs.clone());
            let seat = Mutex::new(Seat { turn, events: Vec::new(), actions: VecDeque::new() });
            Share { seat, mailbox: Mutex::default(), requests: 0.into() }
        };
        Turns {
            shares: (0..count).map(share).collect(),
            log: Mutex::default(),
            applies: Mutex::new(Some(VecDeque::new())),
            backlog: Backlog::new(options.backlog_bytes, count),
            driver,
            bugs: bugs.clone(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.shares.len()
    }

    /// The turn that owns a group.
    pub(crate) fn of(&self, group: GroupId) -> usize {
        share_of(group, self.shares.len())
    }

    /// An id that no other request on this node has. Those of one group ascend.
    pub(crate) fn next_request(&self, group: GroupId) -> RequestId {
        let turn = self.of(group);
        RequestId(self.shares[turn].requests.fetch_add(TURNS_MAX as u64, Ordering::Relaxed) + turn as u64)
    }

    /// True while too much waits for the disks.
    pub(crate) fn is_backlog_full(&self) -> bool {
        self.backlog.is_full()
    }

    fn post(&self, turn: usize, event: Event) {
        let wakes = self.shares[turn].mailbox.lock().post(event);
        if wakes {
            self.driver.wake(Worker::Turn(turn));
        }
    }

    /// Queues the log writes of a step, and the messages that wait for them or for earlier ones (I-3). The caller holds
    /// the replica's lock, which keeps them in order.
    pub(crate) fn persist(&self, cell: &Arc<Cell>, out: &mut Outputs) {
        if out.persist.is_empty() && out.send_after_persist.is_empty() {
            return;
        }
        let (persist, after) =
            (std::mem::take(&mut out.persist), std::mem::take(&mut out.send_after_persist));
        let (turn, bytes) = (self.of(cell.group), backlog::persist_bytes(&persist));
        if !persist.is_empty() {
            self.backlog.add(turn, bytes);
            cell.writes_queued.fetch_add(1, Ordering::Relaxed);
        }
        self.post(turn, Event::Job(LogJob { cell: cell.clone(), token: out.token, persist, after, bytes }));
    }

    /// Queues log records that belong to no group. One turn takes them all, so they stay in order.
    pub(crate) fn persist_records(&self, records: Records) {
        self.post(0, Event::Records(records));
    }

    /// Makes sure that `cell` is ticked at `at` or earlier. The caller holds the replica's lock.
    pub(crate) fn schedule(&self, cell: &Cell, at: Timestamp) {
        if timer::advance_schedule(cell, at) {
            self.post(self.of(cell.group), Event::Deadline(at, cell.group));
        }
    }

    /// Called in each round of housekeeping: shows the turns how far their leaders that do not rest have come.
    pub(crate) fn watch_leaders(&self, round: u64, leaders: impl FnOnce() -> Vec<Arc<Cell>>) {
        if !round.is_multiple_of(stalled::LOOK_EVERY) {
            return;
        }
        let mut by_turn = vec![Vec::new(); self.count()];
        for cell in leaders() {
            let (chosen, waits) = cell.core.lock().replica.chosen();
            by_turn[self.of(cell.group)].push(stalled::Progress { group: cell.group, chosen, waits });
        }
        for (turn, leaders) in by_turn.into_iter().enumerate().filter(|(_, leaders)| !leaders.is_empty()) {
            self.post(turn, Event::Progress { round, leaders });
        }
    }

    /// Waits until no other thread takes the turn.
    pub(crate) fn seat(&self, turn: usize) -> MutexGuard<'_, Seat> {
        self.shares[turn].seat.lock()
    }

    pub(crate) fn try_seat(&self, turn: usize) -> Option<MutexGuard<'_, Seat>> {
        self.shares[turn].seat.try_lock()
    }

    /// The next action of a turn. `ready` has the tokens of its links that can be read or written.
    pub(crate) fn next_action(
        &self,
        seat: &mut Seat,
        by: Taker,
        ready: &mut Vec<u32>,
        now: impl FnOnce() -> Timestamp,
    ) -> Action {
        let Seat { turn, events, actions } = seat;
        if actions.is_empty() {
            let now = now();
            self.shares[turn.number()].mailbox.lock().take(events);
            let frames = ready.drain(..).map(Event::Frames);
            events.drain(..).chain(frames).for_each(|event| turn.step(event, now, actions));
            if actions.is_empty() {
                let pace = if turn.wants_pace() { self.log.lock().pace() } else { None };
                turn.step(Event::Idle { by, pace }, now, actions);
            }
        }
        actions.pop_front().expect("an idle turn at least sleeps")
    }

    /// The end of a sleep that was to last until `until`, by the events that have come since. `None` if the turn has
    /// work. From here on, each event that matters wakes the turn.
    pub(crate) fn sleeps_until(&self, turn: usize, until: Timestamp) -> Option<Timestamp> {
        self.shares[turn].mailbox.lock().sleeps_until(until)
    }

    /// Adds a turn's batch to the node's queue. Returns the write that the caller has to carry out in place, if any.
    pub(crate) fn append(&self, batch: Batch, may_block: bool, now: Timestamp) -> Option<LogWrite> {
        let appended = self.log.lock().append(batch, may_block, now);
        match appended {
            Appended::WriteInPlace(write) => return Some(write),
            Appended::WakeWriter => self.driver.wake(Worker::LogWriter),
            Appended::Queued => {}
        }
        None
    }

    /// The log writer's next work.
    pub(crate) fn next_write(&self, now: Timestamp) -> NextWrite {
        self.log.lock().next_for_writer(now)
    }

    /// Tells each turn with a batch in `write` that it is durable.
    pub(crate) fn written(&self, write: &LogWrite, took: Duration, now: Timestamp) {
        let mut durable: Vec<_> = write.parts().collect();
        if self.bugs.has(Planted::AnotherTurnsSync) {
            durable
                .extend(self.log.lock().parts().filter(|(turn, _)| write.parts().all(|(of, _)| of != *turn)));
        }
        // Before the next write can begin, so that each turn hears of its batches in their order.
        durable.into_iter().for_each(|(turn, through)| self.post(turn, Event::Durable { through }));
        let has_more = self.log.lock().end_write(took, now);
        if has_more {
            self.driver.wake(Worker::LogWriter);
        }
    }

    /// Takes durable writes out of the backlog.
    pub(crate) fn unburden(&self, turn: usize, released: &Released) {
        self.backlog.remove(turn, released.bytes);
        for done in &released.done {
            done.cell.writes_queued.fetch_sub(done.writes, Ordering::Release);
        }
    }

    /// After a failed write, no turn writes or releases anything any more.
    pub(crate) fn write_failed(&self) {
        self.log.lock().close();
        (0..self.count()).for_each(|turn| self.post(turn, Event::LogFailed));
    }

    /// Drops all that is queued, and takes nothing more.
    pub(crate) fn close(&self) {
        self.log.lock().close();
        *self.applies.lock() = None;
        self.shares.iter().for_each(|share| share.mailbox.lock().close());
    }

    /// Drops the writes that the turns still hold, whose authors thus hear of the end. The driver has stopped.
    pub(crate) fn forget_unwritten(&self) {
        for mut seat in self.shares.iter().filter_map(|share| share.seat.try_lock()) {
            let Seat { turn, actions, .. } = &mut *seat;
            turn.step(Event::LogFailed, Timestamp::ZERO, actions);
            actions.clear();
        }
    }
}
