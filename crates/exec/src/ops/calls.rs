//! The calls of aggregates: their arguments, and their states by group.

use meridian_datum::{AggState, AggregateFn, Batch, Column, DataType, Datum, IntKind, Result, Vector};
use meridian_plan::physical::{AggregateCall, Aggregation, Folding, SortKey};

use super::filter::project;
use super::fold::Folded;
use super::groups::{GroupTable, hash_row};
use crate::context::Ctx;
use crate::memory::Reservation;
use crate::spill::{SortedRows, Sorter};

/// The evaluated arguments of a call for some rows.
pub(super) struct CallInput {
    args: Vec<Column>,
    order_args: Vec<Column>,
    /// The rows that pass FILTER, which alone have arguments; `None` is all.
    rows: Option<Vec<u32>>,
}

impl CallInput {
    pub(super) async fn evaluate(ctx: Ctx<'_>, call: &AggregateCall, batch: &Batch) -> Result<CallInput> {
        let rows = match &call.filter {
            None => None,
            Some(filter) => {
                let resolved = ctx.resolve([filter], batch).await?;
                Some(ctx.scope_with(&resolved).filter(filter, batch)?)
            }
        };
        // Arguments are evaluated on the rows that pass only: 1 / x with FILTER (WHERE x <> 0).
        let kept = rows.as_ref().map(|rows| batch.gather(rows));
        let batch = kept.as_ref().unwrap_or(batch);
        if call.order_args.iter().any(|e| e.any(&mut |e| matches!(e, meridian_plan::Expr::Shared { .. }))) {
            // Both lists have copies of a volatile argument, which is evaluated once for a row.
            let resolved = Box::pin(ctx.resolve(call.args.iter().chain(&call.order_args), batch)).await?;
            let scope = ctx.scope_with(&resolved);
            let columns = |list: &[meridian_plan::Expr]| {
                list.iter().map(|e| scope.column(e, batch)).collect::<Result<_>>()
            };
            return Ok(CallInput {
                args: columns(&call.args)?,
                order_args: columns(&call.order_args)?,
                rows,
            });
        }
        let args = project(ctx, &call.args, batch).await?.into_columns();
        let order_args = project(ctx, &call.order_args, batch).await?.into_columns();
        Ok(CallInput { args, order_args, rows })
    }

    /// The only argument of a call without FILTER and ORDER BY.
    pub(super) fn of_argument(argument: Column) -> CallInput {
        CallInput { args: vec![argument], order_args: Vec::new(), rows: None }
    }

    pub(super) fn heap_size(&self) -> usize {
        self.args.iter().chain(&self.order_args).map(Column::heap_size).sum()
    }

    /// Computes an argument anew, over the batch that the others came from.
    pub(super) async fn replace(
        &mut self,
        ctx: Ctx<'_>,
        at: usize,
        value: &meridian_plan::Expr,
        batch: &Batch,
    ) -> Result<()> {
        let kept = self.rows.as_ref().map(|rows| batch.gather(rows));
        let values = project(ctx, std::slice::from_ref(value), kept.as_ref().unwrap_or(batch)).await?;
        self.args[at] = values.into_columns().swap_remove(0);
        Ok(())
    }

    /// The arguments of the rows picked, of `len`.
    pub(super) fn gather(&self, picked: &[u32], len: usize) -> CallInput {
        let gather = |columns: &[Column], rows: &[u32]| columns.iter().map(|c| c.gather(rows)).collect();
        let Some(passing) = &self.rows else {
            let (args, order_args) = (gather(&self.args, picked), gather(&self.order_args, picked));
            return CallInput { args, order_args, rows: None };
        };
        let mut places = vec![None; len];
        for (place, &row) in passing.iter().enumerate() {
            places[row as usize] = Some(place as u32);
        }
        let found =
            picked.iter().enumerate().filter_map(|(at, &row)| Some((at as u32, places[row as usize]?)));
        let (rows, places): (Vec<u32>, Vec<u32>) = found.unzip();
        let (args, order_args) = (gather(&self.args, &places), gather(&self.order_args, &places));
        CallInput { args, order_args, rows: Some(rows) }
    }

    /// Adds the arguments of `len` rows to columns that are written down. Those of rows that do not pass are NULL; with FILTER,
    /// a column before them says which do.
    pub(super) fn into_columns(self, len: usize, out: &mut Vec<Column>) {
        let all = self.args.into_iter().chain(self.order_args);
        let Some(rows) = self.rows else { return out.extend(all) };
        let mut places = vec![None; len];
        for (place, &row) in rows.iter().enumerate() {
            places[row as usize] = Some(place as u32);
        }
        out.push(Column::from_datums(&DataType::Bool, places.iter().map(|p| Datum::Bool(p.is_some()))));
        out.extend(all.map(|column| column.gather_optional(&places)));
    }

    /// The states of a [partial aggregate](super::partial) instead of arguments.
    pub(super) fn of_states(function: &AggregateFn, columns: &mut impl Iterator<Item = Column>) -> CallInput {
        CallInput {
            args: columns.take(function.state_types().len()).collect(),
            order_args: Vec::new(),
            rows: None,
        }
    }

    /// The inverse of [`Self::into_columns`].
    pub(super) fn from_columns(
        call: &AggregateCall,
        columns: &mut impl Iterator<Item = Column>,
    ) -> CallInput {
        let rows = call.filter.as_ref().and_then(|_| columns.next()).map(|passes| passes.expect_true_rows());
        let mut take = |count: usize| -> Vec<Column> {
            let taken = columns.take(count);
            match &rows {
                None => taken.collect(),
                Some(rows) => taken.map(|column| column.gather(rows)).collect(),
            }
        };
        let (args, order_args) = (take(call.args.len()), take(call.order_args.len()));
        CallInput { args, order_args, rows }
    }
}

/// The states of a call, one for each group.
pub(super) struct CallState<'a> {
    call: &'a AggregateCall,
    states: States<'a>,
    distinct: Option<DistinctArgs<'a>>,
    /// Rows to be sorted before they are fed: order arguments, arguments, group.
    ordered: Option<Sorter<'a>>,
    /// Bytes of the arguments that each group has kept, where the call collects them into one value.
    collected: Option<Vec<usize>>,
}

/// The function of a call with its state for each group.
enum States<'a> {
    BuiltIn(&'a AggregateFn, Vec<AggState>),
    Defined(&'a Folding, Vec<Folded>, Held),
}

/// What the states of a user's aggregate hold, which can't go into files. The most that they have held is reserved.
struct Held {
    now: usize,
    most: usize,
    reservation: Reservation,
}

impl States<'_> {
    async fn update(&mut self, ctx: Ctx<'_>, groups: &[u32], args: &[Column]) -> Result<()> {
        match self {
            States::BuiltIn(function, states) => ctx
                .stmt
                .eval
                .interruptible(|| function.update_groups(states, groups, &args.iter().collect::<Vec<_>>())),
            States::Defined(folding, states, held) => {
                for (row, group) in groups.iter().enumerate() {
                    let state = &mut states[*group as usize];
                    let before = state.heap_size();
                    state.step(ctx, folding, args, row).await?;
                    held.now = (held.now + state.heap_size()).saturating_sub(before);
                    held.reservation.grow(held.now.saturating_sub(held.most))?;
                    held.most = held.most.max(held.now);
                }
                Ok(())
            }
        }
    }
}

/// Arguments of a call with DISTINCT.
struct DistinctArgs<'a> {
    /// Those that were fed, with their groups.
    seen: GroupTable,
    /// Rows with arguments that are not among those, once they are too many: arguments, order arguments, group. They are
    /// sorted, so that equal ones come together.
    late: Option<Sorter<'a>>,
    is_closed: bool,
    /// By group and arguments.
    keys: Vec<SortKey>,
}

/// The columns that DISTINCT compares, among the arguments and the order arguments behind them.
fn compared(call: &AggregateCall) -> std::ops::Range<usize> {
    let args = call.args.len();
    if call.order_args.is_empty() { 0..args } else { args..args + call.order_args.len() }
}

fn groups_column(groups: &[u32]) -> Column {
    Column::Int(IntKind::Int, Vector::from_values(groups.iter().map(|group| i64::from(*group)).collect()))
}

/// Columns with a last one for the groups.
fn with_groups(columns: impl IntoIterator<Item = Column>, groups: &[u32]) -> Batch {
    Batch::new(columns.into_iter().chain([groups_column(groups)]).collect(), groups.len())
}

/// Takes the last column off.
fn split_groups(batch: Batch) -> (Vec<Column>, Vec<u32>) {
    let mut columns = batch.into_columns();
    let Some(Column::Int(_, groups)) = columns.pop() else { panic!("the last column has the groups") };
    (columns, groups.values.into_iter().map(|g| g as u32).collect())
}

impl<'a> CallState<'a> {
    /// What a group takes in memory.
    pub(super) const GROUP_BYTES: usize = size_of::<AggState>();

    pub(super) fn new(ctx: Ctx<'a>, call: &'a AggregateCall) -> Self {
        let key = |column| SortKey { column, descending: false, nulls_first: false };
        let group = call.args.len() + call.order_args.len();
        let keys = || [group].into_iter().chain(compared(call)).map(key).collect();
        let new = || {
            let values = if compared(call).start == 0 { &call.args } else { &call.order_args };
            let types: Vec<DataType> =
                values.iter().map(meridian_plan::Expr::ty).chain([DataType::Int8]).collect();
            DistinctArgs { seen: GroupTable::new(&types), late: None, is_closed: false, keys: keys() }
        };
        let collects = matches!(&call.function, Aggregation::BuiltIn(function) if function.collects());
        CallState {
            call,
            states: match &call.function {
                Aggregation::BuiltIn(function) => States::BuiltIn(function, Vec::new()),
                Aggregation::Defined(folding) => States::Defined(
                    folding,
                    Vec::new(),
                    Held { now: 0, most: 0, reservation: ctx.stmt.memory.reservation() },
                ),
            },
            distinct: call.distinct.then(new),
            ordered: (!call.order_by.is_empty()).then(|| Sorter::new(ctx.stmt, &call.order_by)),
            collected: collects.then(Vec::new),
        }
    }

    pub(super) fn add_group(&mut self) {
        if let Some(collected) = &mut self.collected {
            collected.push(0);
        }
        match &mut self.states {
            States::BuiltIn(function, states) => states.push(function.init()),
            States::Defined(folding, states, _) => states.push(Folded::new(folding)),
        }
    }

    /// There is no memory for more distinct arguments.
    pub(super) fn close(&mut self) {
        if let Some(distinct) = &mut self.distinct {
            distinct.is_closed = true;
        }
    }

    /// Takes arguments in; `groups` has the group of each row. Returns how many bytes it holds more than before.
    pub(super) async fn feed(&mut self, ctx: Ctx<'_>, input: &CallInput, groups: &[u32]) -> Result<usize> {
        let picked: Vec<u32>;
        let groups = match &input.rows {
            None => groups,
            Some(rows) => {
                picked = rows.iter().map(|&r| groups[r as usize]).collect();
                &picked
            }
        };
        let Some(distinct) = &mut self.distinct else {
            return self.take(ctx, &input.args, &input.order_args, groups).await;
        };
        let values = if compared(self.call).start == 0 { &input.args } else { &input.order_args };
        let (numbers, before) = (groups_column(groups), distinct.seen.heap_size());
        let keys: Vec<&Column> = values.iter().chain([&numbers]).collect();
        let (rows, late): (Vec<u32>, Vec<u32>) = if distinct.is_closed {
            let is_new = |row: &u32| {
                distinct.seen.find_hashed(&keys, *row as usize, hash_row(&keys, *row as usize)).is_none()
            };
            (Vec::new(), (0..groups.len() as u32).filter(is_new).collect())
        } else {
            (distinct.seen.insert_new(&keys, groups.len()), Vec::new())
        };
        let mut grown = distinct.seen.heap_size().saturating_sub(before);
        let gather = |columns: &[Column], rows: &[u32]| -> Vec<Column> {
            columns.iter().map(|c| c.gather(rows)).collect()
        };
        let groups_of = |rows: &[u32]| -> Vec<u32> { rows.iter().map(|&r| groups[r as usize]).collect() };
        if !late.is_empty() {
            let columns = gather(&input.args, &late).into_iter().chain(gather(&input.order_args, &late));
            let rows = with_groups(columns, &groups_of(&late));
            let sorter = distinct.late.get_or_insert_with(|| Sorter::new(ctx.stmt, distinct.keys.clone()));
            sorter.push(ctx.stmt, rows).await?;
        }
        if !rows.is_empty() {
            let (args, order_args) = (gather(&input.args, &rows), gather(&input.order_args, &rows));
            grown += self.take(ctx, &args, &order_args, &groups_of(&rows)).await?;
        }
        Ok(grown)
    }

    /// Takes [states](CallInput::of_states) in.
    pub(super) fn merge(&mut self, input: &CallInput, groups: &[u32]) -> Result<()> {
        let States::BuiltIn(function, states) = &mut self.states else {
            panic!("a user's aggregate is partial")
        };
        let mut parts = Vec::with_capacity(input.args.len());
        for (row, group) in groups.iter().enumerate() {
            parts.clear();
            parts.extend(input.args.iter().map(|column| column.get(row)));
            function.merge(&mut states[*group as usize], &function.import(&parts)?)?;
        }
        Ok(())
    }

    /// Counts arguments that the states will keep, and returns their bytes.
    ///
    /// # Errors
    /// 53200 when the value of one group outgrows the statement's memory: it can't go into files.
    fn collect(&mut self, ctx: Ctx<'_>, args: &[Column], groups: &[u32]) -> Result<usize> {
        let Some(collected) = &mut self.collected else { return Ok(0) };
        let size = |value: Datum| match value {
            Datum::Text(text) | Datum::Char(text) => text.len(),
            other => size_of::<Datum>() + other.heap_size(),
        };
        let mut all = 0;
        for (row, &group) in groups.iter().enumerate() {
            let bytes: usize = args.iter().map(|column| size(column.get(row))).sum();
            all += bytes;
            collected[group as usize] += bytes;
            ctx.stmt.memory.check(collected[group as usize])?;
        }
        Ok(all)
    }

    /// Feeds the states, or keeps the rows until all can be fed in their order. Returns the bytes that the states keep.
    async fn take(
        &mut self,
        ctx: Ctx<'_>,
        args: &[Column],
        order_args: &[Column],
        groups: &[u32],
    ) -> Result<usize> {
        let kept = self.collect(ctx, args, groups)?;
        match &mut self.ordered {
            Some(ordered) => {
                let columns = order_args.iter().chain(args).cloned();
                ordered.push(ctx.stmt, with_groups(columns, groups)).await?;
            }
            None => self.states.update(ctx, groups, args).await?,
        }
        Ok(kept)
    }

    /// Feeds distinct arguments that had no room before.
    async fn take_late(&mut self, ctx: Ctx<'_>, mut rows: SortedRows<'_>) -> Result<()> {
        let mut last: Option<Batch> = None;
        let group = self.call.args.len() + self.call.order_args.len();
        while let Some(batch) = rows.next(ctx.stmt).await? {
            let mut keys: Vec<usize> = compared(self.call).collect();
            keys.push(group);
            let same = |a: &Batch, row_a: usize, b: usize| {
                keys.iter().all(|&c| a.column(c).cmp_rows(row_a, batch.column(c), b).is_eq())
            };
            let is_fresh = |row: &u32| match (*row as usize, &last) {
                (0, None) => true,
                (0, Some(last)) => !same(last, 0, 0),
                (row, _) => !same(&batch, row - 1, row),
            };
            let fresh: Vec<u32> = (0..batch.len() as u32).filter(is_fresh).collect();
            let picked = batch.gather(&fresh);
            last = Some(batch.slice(batch.len() - 1..batch.len()));
            let (args, groups) = split_groups(picked);
            let (args, order_args) = args.split_at(self.call.args.len());
            self.take(ctx, args, order_args, &groups).await?;
        }
        Ok(())
    }

    /// The answers, by group.
    pub(super) async fn finish(mut self, ctx: Ctx<'a>) -> Result<Column> {
        if let Some(late) = self.distinct.take().and_then(|distinct| distinct.late) {
            let rows = late.finish(ctx.stmt).await?;
            self.take_late(ctx, rows).await?;
        }
        if let Some(ordered) = self.ordered.take() {
            let mut rows = ordered.finish(ctx.stmt).await?;
            while let Some(batch) = rows.next(ctx.stmt).await? {
                ctx.stmt.checkpoint().await?;
                let (columns, groups) = split_groups(batch);
                self.states.update(ctx, &groups, &columns[self.call.order_args.len()..]).await?;
            }
        }
        let mut out = Column::with_capacity(&self.call.function.result_type(), 0);
        match &self.states {
            States::BuiltIn(function, states) => {
                for state in states {
                    out.push(
                        ctx.stmt.eval.interruptible(|| function.finish(ctx.stmt.present_eval(), state))?,
                    );
                }
            }
            States::Defined(folding, states, _) => {
                for state in states {
                    out.push(state.finish(ctx, folding).await?);
                }
            }
        }
        Ok(out)
    }
}
