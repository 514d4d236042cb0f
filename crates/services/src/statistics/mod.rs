//! What statements have cost on this node: `meridian.statements`, `pg_stat_statements`, and histograms.
//!
//! Statements that differ only in their literals are counted together, as one *shape* for each database, role, search
//! path and application. A plan knows its shape, so that counting an execution looks nothing up.
//! Counted are queries, writes, EXPLAIN, schema changes, and COMMIT; the time of all
//! but COMMIT is that of running them, without the commit that may follow. An attempt that met a conflict and was made again
//! counts as a retry and not as an execution.
//!
//! The [parts](Part) of the latency say more. A statement that is a transaction of its own has those of its commit, too.
//!
//! Invariant: the shapes take at most [`BYTES_MAX`], or a quarter more than those that plans hold.

pub mod contention;
mod parts;
mod plans;
mod shapes;
pub mod store;
mod totals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_exec::statements::{Sample, StatementSource};
use meridian_kv_api::Waits;
use meridian_kv_api::trips::{Spread, Trips};
use meridian_plan::Template;
use parking_lot::Mutex;

pub use parts::Class;
use parts::Parts;
pub use parts::{Distribution, Part};
pub use plans::PlanCounts;
pub use shapes::{Sender, Statistics};
pub use store::StatementStore;
pub(crate) use store::{delete_all, of_cluster};
pub use totals::{Event, Totals};
pub use totals::{LATENCY_BUCKETS, latency_bound};

/// Bytes of a node's shapes in memory, and of its stored records.
const BYTES_MAX: usize = 8 << 20;
/// A statement is listed for so many microseconds after its last execution.
const RETENTION: i64 = 7 * 24 * 3600 * 1_000_000;
/// Bytes of the text of a conflict, of which the rest is cut off.
const TEXT_BYTES_MAX: usize = 1024;

/// Counts the executions of statements of one shape.
#[derive(Debug, Default)]
pub struct Shape {
    id: u64,
    /// The start of the text, with `_` for its literals.
    statement: String,
    /// `None` for COMMIT.
    source: Option<StatementSource>,
    /// With the version of plans that it was taken under.
    sample: Mutex<Option<(u64, Arc<Sample>)>>,
    /// The executions at the last look, and when they were last found changed.
    seen: Mutex<(u64, i64)>,
    /// Its place in [`Class::ALL`].
    kind: usize,
    executions: AtomicU64,
    failures: AtomicU64,
    retries: AtomicU64,
    rows: AtomicU64,
    nanos: AtomicU64,
    max_nanos: AtomicU64,
    /// Nanoseconds by part.
    spent: [AtomicU64; Part::ALL.len()],
    /// How often it was planned.
    plans: AtomicU64,
    /// Round trips between regions, by cause and region.
    trips: Mutex<BTreeMap<String, u64>>,
    /// The sums of [`Trips::spread`], with nanoseconds for its time.
    spread: [AtomicU64; 4],
    pub contention: crate::statistics::contention::Contention,
    pub results: crate::results::Habits,
    /// Of all statements of its class.
    class: Arc<Parts>,
    /// Of all statements of the node.
    pub totals: Arc<Totals>,
    used_plans: plans::Plans,
}

/// What running a statement, or a part of it, has taken.
#[derive(Clone, Copy, Debug, Default)]
pub struct Took {
    pub whole: Duration,
    /// What of it was spent on rows that are locked.
    pub locks: Duration,
    /// What of it the client has taken for rows.
    pub send: Duration,
}

pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

impl Shape {
    /// An execution ended, or a part of it, of which only the first `begins` one.
    pub fn note<T>(&self, result: &Result<T, SqlError>, begins: bool, rows: u64, took: Took) {
        if result.as_ref().is_err_and(is_retry) {
            return;
        }
        self.spend(Part::Read, took.whole.saturating_sub(took.locks + took.send));
        self.spend(Part::Locks, took.locks);
        self.spend(Part::Send, took.send);
        self.count(result, begins, rows, took.whole);
    }

    /// Counts the same run under its plan. `started` is the time at which its request arrived.
    pub fn note_under<T>(
        &self,
        plan: Option<&PlanCounts>,
        result: &Result<T, SqlError>,
        begins: bool,
        took: Took,
        started: i64,
    ) {
        let Some(plan) = plan.filter(|_| !result.as_ref().is_err_and(is_retry)) else { return };
        if plan.shape == self.id {
            self.used_plans.note(plan, begins, nanos(took.whole), started);
        } else if let Some(own) = self.used_plans.insert(self.id, plan.id, plan.text.clone()) {
            // The session has changed its application since the planning. The two shapes share the text.
            self.used_plans.note(&own, begins, nanos(took.whole), started);
        }
    }

    /// COMMIT of a block ended, which only commits.
    pub fn note_block<T>(&self, result: &Result<T, SqlError>, took: Duration, waits: Waits) {
        if !result.as_ref().is_err_and(is_retry) {
            self.note_commit(took, waits);
            self.count(result, true, 0, took);
            self.totals.note_latency(nanos(took));
        }
    }

    fn count<T>(&self, result: &Result<T, SqlError>, begins: bool, rows: u64, took: Duration) {
        let nanos = nanos(took);
        if begins {
            self.totals.note_statement(self.kind);
        }
        add(&self.executions, u64::from(begins));
        add(&self.failures, u64::from(result.is_err()));
        add(&self.rows, if result.is_ok() { rows } else { 0 });
        add(&self.nanos, nanos);
        self.max_nanos.fetch_max(nanos, Ordering::Relaxed);
    }

    /// A part of the latency of one statement.
    pub(crate) fn spend(&self, part: Part, time: Duration) {
        if !time.is_zero() {
            add(&self.spent[part as usize], nanos(time));
            self.class.of(part).note(time);
        }
    }

    /// The statement was planned.
    pub fn note_plan(&self, parsing: Duration, planning: Duration) {
        add(&self.plans, 1);
        self.spend(Part::Parse, parsing);
        self.spend(Part::Plan, planning);
    }

    /// A commit that took so long has waited so.
    pub fn note_commit(&self, took: Duration, waits: Waits) {
        let locks = waits.locks.min(took);
        self.spend(Part::Locks, locks);
        self.spend(Part::Replication, took.saturating_sub(locks + waits.commit));
        self.spend(Part::CommitWait, waits.commit);
        self.spend(Part::HiddenWait, waits.hidden);
    }

    /// An attempt or a commit has waited for other nodes and regions.
    pub fn note_trips(&self, trips: &Trips) {
        let Spread { node_trips, shards_written, shards_voting, blocked } = trips.spread;
        let sums = self.spread.iter().zip([node_trips, shards_written, shards_voting, nanos(blocked)]);
        sums.filter(|(_, more)| *more > 0).for_each(|(sum, more)| add(sum, more));
        for (trip, count) in trips.counts() {
            self.add_trips(trip.to_string(), *count);
        }
    }

    fn add_trips(&self, cause: String, count: u64) {
        *self.trips.lock().entry(cause).or_default() += count;
    }

    /// A conflict is made good by another attempt.
    pub fn note_retry(&self) {
        add(&self.retries, 1);
    }
}

/// `true` for the oid of `pg_stat_statements`, by which the counts are reset.
pub(crate) fn is_view(oid: u32) -> bool {
    meridian_catalog::virtual_table("pg_catalog", "pg_stat_statements").is_some_and(|view| view.oid == oid)
}

/// The text by which conflicts of a statement are counted together.
pub fn shape_text(statement: &str) -> String {
    let text = match Template::of(statement) {
        Some(template) => template.text.replace(|c: char| c.is_control() && !c.is_whitespace(), "_"),
        None => statement.to_owned(),
    };
    let mut text = meridian_plan::without_passwords(&text).into_owned();
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
    text.trim().to_owned()
}
