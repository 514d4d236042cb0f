//! Filters whose condition is the same for all rows.

use meridian_plan::{Expr, Plan};

use super::filter::FilterOp;
use super::{BoxOperator, JoinFilter, Next, Nothing, Operator, build};
use crate::context::Ctx;

/// Builds its input only if the condition is true, so that a partition which is not read costs one comparison.
pub(super) struct OnceOp<'a> {
    ctx: Ctx<'a>,
    /// The input and the condition, until rows are asked for.
    undecided: Option<(&'a Plan, &'a Expr)>,
    input: BoxOperator<'a>,
    /// The limit and the filters that the input has not been told yet.
    limit: Option<usize>,
    joins: Vec<JoinFilter>,
}

impl<'a> OnceOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, input: &'a Plan, condition: &'a Expr) -> Self {
        OnceOp {
            ctx,
            undecided: Some((input, condition)),
            input: Box::new(Nothing),
            limit: None,
            joins: Vec::new(),
        }
    }
}

impl Operator for OnceOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some((input, condition)) = self.undecided.take() {
                match self.ctx.constant(condition).await {
                    Ok(value) if value.expect_bool() == Some(true) => self.input = build(self.ctx, input)?,
                    Ok(_) => return Ok(None),
                    // A subquery may have met a conflict, or have had effects.
                    Err(error) if condition.has_subquery() => return Err(error),
                    // Other errors count once there is a row.
                    Err(_) => {
                        self.input = Box::new(FilterOp::new(build(self.ctx, input)?, self.ctx, condition))
                    }
                }
            }
            if let Some(rows) = self.limit.take() {
                self.input.limit(rows);
            }
            for filter in std::mem::take(&mut self.joins) {
                self.input.narrow(filter);
            }
            self.input.next().await
        })
    }

    fn limit(&mut self, rows: usize) {
        self.limit = Some(rows);
    }

    fn narrow(&mut self, filter: JoinFilter) {
        self.joins.push(filter);
    }
}
