//! The operators that compute, over the rows of many owners.

use meridian_datum::{Batch, Column, DataType, Datum, Result};
use meridian_plan::Expr;
use meridian_plan::physical::{Aggregate, Apply, JoinKind, SortKey, TableFunction};

use super::suits::is_correlated;
use super::{Grouped, OWNER_ROWS_MAX, Run, given_up};
use crate::eval::Row;
use crate::ops::calls::{CallInput, CallState};
use crate::ops::filter::{limit_value, offset_value, passing};
use crate::ops::groups::GroupTable;
use crate::ops::pairs::{Joined, Pairs, filter_pairs};
use crate::ops::table_function::TableFunctionOp;
use crate::spill::sorted_rows;

/// Sorts the rows of each owner, stably.
pub(super) fn sorted(input: Grouped, keys: &[SortKey]) -> Grouped {
    if input.rows.is_empty() {
        return input;
    }
    let mut columns = vec![input.owner_column()];
    let mut all = vec![SortKey { column: 0, descending: false, nulls_first: false }];
    for key in keys {
        all.push(SortKey { column: columns.len(), ..*key });
        columns.push(input.rows.column(key.column).clone());
    }
    let order = sorted_rows(&all, &Batch::new(columns, input.rows.len()));
    input.gather(&order)
}

/// The first `count` rows or groups of each owner, and further rows while their keys are equal.
pub(super) fn head(mut input: Grouped, keys: &[usize], count: usize, counts_groups: bool) -> Grouped {
    let (mut kept, mut from) = (Vec::new(), 0);
    for run in input.owners.chunk_by(|a, b| a == b) {
        let mut counted = 0;
        for row in from..from + run.len() {
            let is_tie = row > from
                && keys.iter().map(|at| input.rows.column(*at)).all(|key| key.eq_rows(row - 1, key, row));
            if !is_tie && counted >= count {
                input.is_cut[run[0] as usize] = false;
                break;
            }
            counted += usize::from(!(is_tie && counts_groups));
            kept.push(row as u32);
        }
        from += run.len();
    }
    input.gather(&kept)
}

/// Numbers the distinct `keys` within owners. Returns each row's number, and the first row of each number.
fn groups(input: &Grouped, keys: &Batch, types: &[DataType]) -> (Vec<u32>, Vec<u32>) {
    let owners = input.owner_column();
    let columns: Vec<&Column> = keys.columns().iter().chain([&owners]).collect();
    let numbers = GroupTable::new(types.iter().chain([&DataType::Int8])).insert_all(&columns, keys.len());
    let mut firsts = Vec::new();
    for (row, number) in numbers.iter().enumerate() {
        if *number as usize == firsts.len() {
            firsts.push(row as u32);
        }
    }
    (numbers, firsts)
}

pub(super) fn distinct(input: Grouped, types: &[DataType]) -> Grouped {
    let (_, firsts) = groups(&input, &input.rows, types);
    input.gather(&firsts)
}

/// The first row of each run of equal keys.
pub(super) fn distinct_on(input: Grouped, keys: &[usize]) -> Grouped {
    let is_tie = |row: usize| {
        row > 0
            && input.owners[row - 1] == input.owners[row]
            && keys.iter().map(|at| input.rows.column(*at)).all(|key| key.eq_rows(row - 1, key, row))
    };
    let firsts: Vec<u32> = (0..input.owners.len() as u32).filter(|row| !is_tie(*row as usize)).collect();
    input.gather(&firsts)
}

pub(super) fn union_all(mut left: Grouped, right: Grouped) -> Grouped {
    let right = right.without(&left.is_cut);
    left.rows.append(&right.rows);
    left.owners.extend(right.owners);
    left.is_cut.iter_mut().zip(right.is_cut).for_each(|(is_cut, other)| *is_cut |= other);
    let mut order: Vec<u32> = (0..left.owners.len() as u32).collect();
    order.sort_by_key(|row| left.owners[*row as usize]);
    left.gather(&order)
}

impl<'a> Run<'a> {
    /// The values of OFFSET and LIMIT.
    pub(super) async fn bounds(self, offset: Option<&Expr>, limit: Option<&Expr>) -> Result<(usize, usize)> {
        let skip = offset_value(self.ctx, offset).await?;
        let pass = limit_value(self.ctx, limit).await?.unwrap_or(u64::MAX);
        Ok((usize::try_from(skip).unwrap_or(usize::MAX), usize::try_from(pass).unwrap_or(usize::MAX)))
    }

    async fn column(self, input: &Grouped, e: &Expr) -> Result<Column> {
        if !is_correlated(e) && !input.rows.is_empty() {
            let resolved = self.ctx.resolve([e], &input.rows).await?;
            let columns =
                self.ctx.scope_with(&resolved).narrow_columns(std::slice::from_ref(e), &input.rows)?;
            return columns.and_then(|mut columns| columns.pop()).ok_or_else(given_up);
        }
        let (mut column, mut bytes) = (Column::with_capacity(&e.ty(), input.rows.len()), 0);
        for (row, owner) in input.owners.iter().enumerate() {
            let value = self.ctx_of(*owner as usize).value(e, Row::Batch(&input.rows, row)).await?;
            bytes += value.heap_size();
            self.check_size(0, bytes)?;
            column.push(value);
        }
        Ok(column)
    }

    pub(super) async fn project(self, input: &Grouped, exprs: &[Expr]) -> Result<Batch> {
        let mut columns = Vec::with_capacity(exprs.len());
        for e in exprs {
            columns.push(self.column(input, e).await?);
        }
        Ok(Batch::new(columns, input.rows.len()))
    }

    pub(super) async fn filter(self, input: Grouped, condition: Option<&Expr>) -> Result<Grouped> {
        let rows = match condition {
            None => return Ok(input),
            Some(e) if is_correlated(e) => self.column(&input, e).await?.expect_true_rows(),
            Some(_) => passing(self.ctx, condition, &input.rows).await?,
        };
        Ok(input.gather(&rows))
    }

    pub(super) async fn values(self, rows: &[Vec<Expr>], types: &[DataType]) -> Result<Grouped> {
        let (mut out, mut values, mut bytes) = (Grouped::empty(types, self.args.len()), Vec::new(), 0);
        for owner in 0..self.args.len() {
            for row in rows {
                values.clear();
                for e in row {
                    values.push(self.ctx_of(owner).constant(e).await?);
                }
                bytes += values.iter().map(Datum::heap_size).sum::<usize>();
                self.check_size(out.rows.len(), bytes)?;
                out.rows.push_row(&values);
            }
            out.claim(owner);
        }
        Ok(out)
    }

    pub(super) async fn function(
        self,
        function: &'a TableFunction,
        types: &'a [DataType],
        wanted: usize,
    ) -> Result<Grouped> {
        let (mut out, mut bytes) = (Grouped::empty(types, self.args.len()), 0);
        for owner in 0..self.args.len() {
            let mut op = TableFunctionOp::new(self.ctx_of(owner), function, types);
            let (added, has_ended) =
                op.append_to(&mut out.rows, wanted.clamp(1, OWNER_ROWS_MAX.get())).await?;
            out.claim(owner);
            out.is_cut[owner] = !has_ended;
            bytes += added;
            self.check_size(out.rows.len(), bytes)?;
        }
        Ok(out)
    }

    pub(super) async fn aggregate(self, plan: &'a Aggregate) -> Result<Grouped> {
        let input = self.rows(&plan.input, usize::MAX).await?.only_whole();
        let (numbers, owners, mut columns): (Vec<u32>, Vec<u32>, _) = if plan.group_by.is_empty() {
            (input.owners.clone(), (0..self.args.len() as u32).collect(), Vec::new())
        } else {
            let keys = self.project(&input, &plan.group_by).await?;
            let (numbers, firsts) =
                groups(&input, &keys, &plan.group_by.iter().map(Expr::ty).collect::<Vec<_>>());
            (
                numbers,
                firsts.iter().map(|row| input.owners[*row as usize]).collect(),
                keys.gather(&firsts).into_columns(),
            )
        };
        for call in &plan.aggregates {
            let mut state = CallState::new(self.ctx, call);
            owners.iter().for_each(|_| state.add_group());
            if !input.rows.is_empty() {
                let arguments = CallInput::evaluate(self.ctx, call, &input.rows).await?;
                self.check_size(0, arguments.heap_size())?;
                state.feed(self.ctx, &arguments, &numbers).await?;
            }
            columns.push(state.finish(self.ctx).await?);
        }
        Ok(Grouped { rows: Batch::new(columns, owners.len()), owners, is_cut: input.is_cut }.only_whole())
    }

    /// A LATERAL within the plan: the left rows of all owners are the owners of its right side.
    pub(super) async fn apply(self, apply: &'a Apply, types: &[DataType], wanted: usize) -> Result<Grouped> {
        let mut left =
            self.rows(&apply.left, self.before_filter(wanted, apply.kind != JoinKind::Left)).await?;
        let values = self.project(&left, &apply.args).await?;
        let args: Vec<Vec<Datum>> = (0..values.len()).map(|row| values.row(row)).collect();
        let (inner, enough) = (Run { args: &args, ..self }, crate::ops::apply::rows_needed(apply));
        let right = inner.rows(&apply.right, enough).await?.limited(0, enough);
        let mut has_gaps = vec![false; self.args.len()];
        for (owner, is_cut) in left.owners.iter().zip(&right.is_cut) {
            has_gaps[*owner as usize] |= *is_cut;
            left.is_cut[*owner as usize] |= *is_cut;
        }
        let pairs = Pairs { right: (0..right.rows.len() as u32).collect(), left: right.owners };
        Ok(self
            .join(left, &right.rows, pairs, (apply.kind, apply.on.as_ref()), types)
            .await?
            .without(&has_gaps))
    }

    /// The output of a join, given the pairs whose keys match.
    pub(super) async fn join(
        self,
        left: Grouped,
        right: &Batch,
        pairs: Pairs,
        (kind, on): (JoinKind, Option<&Expr>),
        types: &[DataType],
    ) -> Result<Grouped> {
        let pairs = filter_pairs(self.ctx, on, &left.rows, right, pairs).await?;
        let mut joined = Joined::of(kind, 0..left.rows.len(), pairs);
        let owners: Vec<u32> = joined.left_rows().iter().map(|row| left.owners[*row as usize]).collect();
        let (mut rows, mut bytes) = (Batch::with_capacity(types, owners.len()), 0);
        while let Some(piece) = joined.next(&left.rows, right) {
            bytes += piece.heap_size();
            self.check_size(owners.len(), bytes)?;
            rows.append(&piece);
        }
        Ok(Grouped { rows, owners, is_cut: left.is_cut })
    }
}
