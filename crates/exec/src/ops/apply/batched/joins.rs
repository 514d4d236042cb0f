//! Hash joins and nested loops over the rows of many owners. One side may be a small table that all owners share.

use meridian_datum::{Column, DataType, Result};
use meridian_kv_api::Locking;
use meridian_plan::physical::{JoinKind, Spans};
use meridian_plan::{Expr, Operator as Op, Plan};

use super::suits::{is_common, suits};
use super::{Grouped, Run, given_up};
use crate::ops::build;
use crate::ops::groups::GroupTable;
use crate::ops::pairs::Pairs;

/// A join that reads both of its sides. A nested loop has no keys.
pub(super) struct Join<'a> {
    kind: JoinKind,
    sides: [&'a Plan; 2],
    keys: [&'a [Expr]; 2],
    on: Option<&'a Expr>,
}

/// True for a table scan that gives the same rows to all owners.
fn is_shared(plan: &Plan) -> bool {
    let Op::Scan(scan) = &plan.op else { return false };
    matches!(scan.spans, Spans::All)
        && scan.locking == Locking::PLAIN
        && !scan.for_update
        && scan.filter.iter().chain(&scan.limit).all(is_common)
}

/// True if values of both types fit into one column.
fn are_alike(a: &DataType, b: &DataType) -> bool {
    let is_text = |ty: &DataType| matches!(ty, DataType::Text | DataType::Varchar(_));
    a.same_type(b) || a.is_integer() && b.is_integer() || is_text(a) && is_text(b)
}

impl<'a> Join<'a> {
    pub(super) fn of(plan: &'a Plan) -> Option<Self> {
        Some(match &plan.op {
            Op::HashJoin(join) => Join {
                kind: join.kind,
                sides: [&join.left, &join.right],
                keys: [&join.left_keys[..], &join.right_keys[..]],
                on: join.on.as_ref(),
            },
            Op::NestedLoopJoin(join) => Join {
                kind: join.kind,
                sides: [&join.left, &join.right],
                keys: Default::default(),
                on: join.on.as_ref(),
            },
            _ => return None,
        })
    }

    pub(super) fn suits(&self) -> bool {
        let [left, right] = self.sides;
        matches!(self.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
            && self.keys.into_iter().flatten().chain(self.on).all(is_common)
            && self.keys[0].iter().zip(self.keys[1]).all(|(a, b)| are_alike(&a.ty(), &b.ty()))
            && match is_shared(left) {
                true => self.kind == JoinKind::Inner && suits(right),
                false => suits(left) && (is_shared(right) || suits(right)),
            }
    }
}

impl<'a> Run<'a> {
    /// The rows of a side. Shared ones are read once, as those of the first owner.
    async fn side(self, plan: &'a Plan) -> Result<Grouped> {
        if !is_shared(plan) {
            return self.rows(plan, usize::MAX).await;
        }
        let (mut out, mut scan) = (Grouped::empty(&plan.types, self.args.len()), build(self.ctx, plan)?);
        while let Some(batch) = scan.next().await? {
            if crate::large::in_batch(&batch) {
                return Err(given_up());
            }
            out.rows.append(&batch);
            self.check_size(out.rows.len(), out.rows.heap_size())?;
        }
        out.claim(0);
        Ok(out)
    }

    /// Numbers the keys of a side's rows in `table`, with their owners unless a side is shared. NULL has no number.
    async fn numbered(
        self,
        side: &Grouped,
        keys: &[Expr],
        table: &mut GroupTable,
        by_owner: bool,
    ) -> Result<Vec<Option<u32>>> {
        let (keys, owners) = (self.project(side, keys).await?, side.owner_column());
        let columns: Vec<&Column> = keys.columns().iter().chain(by_owner.then_some(&owners)).collect();
        if columns.is_empty() {
            return Ok(vec![Some(0); keys.len()]);
        }
        let numbers = table.insert_all(&columns, keys.len()).into_iter().enumerate();
        Ok(numbers
            .map(|(row, number)| (!columns.iter().any(|key| key.is_null(row))).then_some(number))
            .collect())
    }

    pub(super) async fn join_by_hash(self, join: Join<'a>, types: &[DataType]) -> Result<Grouped> {
        let [is_left_shared, is_right_shared] = join.sides.map(is_shared);
        let by_owner = !is_left_shared && !is_right_shared;
        let mut left = self.side(join.sides[0]).await?;
        let right = self.side(join.sides[1]).await?.only_whole();
        left.is_cut.iter_mut().zip(&right.is_cut).for_each(|(is_cut, other)| *is_cut |= *other);
        let key_types: Vec<DataType> =
            join.keys[0].iter().map(Expr::ty).chain(by_owner.then_some(DataType::Int8)).collect();
        let mut table = GroupTable::new(&key_types);
        let of_right = self.numbered(&right, join.keys[1], &mut table, by_owner).await?;
        let of_left = self.numbered(&left, join.keys[0], &mut table, by_owner).await?;
        let mut matches: Vec<Vec<u32>> = vec![Vec::new(); of_right.len()];
        for (row, number) in of_right.into_iter().enumerate() {
            if let Some(number) = number {
                matches[number as usize].push(row as u32);
            }
        }
        let mut pairs = Pairs::default();
        for (row, number) in of_left.into_iter().enumerate() {
            pairs.right.extend(number.and_then(|number| matches.get(number as usize)).into_iter().flatten());
            pairs.left.resize(pairs.right.len(), row as u32);
            self.check_size(pairs.left.len(), 0)?;
        }
        if is_left_shared {
            // Each pair gets a copy of its left row, which belongs to the owner of its right row.
            let mut both: Vec<(u32, u32)> = pairs.left.into_iter().zip(pairs.right).collect();
            both.sort_by_key(|(_, row)| right.owners[*row as usize]);
            let (lefts, rights): (Vec<u32>, Vec<u32>) = both.into_iter().unzip();
            if left.rows.rows_within(lefts.iter().copied().map(Some), super::BYTES_MAX.get()) < lefts.len() {
                return Err(given_up());
            }
            left.rows = left.rows.gather(&lefts);
            left.owners = rights.iter().map(|row| right.owners[*row as usize]).collect();
            pairs = Pairs { left: (0..lefts.len() as u32).collect(), right: rights };
        }
        Ok(self.join(left, &right.rows, pairs, (join.kind, join.on), types).await?.only_whole())
    }
}
