//! What statements have cost on this node: `meridian.statements`, `pg_stat_statements`, and histograms.
//!
//! Statements that differ only in their literals are counted together, as one *shape*. A plan knows its shape, so that
//! counting an execution looks nothing up. Counted are queries, writes, EXPLAIN, schema changes, and COMMIT; the time of all
//! but COMMIT is that of running them, without the commit that may follow. An attempt that met a conflict and was made again
//! counts as a retry and not as an execution.
//!
//! The [parts](Part) of the latency say more. A statement that is a transaction of its own has those of its commit, too.
//!
//! Invariant: there are at most [`SHAPES_MAX`] shapes, or twice as many as plans hold, of [`TEXT_BYTES_MAX`] bytes each.

mod parts;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_datum::{Datum, SqlError};
use meridian_exec::is_retry;
use meridian_kv_api::Waits;
use meridian_plan::Template;
use parking_lot::Mutex;

pub(crate) use parts::Class;
use parts::Parts;
pub use parts::{Distribution, Part};

/// Shapes that are kept; beyond it, half of those without a plan are forgotten that were executed least.
const SHAPES_MAX: usize = 1000;
/// Bytes of a shape's text, of which the rest is cut off.
const TEXT_BYTES_MAX: usize = 1024;

/// Counts the executions of statements of one shape.
#[derive(Debug, Default)]
pub(crate) struct Shape {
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
    pub(crate) contention: crate::txn::turns::Contention,
    pub(crate) results: crate::results::Habits,
    /// Of all statements of its class.
    class: Arc<Parts>,
}

/// What running a statement, or a part of it, has taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Took {
    pub(crate) whole: Duration,
    /// What of it was spent on rows that are locked.
    pub(crate) locks: Duration,
    /// What of it the client has taken for rows.
    pub(crate) send: Duration,
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

impl Shape {
    /// An execution ended, or a part of it, of which only the first `begins` one.
    pub(crate) fn note<T>(&self, result: &Result<T, SqlError>, begins: bool, rows: u64, took: Took) {
        if result.as_ref().is_err_and(is_retry) {
            return;
        }
        self.spend(Part::Read, took.whole.saturating_sub(took.locks + took.send));
        self.spend(Part::Locks, took.locks);
        self.spend(Part::Send, took.send);
        self.count(result, begins, rows, took.whole);
    }

    /// COMMIT of a block ended, which only commits.
    pub(crate) fn note_block<T>(&self, result: &Result<T, SqlError>, took: Duration, waits: Waits) {
        if !result.as_ref().is_err_and(is_retry) {
            self.note_commit(took, waits);
            self.count(result, true, 0, took);
        }
    }

    fn count<T>(&self, result: &Result<T, SqlError>, begins: bool, rows: u64, took: Duration) {
        let nanos = nanos(took);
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
    pub(crate) fn note_plan(&self, parsing: Duration, planning: Duration) {
        add(&self.plans, 1);
        self.spend(Part::Parse, parsing);
        self.spend(Part::Plan, planning);
    }

    /// A commit that took so long has waited so.
    pub(crate) fn note_commit(&self, took: Duration, waits: Waits) {
        self.spend(Part::Replication, took.saturating_sub(waits.commit));
        self.spend(Part::CommitWait, waits.commit);
        self.spend(Part::HiddenWait, waits.hidden);
    }

    /// A conflict is made good by another attempt.
    pub(crate) fn note_retry(&self) {
        add(&self.retries, 1);
    }
}

/// The shapes of a node.
#[derive(Debug)]
pub(crate) struct Statistics {
    shapes: Mutex<Shapes>,
    classes: [Arc<Parts>; Class::ALL.len()],
    /// COMMIT of a transaction block, and its text.
    commit: (Arc<str>, Arc<Shape>),
}

impl Default for Statistics {
    fn default() -> Self {
        let classes: [Arc<Parts>; Class::ALL.len()] = Default::default();
        let commit = Shape { class: classes[Class::Commit as usize].clone(), ..Shape::default() };
        Statistics { shapes: Mutex::default(), classes, commit: ("COMMIT".into(), Arc::new(commit)) }
    }
}

#[derive(Debug)]
struct Shapes {
    by_text: HashMap<Arc<str>, Arc<Shape>>,
    /// With so many, some are forgotten before one is added.
    full: usize,
}

impl Default for Shapes {
    fn default() -> Self {
        Shapes { by_text: HashMap::new(), full: SHAPES_MAX }
    }
}

impl Statistics {
    /// The shape of a statement.
    pub(crate) fn shape(&self, statement: &str, class: Class) -> Arc<Shape> {
        let text: Arc<str> = shape_text(statement).into();
        let mut shapes = self.shapes.lock();
        if !shapes.by_text.contains_key(&text) && shapes.by_text.len() >= shapes.full {
            shapes.forget();
        }
        let class = &self.classes[class as usize];
        let new = || Arc::new(Shape { class: class.clone(), ..Shape::default() });
        shapes.by_text.entry(text).or_insert_with(new).clone()
    }

    /// Zeroes the counts. The shapes stay, since plans hold them.
    pub(crate) fn reset(&self) {
        for (_, s) in self.executed(&self.shapes.lock()) {
            s.results.reset_counts();
            let counters =
                [&s.executions, &s.failures, &s.retries, &s.rows, &s.nanos, &s.max_nanos, &s.plans];
            counters.into_iter().chain(&s.spent).for_each(|counter| counter.store(0, Ordering::Relaxed));
        }
    }

    /// That of COMMIT.
    pub(crate) fn commit(&self) -> &Arc<Shape> {
        &self.commit.1
    }

    /// Those that were executed.
    fn executed<'a>(&'a self, shapes: &'a Shapes) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<Shape>)> {
        let commit = std::iter::once((&self.commit.0, &self.commit.1));
        shapes.by_text.iter().chain(commit).filter(|(_, shape)| shape.executions.load(Ordering::Relaxed) > 0)
    }

    /// How the latencies of all statements are distributed, by the names of class and part. Without those that never were.
    pub(crate) fn distributions(&self) -> Vec<(&'static str, &'static str, Distribution)> {
        let pairs = Class::ALL.iter().flat_map(|class| Part::ALL.iter().map(move |part| (class, part)));
        let read = |(class, part): (&Class, &Part)| {
            (class.name(), part.name(), self.classes[*class as usize].of(*part).read())
        };
        pairs.map(read).filter(|(.., distribution)| distribution.count > 0).collect()
    }

    /// The rows of `pg_stat_statements`, but for the role and the database. Its times are milliseconds. What has no meaning here
    /// (blocks, the log, compiled code) is 0.
    pub(crate) fn pg_rows(&self) -> Vec<Vec<Datum>> {
        let shapes = self.shapes.lock();
        let row = |(text, shape): (&Arc<str>, &Arc<Shape>)| {
            let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let int = |n: u64| Datum::Int(i64::try_from(n).unwrap_or(i64::MAX));
            let ms = |nanos: u64| Datum::Float8(nanos as f64 / 1e6);
            let (plans, calls) = (count(&shape.plans), count(&shape.executions));
            let planning = count(&shape.spent[Part::Plan as usize]);
            let mean = |sum: u64, n: u64| Datum::Float8(sum as f64 / 1e6 / n.max(1) as f64);
            let mut id = DefaultHasher::new();
            text.hash(&mut id);
            let mut row = vec![
                Datum::Null,
                Datum::Null,
                Datum::Bool(true),
                Datum::Int(id.finish() as i64),
                Datum::from(&**text),
                int(plans),
                ms(planning),
                Datum::Null,
                Datum::Null,
                mean(planning, plans),
                Datum::Null,
                int(calls),
                ms(count(&shape.nanos)),
                Datum::Null,
                ms(count(&shape.max_nanos)),
                mean(count(&shape.nanos), calls),
                Datum::Null,
                int(count(&shape.rows)),
            ];
            row.extend(PG_ZEROS.map(|is_float| if is_float { Datum::Float8(0.0) } else { Datum::Int(0) }));
            row[PG_WAL_BYTES] = Datum::Numeric(0.into());
            row
        };
        self.executed(&shapes).map(row).collect()
    }

    /// The rows of `meridian.statements`.
    pub(crate) fn rows(&self) -> Vec<Vec<Datum>> {
        let shapes = self.shapes.lock();
        let row = |(text, shape): (&Arc<str>, &Arc<Shape>)| {
            let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let int = |counter| Datum::Int(i64::try_from(count(counter)).unwrap_or(i64::MAX));
            let seconds = |counter: &AtomicU64| Datum::Float8(count(counter) as f64 / 1e9);
            let mut row = vec![
                Datum::from(&**text),
                int(&shape.executions),
                int(&shape.failures),
                int(&shape.retries),
                int(&shape.rows),
                seconds(&shape.nanos),
                seconds(&shape.max_nanos),
            ];
            row.extend(shape.spent.iter().map(seconds));
            row.extend(shape.results.columns());
            row
        };
        self.executed(&shapes).map(row).collect()
    }
}

/// The last columns of `pg_stat_statements`, from `shared_blks_hit` on: which of them are times.
const PG_ZEROS: [bool; 25] = {
    let mut is_float = [false; 25];
    let times = [10, 11, 12, 13, 18, 20, 22, 24];
    let mut i = 0;
    while i < times.len() {
        is_float[times[i]] = true;
        i += 1;
    }
    is_float
};

/// `wal_bytes` is numeric.
const PG_WAL_BYTES: usize = 34;

/// The text of a statement with `_` for its literals.
pub(crate) fn shape_text(statement: &str) -> String {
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

impl Shapes {
    fn forget(&mut self) {
        let executions = |shape: &Arc<Shape>| shape.executions.load(Ordering::Relaxed);
        let is_held = |shape: &Arc<Shape>| Arc::strong_count(shape) > 1;
        let mut counts: Vec<u64> = self.by_text.values().filter(|s| !is_held(s)).map(executions).collect();
        let mut left = counts.len().div_ceil(2);
        if left > 0 {
            let (_, last, _) = counts.select_nth_unstable(left - 1);
            let last = *last;
            self.by_text.retain(|_, shape| {
                let goes = left > 0 && !is_held(shape) && executions(shape) <= last;
                left -= usize::from(goes);
                !goes
            });
        }
        self.full = SHAPES_MAX.max(2 * self.by_text.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn took(ms: u64) -> Took {
        Took { whole: Duration::from_millis(ms), ..Took::default() }
    }

    #[test]
    fn statements_that_differ_in_literals_have_one_shape() {
        let statistics = Statistics::default();
        for n in 0..3u64 {
            let shape =
                statistics.shape(&format!("SELECT b FROM t WHERE a = {n} AND c = 'x{n}'"), Class::Select);
            shape.note(&Ok(()), true, n, took(n));
        }
        let failed: Result<(), _> = Err(SqlError::unsupported("this"));
        statistics.shape("select 1 +", Class::Select).note(&failed, true, 7, took(1_000));
        statistics.shape("planned, never run", Class::Select);
        let mut rows = statistics.rows();
        rows.sort_by_key(|row| format!("{row:?}"));
        assert_eq!(rows.len(), 2, "{rows:?}");
        let of = |row: &[Datum]| (row[0].as_str().unwrap().to_owned(), row[1..5].to_vec());
        let ints = |n: [i64; 4]| n.map(Datum::Int).to_vec();
        assert_eq!(of(&rows[0]), ("SELECT b FROM t WHERE a = _ AND c = _".to_owned(), ints([3, 0, 0, 3])));
        assert_eq!(rows[0][6], Datum::Float8(0.002));
        assert_eq!(of(&rows[1]).1, ints([1, 1, 0, 0]));
    }

    #[test]
    fn those_executed_least_are_forgotten_unless_a_plan_holds_them() {
        let statistics = Statistics::default();
        let held = statistics.shape("select a0 from t", Class::Select);
        for n in 0..SHAPES_MAX {
            let shape = statistics.shape(&format!("select a{n} from t"), Class::Select);
            for _ in 0..n % 10 {
                shape.note(&Ok(()), true, 0, took(0));
            }
        }
        statistics.shape("select one_more from t", Class::Select).note(&Ok(()), true, 0, took(0));
        assert_eq!(statistics.shapes.lock().by_text.len(), SHAPES_MAX / 2 + 1);
        held.note(&Ok(()), true, 0, took(0));
        let texts = statistics.rows();
        assert!(texts.iter().any(|row| row[0].as_str() == Some("select a0 from t")), "it has a plan");
        let busiest = statistics.rows().iter().filter(|row| row[1] == Datum::Int(9)).count();
        assert_eq!(busiest, SHAPES_MAX / 10, "none of the busiest is forgotten");
    }
}
