//! Rewriting of logical plans.
//!
//! One recursive pass ([`push_down`]) carries conditions towards the tables, turns outer joins into inner ones where a
//! condition rejects the rows that make the difference, turns EXISTS and IN into semi and anti joins ([`unnest`]), and
//! orders inner joins ([`join_order`], [`search`]) by what they cost ([`cost`]). Which index is read and how two inputs are joined is decided by
//! [`crate::lower`], which knows what the rewritten plan asks of every table.
//!
//! Every rewriting keeps results and errors but for this: conditions are evaluated in another order than written, which
//! SQL allows.

pub(crate) mod cost;
pub(crate) mod estimate;
mod guide;
mod hints;
mod hoist;
mod join_order;
mod probe;
mod prune;
mod push_down;
mod scalar;
mod search;
mod selectivity;
mod unnest;

use crate::logical::Rel;

pub(crate) use estimate::{Estimator, equalities, recursive_rows, strip_relabel};
pub(crate) use guide::{Guide, UNGUIDED};
pub use probe::Probe;
pub(crate) use prune::{Place, foremost, looked_up};
pub(crate) use selectivity::Input;

/// Rewrites a plan.
pub(crate) fn optimize(rel: Rel, estimator: &Estimator<'_>) -> Rel {
    push_down::push_down(rel, Vec::new(), estimator)
}
