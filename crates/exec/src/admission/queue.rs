//! The queue of new transactions before a node's processors: a controlled-delay queue that turns to last-in, first-out
//! under overload (Nichols and Jacobson 2012; Maurer, "Fail at Scale", 2015). It has no clock and no threads.
//!
//! ```text
//!   wide ---a crowd wants a processor, and the oldest has waited five targets---> shedding
//!    ^                                                                              |  ^ the same again
//!    +---the queue is empty--- narrow <---------------- ten seconds ----------------+  |
//! ```
//! Only tasks that compute are *busy*. One that waits for a lock, a client or a timer holds nothing here, so the queue
//! can't close a cycle of waits.
//!
//! A server can't tell an overload from many clients that each wait for their answer. So only a crowd starts the
//! shedding, and it lapses unless a crowd gathers again.

use std::collections::VecDeque;
use std::time::Duration;

/// The time for which a crowd makes the queue shed.
const SHED_FOR: Duration = Duration::from_secs(10);

/// A crowd is a mere burst until its oldest has waited for so many targets.
const BURST_TARGETS: u32 = 5;

/// The time for which a late loop sends all new transactions through the queue.
const LATE_FOR: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The number of busy and waiting tasks that may mean an overload.
    pub(super) crowd: usize,
    /// The longest wait while the queue sheds.
    pub(super) target: Duration,
    /// The busy tasks that suffice to fill the processors.
    pub(super) places: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// The transaction counts as busy from now on.
    Admitted,
    Refused,
}

/// Invariant: after [`Queue::settle`], a ticket waits only while at least [`Bounds::places`] tasks are busy.
#[derive(Debug)]
pub(super) struct Queue<T> {
    /// In the order of arrival.
    waiting: VecDeque<(Duration, T)>,
    busy: usize,
    sheds_until: Duration,
    late_until: Duration,
    is_narrow: bool,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let never = Duration::ZERO;
        Queue { waiting: VecDeque::new(), busy: 0, sheds_until: never, late_until: never, is_narrow: false }
    }
}

impl<T> Queue<T> {
    pub(super) fn arrive(&mut self, now: Duration, ticket: T) {
        self.waiting.push_back((now, ticket));
    }

    pub(super) fn withdraw(&mut self, has_left: impl Fn(&T) -> bool) {
        self.waiting.retain(|(_, ticket)| !has_left(ticket));
    }

    /// A task of a transaction that has begun wants a processor. It never waits here.
    pub(super) fn begin_work(&mut self) {
        self.busy += 1;
    }

    pub(super) fn end_work(&mut self) {
        self.busy = self.busy.checked_sub(1).expect("only work that has begun ends");
    }

    /// Requests wait in their sockets, where they can't be counted.
    pub(super) fn note_late_loop(&mut self, now: Duration) {
        self.late_until = now + LATE_FOR;
    }

    pub(super) fn sheds(&self, now: Duration) -> bool {
        now < self.sheds_until
    }

    /// `false` if a new transaction may pass the queue by.
    pub(super) fn is_pressed(&self, now: Duration, bounds: Bounds) -> bool {
        !self.waiting.is_empty()
            || self.busy >= self.limit(bounds)
            || self.sheds(now)
            || now < self.late_until
    }

    fn limit(&self, bounds: Bounds) -> usize {
        if self.is_narrow { bounds.places } else { bounds.places.max(bounds.crowd / 4) }
    }

    fn longest_wait(&self, now: Duration) -> Option<Duration> {
        self.waiting.front().map(|(arrived, _)| now.saturating_sub(*arrived))
    }

    /// Decides on the tickets whose time has come. It follows every other change.
    pub(super) fn settle(&mut self, now: Duration, bounds: Bounds) -> Vec<(T, Verdict)> {
        let is_crowded = self.busy + self.waiting.len() >= bounds.crowd;
        if is_crowded && self.longest_wait(now).is_some_and(|wait| wait >= bounds.target * BURST_TARGETS) {
            self.sheds_until = now + SHED_FOR;
        }
        let sheds = self.sheds(now);
        self.is_narrow = sheds || (self.is_narrow && !self.waiting.is_empty());
        let mut verdicts = Vec::new();
        while self.busy < self.limit(bounds) {
            // Under overload, the client of the newest is the most likely to be still waiting.
            let next = if sheds { self.waiting.pop_back() } else { self.waiting.pop_front() };
            let Some((_, ticket)) = next else { break };
            self.busy += 1;
            verdicts.push((ticket, Verdict::Admitted));
        }
        while sheds && self.longest_wait(now).is_some_and(|wait| wait >= bounds.target) {
            verdicts.extend(self.waiting.pop_front().map(|(_, ticket)| (ticket, Verdict::Refused)));
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;

    const BOUNDS: Bounds = Bounds { crowd: 1_000, target: Duration::from_millis(100), places: 8 };
    const CORES: usize = 2;

    /// A node whose cores take turns of a millisecond. A ticket is its time of arrival.
    struct Node {
        rng: SeededRng,
        queue: Queue<u64>,
        now: u64,
        /// The remaining turns of each busy task.
        running: VecDeque<u64>,
        /// The mean number of turns of a transaction.
        cost: u64,
        arrived: usize,
        served: usize,
        /// The waits of the refused.
        refused: Vec<u64>,
    }

    impl Node {
        fn new(seed: u64) -> Node {
            let mut rng = SeededRng::new(seed);
            let (cost, queue, running) = (2 + rng.below(20), Queue::default(), VecDeque::new());
            Node { rng, queue, now: 0, running, cost, arrived: 0, served: 0, refused: Vec::new() }
        }

        fn open(&self) -> usize {
            self.arrived - self.served - self.refused.len()
        }

        fn tick(&mut self, arrivals: usize) {
            self.now += 1;
            let now = Duration::from_millis(self.now);
            (0..arrivals).for_each(|_| self.queue.arrive(now, self.now));
            self.arrived += arrivals;
            for (arrived, verdict) in self.queue.settle(now, BOUNDS) {
                match verdict {
                    Verdict::Admitted => self.running.push_back(1 + self.rng.below(2 * self.cost - 1)),
                    Verdict::Refused => self.refused.push(self.now - arrived),
                }
            }
            assert_eq!(self.queue.busy, self.running.len());
            assert_eq!(self.open(), self.queue.busy + self.queue.waiting.len(), "each has one verdict");
            assert!(self.queue.waiting.is_empty() || self.queue.busy >= BOUNDS.places, "no core idles");
            for _ in 0..CORES {
                match self.running.pop_front() {
                    Some(1) => {
                        self.served += 1;
                        self.queue.end_work();
                    }
                    Some(left) => self.running.push_back(left - 1),
                    None => {}
                }
            }
        }

        /// Arrivals at ten times the rate that the cores can serve.
        fn flood(&mut self, millis: u64) {
            for _ in 0..millis {
                let arrivals = (0..10 * CORES).filter(|_| self.rng.chance(1, self.cost)).count();
                self.tick(arrivals);
            }
        }

        /// Clients that each wait for their answer.
        fn serve(&mut self, clients: usize, millis: u64) {
            (0..millis).for_each(|_| self.tick(clients.saturating_sub(self.open())));
        }
    }

    #[test]
    fn clients_below_a_crowd_are_never_refused() {
        for seed in 0..20 {
            let mut node = Node::new(seed);
            let clients = 1 + node.rng.below(BOUNDS.crowd as u64 - 1) as usize;
            node.serve(clients, 30_000);
            node.serve(0, 30_000);
            assert_eq!((node.refused.len(), node.open()), (0, 0), "seed {seed}");
        }
    }

    #[test]
    fn a_flood_keeps_the_throughput_and_is_refused_quickly() {
        for seed in 0..20 {
            let mut node = Node::new(seed);
            node.flood(40_000);
            let best = 40_000 * CORES / node.cost as usize;
            assert!(node.served * 10 >= best * 9, "seed {seed}: {} of {best}", node.served);
            let quick = node.refused.iter().filter(|wait| **wait <= 100).count();
            assert!(quick * 10 >= node.refused.len() * 8, "seed {seed}: {quick} of {}", node.refused.len());
            assert!(node.open() < 2 * BOUNDS.crowd, "seed {seed}");
        }
    }

    #[test]
    fn refusals_end_after_a_flood_although_the_queue_never_empties() {
        for seed in 0..20 {
            let mut node = Node::new(seed);
            node.flood(5_000);
            node.serve(200, 11_000);
            let refused = node.refused.len();
            node.serve(200, 20_000);
            assert!(refused > 0 && node.refused.len() == refused, "seed {seed}");
        }
    }
}
