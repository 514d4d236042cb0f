//! Runs one task as a statement of its own, and keeps its rows in partitions.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, IndexId, TableDesc, TableId};
use meridian_datum::{Batch, Column, DataType, EvalContext, Result, TimeZone};
use meridian_kv_api::{Batching, KvTxn, ReadBound, ReadOnlyOptions};
use meridian_plan::physical::Scan;
use meridian_plan::{Expr, Operator as Op, Plan, PlannedStatement, StatementPlan};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp};
use prost::Message;

use super::decode::Decoder;
use super::detached::Detached;
use super::host::TaskServices;
use super::input::{InputOp, Link};
use super::wire::{self, Node, Page, Report, Request, State};
use super::{blocks, inputs_of};
use crate::context::{Environment, Statement};
use crate::fragment::{malformed, received_version};
use crate::large::address;
use crate::ops::partial::Groups;
use crate::ops::{self, BoxOperator, Pieces, index_of};
use crate::spill::{RowStore, StoredRows};
use crate::table::{IndexWriter, KeySpans};
use crate::{CancelHandle, Deferred, Execution, MemoryAccount, MemoryLimits};

tunable! {
    /// A page of output ends with the batch that brings it to this size.
    const PAGE_BYTES: usize = 512 << 10, small = 64;

    /// A partial aggregate passes its groups on at this size, and begins anew.
    const GROUPS_BYTES: usize = 8 << 20, small = 256;

    /// Measuring the groups visits all of them, so it happens once for so much input.
    const MEASURE_EVERY_BYTES: usize = 256 << 10, small = 1;
}

/// The leaves of a task's plan.
pub(crate) struct Assignment {
    link: Link,
    /// By the address of the scan.
    spans: HashMap<usize, Vec<Span>>,
    inputs: Vec<wire::Input>,
}

impl Assignment {
    /// The task's share of a scan; `None` for the scan of a subquery.
    pub(crate) fn spans(&self, scan: &Scan) -> Option<KeySpans> {
        self.spans.get(&address(scan)).cloned().map(KeySpans::Ranges)
    }

    /// The task's share of an earlier stage's output.
    pub(crate) fn input<'a>(
        &'a self,
        stmt: &'a Statement,
        stage: usize,
        types: &'a [DataType],
    ) -> Result<BoxOperator<'a>> {
        let input = self.inputs.iter().find(|input| input.stage as usize == stage).ok_or_else(malformed)?;
        Ok(Box::new(InputOp::new(stmt, &self.link, input, types)))
    }
}

/// A task that has ended.
pub(super) struct Finished {
    pub(super) report: Report,
    /// The partitions, unless the task has failed.
    output: Option<(Arc<Statement>, Vec<StoredRows>)>,
}

impl Finished {
    fn without_output(state: State, lost: Option<u32>) -> Self {
        Finished { report: Report { state: state.into(), lost, ..Report::default() }, output: None }
    }

    pub(super) async fn page(&self, partition: u32, first: u64) -> Result<Page> {
        let (stmt, partitions) = self.output.as_ref().ok_or_else(malformed)?;
        let rows = partitions.get(partition as usize).ok_or_else(malformed)?;
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while !PAGE_BYTES.is_reached_by(bytes)
            && let Some(batch) = rows.get(stmt, first as usize + batches.len()).await?
        {
            bytes += blocks::size(&batch);
            batches.push(batch);
        }
        let next = PAGE_BYTES.is_reached_by(bytes).then_some(first + batches.len() as u64);
        Ok(Page { block: ops::concat(batches).map(blocks::pack), next })
    }
}

/// Runs the task of a request to its end.
pub(super) fn run(
    services: TaskServices,
    request: Request,
    memory: Arc<OnceLock<MemoryAccount>>,
    cancel: CancelHandle,
) -> BoxFuture<'static, Finished> {
    let work = crate::contained(async move {
        let room = services.memory.holding();
        room.resize(request.task.len())?;
        let task = wire::Task::decode(request.task).map_err(|_| malformed())?;
        let (files, node) = (services.files.clone(), services.memory.clone());
        let role = services.admission.role(task.role);
        let limits =
            MemoryLimits { memory: task.memory_limit as usize, files, disk: task.disk_limit, node, role };
        let memory = memory.get_or_init(|| MemoryAccount::new(limits)).clone();
        let stmt = Arc::new(statement(services, &task, memory, cancel).ok_or_else(malformed)?);
        let assignment =
            stmt.distribution.assignment.get_or_init(|| assign(&stmt, &task, request.query).into());
        let finished = execute(&stmt, &task).await;
        match assignment.link.lost() {
            Some(node) => Ok(Finished::without_output(State::Failed, Some(node.get()))),
            None => finished,
        }
    });
    Box::pin(async move {
        work.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "a task of a distributed query has failed");
            Finished::without_output(State::Failed, None)
        })
    })
}

fn statement(
    services: TaskServices,
    task: &wire::Task,
    memory: MemoryAccount,
    cancel: CancelHandle,
) -> Option<Statement> {
    let at = Timestamp::from_nanos(task.at);
    let tables: Vec<TableDesc> =
        task.tables.iter().map(|table| TableDesc::from_bytes(table)).collect::<Option<_>>()?;
    let catalog = Arc::new(CatalogSnapshot::new(0, at, [], [], tables));
    let planned = PlannedStatement::of_fragment(Decoder(&catalog).plan(task.root.as_ref()?)?);
    let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
    let txn: Arc<dyn KvTxn> = services.kv.begin_read_only(options).into();
    // Tasks are placed on replicas, so reads by key should not go to the leaders.
    txn.read_nearby(true);
    txn.set_hedging(false);
    txn.set_batching(Batching { reads: true, ..Batching::default() });
    let postgres_version = received_version(task.postgres_version.as_deref())?;
    let environment = Environment {
        txn,
        kv: services.kv.clone(),
        cluster: services.cluster.clone(),
        catalog,
        session: Arc::new(Detached { services, database: task.database.clone(), postgres_version }),
        cancel,
        memory,
        eval: EvalContext::new(TimeZone::Utc, 0, 0).with_postgres_version(postgres_version),
        params: Vec::new(),
        deferred: Deferred::default(),
    };
    let stmt = Statement::new(Arc::new(planned), environment);
    Some(if task.is_measured { stmt.measured() } else { stmt })
}

/// The operators of a task, each with the message that it came from. The root is the first.
fn operators<'a>(stmt: &'a Statement, task: &'a wire::Task) -> Vec<(&'a Plan, &'a Node)> {
    let (StatementPlan::Query(plan), Some(node)) = (&stmt.planned.plan, &task.root) else {
        return Vec::new();
    };
    let (mut all, mut next) = (vec![(plan, node)], 0);
    while let Some((plan, node)) = all.get(next).copied() {
        all.extend(inputs_of(plan).into_iter().zip(&node.inputs));
        next += 1;
    }
    all
}

fn assign(stmt: &Statement, task: &wire::Task, query: Bytes) -> Assignment {
    let mut spans = HashMap::new();
    for (plan, node) in operators(stmt, task) {
        let Op::Scan(scan) = &plan.op else { continue };
        let own = task.scans.iter().filter(|assigned| Some(assigned.slot) == node.slot);
        let own = own.flat_map(|assigned| assigned.starts.iter().zip(&assigned.ends));
        // Only the bounds are sent, since the index tells its member.
        let member = scan.table.index(scan.index).and_then(|index| scan.table.index_span(index).member());
        let own = own.map(|(start, end)| {
            Span::new(Key::copy_from(start), Some(Key::copy_from(end))).of_member(member)
        });
        spans.insert(address(&**scan), own.collect());
    }
    Assignment { link: Link::new(query), spans, inputs: task.inputs.clone() }
}

fn measures(stmt: &Statement, task: &wire::Task) -> Vec<wire::Measure> {
    let stats = stmt.stats();
    let measure = |(plan, node): (&Plan, &Node)| {
        let own = stats.of(plan)?;
        let (first, total) = (own.first.as_micros() as u64, own.total.as_micros() as u64);
        Some(wire::Measure { id: node.id?, rows: own.rows, first, total, memory: own.memory, disk: own.disk })
    };
    operators(stmt, task).into_iter().filter_map(measure).collect()
}

async fn execute(stmt: &Arc<Statement>, task: &wire::Task) -> Result<Finished> {
    let (StatementPlan::Query(plan), Some(sink)) = (&stmt.planned.plan, &task.sink) else {
        return Err(malformed());
    };
    let partial = sink
        .partial
        .as_ref()
        .map(|partial| Decoder(&stmt.catalog).partial(partial, &plan.types).ok_or_else(malformed));
    let partial = partial.transpose()?;
    let types = partial.as_ref().map_or_else(|| plan.types.to_vec(), |partial| partial.types());
    let mut output = Output::new(stmt, sink, &types)?;
    let _counts_from_now = stmt.txn.take_traffic();
    let mut execution = Execution::start(stmt.clone());
    let (mut groups, mut unmeasured, room) = (None::<Groups<'_>>, 0, stmt.memory.node().holding());
    while let Some(batch) = execution.next().await? {
        if let Some(partial) = &partial {
            groups.get_or_insert_with(|| Groups::new(partial)).feed(stmt.ctx().scope(), &batch)?;
            unmeasured += blocks::size(&batch);
        } else {
            output.push(batch).await?;
        }
        if MEASURE_EVERY_BYTES.is_reached_by(unmeasured) {
            unmeasured = 0;
            let bytes = groups.as_ref().map_or(0, Groups::heap_size);
            room.resize(bytes)?;
            if let Some(full) =
                groups.take_if(|_| GROUPS_BYTES.is_reached_by(bytes) || bytes >= stmt.memory.least_share())
            {
                output.push_groups(full).await?;
            }
        }
        if sink.bytes_max.is_some_and(|most| output.bytes > most) {
            return Ok(Finished::without_output(State::TooLarge, None));
        }
    }
    if let Some(rest) = groups {
        output.push_groups(rest).await?;
    }
    let mut partitions = Vec::with_capacity(output.partitions.len());
    for rows in output.partitions {
        partitions.push(rows.finish(stmt).await?);
    }
    let report = Report {
        state: State::Done.into(),
        rows: output.rows,
        bytes: output.bytes,
        received: stmt.distribution.received() + stmt.txn.take_traffic().remote_bytes,
        lost: None,
        measures: measures(stmt, task),
    };
    Ok(Finished { report, output: Some((stmt.clone(), partitions)) })
}

/// Splits rows into partitions, which spill to files like the rows of any operator.
struct Output<'a> {
    stmt: &'a Statement,
    keys: Vec<Expr>,
    route: Option<(&'a wire::Route, IndexWriter)>,
    partitions: Vec<RowStore>,
    rows: Vec<u64>,
    bytes: u64,
}

impl<'a> Output<'a> {
    fn new(stmt: &'a Statement, sink: &'a wire::Sink, types: &[DataType]) -> Result<Self> {
        let mut route = None;
        if let Some(to) = &sink.route {
            let table = stmt.catalog.table(TableId(to.table)).ok_or_else(malformed)?;
            route = Some((to, IndexWriter::new(&stmt.catalog, table, index_of(table, IndexId(to.index))?)?));
        }
        Ok(Output {
            stmt,
            keys: Decoder(&stmt.catalog).exprs(&sink.keys, types).ok_or_else(malformed)?,
            route,
            partitions: (0..sink.partitions).map(|_| RowStore::new(stmt)).collect(),
            rows: vec![0; sink.partitions as usize],
            bytes: 0,
        })
    }

    async fn push_groups(&mut self, groups: Groups<'_>) -> Result<()> {
        let mut pieces = Pieces::of(groups.finish()?);
        while let Some(piece) = pieces.next() {
            self.push(piece).await?;
        }
        Ok(())
    }

    fn partitions_of(&self, keys: &Batch) -> Result<Vec<u32>> {
        let columns: Vec<&Column> = keys.columns().iter().collect();
        let Some((route, writer)) = &self.route else {
            return Ok(blocks::partitions_by_hash(&columns, keys.len(), self.partitions.len() as u32));
        };
        let partition = |row| {
            let key = writer.key_of_row(&columns, row)?;
            let behind = route.starts.partition_point(|start| start[..] <= *key.as_bytes());
            route.partitions.get(behind.saturating_sub(1)).copied().ok_or_else(malformed)
        };
        (0..keys.len()).map(partition).collect()
    }

    async fn push(&mut self, batch: Batch) -> Result<()> {
        self.stmt.checkpoint().await?;
        self.bytes += blocks::size(&batch) as u64;
        if let [only] = self.partitions.as_mut_slice() {
            self.rows[0] += batch.len() as u64;
            return only.push(self.stmt, batch).await;
        }
        let keys = ops::project(self.stmt.ctx(), &self.keys, &batch).await?;
        let mut picked: Vec<Vec<u32>> = vec![Vec::new(); self.partitions.len()];
        for (row, partition) in (0..).zip(self.partitions_of(&keys)?) {
            picked[partition as usize].push(row);
        }
        for (partition, rows) in picked.into_iter().enumerate() {
            if !rows.is_empty() {
                self.rows[partition] += rows.len() as u64;
                self.partitions[partition].push(self.stmt, batch.gather(&rows)).await?;
            }
        }
        Ok(())
    }
}
