//! Group commit: the batches of all turns wait here for the node's one log (life of a write, step 6).
//!
//! ```text
//!   Idle --a short write, by a turn's own thread--> Turn --more has come--> Writer --the queue is empty--> Idle
//!     +--any other write--------------------------------------------------->+
//! ```
//! A write holds all batches that were queued during the previous one. Writes thus grow under load, and an idle log
//! adds no delay.
//!
//! Invariant: one write at a time is under way, and batches are written in the order in which they came.

use std::collections::VecDeque;

use meridian_storage::WriteBatch;
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};

tunable! {
    /// A batch takes no more jobs, and a write no more batches, once it has this size.
    pub(super) const BATCH_BYTES: usize = 4 << 20, small = 512;
}

/// While most writes take longer than this, the log writer makes them.
const SLOW_WRITE: Duration = Duration::from_millis(2);

tunable! {
    /// It also makes a write of so many bytes or jobs: the turn's other work is then worth a second core.
    const LARGE_BYTES: usize = 128 << 10, small = 1 << 10;
    const LARGE_JOBS: usize = 64, small = 2;
}

/// A busy leader starts a write no sooner than this after the last one. Commit wait runs meanwhile.
const SPACING: Duration = Duration::from_micros(400);

/// A leader is busy if the last write and the next have so many jobs together. A lone client has fewer.
const BUSY_PROPOSALS: usize = 3;

/// A write of so many jobs gains little by growing.
const ENOUGH_PROPOSALS: usize = 16;

/// A larger job is not held back.
pub(super) const PROPOSAL_BYTES: usize = LARGE_BYTES.usual() / ENOUGH_PROPOSALS;

/// A node counts as a leader for so many writes after one with a proposal of its own.
const LEADING_WRITES: u32 = 4;

/// How many of the recent operations were slow.
#[derive(Default)]
pub(super) struct Recent(u32);

impl Recent {
    const COUNT: u32 = 8;

    pub(super) fn note(&mut self, is_slow: bool) {
        self.0 = if is_slow { Recent::COUNT.min(self.0 + 1) } else { self.0.saturating_sub(1) };
    }

    pub(super) fn is_mostly(&self) -> bool {
        self.0 > Recent::COUNT / 2
    }
}

/// The encoded log writes of one turn.
#[derive(Default)]
pub(crate) struct Batch {
    pub(super) turn: usize,
    /// Ascends within the turn.
    pub(super) number: u64,
    pub(super) writes: WriteBatch,
    pub(super) jobs: usize,
    /// The number of jobs that are small proposals of this node.
    pub(super) proposals: usize,
}

/// The batches of one synced write.
pub(crate) struct LogWrite(Vec<Batch>);

impl LogWrite {
    /// Moves all records out, as one batch of the engine.
    pub(crate) fn take_writes(&mut self) -> WriteBatch {
        let mut each = self.0.iter_mut().map(|batch| std::mem::take(&mut batch.writes));
        let mut all = each.next().unwrap_or_default();
        each.for_each(|more| all.append(more));
        all
    }

    pub(crate) fn jobs(&self) -> usize {
        self.0.iter().map(|batch| batch.jobs).sum()
    }

    /// The turn and the number of each batch.
    pub(super) fn parts(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().map(|batch| (batch.turn, batch.number))
    }
}

/// The pause after a short write of a node that leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) until: Timestamp,
    /// The jobs of that write.
    before: usize,
}

impl Pace {
    /// True if a write of so many small jobs is to wait for more.
    pub(super) fn lets_grow(self, jobs: usize, now: Timestamp) -> bool {
        now < self.until && (1..ENOUGH_PROPOSALS).contains(&jobs) && self.before + jobs >= BUSY_PROPOSALS
    }
}

/// Decides whether the entries of other leaders wait for the end of a pause, by whether recent pauses have gathered
/// anything. The entries of a lone client come all at once, and would wait in vain.
#[derive(Default)]
pub(super) struct Harvest {
    /// The pauses, taken or left out, since the last one that has gathered a job.
    fruitless: u32,
}

impl Harvest {
    /// After so many fruitless pauses, only one of so many is taken.
    const PATIENCE: u32 = 8;

    pub(super) fn is_worth_a_pause(&self) -> bool {
        self.fruitless < Harvest::PATIENCE || self.fruitless.is_multiple_of(Harvest::PATIENCE)
    }

    pub(super) fn note(&mut self, has_grown: bool) {
        self.fruitless = if has_grown { 0 } else { self.fruitless.wrapping_add(1) };
    }
}

pub(super) enum Appended {
    WriteInPlace(LogWrite),
    WakeWriter,
    Queued,
}

/// The log writer's next work.
pub(crate) enum NextWrite {
    Now(LogWrite),
    /// None before this monotonic time, unless the writer is woken.
    NotBefore(Timestamp),
}

/// The thread that is responsible for the queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Holder {
    #[default]
    Idle,
    Turn,
    Writer,
    /// A write has failed, or the node has stopped.
    Closed,
}

#[derive(Default)]
pub(super) struct LogQueue {
    batches: VecDeque<Batch>,
    holder: Holder,
    /// The jobs of the write under way, if one is; zero if no pause follows it.
    writing: Option<usize>,
    /// The writes for which this node still counts as a leader.
    leads_for: u32,
    pace: Option<Pace>,
    slow_writes: Recent,
}

/// The number of jobs, if all are small proposals of this node; otherwise zero.
fn proposals<'a>(mut batches: impl Iterator<Item = &'a Batch>) -> usize {
    let is_own = |batch: &Batch| batch.proposals > 0 && batch.proposals == batch.jobs;
    batches.try_fold(0, |sum, batch| is_own(batch).then_some(sum + batch.proposals)).unwrap_or(0)
}

impl LogQueue {
    /// The pause for which a turn holds its jobs back. Once another has begun a write, holding back would only
    /// miss the next one.
    pub(super) fn pace(&self) -> Option<Pace> {
        self.pace.filter(|_| self.holder == Holder::Idle)
    }

    pub(super) fn append(&mut self, batch: Batch, may_block: bool, now: Timestamp) -> Appended {
        if self.holder == Holder::Closed {
            return Appended::Queued;
        }
        self.batches.push_back(batch);
        match self.holder {
            Holder::Idle if may_block && !self.is_long() => {
                self.holder = Holder::Turn;
                Appended::WriteInPlace(self.begin_write())
            }
            Holder::Idle => {
                self.holder = Holder::Writer;
                Appended::WakeWriter
            }
            Holder::Writer if self.writing.is_none() && self.pause(now).is_none() => Appended::WakeWriter,
            _ => Appended::Queued,
        }
    }

    pub(super) fn next_for_writer(&mut self, now: Timestamp) -> NextWrite {
        if self.holder != Holder::Writer {
            return NextWrite::NotBefore(Timestamp::MAX);
        }
        self.pause(now).map_or_else(|| NextWrite::Now(self.begin_write()), NextWrite::NotBefore)
    }

    /// Returns `true` if the log writer has to be woken for the batches that have come meanwhile.
    pub(super) fn end_write(&mut self, took: Duration, now: Timestamp) -> bool {
        let before = self.writing.take().expect("a write was under way");
        self.slow_writes.note(took > SLOW_WRITE);
        // A slow disk is kept busy.
        let is_paced = before > 0 && !self.slow_writes.is_mostly();
        self.pace = is_paced.then_some(Pace { until: now + SPACING, before });
        let last = self.holder;
        if last != Holder::Closed {
            self.holder = if self.batches.is_empty() { Holder::Idle } else { Holder::Writer };
        }
        (last, self.holder) == (Holder::Turn, Holder::Writer)
    }

    pub(super) fn close(&mut self) {
        self.holder = Holder::Closed;
        self.batches.clear();
    }

    /// The turn and the number of each queued batch.
    pub(super) fn parts(&self) -> impl Iterator<Item = (usize, u64)> {
        self.batches.iter().map(|batch| (batch.turn, batch.number))
    }

    /// The end of the pause in which the queue may still grow.
    fn pause(&self, now: Timestamp) -> Option<Timestamp> {
        self.pace.filter(|pace| pace.lets_grow(proposals(self.batches.iter()), now)).map(|pace| pace.until)
    }

    fn is_long(&self) -> bool {
        let sum = |of: fn(&Batch) -> usize| self.batches.iter().map(of).sum::<usize>();
        self.slow_writes.is_mostly()
            || LARGE_JOBS.is_reached_by(sum(|batch| batch.jobs))
            || LARGE_BYTES.is_reached_by(sum(|batch| batch.writes.bytes()))
    }

    fn begin_write(&mut self) -> LogWrite {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while !BATCH_BYTES.is_reached_by(bytes)
            && let Some(batch) = self.batches.pop_front()
        {
            bytes += batch.writes.bytes();
            batches.push(batch);
        }
        let has_own = batches.iter().any(|batch| batch.proposals > 0);
        self.leads_for = if has_own { LEADING_WRITES } else { self.leads_for.saturating_sub(1) };
        let is_paced = self.leads_for > 0 && bytes < LARGE_BYTES.get();
        let jobs = if is_paced { batches.iter().map(|batch| batch.jobs).sum() } else { 0 };
        let under_way = self.writing.replace(jobs);
        assert!(under_way.is_none(), "one write of the log is under way at a time");
        LogWrite(batches)
    }
}
