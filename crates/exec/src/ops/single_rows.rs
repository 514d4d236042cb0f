//! Passes rows one by one around calls with effects, so that each call sees what those of earlier rows have done.

use std::sync::atomic::Ordering;

use meridian_datum::Result;
use meridian_plan::{Expr, Plan, Stride};

use super::{BoxOperator, Next, Operator, Pieces, before_writes, build};
use crate::context::{Ctx, Statement};

impl Statement {
    /// `true` if the planner or a write has found calls that may depend on the statement's other work.
    pub(crate) fn takes_single_rows(&self) -> bool {
        self.planned.stride != Stride::Batches || self.has_single_rows.load(Ordering::Relaxed)
    }

    /// Makes calls with effects one row at a time, in the operators that are built from now on.
    pub fn take_single_rows(&self) {
        self.has_single_rows.store(true, Ordering::Relaxed);
    }
}

/// The input of an operator with these expressions.
pub(super) fn input_of_calls<'a, 'e>(
    ctx: Ctx<'a>,
    input: &'a Plan,
    exprs: impl IntoIterator<Item = &'e Expr>,
) -> Result<BoxOperator<'a>> {
    let mut exprs = exprs.into_iter();
    if ctx.stmt.takes_single_rows() {
        let mut shares_state = |e: &Expr| match e {
            Expr::Routine { routine, .. } => {
                ctx.stmt.catalog.reach(routine.desc.head.id).shares_session_state
            }
            _ => false,
        };
        let takes_turns = exprs.any(|e| e.has_effects() || e.any(&mut shares_state));
        return if takes_turns { single_rows(ctx, input) } else { build(ctx, input) };
    }
    let (built, mut writes) =
        (build(ctx, input)?, |e: &Expr| matches!(e, Expr::Routine { .. }) && e.is_volatile());
    Ok(if exprs.any(|e| e.any(&mut writes)) { before_writes(ctx, built) } else { built })
}

/// The rows of a plan in batches of one.
pub(crate) fn single_rows<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Result<BoxOperator<'a>> {
    let mut input = build(ctx, plan)?;
    if !ctx.stmt.planned.is_read_only && !plan.paces_effects() {
        input = before_writes(ctx, input);
    }
    Ok(Box::new(SingleRows { input, rest: Pieces::default() }))
}

struct SingleRows<'a> {
    input: BoxOperator<'a>,
    rest: Pieces,
}

impl Operator for SingleRows<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(row) = self.rest.take(1) {
                    return Ok(Some(row));
                }
                let Some(batch) = self.input.next().await? else { return Ok(None) };
                self.rest = Pieces::of(batch);
            }
        })
    }

    fn limit(&mut self, rows: usize) {
        self.input.limit(rows);
    }
}
