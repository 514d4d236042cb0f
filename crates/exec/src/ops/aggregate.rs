//! Hash aggregation.
//!
//! When a table of groups is full, it takes no more. Rows of other groups are written into partitions by the hash of their
//! group, and aggregated after the input's end, each partition with a new table. So each group sees all of its rows in
//! their order, in one table. Where rows come in the order of their groups, a table is answered once it has a batch of them.

use std::sync::Arc;

use meridian_datum::{Batch, Column, DataType, Datum, Result};
use meridian_plan::physical::Aggregate;

use super::calls::{CallInput, CallState};
use super::extremes::CollatedExtreme;
use super::filter::project;
use super::groups::{GroupTable, hash_row};
use super::partial::Partial;
use super::{BATCH_ROWS, BoxOperator, JoinFilter, Next, Operator, Pieces, build};
use crate::context::Ctx;
use crate::memory::Share;
use crate::spill::{LEVELS, Part, Partitions, Spent};

/// Groups and aggregates.
pub(super) struct AggregateOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a Aggregate,
    key_types: Vec<DataType>,
    input: Option<BoxOperator<'a>>,
    /// What the input has made of its rows already.
    partial: Option<Arc<Partial>>,
    /// What joins above have told of the keys.
    joins: Vec<JoinFilter>,
    /// The first rows of the next table.
    carried: Option<Batch>,
    /// What is still to be answered, the next one last.
    rest: Vec<Rest<'a>>,
    pieces: Pieces,
    /// Input rows that are not taken in yet, and how many are taken at a time.
    unread: Pieces,
    rows_max: usize,
    spent: Spent,
}

/// Groups that are still to be answered.
enum Rest<'a> {
    Groups(GroupingSet<'a>),
    /// Rows of groups that had no room in the table of the columns' grouping set, and how often they were split.
    Rows {
        of: Vec<usize>,
        part: Part,
        level: u32,
    },
}

impl<'a> AggregateOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a Aggregate) -> Result<Self> {
        let partial = Partial::of(plan).map(Arc::new);
        let args = plan.aggregates.iter().flat_map(|call| call.args.iter().chain(&call.filter));
        let mut input = match partial {
            Some(_) => build(ctx, &plan.input)?,
            None => super::input_of_calls(ctx, &plan.input, args.chain(&plan.group_by))?,
        };
        partial.iter().for_each(|partial| input.aggregate(partial));
        Ok(AggregateOp {
            ctx,
            plan,
            key_types: plan.group_by.iter().map(meridian_plan::Expr::ty).collect(),
            input: Some(input),
            partial,
            joins: Vec::new(),
            carried: None,
            rest: Vec::new(),
            pieces: Pieces::default(),
            unread: Pieces::default(),
            rows_max: first_rows(plan),
            spent: Spent::default(),
        })
    }

    async fn read(&mut self, input: &mut BoxOperator<'a>) -> Result<Option<Batch>> {
        if self.rows_max == usize::MAX || self.partial.is_some() {
            return input.next().await;
        }
        if let Some(piece) = self.unread.take(self.rows_max) {
            return Ok(Some(piece));
        }
        self.unread = Pieces::of(input.next().await?.unwrap_or_default());
        Ok(self.unread.take(self.rows_max))
    }

    async fn run(&mut self, mut input: BoxOperator<'a>) -> Result<()> {
        let all: Vec<usize> = (0..self.key_types.len()).collect();
        let sets = self.plan.grouping_sets.clone().unwrap_or_else(|| vec![all]);
        let new = |columns| GroupingSet::new(self, columns, 0);
        let mut sets: Vec<GroupingSet<'_>> = sets.into_iter().map(new).collect();
        let mut first = self.carried.take();
        while self.carried.is_none()
            && let Some(mut batch) =
                if first.is_some() { first.take() } else { self.read(&mut input).await? }
        {
            self.ctx.stmt.checkpoint().await?;
            let mut keys = match self.partial {
                Some(_) => Batch::new(batch.columns()[..self.key_types.len()].to_vec(), batch.len()),
                None => project(self.ctx, &self.plan.group_by, &batch).await?,
            };
            // The input has dropped only some rows of these groups, and an aggregate of the rest might be an error.
            if !self.joins.is_empty() {
                let rows = JoinFilter::passing(&self.joins, &keys);
                if rows.is_empty() {
                    continue;
                }
                (batch, keys) = (batch.gather(&rows), keys.gather(&rows));
            }
            if self.plan.input_sorted && BATCH_ROWS.is_reached_by(sets[0].groups.len()) {
                let last = batch.len() - 1;
                let is_other = |row: &usize| !keys.columns().iter().all(|key| key.eq_rows(*row, key, last));
                if let Some(end) = (0..last).rfind(is_other).map(|row| row + 1) {
                    self.carried = Some(batch.slice(end..last + 1));
                    batch.truncate(end);
                    keys.truncate(end);
                }
            }
            let (keys, len) = (keys.into_columns(), batch.len());
            let mut inputs = Vec::with_capacity(self.plan.aggregates.len());
            if self.partial.is_some() {
                inputs = self.inputs(std::mem::take(&mut batch).into_columns().into_iter().skip(keys.len()));
            } else {
                for call in &self.plan.aggregates {
                    inputs.push(match CollatedExtreme::of_call(call) {
                        Some(extreme) => {
                            let columns: Vec<&Column> = keys.iter().collect();
                            let groups = GroupTable::new(&self.key_types).insert_all(&columns, len);
                            CallInput::of_argument(extreme.argument(self.ctx.scope(), &batch, &groups)?)
                        }
                        None => CallInput::evaluate(self.ctx, call, &batch).await?,
                    });
                }
            }
            if self.rows_max != usize::MAX {
                let bytes: usize =
                    keys.iter().map(Column::heap_size).chain(inputs.iter().map(CallInput::heap_size)).sum();
                self.rows_max = (super::BATCH_BYTES.get() * len / bytes.max(1))
                    .clamp(1, 8 * self.rows_max.min(BATCH_ROWS.get()));
            }
            for (at, set) in sets.iter_mut().enumerate() {
                self.ctx.stmt.checkpoint().await?;
                let columns: Vec<&Column> = set.columns.iter().map(|&c| &keys[c]).collect();
                let own = match self.plan.direct_arguments.iter().any(|argument| argument.set == at) {
                    true => Some(Box::pin(self.with_keys_left_out(at, &inputs, &batch)).await?),
                    false => None,
                };
                set.feed(self.ctx, &columns, own.as_deref().unwrap_or(&inputs), len).await?;
            }
        }
        self.input = self.carried.is_some().then_some(input);
        self.rest = sets.into_iter().rev().map(Rest::Groups).collect();
        Ok(())
    }

    /// The inputs of the calls for a grouping set that leaves out a key which is read before WITHIN GROUP.
    async fn with_keys_left_out(
        &self,
        set: usize,
        inputs: &[CallInput],
        batch: &Batch,
    ) -> Result<Vec<CallInput>> {
        let all: Vec<u32> = (0..batch.len() as u32).collect();
        let mut own: Vec<CallInput> = inputs.iter().map(|input| input.gather(&all, batch.len())).collect();
        for argument in self.plan.direct_arguments.iter().filter(|argument| argument.set == set) {
            own[argument.call].replace(self.ctx, argument.position, &argument.value, batch).await?;
        }
        Ok(own)
    }

    /// What the calls take in, from the columns behind the keys of a partial aggregate or of a partition.
    fn inputs(&self, mut columns: impl Iterator<Item = Column>) -> Vec<CallInput> {
        match &self.partial {
            Some(partial) => {
                partial.calls.iter().map(|call| CallInput::of_states(&call.function, &mut columns)).collect()
            }
            None => {
                self.plan.aggregates.iter().map(|call| CallInput::from_columns(call, &mut columns)).collect()
            }
        }
    }

    /// Aggregates rows of a partition.
    async fn aggregate_part(&self, columns: Vec<usize>, part: &Part, level: u32) -> Result<GroupingSet<'a>> {
        let mut set = GroupingSet::new(self, columns, level);
        let mut rows = part.reader(self.ctx);
        while let Some(batch) = rows.next().await? {
            self.ctx.stmt.checkpoint().await?;
            let len = batch.len();
            let mut columns = batch.into_columns().into_iter();
            let keys: Vec<Column> = columns.by_ref().take(set.columns.len()).collect();
            let inputs = self.inputs(columns);
            set.feed(self.ctx, &keys.iter().collect::<Vec<_>>(), &inputs, len).await?;
        }
        Ok(set)
    }
}

impl Operator for AggregateOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(piece) = self.pieces.next() {
                    return Ok(Some(piece));
                }
                self.ctx.stmt.checkpoint().await?;
                match self.rest.pop() {
                    Some(Rest::Groups(mut set)) => {
                        if let Some(late) = set.late.take() {
                            self.spent.disk += late.bytes();
                            let parts = late.finish(self.ctx.stmt).await?.into_iter().flatten();
                            let (of, level) = (&set.columns, set.level + 1);
                            self.rest.extend(parts.map(|part| Rest::Rows { of: of.clone(), part, level }));
                        }
                        self.spent.batches += 1;
                        self.spent.memory = self.spent.memory.max(set.share.peak() as u64);
                        self.pieces = Pieces::of(set.finish(self.ctx, &self.key_types).await?);
                    }
                    Some(Rest::Rows { of, part, level }) => {
                        let set = self.aggregate_part(of, &part, level).await?;
                        self.rest.push(Rest::Groups(set));
                    }
                    None => match self.input.take() {
                        Some(input) => self.run(input).await?,
                        None => return Ok(None),
                    },
                }
            }
        })
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if let Some(input) = &mut self.input
            && self.plan.grouping_sets.is_none()
            && filter.column < self.key_types.len()
            && let Some(below) = filter.clone().below(&self.plan.group_by)
        {
            input.narrow(below);
            self.joins.push(filter);
        }
    }

    fn spent(&self) -> Spent {
        self.spent
    }
}

/// The rows that an aggregate takes in at first. Where keys or arguments may be wide, it begins with one and follows their size.
fn first_rows(plan: &Aggregate) -> usize {
    let args = plan.aggregates.iter().flat_map(|call| call.args.iter().chain(&call.order_args));
    if args.chain(&plan.group_by).any(super::filter::may_be_wide) { 1 } else { usize::MAX }
}

/// The groups of one grouping set.
struct GroupingSet<'a> {
    /// Positions in GROUP BY that take part.
    columns: Vec<usize>,
    groups: GroupTable,
    calls: Vec<CallState<'a>>,
    /// The calls take in states, not arguments.
    merges: bool,
    share: Share,
    accounted: usize,
    level: u32,
    /// Rows of groups that are not in the table, once that is full.
    late: Option<Partitions>,
}

impl<'a> GroupingSet<'a> {
    fn new(of: &AggregateOp<'a>, columns: Vec<usize>, level: u32) -> Self {
        let (ctx, plan, key_types) = (of.ctx, of.plan, &of.key_types);
        let groups = GroupTable::new(columns.iter().map(|&c| &key_types[c]));
        let mut set = GroupingSet {
            columns,
            groups,
            calls: plan.aggregates.iter().map(|call| CallState::new(ctx, call)).collect(),
            merges: of.partial.is_some(),
            share: ctx.stmt.memory.share(),
            accounted: 0,
            level,
            late: None,
        };
        if set.columns.is_empty() {
            // The group of all rows exists even without any.
            set.groups.insert(&[], 0);
            set.add_states();
        }
        set
    }

    fn add_states(&mut self) {
        self.calls.iter_mut().for_each(CallState::add_group);
    }

    /// Takes rows in: their keys, and the arguments of the calls.
    async fn feed(&mut self, ctx: Ctx<'_>, keys: &[&Column], inputs: &[CallInput], len: usize) -> Result<()> {
        if self.late.is_some() {
            return self.feed_known(ctx, keys, inputs, len).await;
        }
        let known = self.groups.len();
        let numbers = if keys.is_empty() { vec![0; len] } else { self.groups.insert_all(keys, len) };
        (known..self.groups.len()).for_each(|_| self.add_states());
        self.update(ctx, inputs, &numbers).await?;
        if self.share.is_full(0) {
            self.calls.iter_mut().for_each(CallState::close);
            // A single group needs no partitions.
            if !keys.is_empty() && self.level < LEVELS {
                self.late = Some(Partitions::new(ctx.stmt, self.level)?);
            }
        }
        Ok(())
    }

    async fn update(&mut self, ctx: Ctx<'_>, inputs: &[CallInput], groups: &[u32]) -> Result<()> {
        let mut grown = 0;
        for (call, input) in self.calls.iter_mut().zip(inputs) {
            if self.merges {
                call.merge(input, groups)?;
            } else {
                grown += call.feed(ctx, input, groups).await?;
            }
        }
        let size = self.groups.heap_size() + self.groups.len() * self.calls.len() * CallState::GROUP_BYTES;
        grown += size.saturating_sub(self.accounted);
        self.accounted = self.accounted.max(size);
        self.share.grow(grown)
    }

    /// The same when the table is full.
    async fn feed_known(
        &mut self,
        ctx: Ctx<'_>,
        keys: &[&Column],
        inputs: &[CallInput],
        len: usize,
    ) -> Result<()> {
        let (mut known, mut numbers) = (Vec::new(), Vec::new());
        let (mut late, mut hashes) = (Vec::new(), Vec::new());
        for row in 0..len {
            let hash = hash_row(keys, row);
            match self.groups.find_hashed(keys, row, hash) {
                Some(group) => {
                    known.push(row as u32);
                    numbers.push(group);
                }
                None => {
                    late.push(row as u32);
                    hashes.push(hash);
                }
            }
        }
        if !known.is_empty() {
            let picked: Vec<CallInput> = inputs.iter().map(|input| input.gather(&known, len)).collect();
            self.update(ctx, &picked, &numbers).await?;
        }
        if late.is_empty() {
            return Ok(());
        }
        let mut columns: Vec<Column> = keys.iter().map(|key| key.gather(&late)).collect();
        inputs.iter().for_each(|input| input.gather(&late, len).into_columns(late.len(), &mut columns));
        let rows = Batch::new(columns, late.len());
        let partitions = self.late.as_mut().expect("the table is full");
        partitions.push(ctx.stmt, &rows, 0..late.len() as u32, &hashes).await
    }

    async fn finish(self, ctx: Ctx<'a>, key_types: &[DataType]) -> Result<Batch> {
        let len = self.groups.len();
        let mut held = self.groups.into_keys().into_iter();
        let mut columns: Vec<Option<Column>> = key_types.iter().map(|_| None).collect();
        for &c in &self.columns {
            columns[c] = held.next();
        }
        let mut out: Vec<Column> = columns
            .into_iter()
            .zip(key_types)
            .map(|(c, t)| c.unwrap_or_else(|| Column::constant(t, &Datum::Null, len)))
            .collect();
        for call in self.calls {
            out.push(call.finish(ctx).await?);
        }
        Ok(Batch::new(out, len))
    }
}
