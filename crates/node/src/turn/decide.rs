//! The decisions of one turn, without I/O (life of a write, steps 6 to 8).
//!
//! ```text
//!   Sleep --> Tick --> Apply --> Write --(a batch)--> Finish --> Sleep
//!              ^                   +--(nothing to write)-------> Sleep
//!              +--(the batch may grow)--+
//! ```
//! A commit thus passes one thread on each node, as long as the disks are quick.
//!
//! **I-3**: a job's messages are released only when its writes, and those of all earlier jobs of the turn, are durable.
//! After a failed write nothing is released any more.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_paxos::{Envelope, Persist, PersistToken};
use meridian_types::{Duration, GroupId, Timestamp};

use super::log_queue::{BATCH_BYTES, Batch, Harvest, PROPOSAL_BYTES, Pace, Recent};
use super::stalled::{Progress, Stalls};
use super::timer::Timer;
use crate::copies::Records;
use crate::disk::log_store;
use crate::planted::{Bugs, Planted};
use crate::replicas::cell::Cell;

/// While most small applies take longer than this, the apply thread writes them.
const SLOW_APPLY: Duration = Duration::from_millis(10);

/// The log writes of one step.
pub(super) struct LogJob {
    pub(super) cell: Arc<Cell>,
    pub(super) token: PersistToken,
    pub(super) persist: Vec<Persist>,
    pub(super) after: Vec<Envelope>,
    /// The job's size in the backlog.
    pub(super) bytes: usize,
}

impl LogJob {
    /// True for a small job for which no other node waits.
    fn is_proposal(&self) -> bool {
        self.after.is_empty() && self.bytes < PROPOSAL_BYTES
    }
}

/// The thread that takes a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Taker {
    /// The turn's own, which may enter an engine.
    Owner,
    /// It stands in while the owner is held up in an engine, and enters none itself.
    Deputy,
}

pub(super) enum Event {
    /// The link with this token can be read or written.
    Frames(u32),
    Job(LogJob),
    Records(Records),
    /// A replica has gathered small batches for the data engine.
    Chosen {
        cell: Arc<Cell>,
        leads: bool,
    },
    /// A replica wants a tick at this monotonic time.
    Deadline(Timestamp, GroupId),
    /// The turn's batches up to this number are durable.
    Durable {
        through: u64,
    },
    LogFailed,
    /// A write of small batches has ended.
    Applied {
        took: Duration,
    },
    Progress {
        round: u64,
        leaders: Vec<Progress>,
    },
    /// All actions are carried out, and no other event waits. The turn answers with at least one action.
    Idle {
        by: Taker,
        pace: Option<Pace>,
    },
}

pub(crate) enum Action {
    /// Read the link with this token, and step the replicas with its messages.
    Receive(u32),
    /// Tick a replica, if this entry still counts.
    Tick(Timestamp, GroupId),
    Resign(GroupId),
    /// Write the queued messages to their links.
    Send,
    /// Write only the answers to gateways. Accepts stay queued, where they merge.
    SendAnswers,
    /// Send the messages that waited for log writes, and tell the replicas that those are durable.
    Release(Released),
    /// Add a batch to the log queue, which may hand its write back if `may_block`.
    Write {
        batch: Batch,
        may_block: bool,
    },
    /// Write the gathered batches of these replicas as one, in place or on the apply thread.
    Apply {
        cells: Vec<Arc<Cell>>,
        in_place: bool,
    },
    /// Wait for a frame, an event or this monotonic time.
    Sleep(Timestamp),
    /// Wait for a frame or this time, while proposals gather without waking the turn.
    Gather(Timestamp),
}

/// The last durable write of a replica in a batch.
pub(crate) struct Done {
    pub(crate) cell: Arc<Cell>,
    pub(crate) token: PersistToken,
    /// The number of its jobs in the batch.
    pub(super) writes: usize,
}

/// Everything that waits for one batch.
#[derive(Default)]
pub(crate) struct Released {
    pub(crate) messages: Vec<Envelope>,
    pub(crate) done: Vec<Done>,
    pub(crate) records: Vec<Records>,
    /// The batch's size in the backlog.
    pub(super) bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sleep,
    Tick,
    Apply,
    Write,
    Finish,
}

pub(super) struct Turn {
    number: usize,
    stage: Stage,
    jobs: Vec<LogJob>,
    records: Vec<Records>,
    /// The number of the last batch.
    batches: u64,
    /// The batches that are not durable yet, oldest first.
    unwritten: VecDeque<(u64, Released)>,
    has_log_failed: bool,
    /// The number of jobs when a pause first met one for which another leader waits.
    paused_with: Option<usize>,
    harvest: Harvest,
    chosen: Vec<Arc<Cell>>,
    /// One of `chosen` leads, so a client waits for its apply.
    leads: bool,
    slow_applies: Recent,
    timer: Timer,
    stalls: Stalls,
    bugs: Bugs,
}

impl Turn {
    pub(super) fn new(number: usize, stalled_rounds: u64, bugs: Bugs) -> Turn {
        Turn {
            number,
            stage: Stage::Sleep,
            jobs: Vec::new(),
            records: Vec::new(),
            batches: 0,
            unwritten: VecDeque::new(),
            has_log_failed: false,
            paused_with: None,
            harvest: Harvest::default(),
            chosen: Vec::new(),
            leads: false,
            slow_applies: Recent::default(),
            timer: Timer::default(),
            stalls: Stalls::new(stalled_rounds),
            bugs,
        }
    }

    pub(super) fn number(&self) -> usize {
        self.number
    }

    /// True if the next [`Event::Idle`] has use for the log queue's pace, which costs a lock that all turns share.
    pub(super) fn wants_pace(&self) -> bool {
        !matches!(self.stage, Stage::Sleep | Stage::Finish) && self.small_jobs() > 0
    }

    pub(super) fn step(&mut self, event: Event, now: Timestamp, actions: &mut VecDeque<Action>) {
        match event {
            Event::Frames(token) => actions.push_back(Action::Receive(token)),
            Event::Job(_) | Event::Records(_) if self.has_log_failed => {}
            Event::Job(job) => self.jobs.push(job),
            Event::Records(records) => self.records.push(records),
            Event::Chosen { cell, leads } => {
                self.chosen.push(cell);
                self.leads |= leads;
            }
            Event::Deadline(at, group) => self.timer.add(at, group),
            Event::Durable { through } => {
                assert!(through <= self.batches, "batch {through} is durable, of {} so far", self.batches);
                while self.unwritten.front().is_some_and(|(number, _)| *number <= through) {
                    actions.extend(self.unwritten.pop_front().map(|(_, released)| Action::Release(released)));
                }
            }
            Event::LogFailed => {
                self.has_log_failed = true;
                self.jobs.clear();
                self.records.clear();
                self.unwritten.clear();
            }
            Event::Applied { took } => self.slow_applies.note(took > SLOW_APPLY),
            Event::Progress { round, leaders } => {
                actions.extend(self.stalls.look(round, &leaders).into_iter().map(Action::Resign));
            }
            Event::Idle { by, pace } => {
                let before = actions.len();
                while actions.len() == before {
                    self.stage = self.run_stage(by, pace, now, actions);
                }
            }
        }
    }

    /// Returns the next stage.
    fn run_stage(
        &mut self,
        by: Taker,
        pace: Option<Pace>,
        now: Timestamp,
        actions: &mut VecDeque<Action>,
    ) -> Stage {
        match self.stage {
            Stage::Sleep => {
                // With work at hand the links are still read first, so that their frames join the batch.
                let has_work = self.has_writes() || !self.chosen.is_empty();
                actions.push_back(Action::Sleep(if has_work { now } else { self.timer.next() }));
                Stage::Tick
            }
            Stage::Tick => {
                while let Some((at, group)) = self.timer.take_due(now) {
                    actions.push_back(Action::Tick(at, group));
                }
                Stage::Apply
            }
            Stage::Apply => {
                // A follower applies after its answer, because the leader waits only for the sync.
                if self.leads || !self.has_writes() {
                    self.apply(by, actions);
                }
                Stage::Write
            }
            Stage::Write => {
                if let Some(pace) = pace.filter(|pace| self.pauses(*pace, now)) {
                    actions.extend([Action::SendAnswers, Action::Gather(pace.until.min(self.timer.next()))]);
                    return Stage::Tick;
                }
                // Accepts leave before the log write, so the sync overlaps the network.
                actions.push_back(Action::Send);
                if !self.has_writes() {
                    return Stage::Sleep;
                }
                self.write(by, actions);
                Stage::Finish
            }
            Stage::Finish => {
                self.apply(by, actions);
                Stage::Sleep
            }
        }
    }

    fn has_writes(&self) -> bool {
        !self.jobs.is_empty() || !self.records.is_empty()
    }

    /// The number of jobs, if all are small; otherwise zero.
    fn small_jobs(&self) -> usize {
        if self.jobs.iter().all(|job| job.bytes < PROPOSAL_BYTES) { self.jobs.len() } else { 0 }
    }

    /// True if the jobs are held back, so that the next batch grows.
    fn pauses(&mut self, pace: Pace, now: Timestamp) -> bool {
        if !pace.lets_grow(self.small_jobs(), now) {
            return false;
        }
        if self.jobs.iter().all(LogJob::is_proposal) {
            return true;
        }
        self.paused_with.get_or_insert(self.jobs.len());
        self.harvest.is_worth_a_pause()
    }

    fn apply(&mut self, by: Taker, actions: &mut VecDeque<Action>) {
        self.leads = false;
        if !self.chosen.is_empty() {
            let in_place = by == Taker::Owner && !self.slow_applies.is_mostly();
            actions.push_back(Action::Apply { cells: std::mem::take(&mut self.chosen), in_place });
        }
    }

    /// Encodes all jobs and records. The turns do this side by side, outside of the log queue.
    fn write(&mut self, by: Taker, actions: &mut VecDeque<Action>) {
        if let Some(count) = self.paused_with.take() {
            self.harvest.note(self.jobs.len() > count);
        }
        let mut batch = Batch::default();
        let (mut jobs, mut waiting) = (std::mem::take(&mut self.jobs), Released::default());
        for job in jobs.drain(..) {
            batch.proposals += usize::from(job.is_proposal());
            let LogJob { cell, token, persist, after, bytes } = job;
            batch.jobs += 1;
            waiting.bytes += bytes;
            waiting.messages.extend(after);
            if !persist.is_empty() {
                log_store::push(&mut batch.writes, cell.group, persist);
                match waiting.done.iter_mut().find(|done| Arc::ptr_eq(&done.cell, &cell)) {
                    Some(done) => (done.token, done.writes) = (token, done.writes + 1),
                    None => waiting.done.push(Done { cell, token, writes: 1 }),
                }
            }
            if BATCH_BYTES.is_reached_by(batch.writes.bytes()) {
                self.seal(std::mem::take(&mut batch), std::mem::take(&mut waiting), by, actions);
            }
        }
        self.jobs = jobs;
        for mut records in self.records.drain(..) {
            batch.writes.append(std::mem::take(&mut records.batch));
            waiting.records.push(records);
        }
        self.seal(batch, waiting, by, actions);
    }

    fn seal(&mut self, batch: Batch, mut waiting: Released, by: Taker, actions: &mut VecDeque<Action>) {
        if batch.writes.is_empty() && waiting.done.is_empty() {
            // These messages wait only for earlier writes.
            match self.unwritten.back_mut() {
                Some((_, last)) if !self.bugs.has(Planted::MessageOvertakesWrite) => {
                    last.messages.append(&mut waiting.messages);
                    last.records.append(&mut waiting.records);
                }
                _ => actions.push_back(Action::Release(waiting)),
            }
            return;
        }
        if self.bugs.has(Planted::AnswerBeforeSync) {
            let messages = std::mem::take(&mut waiting.messages);
            actions.push_back(Action::Release(Released { messages, ..Released::default() }));
        }
        self.batches += 1;
        self.unwritten.push_back((self.batches, waiting));
        let batch = Batch { turn: self.number, number: self.batches, ..batch };
        actions.push_back(Action::Write { batch, may_block: by == Taker::Owner });
    }
}
