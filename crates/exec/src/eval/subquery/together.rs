//! Answers a correlated subquery for many rows with one run of its operators.

use std::collections::HashMap;

use meridian_datum::{Batch, Datum, Result};
use meridian_plan::expr::Subquery;

use super::{Arguments, CACHE_BYTES_MAX, SubqueryRows, address, inputs_of, rows_needed};
use crate::context::Ctx;
use crate::eval::Row;
use crate::eval::awaited::calls;
use crate::ops::batched::{Batcher, is_repeatable};

impl Ctx<'_> {
    /// The answers by row. The caller runs the subquery for those rows that have none; the list may be empty.
    pub(super) async fn answer_together(
        &self,
        s: &Subquery,
        batch: &Batch,
    ) -> Result<Vec<Option<Result<Datum>>>> {
        let inputs = inputs_of(s);
        let mut batcher = Batcher::new(Ctx { outer: &[], ..*self }, &s.plan);
        let is_plain =
            inputs.iter().all(|e| is_repeatable(e) && !e.has_subquery() && !calls(e) && !e.expands());
        if s.args.is_empty() || !is_plain || batcher.size(batch.len()).is_none() {
            return Ok(Vec::new());
        }
        // Each distinct list of inputs has a number. `open` has those whose answers are not in the cache.
        let mut numbers: HashMap<Arguments, usize> = HashMap::with_capacity(batch.len());
        let (mut of_row, mut answers, mut open) = (Vec::with_capacity(batch.len()), Vec::new(), Vec::new());
        for row in 0..batch.len() {
            let values: Result<Vec<Datum>> =
                inputs.iter().map(|e| self.scope().datum(e, Row::Batch(batch, row))).collect();
            let Some(values) = batcher.unless_failed(values)? else { return Ok(Vec::new()) };
            of_row.push(*numbers.entry(Arguments(values)).or_insert_with_key(|values| {
                let key = (address(s), values.clone());
                let cached = self.stmt.subqueries.values.lock().get(&key).cloned();
                if cached.is_none() {
                    open.push((answers.len(), key.1.0));
                }
                answers.push(cached);
                answers.len() - 1
            }));
        }
        let (mut open, mut bytes) = (open.into_iter(), 0);
        while !CACHE_BYTES_MAX.is_reached_by(bytes)
            && let Some(size) = batcher.size(open.len())
        {
            // The plan reads only the arguments, which come first among the inputs.
            let (numbers, keys): (Vec<usize>, Vec<Vec<Datum>>) = open.by_ref().take(size).unzip();
            let Some(found) = batcher.run(&keys, rows_needed(s)).await? else { break };
            bytes += found.rows.heap_size();
            for (owner, key) in keys.into_iter().enumerate().filter(|(owner, _)| !found.is_cut[*owner]) {
                let rows = found.rows_of(owner..owner + 1).map(|row| found.rows.row(row)).collect();
                let value = self.scope().value_of(s, &SubqueryRows::new(s, rows), &key[s.args.len()..]);
                self.keep_answer(s, key, &value);
                answers[numbers[owner]] = Some(value);
            }
        }
        Ok(of_row.into_iter().map(|number| answers[number].clone()).collect())
    }
}
