//! Spreads the tasks of a job over the nodes (docs/decisions/0179).
//!
//! ```text
//!   runner: queue ──task──> the least busy of its nodes ──result──> runner: checkpoint
//!                              └── any failure: the task goes to another node, and at last to the runner's own
//! ```
//! Only the runner writes the job's record. A *worker* holds no state that outlasts its task, and writes rows only within
//! the lease that the runner has passed on. Only an error at the runner's own node fails the job. A task that makes no
//! progress is given up on any node, as long as another can take it.
//!
//! Invariant: once [`Crew::next`] has returned `None` or an error, no other node can write a row for this crew.

mod calls;
mod stall;
mod worker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::LeaseEnd;
use meridian_tuning::tunable;
use meridian_types::{Gate, NodeId, Timestamp};
use parking_lot::Mutex;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::calls::Remote;
pub use self::calls::TaskRequest;
use self::stall::Stall;
pub(crate) use self::worker::Worker;
use super::{Directive, Running};
use crate::DdlServices;

/// How often tasks get the lease and the user's request.
const TICK: Duration = Duration::from_millis(50);
/// A node that has failed gets no task for so long. It may lack the mount, the credentials or the key.
const EXCLUDED_FOR: Duration = Duration::from_secs(300);
tunable! {
    /// The waiting tasks among which an idle node looks for one of its own.
    const LOOKED_AT_MAX: usize = 4_096, small = 2;
}

/// Runs the tasks of one job on one node.
#[async_trait]
pub(crate) trait Work: Send + Sync {
    /// Runs a task, whose number the crew gives only once. Returns `None` if it has stopped without a result.
    async fn run(&self, number: u64, task: Bytes, watch: &Watch) -> Result<Option<Bytes>>;
}

/// The runner's latest word to a task.
#[derive(Clone, Copy)]
pub(crate) struct Orders {
    pub(crate) directive: Directive,
    lease_end: Timestamp,
    /// The crew's running tasks on all nodes, and on this task's node.
    pub(crate) tasks: (u32, u32),
}

/// The link between a running task and its runner.
pub(crate) struct Watch {
    orders: Arc<Mutex<Orders>>,
    rows: AtomicU64,
    /// Grows while the task gets on.
    steps: AtomicU64,
    /// The runner no longer waits for the task, and no longer changes its orders.
    is_given_up: AtomicBool,
    /// The lanes of a worker's node; 0 until it has told them.
    lanes: AtomicU32,
}

impl Watch {
    fn new(orders: Orders) -> Arc<Watch> {
        let (rows, steps, is_given_up, lanes) = Default::default();
        Arc::new(Watch { orders: Arc::new(Mutex::new(orders)), rows, steps, is_given_up, lanes })
    }

    pub(crate) fn orders(&self) -> Orders {
        *self.orders.lock()
    }

    /// The limit of the task's row writes.
    pub(crate) fn lease(&self) -> LeaseEnd {
        let orders = self.orders.clone();
        LeaseEnd::new(move || orders.lock().lease_end)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.orders().directive != Directive::Go
    }

    /// Adds to the job's finished rows. They are taken off again if the task has no result.
    pub(crate) fn count(&self, rows: u64) {
        self.rows.fetch_add(rows, Ordering::Relaxed);
        self.step();
    }

    /// Shows progress that has finished no row yet.
    pub(crate) fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Relaxed)
    }

    /// Runs a task unless the runner gives it up first.
    async fn guard(&self, task: impl Future<Output = Result<Option<Bytes>>>) -> Result<Option<Bytes>> {
        let given_up = async {
            while !self.is_given_up() {
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::select! {
            biased;
            result = task => result,
            () = given_up => Err(SqlError::new(SqlState::IO_ERROR, "the task has made no progress")),
        }
    }
}

/// How a kind of job uses its crew.
pub(crate) struct Terms {
    /// The input that a worker needs beside the job's record.
    pub(crate) setup: Bytes,
    pub(crate) at_once: AtOnce,
    pub(crate) writes_rows: bool,
}

/// The most tasks of a job that run on one node.
pub(crate) enum AtOnce {
    PerNode(u32),
    /// As many as that node has [lanes](crate::Pace::lanes).
    OnePerLane,
}

/// A task with the nodes that may run it. Without any, the runner's node does.
pub(crate) struct Assignment<T> {
    pub(crate) task: T,
    pub(crate) nodes: Vec<NodeId>,
}

struct Active<T> {
    assignment: Assignment<T>,
    node: NodeId,
    watch: Arc<Watch>,
    /// Its rows that the job has counted.
    counted: u64,
    stall: Stall,
}

/// The tasks of one attempt of a runner. Dropping it ends the local ones; the others end with the lease.
pub(crate) struct Crew<'a, T> {
    running: &'a Running,
    work: Arc<dyn Work>,
    terms: Terms,
    begun: Timestamp,
    queue: VecDeque<Assignment<T>>,
    active: BTreeMap<u64, Active<T>>,
    results: JoinSet<(u64, Result<Option<Bytes>>)>,
    /// The running tasks of each node, and all that it has been given.
    loads: BTreeMap<NodeId, (u32, u64)>,
    /// The lanes that other nodes have told. One that has told none gets one.
    lanes: BTreeMap<NodeId, u32>,
    /// The nodes that have finished a task, and so can do this job's.
    proven: BTreeSet<NodeId>,
    excluded: BTreeMap<NodeId, Instant>,
    /// The number of tasks that were given up.
    stalls: u32,
    last_number: u64,
    directive: Directive,
    error: Option<SqlError>,
}

impl<'a, T: Message> Crew<'a, T> {
    pub(crate) fn new(
        running: &'a Running,
        work: Arc<dyn Work>,
        terms: Terms,
        mut tasks: Vec<Assignment<T>>,
    ) -> Result<Self> {
        if !running.services.catalog.latest().has(Gate::Operations5) {
            tasks.iter_mut().for_each(|task| task.nodes.clear());
        }
        Ok(Crew {
            running,
            work,
            terms,
            begun: running.services.timestamp()?,
            queue: tasks.into(),
            active: BTreeMap::new(),
            results: JoinSet::new(),
            loads: BTreeMap::new(),
            lanes: BTreeMap::new(),
            proven: BTreeSet::new(),
            excluded: BTreeMap::new(),
            stalls: 0,
            last_number: 0,
            directive: Directive::Go,
            error: None,
        })
    }

    /// Queues the rest of a finished task, ahead of the others.
    pub(crate) fn resume(&mut self, rest: Assignment<T>) {
        self.queue.push_front(rest);
    }

    /// The tasks that have no result yet.
    pub(crate) fn open_tasks(&self) -> impl Iterator<Item = &T> {
        self.active.values().map(|active| &active.assignment).chain(&self.queue).map(|open| &open.task)
    }

    /// Why the tasks have stopped early, or [`Directive::Go`]. A pause counts even if the user has taken it back.
    pub(crate) fn directive(&self) -> Directive {
        self.directive
    }

    /// The next task that has ended, with its result; `None` once all have ended or stopped. Call it again without delay,
    /// because only this passes the lease on.
    pub(crate) async fn next<R: Message + Default>(&mut self) -> Result<Option<(Assignment<T>, R)>> {
        loop {
            match (self.directive, self.running.directive()) {
                (Directive::Go, Directive::Go) => self.start_tasks(),
                (Directive::Cancel, _) | (_, Directive::Go) => {}
                (_, stopped) => self.directive = stopped,
            }
            self.exchange_news();
            self.give_up_stalled();
            let Ok(ended) = tokio::time::timeout(TICK, self.results.join_next()).await else { continue };
            match ended {
                None => return self.error.take().map_or(Ok(None), Err),
                Some(Err(panic)) => {
                    self.fail(SqlError::internal(format!("a task of a job has failed: {panic}")))
                }
                Some(Ok((number, result))) => {
                    if let Some(finished) = self.finish(number, result) {
                        return Ok(Some(finished));
                    }
                }
            }
        }
    }

    fn fail(&mut self, error: SqlError) {
        self.error.get_or_insert(error);
        self.directive = Directive::Cancel;
    }

    fn finish<R: Message + Default>(
        &mut self,
        number: u64,
        result: Result<Option<Bytes>>,
    ) -> Option<(Assignment<T>, R)> {
        self.exchange_news();
        let Active { assignment, node, counted, watch, .. } =
            self.active.remove(&number).expect("a task ends once");
        self.loads.entry(node).or_default().0 -= 1;
        match result.and_then(|result| result.map(decode).transpose()) {
            Ok(Some(result)) => {
                self.proven.insert(node);
                return Some((assignment, result));
            }
            Ok(None) => {}
            Err(error) if node == self.running.services.cluster.local_node() && !watch.is_given_up() => {
                self.fail(error)
            }
            Err(error) => {
                let job = self.running.id().get();
                tracing::warn!(%error, job, node = node.get(), "a node has not done its part of a job: others do it");
                self.proven.remove(&node);
                self.excluded.insert(node, Instant::now());
            }
        }
        self.running.state.lock().job.rows_done -= counted;
        self.queue.push_front(assignment);
        None
    }

    /// Passes the orders to the tasks, and counts their rows.
    fn exchange_news(&mut self) {
        let (lease_end, all) = (self.running.lease_end(), self.active.len() as u32);
        for active in self.active.values_mut() {
            let tasks = (all, self.loads[&active.node].0);
            if !active.watch.is_given_up() {
                *active.watch.orders.lock() = Orders { directive: self.directive, lease_end, tasks };
            }
            if let lanes @ 1.. = active.watch.lanes.load(Ordering::Relaxed) {
                self.lanes.insert(active.node, lanes);
            }
            let rows = active.watch.rows.load(Ordering::Relaxed);
            self.running.count(rows - std::mem::replace(&mut active.counted, rows));
        }
    }

    /// Gives up the tasks that have stood still for too long. Their nodes get no further ones.
    fn give_up_stalled(&mut self) {
        let (local, now) = (self.running.services.cluster.local_node(), Instant::now());
        let (is_stopping, stalls) = (self.directive != Directive::Go, self.stalls);
        for active in self.active.values_mut().filter(|active| !active.watch.is_given_up()) {
            let stood = active.stall.note(active.watch.steps.load(Ordering::Relaxed), now);
            let is_other = |node: &NodeId| *node != local && !self.excluded.contains_key(node);
            // The runner's own node is the last resort.
            if stood >= stall::limit(stalls, is_stopping)
                && (is_stopping || active.node != local || active.assignment.nodes.iter().any(is_other))
            {
                active.watch.is_given_up.store(true, Ordering::Relaxed);
                self.excluded.insert(active.node, now);
                self.stalls = stalls + 1;
            }
        }
    }

    fn is_full(&self, node: NodeId) -> bool {
        let services = &self.running.services;
        let most = match self.terms.at_once {
            AtOnce::PerNode(tasks) => tasks,
            AtOnce::OnePerLane if node == services.cluster.local_node() => services.pace.lanes() as u32,
            AtOnce::OnePerLane => self.lanes.get(&node).copied().unwrap_or(1),
        };
        self.loads.get(&node).is_some_and(|load| load.0 >= most)
    }

    fn start_tasks(&mut self) {
        self.excluded.retain(|_, since| since.elapsed() < EXCLUDED_FOR);
        let (local, mut at) = (self.running.services.cluster.local_node(), 0);
        while at < LOOKED_AT_MAX.cap(self.queue.len()) {
            let load = |node: &NodeId| self.loads.get(node).copied().unwrap_or_default();
            let fit = self.queue[at].nodes.iter().copied().filter(|node| !self.excluded.contains_key(node));
            let node =
                fit.min_by_key(|node| (self.is_full(*node), load(node), *node != local)).unwrap_or(local);
            if self.is_full(node) {
                at += 1;
            } else {
                let assignment = self.queue.remove(at).expect("it was looked at");
                self.start(assignment, node);
            }
        }
    }

    fn start(&mut self, assignment: Assignment<T>, node: NodeId) {
        let load = self.loads.entry(node).or_default();
        *load = (load.0 + 1, load.1 + 1);
        self.last_number += 1;
        let tasks = (self.active.len() as u32 + 1, load.0);
        let watch =
            Watch::new(Orders { directive: Directive::Go, lease_end: self.running.lease_end(), tasks });
        let (number, task) = (self.last_number, Bytes::from(assignment.task.encode_to_vec()));
        let stall = Stall::new(Instant::now());
        self.active.insert(number, Active { assignment, node, watch: watch.clone(), counted: 0, stall });
        let (services, writes_rows) = (&self.running.services, self.terms.writes_rows);
        if node == services.cluster.local_node() {
            let (work, services) = (self.work.clone(), services.clone());
            self.results.spawn(async move {
                let result = watch.guard(work.run(number, task, &watch)).await;
                if watch.is_given_up() && result.is_err() && writes_rows {
                    outwait(&services, watch.orders().lease_end).await;
                }
                (number, result)
            });
            return;
        }
        let request =
            TaskRequest::new(&self.running.state.lock().job, self.begun, number, self.terms.setup.clone());
        let remote = Remote { services: services.clone(), node, request, watch };
        let is_proven = self.proven.contains(&node);
        self.results.spawn(async move { (number, remote.run(task, is_proven, writes_rows).await) });
    }
}

/// Waits for the end of a failed task's lease. Until then a late row of it could cover a user's update.
async fn outwait(services: &DdlServices, lease_end: Timestamp) {
    while services.wait_until(lease_end).await.is_err() {
        tokio::time::sleep(TICK).await;
    }
}

impl Running {
    /// Like [`Running::set_plan`], but the next heartbeat stores it.
    pub(crate) fn note_plan(&self, plan: Bytes) {
        self.state.lock().job.plan = plan;
    }
}

/// Reads a task, a result or a setup.
pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M> {
    M::decode(bytes).map_err(|error| SqlError::internal(format!("a message of a job can't be read: {error}")))
}
