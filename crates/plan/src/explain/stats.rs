//! What operators have met when a statement ran, for EXPLAIN ANALYZE.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use super::json::{Json, Object};
use crate::physical::{Operator, Plan};

/// What an operator has met, in all its runs together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OperatorStats {
    /// How often it ran.
    pub loops: u64,
    /// Rows that it gave.
    pub rows: u64,
    /// Until its first rows, with those below it.
    pub first: Duration,
    /// Until its end.
    pub total: Duration,
    /// The most memory that a run of it held for its rows, in bytes.
    pub memory: u64,
    /// The most that a run of it wrote into temporary files, in bytes.
    pub disk: u64,
    /// In how many parts a run of it has looked at its rows, at most.
    pub batches: u64,
    /// Bytes that a scan has read of pages that are kept in memory.
    pub kept: u64,
    /// And of others.
    pub read: u64,
}

impl fmt::Display for OperatorStats {
    /// As PostgreSQL has it: time and rows of one run on average.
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

    /// What the operator has needed to hold its rows, if it holds any.
    pub(super) fn spent(&self, op: &Operator) -> Option<Spent> {
        let keeper = match op {
            Operator::Sort { .. } => Keeper::Sort("quicksort"),
            Operator::TopN { .. } => Keeper::Sort("top-N heapsort"),
            Operator::HashJoin(_)
            | Operator::NestedLoopJoin(_)
            | Operator::Aggregate(_)
            | Operator::Distinct { .. }
            | Operator::SetOp { .. } => Keeper::Hash,
            _ => Keeper::Store,
        };
        let kilobytes = |bytes: u64| bytes.div_ceil(1024);
        let (memory, disk) = (kilobytes(self.memory), kilobytes(self.disk));
        (memory + disk > 0).then_some(Spent { keeper, memory, disk, batches: self.batches.max(1) })
    }
}

/// How an operator holds rows.
#[derive(Clone, Copy, Debug)]
enum Keeper {
    /// To sort them; in memory by this method.
    Sort(&'static str),
    /// In hash tables.
    Hash,
    /// As they came.
    Store,
}

/// What an operator has needed, in kilobytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spent {
    keeper: Keeper,
    memory: u64,
    disk: u64,
    batches: u64,
}

impl fmt::Display for Spent {
    /// In PostgreSQL's words.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Spent { memory, disk, batches, .. } = self;
        match self.keeper {
            Keeper::Sort(method) if *disk == 0 => write!(f, "Sort Method: {method}  Memory: {memory}kB"),
            Keeper::Sort(_) => write!(f, "Sort Method: external merge  Disk: {disk}kB"),
            Keeper::Hash if *disk == 0 => write!(f, "Batches: {batches}  Memory Usage: {memory}kB"),
            Keeper::Hash => write!(f, "Batches: {batches}  Memory Usage: {memory}kB  Disk Usage: {disk}kB"),
            Keeper::Store if *disk == 0 => write!(f, "Storage: Memory  Maximum Storage: {memory}kB"),
            Keeper::Store => write!(f, "Storage: Disk  Maximum Storage: {disk}kB"),
        }
    }
}

impl Spent {
    pub(super) fn fields(&self) -> Object {
        let (place, space) = if self.disk == 0 { ("Memory", self.memory) } else { ("Disk", self.disk) };
        let fields = match self.keeper {
            Keeper::Sort(method) => {
                let method = if self.disk == 0 { method } else { "external merge" };
                vec![
                    ("Sort Method", method.into()),
                    ("Sort Space Used", space.into()),
                    ("Sort Space Type", place.into()),
                ]
            }
            Keeper::Hash => vec![
                ("Batches", self.batches.into()),
                ("Peak Memory Usage", self.memory.into()),
                ("Disk Usage", self.disk.into()),
            ],
            Keeper::Store => vec![("Storage", place.into()), ("Maximum Storage", space.into())],
        };
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// What the operators of a statement have met, by their places in its plan, which do not move.
#[derive(Clone, Debug, Default)]
pub struct PlanStats(HashMap<usize, OperatorStats>);

impl PlanStats {
    /// An operator has met more.
    pub fn add(&mut self, plan: &Plan, more: OperatorStats) {
        let stats = self.0.entry(std::ptr::from_ref(plan) as usize).or_default();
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

    pub(super) fn of(&self, plan: &Plan) -> Option<&OperatorStats> {
        self.0.get(&(std::ptr::from_ref(plan) as usize))
    }
}

/// The rows that are expected on a line, and the operator that it is about.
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
