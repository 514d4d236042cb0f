//! Slow expressions of a select list move above its LIMIT, so that they are computed for the wanted rows only.

use meridian_datum::DataType;

use super::estimate::Estimator;
use super::push_down::push_down;
use super::scalar;
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Rel};
use crate::physical::JoinKind;

/// Rewrites LIMIT and what is below it.
pub(super) fn limit(mut input: Rel, limit: Option<Expr>, offset: Option<Expr>, est: &Estimator<'_>) -> Rel {
    let mut late = Vec::new();
    if let Some(limit) = limit.as_ref().filter(|_| est.guide.enabled.has(PlanMethod::LimitPushdown)) {
        let wanted = est.guide.limit_rows(limit);
        late = take(&mut input, ColSet::new(), wanted, est);
    }
    Rel::Limit { input: Box::new(push_down(input, Conjuncts::none(), est)), limit, offset }.extended(late)
}

/// Takes the slow columns that are not `read` below the limit out of a tree, which then outputs their inputs instead.
fn take(rel: &mut Rel, mut read: ColSet, wanted: f64, est: &Estimator<'_>) -> Vec<(ColId, Expr)> {
    match rel {
        Rel::Sort { input, keys } => {
            read.extend(keys.iter().map(|key| key.col));
            take(input, read, wanted, est)
        }
        // Effects must keep their order.
        Rel::Project { input, exprs } if exprs.iter().all(|(_, e)| e.may_copy()) => {
            let is_late = |(col, e): &mut (ColId, Expr)| {
                !read.contains(*col)
                    && (e.is_slow() || builds_document(e))
                    && !scalar::prefers_join(e, input, wanted, est)
            };
            let mut late: Vec<_> = exprs.extract_if(.., is_late).collect();
            let computed = exprs.iter().chain(&late).filter(|(col, e)| e.as_column() != Some(*col));
            computed.for_each(|(_, e)| e.collect_cols(&mut read));
            late.extend(take(input, read, wanted, est));
            exprs.retain(|(col, _)| late.iter().all(|(taken, _)| taken != col));
            if !late.is_empty() {
                let (mut inputs, there) =
                    (ColSet::new(), ColSet::from_cols(exprs.iter().map(|(col, _)| *col)));
                late.iter().for_each(|(_, e)| e.collect_cols(&mut inputs));
                exprs.extend(
                    input
                        .identity()
                        .into_iter()
                        .filter(|(col, _)| inputs.contains(*col) && !there.contains(*col)),
                );
            }
            late
        }
        Rel::Filter { input, conds } if conds.iter().all(Expr::may_copy) => {
            conds.iter().for_each(|cond| cond.collect_cols(&mut read));
            take(input, read, wanted, est)
        }
        // A side that is padded with NULLs keeps its expressions, and so does one with fewer rows than are wanted.
        Rel::Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, on, .. } => {
            on.iter().for_each(|cond| cond.collect_cols(&mut read));
            read.union(&right.free_cols());
            let mut late = Vec::new();
            for side in [left, right].into_iter().take(if *kind == JoinKind::Inner { 2 } else { 1 }) {
                let computes = side.any(&|rel| matches!(rel, Rel::Project { exprs, .. } if exprs.iter().any(|(_, e)| e.is_slow())));
                if computes && side.may_copy() && est.rows(side) > wanted {
                    late.extend(take(side, read.clone(), wanted, est));
                }
            }
            late
        }
        _ => Vec::new(),
    }
}

fn builds_document(e: &Expr) -> bool {
    e.any(&mut |e| matches!(e, Expr::Call { function, .. } if matches!(function.result_type, DataType::Json | DataType::Jsonb)))
}
