//! What EXPLAIN says that an operator costs: the [planner's constants](crate::optimize::cost) on the rows that it expects. A row that
//! is read in order costs 0.01, as in PostgreSQL.

use std::fmt;

use meridian_datum::DataType;

use super::document::{Fields, Value};
use crate::modify::{InsertSource, ModifyAction};
use crate::optimize::cost::{BUILD, COMPARE, EMIT, FETCH, GROUP, LOOKUP, PROBE, SEEK, SORT};
use crate::physical::{Intersection, Operator, Plan, Spans};

/// The highest cost that is shown. Products of estimates can overflow, and JSON has neither infinity nor NaN.
const COST_MAX: f64 = 1e100;

/// What the planner expects of an operator, with those below it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    /// Until its first row.
    startup: f64,
    total: f64,
    rows: f64,
    /// Bytes of a row.
    width: u64,
}

impl Expected {
    /// Of so many rows by their keys.
    pub(super) fn of_points(rows: f64) -> Self {
        Expected { startup: 0.0, total: rows * LOOKUP, rows, width: 0 }
    }

    pub(super) fn of(plan: &Plan) -> Self {
        let (startup, total) = costs(plan);
        Expected { startup, total, rows: plan.rows, width: plan.types.iter().map(width).sum() }
    }

    pub(super) fn of_intersection(first: &Plan, others: &Intersection) -> Self {
        let (startup, total) = intersected(first, others);
        Expected { startup, total, rows: others.rows, width: 0 }
    }

    pub(super) fn fields(&self) -> Fields {
        let cost = |cost: f64| Value::Bare(format!("{:.2}", shown(cost)));
        let fields = [
            ("Startup Cost", cost(self.startup)),
            ("Total Cost", cost(self.total)),
            ("Plan Rows", (self.rows.round() as u64).into()),
            ("Plan Width", self.width.into()),
        ];
        fields.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (startup, total, rows) = (shown(self.startup), shown(self.total), self.rows.round() as u64);
        write!(f, "  (cost={startup:.2}..{total:.2} rows={rows} width={})", self.width)
    }
}

/// A cost in PostgreSQL's units. `min` also replaces NaN.
fn shown(cost: f64) -> f64 {
    (cost / 100.0).min(COST_MAX)
}

fn width(ty: &DataType) -> u64 {
    match ty {
        DataType::Bool => 1,
        DataType::Int2 => 2,
        DataType::Int4 | DataType::Float4 | DataType::Date | DataType::Oid => 4,
        DataType::Int8 | DataType::Float8 | DataType::Time | DataType::Timestamp | DataType::TimestampTz => 8,
        DataType::Uuid | DataType::Interval => 16,
        _ => 32,
    }
}

/// [`costs`] of an intersection. The other scans are read before its first entry.
fn intersected(first: &Plan, others: &Intersection) -> (f64, f64) {
    let before: f64 = others.scans.iter().map(|scan| costs(scan).1 + scan.rows * PROBE).sum();
    let (startup, total) = costs(first);
    (before + startup, before + total)
}

/// Until the first row, and until the last.
fn costs(plan: &Plan) -> (f64, f64) {
    let streamed = |input: &Plan, each: f64| {
        let (startup, total) = costs(input);
        (startup, total + input.rows * each)
    };
    let gathered = |input: &Plan, each: f64| {
        let all = streamed(input, each).1;
        (all, all)
    };
    let made = plan.rows * EMIT;
    let joined = |left: (f64, f64), right: (f64, f64)| (left.0 + right.0, left.1 + right.1 + made);
    match &plan.op {
        Operator::Scan(s) if matches!(s.spans, Spans::Points(_)) => (0.0, s.read * LOOKUP),
        Operator::Scan(s) => (0.0, s.read),
        Operator::InvertedScan(_) => (2.0 * SEEK, 2.0 * (SEEK + plan.rows)),
        Operator::IndexJoin(j) => match &j.intersection {
            Some(others) => {
                let (startup, total) = intersected(&j.input, others);
                (startup, total + others.rows * if others.covered.is_some() { EMIT } else { FETCH })
            }
            None => streamed(&j.input, FETCH),
        },
        Operator::LookupJoin(j) => {
            joined(streamed(&j.input, if j.is_point { LOOKUP } else { SEEK }), (0.0, plan.rows))
        }
        Operator::HashJoin(j) => joined(streamed(&j.left, PROBE), gathered(&j.right, BUILD)),
        Operator::MergeJoin(j) => joined(streamed(&j.left, COMPARE), streamed(&j.right, COMPARE)),
        Operator::NestedLoopJoin(j) => {
            joined(streamed(&j.left, j.right.rows * COMPARE), gathered(&j.right, 0.0))
        }
        Operator::Apply(a) => joined(streamed(&a.left, costs(&a.right).1), (0.0, 0.0)),
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::DistinctOn { input, .. } => streamed(input, COMPARE),
        Operator::LockRows(lock) => streamed(&lock.input, COMPARE),
        Operator::Distinct { input } => streamed(input, GROUP),
        Operator::Aggregate(a) if a.input_sorted => streamed(&a.input, GROUP),
        Operator::Aggregate(a) => gathered(&a.input, GROUP),
        Operator::Sort { input, presorted: 1.., .. } => streamed(input, SORT),
        Operator::Sort { input, .. } | Operator::TopN { input, .. } => {
            gathered(input, SORT * plan.rows.max(2.0).log2())
        }
        Operator::Window(w) => gathered(&w.input, SORT * plan.rows.max(2.0).log2()),
        Operator::Limit { input, .. } | Operator::Head { input, .. } => {
            let (startup, total) = costs(input);
            (startup, startup + (total - startup) * (plan.rows / input.rows.max(1.0)).min(1.0))
        }
        Operator::SetOp { left, right, .. } => joined(costs(left), (0.0, costs(right).1)),
        Operator::RecursiveUnion(r) => joined(costs(&r.base), (0.0, 10.0 * costs(&r.step).1)),
        Operator::Modify(m) => match &m.action {
            ModifyAction::Insert { source: InsertSource::Rows(rows), .. } => {
                (0.0, rows.len() as f64 * LOOKUP)
            }
            ModifyAction::Insert { source: InsertSource::Query { input, .. }, .. } => gathered(input, LOOKUP),
            ModifyAction::Update { input, .. }
            | ModifyAction::Delete { input }
            | ModifyAction::Merge { input, .. } => gathered(input, LOOKUP),
        },
        Operator::Values { .. }
        | Operator::TableFunction(_)
        | Operator::VirtualScan { .. }
        | Operator::CteScan { .. }
        | Operator::WorkScan { .. } => (0.0, plan.rows),
    }
}
