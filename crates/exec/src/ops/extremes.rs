//! `min` and `max` under a collation. Only a text that is the best of its group so far gets a sort key.

use std::cmp::Ordering;

use meridian_datum::collation::Collator;
use meridian_datum::{AggregateFn, Batch, Column, Datum, Result};
use meridian_plan::physical::{AggregateCall, Aggregation};
use meridian_plan::{Expr, as_sort_key};
use meridian_tuning::shortcut;

use super::partial::is_self_contained;
use crate::eval::Scope;

shortcut! {
    /// Texts are compared with the best key so far, and get no keys of their own.
    const BEST_KEYS_ONLY;
}

/// A call of `min` or `max` over sort keys.
pub(super) struct CollatedExtreme<'a> {
    text: &'a Expr,
    collator: Collator,
    /// The order of a better value against a worse one.
    better: Ordering,
}

impl<'a> CollatedExtreme<'a> {
    pub(super) fn of(function: &AggregateFn, args: &'a [Expr]) -> Option<Self> {
        let (better, arg) = match (function.name, args) {
            ("min", [arg]) => (Ordering::Less, arg),
            ("max", [arg]) => (Ordering::Greater, arg),
            _ => return None,
        };
        let (text, collator) = as_sort_key(arg)?;
        (is_self_contained(text) && BEST_KEYS_ONLY.is_allowed()).then_some(CollatedExtreme {
            text,
            collator,
            better,
        })
    }

    /// The same for a call that takes all rows, in any order.
    pub(super) fn of_call(call: &'a AggregateCall) -> Option<Self> {
        match &call.function {
            Aggregation::BuiltIn(function) if call.filter.is_none() && call.order_args.is_empty() => {
                Self::of(function, &call.args)
            }
            _ => None,
        }
    }

    /// The call's argument, with NULL in all rows but the first best one of each group.
    pub(super) fn argument(&self, scope: Scope<'_>, rows: &Batch, groups: &[u32]) -> Result<Column> {
        let texts = scope.column(self.text, rows)?;
        let mut keys = vec![Datum::Null; rows.len()];
        let mut best: Vec<Option<usize>> =
            vec![None; groups.iter().max().map_or(0, |last| *last as usize + 1)];
        scope.eval.interruptible(|| {
            for (row, group) in groups.iter().enumerate().filter(|(row, _)| !texts.is_null(*row)) {
                if let Some(old) = best[*group as usize] {
                    if self.collator.compare_row(&texts, row, &keys[old]) != self.better {
                        continue;
                    }
                    keys[old] = Datum::Null;
                }
                keys[row] = self.collator.key(&texts.get(row));
                best[*group as usize] = Some(row);
            }
            Ok(())
        })?;
        Ok(Column::Datum(keys))
    }
}
