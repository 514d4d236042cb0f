//! Subqueries: run before the expression that holds them is evaluated.
//!
//! A subquery without arguments runs once per statement. One with arguments runs once per distinct list of arguments;
//! answers are kept in a bounded cache. The key of both is the address of the subquery within the statement's plan,
//! which does not move while the statement runs. Copies of a volatile subquery have a common key.

mod together;

use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{
    ArrayValue, Batch, Column, DataType, Datum, Result, SqlError, SqlState, lookup_aggregate,
};
use meridian_plan::expr::{SharedResult, Subquery, SubqueryComparison, SubqueryKind};
use meridian_plan::{Expr, same_value};
use meridian_tuning::{shortcut, tunable};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::awaited::{Rows, call_all, calls, is_call, is_fleeting};
use super::computed::Computer;
use super::guards::Guards;
use super::membership::{ArrayCache, is_membership};
use super::{Row, Scope};
use crate::context::{Ctx, Statement};
use crate::later_formats::is_volatile_routine;
use crate::ops;

shortcut! {
    /// A correlated subquery runs once for equal arguments.
    const KEPT_ANSWERS;
}

/// Answers of the subqueries of some expressions.
#[derive(Debug, Default)]
pub struct Resolved {
    answers: Vec<(usize, Answer)>,
    /// The values of [`Expr::Shared`] by id, in the expression and the row whose calls are being made.
    pub(super) shared: Vec<(usize, Datum)>,
    /// Nothing volatile is called for this batch, so a call that needs no row is made once.
    pub(super) is_steady: bool,
    /// [Fleeting](is_fleeting) functions have answers too. Only the evaluation of single rows looks them up.
    pub(super) has_fleeting: bool,
    /// The addresses of the [postponed](Asked::postponed) subqueries that rows may still ask for. Until then they are NULL.
    postponed: Vec<usize>,
    /// The size of the answers that are kept for each row.
    bytes: usize,
}

#[derive(Debug)]
enum Answer {
    /// The same for every row.
    Constant(Result<Datum>),
    /// By row of the batch.
    Rows(Vec<Result<Datum>>),
}

impl Resolved {
    /// No subqueries.
    pub const fn none() -> Self {
        Resolved {
            answers: Vec::new(),
            shared: Vec::new(),
            is_steady: false,
            has_fleeting: false,
            postponed: Vec::new(),
            bytes: 0,
        }
    }

    /// `true` for a fleeting function that is answered along with the calls.
    #[inline]
    pub(super) fn covers(&self, e: &Expr) -> bool {
        self.has_fleeting && is_fleeting(e)
    }

    /// `true` if a call has one answer for all rows.
    pub(super) fn is_constant(&self, call: &Expr) -> bool {
        self.answers.iter().any(|(of, answer)| *of == address(call) && matches!(answer, Answer::Constant(_)))
    }

    /// Gives these subqueries NULL as their answer, until a row asks for them.
    fn postpone(&mut self, subqueries: &[&Subquery]) {
        for s in subqueries {
            self.postponed.push(address(*s));
            self.answers.push((address(*s), Answer::Constant(Ok(Datum::Null))));
        }
    }

    pub(super) fn is_postponed(&self, s: &Subquery) -> bool {
        self.postponed.contains(&address(s))
    }

    /// Sets the value of a postponed subquery, like [`Self::add`]. It holds for all rows if the subquery has no inputs.
    pub(super) fn catch_up(&mut self, s: &Subquery, row: Row<'_>, rows: usize, value: Datum) {
        let is_for_all = inputs_of(s).is_empty();
        self.postponed.retain(|of| !is_for_all || *of != address(s));
        self.answers.retain(|(of, answer)| *of != address(s) || matches!(answer, Answer::Rows(_)));
        self.add(s, row, if is_for_all { 0 } else { rows }, value);
    }

    /// Refuses answers that outgrow the statement's memory, and more of them once it is cancelled.
    pub(super) fn check(&self, stmt: &Statement) -> Result<()> {
        if self.bytes > 4 * ops::BATCH_BYTES.get() {
            stmt.memory.check(self.bytes)?;
        }
        stmt.cancel.check()
    }

    /// Adds the answer of a call for a row of a batch of `rows` rows, or for the only one, where these are 0.
    pub(super) fn add<T>(&mut self, call: &T, row: Row<'_>, rows: usize, answer: Datum) {
        let (Row::Batch(_, at), 1..) = (row, rows) else {
            return self.answers.push((address(call), Answer::Constant(Ok(answer))));
        };
        self.bytes += answer.heap_size();
        let known = self.answers.iter().position(|(of, _)| *of == address(call));
        let place = known.unwrap_or_else(|| {
            // Rows that never ask have no answer.
            self.answers.push((address(call), Answer::Rows(vec![Ok(Datum::Null); rows])));
            self.answers.len() - 1
        });
        match &mut self.answers[place].1 {
            Answer::Rows(answers) => answers[at] = Ok(answer),
            Answer::Constant(_) => panic!("rows of a batch have an answer each"),
        }
    }
}

tunable! {
    /// Most answers of correlated subqueries that one statement keeps.
    const CACHE_ENTRIES_MAX: usize = 65_536, small = 2;

    /// Their size, with their arguments.
    const CACHE_BYTES_MAX: usize = 16 << 20, small = 256;
}

/// The subqueries of one expression that get [`Guards`]. Each evaluates the guards of those before it again.
const GUARDED_MAX: usize = 32;

/// A subquery by address, and its arguments.
type ValueKey = (usize, Arguments);

/// Arguments that are told apart also where they are equal: a month and 30 days give different answers.
#[derive(Clone, Debug)]
struct Arguments(Vec<Datum>);

/// `false` if rows within two equal values differ in their types. Only its type tells a `json` field from a `text` one.
fn same_row_types(a: &Datum, b: &Datum) -> bool {
    let same_all = |a: &[Datum], b: &[Datum]| a.iter().zip(b).all(|(a, b)| same_row_types(a, b));
    match (a, b) {
        (Datum::Record(a), Datum::Record(b)) => {
            let any = DataType::Record;
            a.type_within(&any).is_identical(b.type_within(&any)) && same_all(a, b)
        }
        (Datum::Array(a), Datum::Array(b)) => same_all(a.elements(), b.elements()),
        _ => true,
    }
}

impl PartialEq for Arguments {
    fn eq(&self, other: &Arguments) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(a, b)| same_value(a, b) && same_row_types(a, b))
    }
}

impl Eq for Arguments {}

impl Hash for Arguments {
    /// What is the same is equal, and equal values have one hash.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Answers kept for the statement.
#[derive(Debug, Default)]
pub(crate) struct SubqueryCache {
    /// Rows of subqueries without arguments.
    rows: Mutex<HashMap<usize, Arc<SubqueryRows>>>,
    /// Values of subqueries with arguments.
    values: Mutex<HashMap<ValueKey, Result<Datum>>>,
    value_bytes: AtomicUsize,
    /// The subqueries whose answers here hold for a step of a recursive query, or for a run of an enclosing subquery.
    transient: Mutex<HashSet<usize>>,
    pub(super) arrays: ArrayCache,
    pub(super) expansions: super::expansions::Expansions,
    pub(crate) recursions: ops::SharedRecursions,
}

impl SubqueryCache {
    /// Drops the answers that came from a work table, before the next step of a recursive query.
    pub(crate) fn forget_step(&self) {
        self.forget_since(&HashSet::new());
    }

    /// Drops the rows of these subqueries, before the next left row of a lateral join.
    pub(crate) fn forget(&self, shared: &[Arc<SharedResult>]) {
        for of in shared {
            self.rows.lock().remove(&address::<SharedResult>(of));
        }
    }

    /// Drops the answers of correlated subqueries, because a setting that they have read may have changed.
    pub(crate) fn forget_correlated(&self) {
        self.values.lock().clear();
    }

    /// Drops the transient answers, except for those of the `earlier` subqueries.
    fn forget_since(&self, earlier: &HashSet<usize>) {
        let stale: HashSet<usize> = self.transient.lock().extract_if(|of| !earlier.contains(of)).collect();
        if !stale.is_empty() {
            self.rows.lock().retain(|of, _| !stale.contains(of));
            self.values.lock().retain(|(of, _), _| !stale.contains(of));
        }
    }

    /// Notes that an answer of the subquery was kept.
    fn note_kept(&self, s: &Subquery) {
        if s.reads_work || s.shared.is_some() && !s.args.is_empty() {
            self.transient.lock().insert(identity(s));
        }
    }
}

/// A run of a correlated volatile subquery. At its end the shared subqueries within it lose their rows.
struct Run<'c> {
    cache: &'c SubqueryCache,
    earlier: HashSet<usize>,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.cache.forget_since(&self.earlier);
    }
}

/// What a subquery yielded.
#[derive(Debug)]
struct SubqueryRows {
    rows: Vec<Vec<Datum>>,
    /// Rows without NULLs, for comparisons by equality; NULLs beside them.
    set: Option<HashSet<Vec<Datum>>>,
    /// The positions of the rows that have a NULL.
    with_null: Vec<usize>,
    /// The value of `ARRAY(...)`.
    array: OnceLock<Result<Datum>>,
}

impl SubqueryRows {
    fn new(s: &Subquery, rows: Vec<Vec<Datum>>) -> Self {
        let with_null = (0..rows.len()).filter(|at| rows[*at].iter().any(Datum::is_null)).collect();
        let is_equality = match &s.kind {
            SubqueryKind::Any(c) => c.is_equality || asks_membership(c, false),
            SubqueryKind::All(c) => asks_membership(c, true),
            _ => false,
        };
        let set = (is_equality && rows.len() > 4)
            .then(|| rows.iter().filter(|r| !r.iter().any(Datum::is_null)).cloned().collect());
        SubqueryRows { rows, set, with_null, array: OnceLock::new() }
    }
}

/// The inputs of an answer: the arguments, and then the left side of a comparison.
fn inputs_of(s: &Subquery) -> SmallVec<[&Expr; 4]> {
    let mut inputs: SmallVec<[&Expr; 4]> = s.args.iter().collect();
    if let SubqueryKind::Any(c) | SubqueryKind::All(c) = &s.kind {
        inputs.extend(&c.left);
    }
    inputs
}

/// `true` if answering a subquery makes volatile calls, in it or on the left side of its comparison.
pub(super) fn runs_with_calls(s: &Subquery) -> bool {
    s.is_volatile
        || matches!(&s.kind, SubqueryKind::Any(c) | SubqueryKind::All(c) if c.left.iter().any(Expr::is_volatile))
}

/// How many rows decide the answer.
fn rows_needed(s: &Subquery) -> usize {
    match s.kind {
        SubqueryKind::Exists => 1,
        SubqueryKind::Scalar => 2,
        _ => usize::MAX,
    }
}

/// What answers are found by: neither subqueries nor calls move while a statement runs.
pub(super) fn address<T>(of: &T) -> usize {
    std::ptr::from_ref(of) as usize
}

/// The key of a subquery's kept rows.
fn identity(s: &Subquery) -> usize {
    s.shared.as_deref().map_or_else(|| address(s), address)
}

/// What has to be answered before some expressions are evaluated.
#[derive(Default)]
struct Asked<'e> {
    /// The outermost subqueries, in the order of evaluation.
    subqueries: SmallVec<[(&'e Subquery, Guards<'e>); 1]>,
    /// Subqueries that run with the calls: those without inputs behind a call, as in `coalesce(f(), (SELECT ...))`, and
    /// all of an expression that may change a setting.
    postponed: Vec<&'e Subquery>,
    /// The expressions that call functions on sequences.
    calls: SmallVec<[&'e Expr; 2]>,
}

impl<'e> Asked<'e> {
    fn of(exprs: impl IntoIterator<Item = &'e Expr>, catalog: &CatalogSnapshot) -> Self {
        let mut asked = Asked::default();
        for e in exprs {
            let before = asked.subqueries.len();
            let has_calls = asked.look(e);
            let own = &mut asked.subqueries[before..];
            // `set_config` is then made like a call, so that the subqueries behind it can follow it.
            let sets = !own.is_empty() && e.may_set(catalog);
            if has_calls || sets {
                asked.calls.push(e);
            }
            if own.is_empty() {
                continue;
            }
            if sets {
                asked.postponed.extend(asked.subqueries.drain(before..).map(|(s, _)| s));
            } else if !e.is_volatile() && own.len() <= GUARDED_MAX {
                own.iter_mut().for_each(|(s, guards)| *guards = Guards::of(e, s));
            } else if has_calls && e.any(&mut is_volatile_routine) {
                // The function may change a setting that the subqueries read.
                own.iter_mut().for_each(|(_, guards)| guards.await_call = true);
            }
        }
        if asked.subqueries.iter().any(|(_, guards)| guards.await_call) {
            let waits = |s: &Subquery, guards: &Guards<'_>| guards.await_call && inputs_of(s).is_empty();
            asked
                .postponed
                .extend(asked.subqueries.iter().filter(|(s, guards)| waits(s, guards)).map(|(s, _)| *s));
            asked.subqueries.retain(|(s, guards)| !waits(s, guards));
            for (_, guards) in &mut asked.subqueries {
                guards.leave_out(&asked.postponed);
            }
        }
        asked
    }

    /// Whether a function on sequences is called.
    fn look(&mut self, e: &'e Expr) -> bool {
        let mut calls = false;
        match e {
            Expr::Subquery(s) if runs_with_calls(s) => calls = true,
            Expr::Subquery(s) => self.subqueries.push((&**s, Guards::default())),
            Expr::Const(..) | Expr::Column { .. } | Expr::Param { .. } | Expr::Outer { .. } => {}
            other => {
                other.for_each_child(&mut |child| calls |= self.look(child));
                calls |= is_call(other);
            }
        }
        calls
    }
}

impl<'a> Ctx<'a> {
    /// Answers the subqueries of expressions over a batch.
    pub async fn resolve<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        batch: &Batch,
    ) -> Result<Resolved> {
        let asked = Asked::of(exprs, &self.stmt.catalog);
        let mut out = Resolved::none();
        for (s, guards) in asked.subqueries {
            let is_asked =
                |out: &Resolved, row| guards.let_through(self.scope_with(out), Row::Batch(batch, row));
            // Guards are not worth a look where the rows are known already.
            let is_known = s.args.is_empty() && self.stmt.subqueries.rows.lock().contains_key(&identity(s));
            let answer = if !is_known && !batch.is_empty() && !(0..batch.len()).any(|row| is_asked(&out, row))
            {
                Answer::Constant(Ok(Datum::Null))
            } else if s.args.is_empty() && !has_left(s) {
                Answer::Constant(self.answer(s, Row::None).await)
            } else if let Some(left) = plain_left(s).filter(|_| !batch.is_empty()) {
                match self.constant_rows(s, &[]).await {
                    Ok(rows) => Answer::Rows(self.compare_batch(s, left, &rows, batch)?),
                    Err(error) => Answer::Constant(Err(error)),
                }
            } else {
                let asking: Vec<u32> =
                    (0..batch.len() as u32).filter(|row| is_asked(&out, *row as usize)).collect();
                let mut rows = vec![Ok(Datum::Null); batch.len()];
                let mut known = Vec::new().into_iter();
                if ops::batched::OWNERS_MIN.is_reached_by(asking.len()) {
                    let some = (asking.len() < batch.len()).then(|| batch.gather(&asking));
                    known =
                        Box::pin(self.answer_together(s, some.as_ref().unwrap_or(batch))).await?.into_iter();
                }
                for row in asking {
                    let answer = match known.next().flatten() {
                        Some(answer) => answer,
                        None => self.answer(s, Row::Batch(batch, row as usize)).await,
                    };
                    out.bytes += answer.as_ref().map_or(0, Datum::heap_size);
                    out.check(self.stmt)?;
                    rows[row as usize] = answer;
                }
                Answer::Rows(rows)
            };
            self.stmt.cancel.check()?;
            out.answers.push((address(s), answer));
        }
        if !asked.calls.is_empty() {
            out.postpone(&asked.postponed);
            Box::pin(call_all(*self, &asked.calls, Rows::Batch(batch), &mut out)).await?;
        }
        Ok(out)
    }

    /// Answers the subqueries of expressions over one row.
    pub async fn resolve_row<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        row: Row<'_>,
    ) -> Result<Resolved> {
        let asked = Asked::of(exprs, &self.stmt.catalog);
        let mut out = Resolved::none();
        for (s, guards) in asked.subqueries {
            let is_asked = guards.let_through(self.scope_with(&out), row);
            let answer = if is_asked { Box::pin(self.answer(s, row)).await } else { Ok(Datum::Null) };
            out.answers.push((address(s), Answer::Constant(answer)));
        }
        if !asked.calls.is_empty() {
            out.postpone(&asked.postponed);
            Box::pin(call_all(*self, &asked.calls, Rows::One(row), &mut out)).await?;
        }
        Ok(out)
    }

    /// The value of a subquery for one row.
    pub(super) async fn answer(&self, s: &Subquery, row: Row<'_>) -> Result<Datum> {
        let inputs = inputs_of(s);
        let resolved = if inputs.iter().any(|e| e.has_subquery() || calls(e)) {
            Box::pin(self.resolve_row(inputs.iter().copied(), row)).await?
        } else {
            Resolved::none()
        };
        let scope = self.scope_with(&resolved);
        let key = inputs.iter().map(|e| scope.datum(e, row)).collect::<Result<Vec<Datum>>>()?;
        let (args, left) = key.split_at(s.args.len());
        if s.args.is_empty() || s.shared.is_some() {
            let rows = self.constant_rows(s, args).await?;
            return self.scope().value_of(s, &rows, left);
        }
        if s.is_volatile {
            return self.scope().value_of(s, &self.run_subquery(s, args).await?, left);
        }
        let cached = self.stmt.subqueries.values.lock().get(&(address(s), Arguments(key.clone()))).cloned();
        if let Some(value) = cached {
            return value;
        }
        let rows = self.run_subquery(s, args).await?;
        let value = self.scope().value_of(s, &rows, left);
        self.keep_answer(s, key, &value);
        value
    }

    fn keep_answer(&self, s: &Subquery, key: Vec<Datum>, value: &Result<Datum>) {
        if !KEPT_ANSWERS.is_allowed() {
            return;
        }
        let mut cache = self.stmt.subqueries.values.lock();
        let (bytes, all) =
            (key.iter().chain(value).map(Datum::heap_size).sum(), &self.stmt.subqueries.value_bytes);
        if CACHE_BYTES_MAX.is_reached_by(all.fetch_add(bytes, Ordering::Relaxed))
            || CACHE_ENTRIES_MAX.is_reached_by(cache.len())
        {
            all.store(bytes, Ordering::Relaxed);
            cache.clear();
        }
        cache.insert((address(s), Arguments(key)), value.clone());
        self.stmt.subqueries.note_kept(s);
    }

    /// Compares each row of a batch with the rows of a subquery.
    fn compare_batch(
        &self,
        s: &Subquery,
        left: &[Expr],
        rows: &SubqueryRows,
        batch: &Batch,
    ) -> Result<Vec<Result<Datum>>> {
        let (scope, mut values) = (self.scope(), Vec::with_capacity(left.len()));
        let answer = |row| -> Result<Datum> {
            values.clear();
            for e in left {
                values.push(scope.scalar(e, Row::Batch(batch, row))?);
            }
            self.scope().value_of(s, rows, &values)
        };
        self.stmt.eval.interruptible(|| Ok((0..batch.len()).map(answer).collect()))
    }

    async fn constant_rows(&self, s: &Subquery, args: &[Datum]) -> Result<Arc<SubqueryRows>> {
        let known = self.stmt.subqueries.rows.lock().get(&identity(s)).cloned();
        if let Some(rows) = known {
            return Ok(rows);
        }
        let rows = Arc::new(self.run_subquery(s, args).await?);
        // Inputs that are read side by side may each have run a copy. All take the rows of the first.
        let rows = self.stmt.subqueries.rows.lock().entry(identity(s)).or_insert(rows).clone();
        self.stmt.subqueries.note_kept(s);
        Ok(rows)
    }

    /// Runs a subquery as far as its kind needs rows.
    async fn run_subquery(&self, s: &Subquery, args: &[Datum]) -> Result<SubqueryRows> {
        let cache = &self.stmt.subqueries;
        let _run = (s.is_volatile && !args.is_empty())
            .then(|| Run { cache, earlier: cache.transient.lock().clone() });
        let ctx = Ctx { outer: args, ..*self };
        let enough = rows_needed(s);
        let mut memory = self.stmt.memory.reservation();
        let mut rows = Vec::new();
        let mut op = ops::build(ctx, &s.plan)?;
        op.limit(enough);
        while rows.len() < enough
            && let Some(batch) = op.next().await?
        {
            memory.grow(batch.heap_size() + batch.len() * 48)?;
            rows.extend((0..batch.len().min(enough)).map(|r| batch.row(r)));
        }
        Ok(SubqueryRows::new(s, rows))
    }
}

/// `true` if one value is looked for among those of the subquery.
fn asks_membership(c: &SubqueryComparison, all: bool) -> bool {
    let Expr::Call { function, args } = &c.condition else { return false };
    let column = |e: &Expr| {
        let e = match e {
            Expr::Cast { input, from, to, .. } if meridian_datum::cast::is_no_op(from, to) => &**input,
            _ => e,
        };
        if let Expr::Column { index, .. } = e { Some(*index) } else { None }
    };
    c.left.len() == 1 && is_membership(function, all) && args.iter().map(column).eq([Some(0), Some(1)])
}

/// The left side of a comparison with an uncorrelated subquery, if it needs no answers itself.
fn plain_left(s: &Subquery) -> Option<&[Expr]> {
    let (SubqueryKind::Any(c) | SubqueryKind::All(c)) = &s.kind else { return None };
    (s.args.is_empty() && !c.left.iter().any(|e| e.has_subquery() || calls(e))).then_some(&c.left[..])
}

fn has_left(s: &Subquery) -> bool {
    match &s.kind {
        SubqueryKind::Any(c) | SubqueryKind::All(c) => {
            c.left.iter().any(|e| !e.is_row_independent() || e.is_volatile())
        }
        _ => false,
    }
}

impl Scope<'_> {
    fn value_of(&self, s: &Subquery, rows: &SubqueryRows, left: &[Datum]) -> Result<Datum> {
        match &s.kind {
            SubqueryKind::Exists => Ok(Datum::Bool(!rows.rows.is_empty())),
            SubqueryKind::Scalar => match rows.rows.as_slice() {
                [] => Ok(Datum::Null),
                [row] => Ok(row[0].clone()),
                _ => Err(SqlError::new(
                    SqlState::CARDINALITY_VIOLATION,
                    "more than one row returned by a subquery used as an expression",
                )),
            },
            SubqueryKind::Array => rows.array.get_or_init(|| self.array_of_rows(s, rows)).clone(),
            SubqueryKind::Any(c) => self.quantified(c, rows, left, true),
            SubqueryKind::All(c) => self.quantified(c, rows, left, false),
        }
    }

    fn array_of_rows(&self, s: &Subquery, rows: &SubqueryRows) -> Result<Datum> {
        let element = s.ty.element().expect("ARRAY(subquery) has an array type");
        let values: Vec<Datum> = rows.rows.iter().map(|r| r[0].clone()).collect();
        // Values of a domain over an array are elements. Other arrays are joined into one with a dimension more.
        let is_nested = matches!(element, DataType::Array(_));
        if s.plan.types[0].is_array() && !is_nested && !values.is_empty() {
            let function = lookup_aggregate("array_agg", std::slice::from_ref(&s.ty))?;
            let mut state = function.init();
            let column = Column::from_datums(&s.ty, values);
            function.update_batch(&mut state, &[&column], None, column.len())?;
            return function.finish(self.eval, &state);
        }
        Ok(Datum::Array(Arc::new(ArrayValue::new(element, values))))
    }

    /// ANY is decided by a true comparison, ALL by a false one.
    fn quantified(
        &self,
        c: &SubqueryComparison,
        rows: &SubqueryRows,
        left: &[Datum],
        any: bool,
    ) -> Result<Datum> {
        if rows.rows.is_empty() {
            return Ok(Datum::Bool(!any));
        }
        if let Some(set) = &rows.set {
            let left_null = left.iter().any(Datum::is_null);
            if !left_null && set.contains(left) {
                return Ok(Datum::Bool(any));
            }
            // No row is equal, so the first comparison that is NULL decides. It needs a NULL on either side.
            for at in 0..if left_null { rows.rows.len() } else { rows.with_null.len() } {
                let row = &rows.rows[if left_null { at } else { rows.with_null[at] }];
                if left.len() == 1 || self.datum(&c.condition, Row::Pair(left, row))?.is_null() {
                    return Ok(Datum::Null);
                }
            }
            return Ok(Datum::Bool(!any));
        }
        let mut unknown = false;
        for row in &rows.rows {
            match self.datum(&c.condition, Row::Pair(left, row))?.expect_bool() {
                Some(b) if b == any => return Ok(Datum::Bool(any)),
                Some(_) => {}
                None => unknown = true,
            }
        }
        Ok(if unknown { Datum::Null } else { Datum::Bool(!any) })
    }

    /// Runs a subquery of a program, which reads no table.
    fn computed_value(&self, s: &Subquery, row: Row<'_>) -> Result<Datum> {
        let inputs = inputs_of(s).iter().map(|e| self.scalar(e, row)).collect::<Result<Vec<Datum>>>()?;
        let (outer, left) = inputs.split_at(s.args.len());
        let rows = Computer { scope: Scope { outer, ..*self }, work: &[] }.rows(&s.plan)?;
        self.value_of(s, &SubqueryRows::new(s, rows), left)
    }

    /// The value that [`Ctx::resolve`] found. Programs have no such answers, and compute theirs.
    pub(super) fn subquery_value(&self, s: &Subquery, row: Row<'_>) -> Result<Datum> {
        self.answer(address(s), row).unwrap_or_else(|| self.computed_value(s, row))
    }

    /// What was answered for a row; `None` where nobody has asked.
    pub(super) fn answer(&self, of: usize, row: Row<'_>) -> Option<Result<Datum>> {
        let (_, answer) = self.resolved.answers.iter().find(|(at, _)| *at == of)?;
        Some(match answer {
            Answer::Constant(value) => value.clone(),
            Answer::Rows(rows) => match row {
                Row::Batch(_, r) => rows[r].clone(),
                _ => panic!("answers by row belong to a batch"),
            },
        })
    }
}
