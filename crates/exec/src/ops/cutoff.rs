//! The last row that a Top-N sort keeps, as a condition for the rows that follow (docs/decisions/0159).

use std::borrow::Cow;

use meridian_datum::{Batch, Result};
use meridian_plan::physical::SortKey;
use meridian_plan::{Expr, as_sort_key};
use meridian_tuning::shortcut;

use super::partial::is_self_contained;
use crate::eval::Scope;

shortcut! {
    /// Rows behind the last one of a Top-N sort are dropped before they are sorted.
    const CUTOFF;
}

/// Drops the rows that do not sort before a known row. Of equal rows a stable sort keeps the earlier ones.
#[derive(Clone)]
pub(crate) struct Cutoff {
    pub(super) keys: Vec<SortKey>,
    /// One row of the sort's input; `None` until the sort has enough rows.
    pub(super) last: Option<Batch>,
    /// The rows after which the sort has a better cutoff.
    pub(super) step: usize,
}

impl Cutoff {
    /// `true` if testing rows before this projection saves making their sort keys.
    pub(super) fn pays_below(&self, exprs: &[Expr]) -> bool {
        self.keys.iter().any(|key| as_sort_key(&exprs[key.column]).is_some())
            && !exprs.iter().any(Expr::is_volatile)
    }

    /// The rows that may sort before the last one. With `exprs`, the sort's input is that projection of these rows.
    pub(super) fn keep(&self, scope: Scope<'_>, exprs: Option<&[Expr]>, batch: Batch) -> Result<Batch> {
        let Some(last) = self.last.as_ref().filter(|_| CUTOFF.is_allowed()) else { return Ok(batch) };
        let mut before: Vec<u32> = Vec::new();
        let mut tied: Vec<u32> = (0..batch.len() as u32).collect();
        for key in &self.keys {
            if tied.is_empty() {
                break;
            }
            let expr = exprs.map(|exprs| &exprs[key.column]);
            let collated = expr.and_then(as_sort_key);
            let column = match collated.map(|(text, _)| text).or(expr) {
                None => Cow::Borrowed(batch.column(key.column)),
                Some(Expr::Column { index, .. }) => Cow::Borrowed(batch.column(*index)),
                Some(e) if is_self_contained(e) => Cow::Owned(scope.column(e, &batch)?),
                Some(_) => {
                    before.append(&mut tied);
                    break;
                }
            };
            let bound = last.get(key.column, 0);
            let order_of = |row: usize| match (column.is_null(row), bound.is_null()) {
                (false, false) => {
                    let order = match collated {
                        Some((_, collator)) => collator.compare_row(&column, row, &bound),
                        None => column.cmp_rows(row, last.column(key.column), 0),
                    };
                    if key.descending { order.reverse() } else { order }
                }
                (own, other) if key.nulls_first => other.cmp(&own),
                (own, other) => own.cmp(&other),
            };
            scope.eval.interruptible(|| {
                tied.retain(|row| {
                    let order = order_of(*row as usize);
                    if order.is_lt() {
                        before.push(*row);
                    }
                    order.is_eq()
                });
                Ok(())
            })?;
        }
        before.sort_unstable();
        Ok(if before.len() == batch.len() { batch } else { batch.gather(&before) })
    }
}
