//! Runs the stages of a subtree from its gateway, and tries again without a node that is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all, try_join_all};
use meridian_datum::{Result, SqlError};
use meridian_kv_api::Cluster;
use meridian_plan::{OperatorStats, Plan};
use meridian_tuning::tunable;
use meridian_types::{NodeId, Span, Timestamp};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::cut::{Cutter, Home, Methods};
use super::encode::Encoder;
use super::host::RENEWAL;
use super::input::{InputOp, Link};
use super::place::{Placed, hull, place, span_of};
use super::wire::{self, Report, Request, State, Verb};
use super::{BROADCAST_BYTES, VERSION, blocks};
use crate::context::Ctx;
use crate::large::address;
use crate::ops;
use crate::spill::{RowStore, StoredRows};
use crate::table::{KeySpans, evaluate_spans};

/// After so many attempts the gateway runs the subtree itself.
const ATTEMPTS: usize = 3;

tunable! {
    /// A stage that keeps an order may have a task for each shard. So many run at a time for each node.
    const TASKS_OF_A_NODE: usize = 2, small = 1;
}

/// A gateway that reads no rows hears of no splits and moves. So it reads the shard map again after one query in so
/// many, and after each slow one.
const REFRESH_EVERY: u64 = 16;
const SLOW: Duration = Duration::from_secs(1);

static ATTEMPTS_BEGUN: AtomicU64 = AtomicU64::new(0);

/// A part of a plan that is to run elsewhere.
#[derive(Clone, Copy)]
pub(super) struct Subtree<'a> {
    pub(super) ctx: Ctx<'a>,
    pub(super) plan: &'a Plan,
    pub(super) methods: Methods,
    pub(super) is_ordered: bool,
}

/// The reason why an attempt has no result.
enum Setback<'a> {
    /// The transaction cannot share its snapshot of these tables.
    Unshared,
    TooLarge(&'a Plan),
    Lost(NodeId),
    Failed(SqlError),
}

impl From<SqlError> for Setback<'_> {
    fn from(error: SqlError) -> Self {
        Setback::Failed(error)
    }
}

type Attempted<'a, T> = std::result::Result<T, Setback<'a>>;

/// The rows of a subtree; `None` if the gateway has to compute them.
///
/// # Errors
/// Only a cancellation or a conflict. The gateway's own run reports the others, if it meets them.
pub(super) fn run<'a>(
    subtree: Subtree<'a>,
    mut cutter: Cutter<'a>,
) -> BoxFuture<'a, Result<Option<StoredRows>>> {
    Box::pin(async move {
        let Subtree { ctx, plan, methods, is_ordered } = subtree;
        let (mut lost, mut large) = (Vec::new(), Vec::new());
        while lost.len() + large.len() < ATTEMPTS {
            let outcome = if cutter.encoder.unknown.is_empty() {
                attempt(subtree, &cutter, &lost).await.map(Some)
            } else {
                evaluate_unknown(&mut cutter.encoder).await.map(|()| None).map_err(Setback::Failed)
            };
            ctx.stmt.cancel.check()?;
            match outcome {
                Ok(Some(rows)) => return Ok(Some(rows)),
                Ok(None) => {}
                Err(Setback::Unshared) => return Ok(None),
                Err(Setback::TooLarge(input)) => large.push(input),
                Err(Setback::Lost(node)) => lost.push(node),
                Err(Setback::Failed(error)) if crate::is_retry(&error) => return Err(error),
                Err(Setback::Failed(error)) => {
                    tracing::debug!(%error, "a distributed query falls back to its gateway");
                    break;
                }
            }
            let encoder = Encoder::new(ctx, cutter.encoder.known);
            let Some(next) = Cutter::new(encoder, methods, large.clone()).cut(plan, is_ordered) else {
                return Ok(None);
            };
            cutter = next;
        }
        ctx.stmt.distribution.has_failed.store(true, Ordering::Relaxed);
        if let Some(stats) = &ctx.stmt.stats {
            stats.lock().remark(plan, "Fragments: failed, run at this node instead".to_owned());
        }
        Ok(None)
    })
}

async fn evaluate_unknown(encoder: &mut Encoder<'_>) -> Result<()> {
    for e in std::mem::take(&mut encoder.unknown) {
        let value = encoder.ctx.constant(e).await?;
        encoder.known.insert(address(e), value);
    }
    Ok(())
}

async fn attempt<'a>(
    subtree: Subtree<'a>,
    cutter: &Cutter<'a>,
    lost: &[NodeId],
) -> Attempted<'a, StoredRows> {
    let (ctx, stmt, begun) = (subtree.ctx, subtree.ctx.stmt, Instant::now());
    let mut spans: Vec<Vec<Span>> = Vec::with_capacity(cutter.scans.len());
    for scan in &cutter.scans {
        spans.push(match evaluate_spans(ctx, scan).await? {
            KeySpans::Points(keys) => keys.iter().map(Span::point).collect(),
            KeySpans::Ranges(spans) => spans,
        });
    }
    let mut probed = Vec::with_capacity(cutter.encoder.probed.len());
    for index in &cutter.encoder.probed {
        probed.push(span_of(stmt, *index)?);
    }
    let read = [spans.concat(), probed.clone()].concat();
    let at = stmt.cancel.guard(stmt.rows().share_snapshot(&read)).await?.ok_or(Setback::Unshared)?;
    let placed = place(stmt, cutter, &spans, lost, subtree.is_ordered).await?;
    let nodes: BTreeSet<NodeId> =
        placed.iter().flat_map(|stage| &stage.tasks).map(|task| task.node).collect();

    // The time tells this attempt from those before a restart.
    let (serial, now) =
        (ATTEMPTS_BEGUN.fetch_add(1, Ordering::Relaxed), stmt.kv.now().map_err(crate::sql_error)?);
    let name = [u64::from(stmt.cluster.local_node().get()), now.latest().as_nanos(), serial];
    let query = Bytes::from(name.map(u64::to_be_bytes).concat());
    let (_lease, ended) = oneshot::channel();
    let spent: Arc<Mutex<Vec<u32>>> = Arc::default();
    tokio::spawn(keep_lease(stmt.cluster.clone(), query.clone(), nodes.clone(), spent.clone(), ended));
    let (link, nodes) = (Link::new(query), nodes.len());
    let attempt = Attempt { ctx, cutter, placed, nodes, at, link, spent, reports: Mutex::default() };
    let rows = attempt.result(subtree.plan).await;
    if serial.is_multiple_of(REFRESH_EVERY) || begun.elapsed() >= SLOW {
        probed.extend(spans.iter().filter_map(|spans| hull(spans)));
        tokio::spawn(refresh_map(stmt.cluster.clone(), probed));
    }
    let rows = rows.map_err(|setback| attempt.link.lost().map_or(setback, Setback::Lost))?;
    if stmt.cancel.guard(stmt.rows().share_snapshot(&read)).await? != Some(at) {
        return Err(Setback::Unshared);
    }
    attempt.explain(subtree.plan);
    Ok(rows)
}

/// Renews the query's lease at its nodes. Ends the query there when the sender of `ended` is dropped.
async fn keep_lease(
    cluster: Arc<dyn Cluster>,
    query: Bytes,
    nodes: BTreeSet<NodeId>,
    spent: Arc<Mutex<Vec<u32>>>,
    mut ended: oneshot::Receiver<()>,
) {
    let mut verb = Verb::Renew;
    while verb == Verb::Renew {
        if timeout(RENEWAL, &mut ended).await.is_ok() {
            verb = Verb::End;
        }
        let (query, spent) = (query.clone(), spent.lock().clone());
        let request = Request { version: VERSION, verb: verb.into(), query, spent, ..Request::default() };
        let message = Bytes::from(request.encode_to_vec());
        let calls: Vec<_> = nodes.iter().map(|node| cluster.call_executor(*node, message.clone())).collect();
        // A node that does not answer must not delay the next renewal at the others.
        let _answered = timeout(RENEWAL, join_all(calls)).await;
    }
}

async fn refresh_map(cluster: Arc<dyn Cluster>, spans: Vec<Span>) {
    for span in spans {
        if cluster.holders(span, true).await.is_err() {
            return;
        }
    }
}

struct Attempt<'a, 'c> {
    ctx: Ctx<'a>,
    cutter: &'c Cutter<'a>,
    placed: Vec<Placed>,
    nodes: usize,
    at: Timestamp,
    link: Link,
    /// Stages whose output has been read.
    spent: Arc<Mutex<Vec<u32>>>,
    reports: Mutex<Vec<(NodeId, Report)>>,
}

/// The output of a finished stage.
struct Output {
    stage: usize,
    is_broadcast: bool,
    /// Its tasks, each with its rows by partition.
    tasks: Vec<(wire::Source, Vec<u64>)>,
    blocks: Vec<wire::Block>,
}

impl Output {
    /// The share of one task of the next stage.
    fn input_of(&self, task: usize) -> wire::Input {
        let partition = if self.is_broadcast { 0 } else { task };
        let sources = self.tasks.iter().filter(|(_, rows)| rows.get(partition).is_some_and(|rows| *rows > 0));
        wire::Input {
            stage: self.stage as u32,
            partition: partition as u32,
            sources: sources.map(|(source, _)| source.clone()).collect(),
            blocks: self.blocks.clone(),
        }
    }
}

impl<'a> Attempt<'a, '_> {
    async fn result(&self, plan: &Plan) -> Attempted<'a, StoredRows> {
        let input = self.stage(self.placed.len() - 1, None).await?.input_of(0);
        let rows = Box::new(InputOp::new(self.ctx.stmt, &self.link, &input, &plan.types));
        Ok(RowStore::new(self.ctx.stmt).fill(self.ctx, rows).await?)
    }

    /// Runs a stage after its inputs. Stage `next` will read its output.
    fn stage(&self, number: usize, next: Option<usize>) -> BoxFuture<'_, Attempted<'a, Output>> {
        Box::pin(async move {
            let (stage, placed) = (&self.cutter.stages[number], &self.placed[number]);
            let is_broadcast = stage.broadcast.is_some();
            let mut output = Output { stage: number, is_broadcast, tasks: Vec::new(), blocks: Vec::new() };
            if let Home::Gateway(plan) = stage.home {
                return Ok(Output { blocks: self.compute(plan).await?, ..output });
            }
            // Each input may have a stage at the gateway, and the routines of two such stages must not overlap.
            let at_once = if self.ctx.stmt.planned.runs_routines { 1 } else { usize::MAX };
            let mut inputs = Vec::new();
            for some in stage.inputs.chunks(at_once) {
                let stages: Vec<_> = some.iter().map(|input| self.stage(*input, Some(number))).collect();
                inputs.extend(try_join_all(stages).await?);
            }
            let next = next.filter(|_| !is_broadcast).map(|next| &self.placed[next]);
            let sink = wire::Sink {
                partitions: next.map_or(1, |next| next.tasks.len() as u32),
                route: next.and_then(|next| next.route.clone()),
                bytes_max: is_broadcast.then_some(BROADCAST_BYTES.get()),
                ..stage.sink.clone()
            };
            let (mut bytes, tasks): (u64, Vec<usize>) = (0, (0..placed.tasks.len()).collect());
            let nodes = self.nodes.max(1);
            for tasks in tasks.chunks(TASKS_OF_A_NODE.piece_of(tasks.len().div_ceil(nodes)) * nodes) {
                let runs: Vec<_> =
                    tasks.iter().map(|task| self.task(number, *task, &inputs, &sink)).collect();
                let reports = try_join_all(runs).await?;
                for (task, report) in tasks.iter().zip(reports) {
                    let node = placed.tasks[*task].node;
                    bytes += report.bytes;
                    output
                        .tasks
                        .push((wire::Source { node: node.get(), number: *task as u32 }, report.rows.clone()));
                    self.reports.lock().push((node, report));
                }
            }
            self.spent.lock().extend(stage.inputs.iter().map(|input| *input as u32));
            match stage.broadcast {
                Some(plan) if BROADCAST_BYTES.is_exceeded_by(bytes) => Err(Setback::TooLarge(plan)),
                _ => Ok(output),
            }
        })
    }

    /// Computes a side of a join here, to send it along with the tasks.
    async fn compute(&self, plan: &'a Plan) -> Attempted<'a, Vec<wire::Block>> {
        let (mut op, mut packed, mut bytes) = (ops::build(self.ctx, plan)?, Vec::new(), 0);
        while let Some(batch) = op.next().await? {
            self.ctx.stmt.checkpoint().await?;
            bytes += blocks::size(&batch);
            // Each node's message has a copy.
            let fits = !BROADCAST_BYTES.is_exceeded_by(bytes as u64)
                && self.ctx.stmt.memory.check(bytes * self.nodes).is_ok();
            if !fits || crate::large::in_batch(&batch) {
                return Err(Setback::TooLarge(plan));
            }
            packed.push(blocks::pack(batch));
        }
        Ok(packed)
    }

    fn encode(&self, stage: usize, number: usize, inputs: &[Output], sink: &wire::Sink) -> Bytes {
        let stmt = self.ctx.stmt;
        let end = |span: &Span| span.end.clone().expect("the keys of an index have an end").into_bytes();
        let assigned = |(slot, spans): (&usize, &Vec<Span>)| wire::Assigned {
            slot: *slot as u32,
            starts: spans.iter().map(|span| span.start.clone().into_bytes()).collect(),
            ends: spans.iter().map(end).collect(),
        };
        let (memory_limit, disk_limit) = stmt.memory.limits();
        let task = wire::Task {
            at: self.at.as_nanos(),
            database: stmt.session.database().to_owned(),
            tables: self.cutter.encoder.tables.values().cloned().collect(),
            root: Some(self.cutter.stages[stage].root.clone()),
            scans: self.placed[stage].tasks[number].spans.iter().map(assigned).collect(),
            inputs: inputs.iter().map(|input| input.input_of(number)).collect(),
            sink: Some(sink.clone()),
            memory_limit: memory_limit as u64,
            disk_limit,
            role: stmt.memory.role().sent_id(),
            is_measured: stmt.stats.is_some(),
            postgres_version: crate::fragment::sent_version(&stmt.eval),
        };
        task.encode_to_vec().into()
    }

    async fn task(
        &self,
        stage: usize,
        number: usize,
        inputs: &[Output],
        sink: &wire::Sink,
    ) -> Attempted<'a, Report> {
        let is_empty = |input: &Output| input.is_broadcast || input.input_of(number).sources.is_empty();
        if matches!(self.cutter.stages[stage].home, Home::Hashed | Home::Routed(_))
            && inputs.iter().all(is_empty)
        {
            return Ok(Report::default());
        }
        let (stmt, node) = (self.ctx.stmt, self.placed[stage].tasks[number].node);
        let poll = Request {
            verb: Verb::Poll.into(),
            stage: stage as u32,
            number: number as u32,
            ..Request::default()
        };
        let (task, spent) = (self.encode(stage, number, inputs, sink), self.spent.lock().clone());
        // The task may carry rows, and its message is a second copy.
        let room = stmt.memory.node().holding();
        room.resize(2 * task.len())?;
        let mut report: Report = self
            .link
            .ask(stmt, node, Request { verb: Verb::Start.into(), task, spent, ..poll.clone() })
            .await?;
        while report.state() == State::Running {
            report = self.link.ask(stmt, node, poll.clone()).await?;
        }
        match (report.state(), report.lost, self.cutter.stages[stage].broadcast) {
            (State::Done, ..) => Ok(report),
            (State::TooLarge, _, Some(plan)) => Err(Setback::TooLarge(plan)),
            (_, Some(lost), _) => Err(Setback::Lost(NodeId::new(lost))),
            _ => Err(SqlError::internal(format!("a task has failed at node {node}")).into()),
        }
    }

    /// Adds the tasks' figures to those of EXPLAIN ANALYZE: the sum of their rows, and the greatest of all others.
    fn explain(&self, root: &Plan) {
        let stmt = self.ctx.stmt;
        let Some(stats) = &stmt.stats else { return };
        let (mut sums, mut elsewhere) = (BTreeMap::<u32, OperatorStats>::new(), 0);
        for (node, report) in self.reports.lock().iter() {
            if *node == stmt.cluster.local_node() {
                stmt.distribution.add_received(report.received);
            } else {
                elsewhere += report.received;
            }
            for measure in &report.measures {
                let sum = sums.entry(measure.id).or_default();
                (sum.loops, sum.rows) = (1, sum.rows + measure.rows);
                sum.first = sum.first.max(Duration::from_micros(measure.first));
                sum.total = sum.total.max(Duration::from_micros(measure.total));
                (sum.memory, sum.disk) = (sum.memory.max(measure.memory), sum.disk.max(measure.disk));
            }
        }
        let mut stats = stats.lock();
        let (stages, nodes, kilobytes) = (self.placed.len(), self.nodes, u64::div_ceil(elsewhere, 1024));
        stats.remark(root, format!("Fragments: stages={stages} nodes={nodes} exchanged={kilobytes}kB"));
        for (id, (plan, method)) in (0..).zip(&self.cutter.operators) {
            if let Some(method) = method {
                stats.remark(plan, format!("Distribution: {method}"));
            }
            // The root is measured here, like any operator.
            if let Some(sum) = sums.remove(&id).filter(|_| id > 0) {
                stats.add(plan, sum);
            }
        }
    }
}
