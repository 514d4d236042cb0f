//! Run-time statistics of operators, for EXPLAIN ANALYZE.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use super::json::{Json, Object};
use crate::physical::{Operator, Plan};

/// The statistics of one operator over all its runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OperatorStats {
    /// The number of runs.
    pub loops: u64,
    /// Rows returned.
    pub rows: u64,
    /// Time until the first batch, inputs included.
    pub first: Duration,
    /// Total time, inputs included.
    pub total: Duration,
    /// Peak bytes of buffered rows in any run.
    pub memory: u64,
    /// Most bytes that one run wrote to temporary files.
    pub disk: u64,
    /// Most batches that one run divided its input into.
    pub batches: u64,
    /// Bytes that a scan read from cached pages.
    pub kept: u64,
    /// Bytes that a scan read from other pages.
    pub read: u64,
}

impl fmt::Display for OperatorStats {
    /// Shows averages per run, as PostgreSQL does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let loops = self.loops.max(1) as f64;
        let ms = |d: Duration| d.as_secs_f64() * 1e3 / loops;
        let (first, total, rows) = (ms(self.first), ms(self.total), self.rows as f64 / loops);
        write!(f, " (actual time={first:.3}..{total:.3} rows={rows:.0} loops={})", self.loops)
    }
}

impl OperatorStats {
    pub(super) fn fields(&self) -> Object {
        let loops = self.loops.max(1) as f64;
        let ms = |d: Duration| Json::milliseconds(d.as_secs_f64() * 1e3 / loops);
        let rows = (self.rows as f64 / loops).round() as u64;
        let fields = [
            ("Actual Startup Time", ms(self.first)),
            ("Actual Total Time", ms(self.total)),
            ("Actual Rows", rows.into()),
            ("Actual Loops", self.loops.into()),
        ];
        fields.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// The memory and disk space that the operator used, or `None` if it buffered no rows.
    pub(super) fn spent(&self, op: &Operator) -> Option<Spent> {
        let kind = match op {
            Operator::Sort { .. } => BufferKind::Sort("quicksort"),
            Operator::TopN { .. } => BufferKind::Sort("top-N heapsort"),
            Operator::HashJoin(_)
            | Operator::NestedLoopJoin(_)
            | Operator::Aggregate(_)
            | Operator::Distinct { .. }
            | Operator::SetOp { .. } => BufferKind::Hash,
            _ => BufferKind::Store,
        };
        let kilobytes = |bytes: u64| bytes.div_ceil(1024);
        let (memory, disk) = (kilobytes(self.memory), kilobytes(self.disk));
        (memory + disk > 0).then_some(Spent { kind, memory, disk, batches: self.batches.max(1) })
    }
}

/// How an operator holds rows.
#[derive(Clone, Copy, Debug)]
enum BufferKind {
    /// For sorting. The text names the in-memory method.
    Sort(&'static str),
    /// In hash tables.
    Hash,
    /// In arrival order.
    Store,
}

/// The space that an operator used, in kilobytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spent {
    kind: BufferKind,
    memory: u64,
    disk: u64,
    batches: u64,
}

impl fmt::Display for Spent {
    /// In PostgreSQL's words.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Spent { memory, disk, batches, .. } = self;
        match self.kind {
            BufferKind::Sort(method) if *disk == 0 => write!(f, "Sort Method: {method}  Memory: {memory}kB"),
            BufferKind::Sort(_) => write!(f, "Sort Method: external merge  Disk: {disk}kB"),
            BufferKind::Hash if *disk == 0 => write!(f, "Batches: {batches}  Memory Usage: {memory}kB"),
            BufferKind::Hash => {
                write!(f, "Batches: {batches}  Memory Usage: {memory}kB  Disk Usage: {disk}kB")
            }
            BufferKind::Store if *disk == 0 => write!(f, "Storage: Memory  Maximum Storage: {memory}kB"),
            BufferKind::Store => write!(f, "Storage: Disk  Maximum Storage: {disk}kB"),
        }
    }
}

impl Spent {
    pub(super) fn fields(&self) -> Object {
        let (place, space) = if self.disk == 0 { ("Memory", self.memory) } else { ("Disk", self.disk) };
        let fields = match self.kind {
            BufferKind::Sort(method) => {
                let method = if self.disk == 0 { method } else { "external merge" };
                vec![
                    ("Sort Method", method.into()),
                    ("Sort Space Used", space.into()),
                    ("Sort Space Type", place.into()),
                ]
            }
            BufferKind::Hash => vec![
                ("Batches", self.batches.into()),
                ("Peak Memory Usage", self.memory.into()),
                ("Disk Usage", self.disk.into()),
            ],
            BufferKind::Store => vec![("Storage", place.into()), ("Maximum Storage", space.into())],
        };
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// The statistics of a statement's operators, keyed by the address of their plan node. A running plan does not move.
#[derive(Clone, Debug, Default)]
pub struct PlanStats {
    operators: HashMap<usize, OperatorStats>,
    remarks: HashMap<usize, Vec<String>>,
}

impl PlanStats {
    /// Adds one run of an operator.
    pub fn add(&mut self, plan: &Plan, more: OperatorStats) {
        let stats = self.operators.entry(std::ptr::from_ref(plan) as usize).or_default();
        stats.loops += more.loops;
        stats.rows += more.rows;
        stats.first += more.first;
        stats.total += more.total;
        stats.kept += more.kept;
        stats.read += more.read;
        stats.memory = stats.memory.max(more.memory);
        stats.disk = stats.disk.max(more.disk);
        stats.batches = stats.batches.max(more.batches);
    }

    /// Adds a line `Name: value` below an operator.
    pub fn remark(&mut self, plan: &Plan, line: String) {
        self.remarks.entry(std::ptr::from_ref(plan) as usize).or_default().push(line);
    }

    pub(super) fn remarks(&self, plan: &Plan) -> &[String] {
        self.remarks.get(&(std::ptr::from_ref(plan) as usize)).map(Vec::as_slice).unwrap_or_default()
    }

    /// The statistics of an operator that has run.
    pub fn of(&self, plan: &Plan) -> Option<&OperatorStats> {
        self.operators.get(&(std::ptr::from_ref(plan) as usize))
    }
}

/// The estimated rows for a line of EXPLAIN, and the operator on that line.
pub(super) struct Size<'p> {
    pub(super) rows: f64,
    pub(super) plan: Option<&'p Plan>,
}

impl From<f64> for Size<'_> {
    fn from(rows: f64) -> Self {
        Size { rows, plan: None }
    }
}

impl<'p> From<&'p Plan> for Size<'p> {
    fn from(plan: &'p Plan) -> Self {
        Size { rows: plan.rows, plan: Some(plan) }
    }
}
