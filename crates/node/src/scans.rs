//! The queues for scans and fragments of other nodes, and a replica's part in tied requests (docs/decisions/0088).
//!
//! ```text
//!   arrives --> waits --taken--> `Started` to the twin, if the timestamp can be served now --> runs
//!                 +--the twin's `Started`--> `Yielded`
//!                 +--the gateway's `Cancel`--> dropped
//! ```
//! **C-2: one of the twins runs.** Only a request that waits can yield, and only one that has left its queue sends
//! `Started`. A request leaves its queue only once, under the queue's lock.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_rpc::Tie;
use meridian_rpc::peer::{Lane, PeerMessage};
use meridian_shard::{ReadMode, ReadOp, Request, Response, ShardError};
use meridian_tuning::tunable;
use meridian_types::{GroupId, NodeId, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Node;
use crate::background::Hurry;
use crate::counters::Counters;
use crate::driver::Driver;
use crate::peers::Peers;
use crate::planted::{Bugs, Planted};

/// Requests in one queue. Half as many keep second requests out, so that ties add nothing to an overload.
const WAITING_MAX: usize = 512;

/// The first of the queues for statements of low priority.
const LOW: usize = 2;

tunable! {
    /// An untied scan for fewer rows is not worth a change of thread.
    const LONG_ROWS: usize = 1_024, eager = 2;
}

/// A second request waits for the round trip to its twin, within these bounds.
const DELAY_MIN: Duration = Duration::from_millis(1);
const DELAY_MAX: Duration = Duration::from_millis(10);

/// `Started` may overtake the request that it cancels, and is then kept for so long.
const EARLY_FOR: Duration = Duration::from_secs(1);
const EARLY_MAX: usize = 1_024;

/// A fragment loses its place after this time, because it must be waiting for something.
const TURN_MAX: Duration = Duration::from_millis(500);

/// A worker ends after so long without work.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A place among the running fragments, until it is dropped.
#[derive(Debug)]
pub struct FragmentTurn {
    _end: oneshot::Sender<()>,
}

/// Why a scan or a fragment does not run here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoTurn {
    /// Its twin has started.
    Yielded,
    /// The queue is full.
    Overloaded,
}

enum Work {
    Scan { peer: NodeId, call: u64, group: GroupId, request: Box<Request> },
    Fragment { at: Timestamp, span: Span, turn: oneshot::Sender<Result<FragmentTurn, NoTurn>> },
}

struct Job {
    work: Work,
    tie: Option<Tie>,
    due: Instant,
}

#[derive(Default)]
struct Line {
    waiting: VecDeque<Job>,
    workers: usize,
    busy: usize,
}

#[derive(Default)]
struct Lines {
    /// Scans do not wait behind fragments, which take a hundred times as long. The same two follow from [`LOW`] on.
    of_kind: [Line; 4],
    /// The notices that found no request, by gateway and number.
    early: VecDeque<((NodeId, u64), Instant)>,
}

/// The node, as the workers see it.
pub(crate) trait ScanHost: Send + Sync {
    /// Serves a call of another node.
    fn serve_call(self: Arc<Self>, peer: NodeId, call: u64, group: GroupId, request: Request);
    /// True if the replica would admit this read without a wait.
    fn could_read(&self, group: GroupId, mode: ReadMode, ops: &[ReadOp]) -> bool;
    fn is_stopped(&self) -> bool;
}

pub(crate) struct Scans {
    peers: Arc<Peers>,
    driver: Arc<dyn Driver>,
    counters: Arc<Counters>,
    bugs: Bugs,
    lines: Mutex<Lines>,
    came: [Notify; 4],
}

impl Scans {
    pub(crate) fn new(
        peers: Arc<Peers>,
        driver: Arc<dyn Driver>,
        counters: Arc<Counters>,
        bugs: Bugs,
    ) -> Scans {
        let (lines, came) = Default::default();
        Scans { peers, driver, counters, bugs, lines, came }
    }

    /// Drops a scan whose caller has stopped waiting.
    pub(crate) fn cancel(&self, from: NodeId, id: u64) {
        let is_it =
            |job: &Job| matches!(job.work, Work::Scan { peer, call, .. } if (peer, call) == (from, id));
        self.lines.lock().of_kind.iter_mut().for_each(|line| line.waiting.retain(|job| !is_it(job)));
    }

    /// The next job of a worker; `None` once the worker should end.
    async fn next(&self, kind: usize) -> Option<Job> {
        let idle_until = Instant::now() + IDLE_MAX;
        loop {
            let wake_at = {
                let (mut lines, now) = (self.lines.lock(), Instant::now());
                let line = &mut lines.of_kind[kind];
                if let Some(at) = line.waiting.iter().position(|job| job.due <= now) {
                    line.busy += 1;
                    if line.waiting.len() > 1 {
                        self.came[kind].notify_one();
                    }
                    return line.waiting.remove(at);
                }
                if line.waiting.is_empty() && now >= idle_until {
                    line.workers -= 1;
                    return None;
                }
                line.waiting.iter().map(|job| job.due).min().unwrap_or(idle_until)
            };
            let _either_way = timeout_at(wake_at, self.came[kind].notified()).await;
        }
    }

    /// A worker. It holds the node only during a job, so that a stopped node's engines can close.
    async fn work(self: Arc<Self>, kind: usize, node: Weak<dyn ScanHost>) {
        while let Some(job) = self.next(kind).await {
            if let Some(ended) = node.upgrade().and_then(|node| self.start_job(node, job)) {
                let _either_way = timeout(TURN_MAX, ended).await;
            }
            self.lines.lock().of_kind[kind].busy -= 1;
        }
    }
}

/// True for a call that would hold up the thread which all streams share.
pub(crate) fn is_long(call: u64, request: &Request) -> bool {
    let Request::Read { mode: ReadMode::At(_) | ReadMode::Past { .. }, ops } = request else { return false };
    Lane::of_call(call) == Lane::STREAM
        && matches!(ops[..], [ReadOp::Scan { limit_rows, .. }] if LONG_ROWS.is_reached_by(limit_rows))
}

impl Scans {
    pub(crate) fn queue_scan(
        self: &Arc<Self>,
        node: &Arc<impl ScanHost + 'static>,
        (peer, call): (NodeId, u64),
        group: GroupId,
        request: Request,
        tie: Option<Tie>,
        is_low: bool,
    ) {
        self.queue_work(node, Work::Scan { peer, call, group, request: Box::new(request) }, tie, is_low);
    }

    fn queue_work(
        self: &Arc<Self>,
        node: &Arc<impl ScanHost + 'static>,
        work: Work,
        tie: Option<Tie>,
        is_low: bool,
    ) {
        let (is_fragment, now) = (matches!(work, Work::Fragment { .. }), Instant::now());
        let kind = usize::from(is_fragment) + if is_low { LOW } else { 0 };
        let second = tie.filter(|tie| tie.is_second);
        let round_trip = |tie: Tie| self.peers.round_trips().to(tie.twin).map_or(DELAY_MIN, Duration::from);
        let due = now + second.map_or(Duration::ZERO, |tie| round_trip(tie).clamp(DELAY_MIN, DELAY_MAX));
        if let Some(tie) = tie.filter(|_| self.bugs.has(Planted::StartedOnArrival)) {
            self.tell_twin(tie);
        }
        let mut lines = self.lines.lock();
        let has_started = |tie: Tie| {
            let mut fresh = lines.early.iter().rev().take_while(|(_, came)| *came + EARLY_FOR > now);
            fresh.any(|(pair, _)| *pair == (tie.gateway, tie.number))
        };
        let yields = tie.is_some_and(has_started);
        let line = &mut lines.of_kind[kind];
        line.waiting.retain(|job| !matches!(&job.work, Work::Fragment { turn, .. } if turn.is_closed()));
        if yields || line.waiting.len() >= WAITING_MAX >> u8::from(second.is_some()) {
            drop(lines);
            return self.turn_down(work, if yields { NoTurn::Yielded } else { NoTurn::Overloaded });
        }
        line.waiting.push_back(Job { work, tie, due });
        // Fragments get twice the places, since they also wait for safe time.
        let places = self.driver.cores() << u8::from(is_fragment);
        let needs_worker = line.workers < (line.busy + line.waiting.len()).min(places);
        line.workers += usize::from(needs_worker);
        drop(lines);
        self.came[kind].notify_one();
        if needs_worker {
            let node = Arc::downgrade(node);
            let hurry = if is_low { Hurry::Low } else { Hurry::Some };
            self.driver.spawn("scans".to_owned(), hurry, Box::pin(self.clone().work(kind, node)));
        }
    }

    fn turn_down(&self, work: Work, why: NoTurn) {
        let (counter, result) = match why {
            NoTurn::Yielded => (&self.counters.ties_yielded, Ok(Response::Yielded)),
            NoTurn::Overloaded => (&self.counters.scans_refused, Err(ShardError::Overloaded)),
        };
        counter.add(1);
        match work {
            Work::Scan { peer, call, .. } => self.peers.send(peer, PeerMessage::Answer { id: call, result }),
            Work::Fragment { turn, .. } => drop(turn.send(Err(why))),
        }
    }

    /// The twin of a request has started.
    pub(crate) fn on_started(&self, gateway: NodeId, number: u64) {
        let is_it = |job: &Job| job.tie.is_some_and(|tie| (tie.gateway, tie.number) == (gateway, number));
        let mut lines = self.lines.lock();
        let found = lines
            .of_kind
            .iter_mut()
            .find_map(|line| line.waiting.iter().position(is_it).and_then(|at| line.waiting.remove(at)));
        if let Some(job) = found {
            drop(lines);
            return self.turn_down(job.work, NoTurn::Yielded);
        }
        if lines.early.len() == EARLY_MAX {
            lines.early.pop_front();
        }
        lines.early.push_back(((gateway, number), Instant::now()));
    }

    fn tell_twin(&self, tie: Tie) {
        self.counters.ties_started.add(1);
        self.peers.send(tie.twin, PeerMessage::Started { gateway: tie.gateway, number: tie.number });
    }

    /// Runs a scan, or lets a fragment run. Returns the signal of the fragment's end.
    fn start_job(
        &self,
        node: Arc<dyn ScanHost>,
        Job { work, tie, .. }: Job,
    ) -> Option<oneshot::Receiver<()>> {
        if node.is_stopped() || matches!(&work, Work::Fragment { turn, .. } if turn.is_closed()) {
            return None;
        }
        self.counters.scans_run.add(1);
        if let Some(tie) =
            tie.filter(|tie| work.can_run(&*node, tie.group) || self.bugs.has(Planted::StartedBeforeSafeTime))
        {
            self.tell_twin(tie);
        }
        match work {
            Work::Scan { peer, call, group, request } => {
                node.serve_call(peer, call, group, *request);
                None
            }
            Work::Fragment { turn, .. } => {
                let (end, ended) = oneshot::channel();
                turn.send(Ok(FragmentTurn { _end: end })).ok().map(|()| ended)
            }
        }
    }
}

impl Work {
    /// True if the read would not wait. A replica that lags must not send a twin away that could answer.
    fn can_run(&self, node: &dyn ScanHost, group: GroupId) -> bool {
        match self {
            Work::Scan { request, .. } => match &**request {
                Request::Read { mode, ops } => node.could_read(group, *mode, ops),
                _ => false,
            },
            Work::Fragment { at, span, .. } => {
                let all = ReadOp::Scan { span: span.clone(), reverse: false, limit_rows: 0, limit_bytes: 0 };
                node.could_read(group, ReadMode::At(*at), &[all])
            }
        }
    }
}

impl Node {
    /// Waits until another node's fragment over `span` at `at` may run.
    ///
    /// # Errors
    /// It must not run here.
    pub async fn fragment_turn(
        &self,
        at: Timestamp,
        span: Span,
        tie: Option<Tie>,
        is_low: bool,
    ) -> Result<FragmentTurn, NoTurn> {
        let (turn, granted) = oneshot::channel();
        self.inner.scans.queue_work(&self.inner, Work::Fragment { at, span, turn }, tie, is_low);
        granted.await.unwrap_or(Err(NoTurn::Overloaded))
    }
}
