//! Run-time statistics of operators, for EXPLAIN ANALYZE.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use super::Form;
use super::document::{Fields, Value, field, milliseconds};
use super::node::Property;
use crate::physical::{Intersection, Operator, Plan, Scan};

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
    /// The operator is a scan, which counts `kept` and `read`. Only EXPLAIN sets this.
    pub is_scan: bool,
}

impl OperatorStats {
    /// The times until the first and the last row, and the rows. As in PostgreSQL, they are averages over the runs.
    fn averages(&self, form: Form) -> (Duration, Duration, String) {
        let loops = self.loops.max(1) as f64;
        let digits = if form.is_18 && !form.has_native_names() { 2 } else { 0 };
        (
            self.first.div_f64(loops),
            self.total.div_f64(loops),
            format!("{:.digits$}", self.rows as f64 / loops),
        )
    }

    pub(super) fn text(&self, form: Form) -> String {
        let (first, total, rows) = self.averages(form);
        let time = if form.timing {
            format!("time={}..{} ", milliseconds(first), milliseconds(total))
        } else {
            String::new()
        };
        format!(" (actual {time}rows={rows} loops={})", self.loops)
    }

    pub(super) fn fields(&self, form: Form) -> Fields {
        let (first, total, rows) = self.averages(form);
        let mut fields = Vec::new();
        if form.timing {
            fields.extend([field("Actual Startup Time", first), field("Actual Total Time", total)]);
        }
        fields.extend([field("Actual Rows", Value::Bare(rows)), field("Actual Loops", self.loops)]);
        fields
    }

    /// These statistics with the times of an operator above that gives the same rows.
    pub(super) fn until(self, above: OperatorStats) -> OperatorStats {
        OperatorStats { first: above.first, total: above.total, ..self }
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
    pub(super) fn property(&self) -> Property {
        let (place, space) = if self.disk == 0 { ("Memory", self.memory) } else { ("Disk", self.disk) };
        let fields: Vec<(&str, Value)> = match self.kind {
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
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Property { line: Some(self.to_string()), fields }
    }
}

/// The statistics of a statement's operators, keyed by the address of their plan node. A running plan does not move.
#[derive(Clone, Debug, Default)]
pub struct PlanStats {
    operators: HashMap<usize, OperatorStats>,
    remarks: HashMap<usize, Vec<String>>,
    /// The rows that each scan has read before its filter, by the address of the scan.
    rows_read: HashMap<usize, u64>,
    triggers: Vec<TriggerStats>,
    /// The number of keys that were written, and their bytes with those of their values.
    log_writes: (u64, u64),
}

/// The calls of one trigger.
#[derive(Clone, Debug)]
pub(super) struct TriggerStats {
    pub(super) name: String,
    pub(super) table: String,
    pub(super) took: Duration,
    pub(super) calls: u64,
}

impl PlanStats {
    /// Adds one run of an operator.
    pub fn add(&mut self, plan: &Plan, more: OperatorStats) {
        self.add_at(std::ptr::from_ref(plan) as usize, more);
    }

    /// The same for the intersection below an index join. Its list of scans has an address that no plan has.
    pub fn add_intersection(&mut self, intersection: &Intersection, more: OperatorStats) {
        self.add_at(std::ptr::from_ref(&intersection.scans) as usize, more);
    }

    pub(super) fn of_intersection(&self, intersection: &Intersection) -> Option<OperatorStats> {
        self.operators.get(&(std::ptr::from_ref(&intersection.scans) as usize)).copied()
    }

    fn add_at(&mut self, address: usize, more: OperatorStats) {
        let stats = self.operators.entry(address).or_default();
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

    /// Adds rows that a scan has read, before its filter.
    pub fn add_rows_read(&mut self, scan: &Scan, rows: u64) {
        *self.rows_read.entry(std::ptr::from_ref(scan) as usize).or_default() += rows;
    }

    pub(super) fn rows_read(&self, scan: &Scan) -> Option<u64> {
        self.rows_read.get(&(std::ptr::from_ref(scan) as usize)).copied()
    }

    /// Adds one call of a trigger.
    pub fn add_trigger_call(&mut self, name: &str, table: &str, took: Duration) {
        match self.triggers.iter_mut().find(|known| known.name == name && known.table == table) {
            Some(known) => (known.took, known.calls) = (known.took + took, known.calls + 1),
            None => self.triggers.push(TriggerStats {
                name: name.to_owned(),
                table: table.to_owned(),
                took,
                calls: 1,
            }),
        }
    }

    pub(super) fn triggers(&self) -> &[TriggerStats] {
        &self.triggers
    }

    /// Adds keys that the statement has given its transaction to write.
    pub fn add_writes(&mut self, keys: u64, bytes: u64) {
        self.log_writes = (self.log_writes.0 + keys, self.log_writes.1 + bytes);
    }

    pub(super) fn log_writes(&self) -> (u64, u64) {
        self.log_writes
    }
}
