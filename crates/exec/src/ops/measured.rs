//! An operator whose rows and time are counted, for EXPLAIN ANALYZE.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use meridian_datum::Batch;
use meridian_plan::{OperatorStats, Plan, PlanStats};
use parking_lot::Mutex;

use super::partial::Partial;
use super::{BoxOperator, Next, Operator};

/// Measures the wall time of each `next`, which includes waiting and the time of the inputs.
pub(super) struct MeasuredOp<'a> {
    op: BoxOperator<'a>,
    plan: &'a Plan,
    plan_stats: &'a Mutex<PlanStats>,
    stats: OperatorStats,
    has_begun: bool,
    /// An aggregate pushed into the operator. It has the row count, because the operator then returns groups.
    partial: Option<Arc<Partial>>,
}

impl<'a> MeasuredOp<'a> {
    pub(super) fn new(op: BoxOperator<'a>, plan: &'a Plan, plan_stats: &'a Mutex<PlanStats>) -> Self {
        MeasuredOp {
            op,
            plan,
            plan_stats,
            stats: OperatorStats { loops: 1, ..OperatorStats::default() },
            has_begun: false,
            partial: None,
        }
    }

    fn record(&mut self, took: Duration, rows: usize) {
        self.stats.total += took;
        self.stats.rows += rows as u64;
        if !std::mem::replace(&mut self.has_begun, true) {
            self.stats.first = took;
        }
    }
}

impl Operator for MeasuredOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            let begun = Instant::now();
            let batch = self.op.next().await;
            let rows = batch.as_ref().map_or(0, |b| b.as_ref().map_or(0, Batch::len));
            self.record(begun.elapsed(), rows);
            batch
        })
    }

    fn limit(&mut self, rows: usize) {
        self.op.limit(rows);
    }

    fn bring_rows(&mut self, along: &Arc<crate::fragment::RowsAlong>) {
        self.op.bring_rows(along);
    }

    fn narrow(&mut self, filter: super::JoinFilter) {
        self.op.narrow(filter);
    }

    fn cut_off(&mut self, cutoff: &super::cutoff::Cutoff) {
        self.op.cut_off(cutoff);
    }

    fn aggregate(&mut self, partial: &Arc<Partial>) {
        self.partial = Some(partial.clone());
        self.op.aggregate(partial);
    }
}

impl Drop for MeasuredOp<'_> {
    /// Reports on drop, because the parent operator may stop before the last row.
    fn drop(&mut self) {
        let spent = self.op.spent();
        (self.stats.memory, self.stats.disk, self.stats.batches) = (spent.memory, spent.disk, spent.batches);
        (self.stats.kept, self.stats.read) = self.op.bytes_read();
        if let Some(partial) = &self.partial {
            self.stats.rows = partial.rows.load(Ordering::Relaxed);
        }
        self.plan_stats.lock().add(self.plan, self.stats);
    }
}
