//! Equal aggregates of a statement: the first that is asked runs, and all read its rows.

use std::sync::Arc;

use meridian_plan::physical::{Aggregate, Twins};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::aggregate::AggregateOp;
use super::{Next, Operator};
use crate::context::Ctx;
use crate::spill::{RowStore, Spent, StoredRows};

type Rows = Arc<OnceCell<StoredRows>>;

/// The rows of a statement's equal aggregates.
#[derive(Default)]
pub(crate) struct TwinRows(Mutex<Vec<(Arc<Twins>, Rows)>>);

/// One of them.
pub(super) struct TwinOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a Aggregate,
    rows: Rows,
    next: usize,
}

impl<'a> TwinOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a Aggregate) -> Self {
        let mut all = ctx.stmt.twins.0.lock();
        let known =
            all.iter().find(|(twins, _)| Arc::ptr_eq(twins, &plan.twins)).map(|(_, rows)| rows.clone());
        let rows = known.unwrap_or_else(|| {
            let rows = Rows::default();
            all.push((plan.twins.clone(), rows.clone()));
            rows
        });
        TwinOp { ctx, plan, rows, next: 0 }
    }
}

impl Operator for TwinOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            let (ctx, plan) = (self.ctx, self.plan);
            let run = || async move {
                RowStore::new(ctx.stmt).fill(ctx, Box::new(AggregateOp::new(ctx, plan)?)).await
            };
            let rows = self.rows.get_or_try_init(run).await?;
            self.next += 1;
            rows.get(ctx.stmt, self.next - 1).await
        })
    }

    fn spent(&self) -> Spent {
        self.rows.get().map(StoredRows::spent).unwrap_or_default()
    }
}
