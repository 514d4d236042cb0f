//! The plans that the statements of a shape have run with.
//!
//! Planning looks a plan up by its fingerprint, and writes its outline only if it is new. An execution only counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use meridian_exec::statements::PlanRecord;
use parking_lot::Mutex;

use super::add;

/// Plans of one shape on one node.
const PLANS_MAX: usize = 8;

/// Counts the executions of a shape under one plan. The fields are those of [`PlanRecord`].
#[derive(Debug, Default)]
pub struct PlanCounts {
    /// The id of the shape whose list has it.
    pub(super) shape: u64,
    pub(super) id: u64,
    pub(super) text: Arc<str>,
    /// The last fingerprint that led to it; 0 after a restart.
    pub(super) fingerprint: AtomicU64,
    executions: AtomicU64,
    nanos: AtomicU64,
    max_nanos: AtomicU64,
    first_used: AtomicI64,
    last_used: AtomicI64,
    switched: AtomicI64,
}

impl PlanCounts {
    /// About the bytes that it takes in memory.
    pub(super) fn size(&self) -> usize {
        size_of::<PlanCounts>() + self.text.len()
    }

    /// Adds the counts from before the node's start.
    pub(super) fn restore(&self, record: &PlanRecord) {
        add(&self.executions, record.executions);
        add(&self.nanos, record.nanos);
        self.max_nanos.fetch_max(record.max_nanos, Relaxed);
        self.first_used.store(record.first_used, Relaxed);
        self.last_used.fetch_max(record.last_used, Relaxed);
        self.switched.fetch_max(record.switched, Relaxed);
    }

    fn record(&self) -> PlanRecord {
        PlanRecord {
            id: self.id,
            text: self.text.to_string(),
            executions: self.executions.load(Relaxed),
            nanos: self.nanos.load(Relaxed),
            max_nanos: self.max_nanos.load(Relaxed),
            first_used: self.first_used.load(Relaxed),
            last_used: self.last_used.load(Relaxed),
            switched: self.switched.load(Relaxed),
        }
    }
}

/// The plans of a shape. Invariant: there are at most [`PLANS_MAX`].
#[derive(Debug, Default)]
pub(super) struct Plans {
    all: Mutex<Vec<Arc<PlanCounts>>>,
    /// The id of the plan that ran last; 0 before the first execution.
    current: AtomicU64,
}

impl Plans {
    pub(super) fn find(&self, is_it: impl Fn(&PlanCounts) -> bool) -> Option<Arc<PlanCounts>> {
        self.all.lock().iter().find(|plan| is_it(plan)).cloned()
    }

    /// Adds a plan unless it is there. In a full list it replaces the least recently used one that no session holds.
    /// Returns `None` if sessions hold all.
    pub(super) fn insert(&self, shape: u64, id: u64, text: Arc<str>) -> Option<Arc<PlanCounts>> {
        let mut all = self.all.lock();
        if let Some(known) = all.iter().find(|plan| plan.id == id) {
            return Some(known.clone());
        }
        if all.len() >= PLANS_MAX {
            let idle = (0..all.len()).filter(|at| Arc::strong_count(&all[*at]) == 1);
            let oldest = idle.min_by_key(|at| all[*at].last_used.load(Relaxed))?;
            all.swap_remove(oldest);
        }
        let plan = Arc::new(PlanCounts { shape, id, text, ..PlanCounts::default() });
        all.push(plan.clone());
        Some(plan)
    }

    /// Counts a run that began at `started`. Only the first fetch from a portal `begins` an execution.
    pub(super) fn note(&self, plan: &PlanCounts, begins: bool, nanos: u64, started: i64) {
        add(&plan.nanos, nanos);
        if plan.max_nanos.load(Relaxed) < nanos {
            plan.max_nanos.fetch_max(nanos, Relaxed);
        }
        if !begins {
            return;
        }
        if plan.first_used.load(Relaxed) == 0 {
            plan.first_used.store(started, Relaxed);
        }
        plan.last_used.store(started, Relaxed);
        add(&plan.executions, 1);
        if self.current.load(Relaxed) != plan.id && self.current.swap(plan.id, Relaxed) != 0 {
            plan.switched.store(started, Relaxed);
        }
    }

    /// Takes the plan that ran last before the node's start for the current one, so that a change across it is seen.
    pub(super) fn resume(&self, records: &[PlanRecord]) {
        if let Some(last) = records.iter().max_by_key(|record| record.last_used) {
            let _ = self.current.compare_exchange(0, last.id, Relaxed, Relaxed);
        }
    }

    /// Zeroes the counts. The plans stay, since sessions hold them.
    pub(super) fn reset(&self) {
        self.current.store(0, Relaxed);
        for plan in self.all.lock().iter() {
            [&plan.executions, &plan.nanos, &plan.max_nanos].into_iter().for_each(|n| n.store(0, Relaxed));
            [&plan.first_used, &plan.last_used, &plan.switched].into_iter().for_each(|t| t.store(0, Relaxed));
        }
    }

    /// The records of the plans that have run.
    pub(super) fn records(&self) -> Vec<PlanRecord> {
        self.all.lock().iter().map(|plan| plan.record()).filter(|record| record.executions > 0).collect()
    }

    pub(super) fn size(&self) -> usize {
        self.all.lock().iter().map(|plan| plan.size()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_is_dated_also_if_it_leads_back() {
        let plans = Plans::default();
        let [a, b] = [1, 2].map(|id| plans.insert(0, id, "".into()).unwrap());
        for (plan, started) in [(&a, 10), (&a, 20), (&b, 30), (&b, 40), (&a, 50), (&a, 60)] {
            plans.note(plan, true, 1, started);
        }
        let times: Vec<_> = plans.records().iter().map(|r| [r.first_used, r.switched, r.last_used]).collect();
        assert_eq!(times, [[10, 50, 60], [30, 30, 40]]);
    }

    #[test]
    fn the_least_recently_used_plan_that_no_session_holds_makes_room() {
        let plans = Plans::default();
        let held = plans.insert(0, 1, "".into()).unwrap();
        plans.note(&held, true, 1, 1);
        for id in 2..=20 {
            plans.note(&plans.insert(0, id, "".into()).unwrap(), true, 1, id as i64);
        }
        let mut ids: Vec<u64> = plans.records().iter().map(|record| record.id).collect();
        ids.sort_unstable();
        assert_eq!(ids, [1, 14, 15, 16, 17, 18, 19, 20]);
    }
}
