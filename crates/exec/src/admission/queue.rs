//! The queue of new transactions before a node's processors: a controlled-delay queue that turns to last-in, first-out
//! under overload (Nichols and Jacobson 2012; Maurer, "Fail at Scale", 2015). It has no clock and no threads.
//!
//! ```text
//!   wide ---a crowd waits, and its oldest has waited twenty targets---> shedding
//!    ^                                                                   |  ^ the same, after five targets
//!    +---the queue is empty--- narrow <---------- ten seconds -----------+  |
//! ```
//! Only tasks that compute are *busy*. One that waits for a lock, a client or a timer holds nothing here, so the queue
//! can't close a cycle of waits. In each state, late loops also put a [`Window`] on the starts.
//!
//! A server can't tell an overload from many clients that each wait for their answer. So only a crowd starts the
//! shedding, and it lapses unless a crowd gathers again.

use std::collections::VecDeque;
use std::time::Duration;

use super::window::Window;

/// The time for which a crowd makes the queue shed.
const SHED_FOR: Duration = Duration::from_secs(10);

/// A crowd is a mere burst until its oldest has waited for so many targets.
const BURST_TARGETS: u32 = 20;

/// The same for a crowd that has gathered again after the queue has shed.
pub(super) const WAIT_TARGETS: u32 = 5;

/// The time between two refusals, times the cores. Refusals cost processor time, and clients may retry at once.
const REFUSAL_PACE: Duration = Duration::from_millis(1);

/// The refusals of so much time may come together. More would make the loops late, and so close the [`Window`].
const REFUSAL_BURST: Duration = Duration::from_millis(10);

/// The busy tasks for each processor under overload. One would leave it idle while its place passes on.
const PLACES_PER_CORE: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The number of waiting transactions that may mean an overload. As many tasks may be busy in a wide queue.
    pub(super) crowd: usize,
    /// The shortest wait before a refusal.
    pub(super) target: Duration,
    /// A round of a loop that lasts so long is late.
    pub(super) late: Duration,
    pub(super) cores: usize,
}

impl Bounds {
    /// The busy tasks that suffice to fill the processors.
    fn places(self) -> usize {
        (PLACES_PER_CORE * self.cores).min(self.crowd)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// The transaction counts as busy until [`Queue::end_start`].
    Admitted,
    Refused,
}

/// Invariant: after [`Queue::settle`], a ticket waits only while a task is busy.
#[derive(Debug)]
pub(super) struct Queue<T> {
    /// In the order of arrival.
    waiting: VecDeque<(Duration, T)>,
    busy: usize,
    /// The admitted transactions that have yet to run. They are among the busy tasks.
    starting: usize,
    window: Option<Window>,
    sheds_until: Duration,
    /// The time from which the pace allows a refusal.
    next_refusal: Duration,
    is_narrow: bool,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let (waiting, sheds_until, next_refusal) = (VecDeque::new(), Duration::ZERO, Duration::ZERO);
        Queue { waiting, busy: 0, starting: 0, window: None, sheds_until, next_refusal, is_narrow: false }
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

    /// An admitted transaction has got its thread, or was cancelled.
    pub(super) fn end_start(&mut self) {
        self.starting = self.starting.checked_sub(1).expect("only an admitted transaction starts");
        self.end_work();
    }

    /// Takes the time for which a new transaction has waited for its thread.
    pub(super) fn note_round(&mut self, now: Duration, round: Duration, bounds: Bounds) {
        match &mut self.window {
            Some(window) if round >= bounds.late => window.note_late(now, round, bounds.places()),
            None if round >= bounds.late => self.window = Some(Window::new(now, bounds.places())),
            // A window that is not what holds the queue back has not been tried.
            Some(window) if !self.waiting.is_empty() && self.starting >= window.size() => {
                window.note_prompt(bounds.crowd);
            }
            _ => {}
        }
    }

    pub(super) fn sheds(&self, now: Duration) -> bool {
        now < self.sheds_until
    }

    /// `false` if a new transaction may pass the queue by.
    pub(super) fn is_pressed(&self, now: Duration, bounds: Bounds) -> bool {
        !self.waiting.is_empty() || !self.has_room(bounds) || self.sheds(now) || self.window.is_some()
    }

    fn has_room(&self, bounds: Bounds) -> bool {
        let limit = if self.is_narrow { bounds.places() } else { bounds.crowd };
        self.busy < limit && self.window.as_ref().is_none_or(|window| self.starting < window.size())
    }

    /// `true` if a crowd has waited for too long. A wait while the queue shed does not count, because the newest went first.
    fn is_standing(&self, now: Duration, bounds: Bounds) -> bool {
        let Some((arrived, _)) = self.waiting.front() else { return false };
        let targets = if self.is_narrow { WAIT_TARGETS } else { BURST_TARGETS };
        self.waiting.len() >= bounds.crowd && now >= self.sheds_until.max(*arrived) + bounds.target * targets
    }

    /// Takes the oldest ticket of a shedding queue, if its refusal is due. None waits longer than a burst lasts.
    fn take_refused(&mut self, now: Duration, bounds: Bounds) -> Option<T> {
        let waited = now.saturating_sub(self.waiting.front()?.0);
        if waited >= bounds.target && now >= self.next_refusal {
            let unused = self.next_refusal.max(now.saturating_sub(REFUSAL_BURST));
            self.next_refusal = unused + REFUSAL_PACE / bounds.cores as u32;
        } else if waited < bounds.target * BURST_TARGETS {
            return None;
        }
        self.waiting.pop_front().map(|(_, ticket)| ticket)
    }

    /// Decides on the tickets whose time has come. It follows every other change.
    pub(super) fn settle(&mut self, now: Duration, bounds: Bounds) -> Vec<(T, Verdict)> {
        if self.is_standing(now, bounds) {
            self.sheds_until = now + SHED_FOR;
        }
        let sheds = self.sheds(now);
        self.is_narrow = sheds || (self.is_narrow && !self.waiting.is_empty());
        if self.waiting.is_empty() {
            self.window.take_if(|window| window.has_lapsed(now));
        }
        let mut verdicts = Vec::new();
        while self.has_room(bounds) {
            // Under overload, the client of the newest is the most likely to be still waiting.
            let next = if sheds { self.waiting.pop_back() } else { self.waiting.pop_front() };
            let Some((_, ticket)) = next else { break };
            self.busy += 1;
            self.starting += 1;
            verdicts.push((ticket, Verdict::Admitted));
        }
        while sheds && let Some(ticket) = self.take_refused(now, bounds) {
            verdicts.push((ticket, Verdict::Refused));
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;

    const CORES: usize = 2;
    const BOUNDS: Bounds = Bounds {
        crowd: 250,
        target: Duration::from_millis(100),
        late: Duration::from_millis(25),
        cores: CORES,
    };

    /// A task in the run queue. Times are in milliseconds.
    struct Task {
        arrived: u64,
        /// The time of its admission, until its first turn.
        admitted: Option<u64>,
        turns: u64,
    }

    /// A node whose cores take turns of a millisecond. A ticket is its time of arrival.
    struct Node {
        rng: SeededRng,
        queue: Queue<u64>,
        now: u64,
        running: VecDeque<Task>,
        /// The mean number of turns of a transaction.
        cost: u64,
        /// A query is busy between its turns. A write waits for its shards there, so the queue does not see it.
        is_of_queries: bool,
        arrived: usize,
        /// The times from arrival to answer.
        served: Vec<u64>,
        refused: Vec<u64>,
    }

    impl Node {
        fn new(seed: u64) -> Node {
            let mut rng = SeededRng::new(seed);
            Node {
                cost: 2 + rng.below(8),
                rng,
                queue: Queue::default(),
                now: 0,
                running: VecDeque::new(),
                is_of_queries: seed.is_multiple_of(2),
                arrived: 0,
                served: Vec::new(),
                refused: Vec::new(),
            }
        }

        fn open(&self) -> usize {
            self.running.len() + self.queue.waiting.len()
        }

        fn settle(&mut self) {
            for (arrived, verdict) in self.queue.settle(Duration::from_millis(self.now), BOUNDS) {
                if verdict == Verdict::Refused {
                    self.refused.push(self.now - arrived);
                } else {
                    let turns = 1 + self.rng.below(2 * self.cost - 1);
                    self.running.push_back(Task { arrived, admitted: Some(self.now), turns });
                }
            }
            assert!(self.queue.waiting.is_empty() || self.running.len() >= CORES, "no core idles");
        }

        fn turn(&mut self, mut task: Task) {
            if let Some(admitted) = task.admitted.take() {
                let [now, round] = [self.now, self.now - admitted].map(Duration::from_millis);
                self.queue.note_round(now, round, BOUNDS);
                self.queue.end_start();
            } else if self.is_of_queries {
                self.queue.end_work();
            }
            task.turns -= 1;
            if task.turns == 0 {
                self.served.push(self.now - task.arrived);
                return;
            }
            if self.is_of_queries {
                self.queue.begin_work();
            }
            self.running.push_back(task);
        }

        fn tick(&mut self, arrivals: usize) {
            self.now += 1;
            for _ in 0..arrivals {
                self.queue.arrive(Duration::from_millis(self.now), self.now);
            }
            self.arrived += arrivals;
            for _ in 0..CORES {
                self.settle();
                if let Some(task) = self.running.pop_front() {
                    self.turn(task);
                }
            }
            assert_eq!(
                self.arrived,
                self.open() + self.served.len() + self.refused.len(),
                "each has one verdict"
            );
        }

        /// Arrivals on 2,000 connections, at ten times the rate that the cores can serve.
        fn flood(&mut self, millis: u64) {
            for _ in 0..millis {
                let arrivals = (0..10 * CORES).filter(|_| self.rng.chance(1, self.cost)).count();
                self.tick(arrivals.min(2_000 - self.open()));
            }
        }

        /// Clients that each wait for their answer.
        fn serve(&mut self, clients: usize, millis: u64) {
            (0..millis).for_each(|_| self.tick(clients.saturating_sub(self.open())));
        }
    }

    #[test]
    fn clients_below_a_crowd_are_never_refused() {
        for seed in 0..6 {
            let mut node = Node::new(seed);
            node.cost *= 20;
            node.serve(BOUNDS.crowd - 1, 30_000);
            assert!(node.refused.is_empty() && node.served.iter().any(|time| *time > 2_000), "seed {seed}");
        }
    }

    #[test]
    fn a_crowd_that_is_served_in_time_is_not_refused() {
        for seed in 0..6 {
            let mut node = Node::new(seed);
            node.cost = 2;
            node.serve(1_500, 20_000);
            node.serve(0, 5_000);
            assert_eq!((node.refused.len(), node.open()), (0, 0), "seed {seed}");
            assert!(!node.queue.is_pressed(Duration::from_millis(node.now), BOUNDS), "seed {seed}");
        }
    }

    #[test]
    fn a_flood_keeps_the_throughput_and_gets_its_answers_in_bounded_time() {
        for seed in 0..10 {
            let mut node = Node::new(seed);
            node.cost += 1;
            node.flood(5_000);
            let (served, refused) = (node.served.len(), node.refused.len());
            node.flood(30_000);
            let (served, refused) = (&node.served[served..], &node.refused[refused..]);
            let best = 30_000 * CORES / node.cost as usize;
            assert!(served.len() * 10 >= best * 9, "seed {seed}: {} of {best}", served.len());
            assert!(refused.len() > 2 * served.len(), "seed {seed}: {} refusals", refused.len());
            for (times, most) in [(served, 500), (refused, 1_100)] {
                let quick = times.iter().filter(|time| **time <= most).count();
                assert!(quick * 10 >= times.len() * 8, "seed {seed}: {quick} of {}", times.len());
                assert!(times.iter().all(|time| *time < 2_500), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_crowd_that_arrives_at_once_is_refused_at_an_even_pace() {
        let ms = Duration::from_millis;
        let mut queue = Queue { sheds_until: SHED_FOR, busy: BOUNDS.crowd, ..Queue::default() };
        (0..5_000).for_each(|ticket| queue.arrive(Duration::ZERO, ticket));
        let refusals: Vec<usize> = (0..=2_000).map(|now| queue.settle(ms(now), BOUNDS).len()).collect();
        assert_eq!(refusals[..100], [0; 100], "none comes before the target");
        assert!((1..=11 * CORES).contains(&refusals[100]), "{} come together", refusals[100]);
        assert_eq!(refusals[101..2_000], [CORES; 1_899]);
        assert!(queue.waiting.is_empty(), "none waits beyond twenty targets");
    }

    #[test]
    fn refusals_end_after_a_flood_although_the_queue_never_empties() {
        for seed in 0..6 {
            let mut node = Node::new(seed);
            node.cost += 1;
            node.flood(5_000);
            node.serve(200, 11_000);
            let refused = node.refused.len();
            node.serve(200, 20_000);
            assert!(refused > 0 && node.refused.len() == refused, "seed {seed}");
        }
    }
}
