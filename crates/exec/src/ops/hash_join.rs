//! The keys of a hash join.

use meridian_datum::{Batch, Column, Result};
use meridian_plan::physical::{HashJoin, Operator};
use meridian_plan::{Expr, Plan};
use meridian_tuning::tunable;

use super::filter::project;
use super::groups::{Chains, Link, columns_of, hash_rows};
use super::join::JoinOp;
use super::join_filter::JoinFilter;
use crate::context::Ctx;

/// Rows that are hashed between two looks for a cancellation.
const STEP_ROWS: usize = 1 << 16;

tunable! {
    /// A scan of other nodes' rows sends them the filters that it has when it begins. With more rows than these that is worth more than
    /// beginning beside the right input.
    const ROWS_WORTH_A_ROUND_TRIP: f64 = 16_384.0, eager = 0.0;
}

/// Keys of both sides and the hash table over the right ones.
pub(super) struct HashKeys<'a> {
    left_exprs: &'a [Expr],
    right_exprs: &'a [Expr],
    right: Vec<Column>,
    chains: Chains,
    /// Right rows with a NULL in the key.
    with_null: Vec<u32>,
    filters: bool,
    /// The estimated rows that a filter would be applied to.
    probes: f64,
    /// The left input begins only when it has the filters.
    pub(super) holds_back_left: bool,
}

impl<'a> HashKeys<'a> {
    /// Whether a key may have another value at the next look.
    pub(super) fn is_volatile(&self) -> bool {
        self.left_exprs.iter().chain(self.right_exprs).any(Expr::is_volatile)
    }

    /// The hashes by which left rows are split.
    pub(super) async fn left_hashes(&self, ctx: Ctx<'_>, rows: &Batch) -> Result<Vec<u64>> {
        hashes(ctx, self.left_exprs, rows).await
    }

    /// Those of right rows. Equal keys have equal ones.
    pub(super) async fn right_hashes(&self, ctx: Ctx<'_>, rows: &Batch) -> Result<Vec<u64>> {
        hashes(ctx, self.right_exprs, rows).await
    }

    /// Hashes the right rows, in the place of those before.
    pub(super) async fn read(&mut self, ctx: Ctx<'_>, right: &Batch) -> Result<()> {
        self.with_null.clear();
        self.right = project(ctx, self.right_exprs, right).await?.into_columns();
        let columns: Vec<&Column> = self.right.iter().collect();
        self.chains = Chains::with_capacity(right.len());
        for (row, hash) in hash_rows(&columns, right.len()).into_iter().enumerate() {
            if row % STEP_ROWS == 0 {
                ctx.stmt.checkpoint().await?;
            }
            if columns.iter().any(|c| c.is_null(row)) {
                self.with_null.push(row as u32);
                self.chains.push_unreachable();
            } else {
                self.chains.push(hash);
            }
        }
        Ok(())
    }

    /// What left rows need in order to have a match.
    pub(super) fn filters(&self) -> impl Iterator<Item = JoinFilter> {
        let keys = self.left_exprs.iter().zip(&self.right).filter(|_| self.filters);
        keys.filter_map(|(key, keys)| JoinFilter::new(key, keys, self.probes))
    }

    /// The keys of left rows, and the searches for their matches.
    pub(super) async fn left_columns(&self, ctx: Ctx<'_>, left: &Batch) -> Result<(Vec<Column>, Vec<Link>)> {
        let keys = project(ctx, self.left_exprs, left).await?;
        let hashes = hash_rows(&columns_of(&keys), left.len());
        Ok((keys.into_columns(), self.chains.searches(&hashes)))
    }

    /// Appends the right rows whose keys equal those of a left row, in their order. Right rows with a NULL are in no chain,
    /// so that a left one with a NULL equals none.
    #[inline]
    pub(super) fn candidates(&self, left: &[Column], row: usize, mut search: Link, out: &mut Vec<u32>) {
        let first = out.len();
        while let Some(r) = self.next_equal(left, row, &mut search) {
            out.push(r);
        }
        if out.len() > first + 1 {
            out[first..].reverse();
        }
    }

    /// The next of those rows, latest first.
    #[inline]
    pub(super) fn next_equal(&self, left: &[Column], row: usize, search: &mut Link) -> Option<u32> {
        loop {
            let r = self.chains.advance(search)?;
            if self.right.iter().zip(left).all(|(a, b)| a.eq_rows(r as usize, b, row)) {
                return Some(r);
            }
        }
    }

    /// The next right row whose comparison with a left row is NULL: some key is NULL on either side, and no key
    /// differs. `passed` counts the rows that were looked at.
    pub(super) fn next_unknown(&self, left: &[Column], row: usize, passed: &mut usize) -> Option<u32> {
        let left_null = left.iter().any(|c| c.is_null(row));
        let count = if left_null { self.chains.len() } else { self.with_null.len() };
        while *passed < count {
            let r = if left_null { *passed } else { self.with_null[*passed] as usize };
            *passed += 1;
            let mut keys = self.right.iter().zip(left);
            if keys.all(|(a, b)| a.is_null(r) || b.is_null(row) || a.cmp_rows(r, b, row).is_eq()) {
                return Some(r as u32);
            }
        }
        None
    }
}

async fn hashes(ctx: Ctx<'_>, exprs: &[Expr], rows: &Batch) -> Result<Vec<u64>> {
    let keys = project(ctx, exprs, rows).await?;
    Ok(hash_rows(&columns_of(&keys), rows.len()))
}

/// The rows that a filter of a plan's rows is applied to.
fn rows_to_narrow(plan: &Plan) -> f64 {
    match &plan.op {
        Operator::Project { input, .. } | Operator::Filter { input, .. } => rows_to_narrow(input),
        Operator::Aggregate(aggregate) => aggregate.input.rows,
        _ => plan.rows,
    }
}

/// `false` if no table lies beneath a plan, so that a filter would be made in vain.
fn can_narrow(plan: &Plan) -> bool {
    match &plan.op {
        Operator::Project { input, .. } | Operator::Filter { input, .. } => can_narrow(input),
        Operator::TableFunction { .. } | Operator::VirtualScan { .. } | Operator::Values { .. } => false,
        _ => true,
    }
}

/// An equi-join.
pub(super) struct HashJoinOp;

impl HashJoinOp {
    #[allow(clippy::new_ret_no_self)]
    pub(super) fn new<'a>(ctx: Ctx<'a>, join: &'a HashJoin) -> Result<JoinOp<'a>> {
        let filters = join.filters && ctx.stmt.planned.is_read_only && can_narrow(&join.left);
        let keys = HashKeys {
            left_exprs: &join.left_keys,
            right_exprs: &join.right_keys,
            right: Vec::new(),
            chains: Chains::with_capacity(0),
            with_null: Vec::new(),
            filters,
            probes: rows_to_narrow(&join.left),
            holds_back_left: filters && ROWS_WORTH_A_ROUND_TRIP.is_exceeded_by(rows_to_narrow(&join.left)),
        };
        JoinOp::new(ctx, join.kind, &join.left, &join.right, join.on.as_ref(), Some(keys))
    }
}
