//! Which writes go along with the reading of their rows.
//!
//! A statement must not meet its own writes, so UPDATE and DELETE read all their rows before they write the first. That takes
//! memory for all of them. It is not needed where the rows come from one scan that passes each place once, and all writes fall
//! behind it:
//!
//! ```text
//!   entries of the scanned index   1  2  3 | 4  5  6 ...
//!   written already ---------------------->|  read next
//! ```
//! An UPDATE that moves entries of the scanned index, or keys that must be unique, could write ahead of the scan, or needs to know
//! all new keys at once. A subquery or a stable function could look anywhere, and a trigger could write anywhere. Those
//! read everything first.

use meridian_catalog::IndexId;
use meridian_plan::{Expr, Operator as Op, Plan};
use meridian_tuning::shortcut;

use super::Target;

shortcut! {
    /// UPDATE and DELETE write their first rows before they have read the last.
    const WRITE_ALONG;
}

/// True when rows of `input` may be written while later ones are not read yet. `changed` are the ordinals that an UPDATE assigns;
/// none for a DELETE.
pub(super) fn may_write_along(target: &Target<'_>, input: &Plan, changed: &[usize]) -> bool {
    keys_stay(target, changed)
        && !target.ctx.stmt.planned.writes_apart
        && !target.code_may_write_to(target.plan.table.id)
        && reads_forward(target, input, changed)
        && WRITE_ALONG.is_allowed()
}

/// True when no unique key of a row can change, so that rows can't trade theirs.
pub(super) fn keys_stay(target: &Target<'_>, changed: &[usize]) -> bool {
    let writer = &target.writer;
    !writer.primary.is_constrained_by(changed)
        && writer.unique_indexes().all(|index| !index.is_constrained_by(changed))
}

fn reads_forward(target: &Target<'_>, plan: &Plan, changed: &[usize]) -> bool {
    match &plan.op {
        Op::Scan(scan) => {
            scan.table.id == target.plan.table.id
                && stays(target, scan.index, changed)
                && !looks_elsewhere(scan.filter.iter().chain(&scan.limit))
        }
        Op::IndexJoin(join) => {
            !looks_elsewhere(join.filter.iter()) && reads_forward(target, &join.input, changed)
        }
        Op::Filter { input, condition } => {
            !looks_elsewhere([condition].into_iter()) && reads_forward(target, input, changed)
        }
        Op::Project { input, exprs } => {
            !looks_elsewhere(exprs.iter()) && reads_forward(target, input, changed)
        }
        _ => false,
    }
}

pub(super) fn looks_elsewhere<'e>(mut exprs: impl Iterator<Item = &'e Expr>) -> bool {
    exprs.any(|e| e.has_subquery() || e.calls_stable())
}

/// Whether the entries of an index keep their keys.
fn stays(target: &Target<'_>, index: IndexId, changed: &[usize]) -> bool {
    let own = target.writer.secondary.iter().filter(|writer| !writer.is_of_successor());
    // The primary index is looked at with the unique ones.
    own.filter(|writer| writer.id == index).all(|writer| !writer.is_constrained_by(changed))
}
