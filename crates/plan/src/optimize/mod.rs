//! Rewriting of logical plans.
//!
//! One recursive pass ([`push_down`]) pushes conditions towards the tables. On the way it turns an outer join into an
//! inner join if a condition rejects NULL-padded rows, turns EXISTS and IN into semi and anti joins ([`unnest`]), and
//! orders inner joins by cost ([`join_order`], [`search`], [`cost`]). [`crate::lower`] then chooses indexes and join
//! algorithms.
//!
//! Rewrites preserve results. Inner conditions stay before outer ones, except for those that are less able to fail.

mod barrier;
mod combinations;
pub(crate) mod cost;
mod ctid_range;
pub(crate) mod estimate;
mod flatten;
mod grouped;
mod guarded_columns;
mod guide;
pub(crate) mod hints;
mod join_order;
mod late;
mod probe;
mod prune;
mod push_down;
mod row_range;
mod sample;
mod scalar;
mod search;
mod selectivity;
pub(crate) mod simplify;
mod system;
mod time_range;
mod unnest;
mod unused;

use meridian_datum::Result;
use meridian_tuning::Variant;

use crate::logical::{Barriers, ColId, ColSet, Conjuncts, Rel, VolatileCalls};

pub(crate) use estimate::{Estimator, equalities, recursive_rows, strip_relabel};
pub(crate) use guide::{Guide, UNGUIDED};
pub(crate) use join_order::said_by_all_arms;
pub use probe::Probe;
pub(crate) use prune::{Place, candidates, foremost, looked_up};
pub(crate) use selectivity::Input;
pub(crate) use unused::drop_ordering;

/// Rewrites a plan of which the columns in `output` are read. Its barriers serve to validate its lowering.
pub(crate) fn optimize(rel: Rel, output: &[ColId], estimator: &Estimator<'_>) -> Result<(Rel, Barriers)> {
    validated(rel, Conjuncts::none(), Variant::Checked.is_on(), |mut rel, conds| {
        guarded_columns::defer(&mut rel);
        if estimator.guide.enabled.has(crate::PlanMethod::JoinRemoval) && unused::may_apply(&rel) {
            unused::trim(&mut rel, ColSet::from_cols(output.iter().copied()));
        }
        push_down::push_down(rel, conds, estimator)
    })
}

/// The rows of an optimized plan that meet further conditions, which have no volatile call.
pub(crate) fn restricted(rel: Rel, conds: Conjuncts, estimator: &Estimator<'_>) -> Result<Rel> {
    let rewrite = |rel, conds| push_down::push_down(rel, conds, estimator);
    Ok(validated(rel, conds, Variant::Checked.is_on(), rewrite)?.0)
}

/// Rewrites `rel` filtered by `conds`.
///
/// # Errors
/// XX000 if the rewrite lets a leak pass a barrier. With `counts_calls`, also if it copies or loses a volatile call.
pub(crate) fn validated(
    rel: Rel,
    conds: Conjuncts,
    counts_calls: bool,
    rewrite: impl FnOnce(Rel, Conjuncts) -> Rel,
) -> Result<(Rel, Barriers)> {
    let barriers = Barriers::of(&rel, &conds);
    let calls = counts_calls.then(|| VolatileCalls::of(&rel));
    let rel = rewrite(rel, conds);
    barriers.validate(&rel)?;
    calls.map_or(Ok(()), |calls| calls.validate(&rel))?;
    Ok((rel, barriers))
}
