//! Locks the rows that a query returns, in their order, and no more than the LIMIT above still takes.

use std::collections::{HashMap, HashSet};

use meridian_datum::{Batch, Result};
use meridian_kv_api::{LockWait, Locking, ReadLock};
use meridian_plan::physical::{LockRows, RowMark};
use meridian_tuning::tunable;
use meridian_types::Key;

use super::filter::project;
use super::groups::columns_of;
use super::locks::{UnwrittenLocks, lock_between, lock_found};
use super::scan::only;
use super::{BoxOperator, Next, Operator, build};
use crate::context::Ctx;
use crate::foreign_keys::ReferencedEntries;
use crate::table::IndexWriter;

tunable! {
    /// Further candidates in a SKIP LOCKED request, so that rows of other workers cost no round trip each.
    const SPARE: usize = 64, small = 1;
}

pub(super) struct LockRowsOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a LockRows,
    input: BoxOperator<'a>,
    /// Encode the primary keys of the plan's tables.
    writers: Vec<IndexWriter>,
    /// For each of those tables, the entries that its children lock.
    entries: Vec<Option<ReferencedEntries>>,
    /// The input's last batch, and its first row that was not tried.
    candidates: Batch,
    next: usize,
    /// Rows that a LIMIT above still takes.
    wanted: usize,
    /// The rows that have come in the order of their keys, and the last of these keys. `None` after any other row.
    ascending: Option<(UnwrittenLocks, Option<Key>)>,
}

impl<'a> LockRowsOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a LockRows) -> Result<Self> {
        let writers =
            plan.tables.iter().map(|table| IndexWriter::new(&ctx.stmt.catalog, table, &table.primary));
        let (writers, input) = (writers.collect::<Result<_>>()?, build(ctx, &plan.input)?);
        let entries = plan.tables.iter().map(|table| ReferencedEntries::of(&ctx.stmt.catalog, table));
        Ok(LockRowsOp {
            entries: entries.collect::<Result<_>>()?,
            ctx,
            plan,
            input,
            writers,
            candidates: Batch::default(),
            next: 0,
            wanted: usize::MAX,
            ascending: matches!(&plan.tables[..], [table] if table.row_region.is_none())
                .then(Default::default),
        })
    }

    /// The key of the marked table row behind each row; `None` where an outer join has found none.
    async fn keys(&self, mark: &RowMark, rows: &Batch) -> Result<Vec<Option<Key>>> {
        let values = project(self.ctx, &mark.row, rows).await?;
        let columns = columns_of(&values);
        let key = |row| {
            let table = columns[0].get(row).expect_int().filter(|_| !columns[1].is_null(row));
            table.map(|table| self.writers[table as usize].key_of_row(&columns[1..], row)).transpose()
        };
        (0..rows.len()).map(key).collect()
    }

    /// Locks at most `most` distinct keys. Returns for each row whether it is kept.
    async fn lock(&self, keys: &[Option<Key>], locking: Locking, most: usize) -> Result<Vec<bool>> {
        let (mut places, mut distinct) = (HashMap::new(), Vec::new());
        for key in keys.iter().flatten() {
            places.entry(key).or_insert_with(|| {
                distinct.push(key.clone());
                distinct.len() - 1
            });
        }
        let have = lock_found(self.ctx.stmt, distinct, locking, most as u64).await?;
        Ok(keys.iter().map(|key| key.as_ref().is_none_or(|key| have[places[key]])).collect())
    }

    /// `true` if a write has so many unwritten rows locked, in the order of their keys, that it goes on with ranges.
    fn takes_range(&mut self, keys: &[Option<Key>], locking: Locking) -> bool {
        let is_bulk =
            self.wanted == usize::MAX && locking.wait == LockWait::Wait && !self.ctx.stmt.planned.locks_rows;
        let Some((mut unwritten, last)) = self.ascending.take().filter(|_| is_bulk) else { return false };
        let all = || last.iter().chain(keys.iter().flatten());
        let is_many = unwritten.add(self.ctx.stmt, keys.iter().flatten().count());
        self.ascending = all().is_sorted().then(|| (unwritten, all().next_back().cloned()));
        self.ascending.is_some() && is_many
    }

    /// Tries the next candidates, and returns those that are now locked.
    async fn lock_next(&mut self) -> Result<Batch> {
        let (first, others) = self.plan.marks.split_first().expect("the operator has something to lock");
        let left = self.candidates.len() - self.next;
        let spare = if first.locking.wait == LockWait::SkipLocked {
            SPARE.cap(left.saturating_sub(self.wanted))
        } else {
            0
        };
        let count = self.wanted.saturating_add(spare).min(left);
        let mut rows = self.candidates.slice(self.next..self.next + count);
        let mut keys = self.keys(first, &rows).await?;
        // The store counts keys and LIMIT counts rows, so spare rows must have one key each.
        let mut seen = HashSet::new();
        let distinct = keys.iter().take_while(|key| key.is_some() && seen.insert(*key)).count();
        keys.truncate(distinct.max(self.wanted));
        let mut have = if self.takes_range(&keys, first.locking) {
            let found: Vec<Key> = keys.iter().flatten().cloned().collect();
            lock_between(self.ctx.stmt, &found, first.locking).await?;
            vec![true; keys.len()]
        } else {
            self.lock(&keys, first.locking, self.wanted).await?
        };
        // Rows behind the last wanted one were not tried.
        let last = (0..have.len()).filter(|row| have[*row]).nth(self.wanted - 1);
        have.truncate(last.map_or(usize::MAX, |last| last + 1));
        self.next += have.len();
        rows.truncate(have.len());
        rows = only(rows, &have);
        for mark in others {
            if !rows.is_empty() {
                let have = self.lock(&self.keys(mark, &rows).await?, mark.locking, usize::MAX).await?;
                rows = only(rows, &have);
            }
        }
        if self.entries.iter().any(Option::is_some) {
            for mark in self.plan.marks.iter().filter(|mark| mark.locking.lock == ReadLock::Exclusive) {
                rows = self.lock_entries(mark, rows).await?;
            }
        }
        Ok(rows)
    }

    /// Keeps new children of locked rows away. SKIP LOCKED drops a row that is getting one.
    async fn lock_entries(&self, mark: &RowMark, rows: Batch) -> Result<Batch> {
        if rows.is_empty() {
            return Ok(rows);
        }
        let tables = project(self.ctx, &mark.row[..1], &rows).await?;
        let keys = self.keys(mark, &rows).await?;
        let mut have = vec![true; rows.len()];
        for (at, entries) in self.entries.iter().enumerate() {
            let Some(entries) = entries else { continue };
            let is_own = |row: &usize| tables.get(0, *row).expect_int() == Some(at as i64);
            let own = (0..rows.len()).filter(is_own).filter_map(|row| Some((row, keys[row].clone()?)));
            let (places, own): (Vec<usize>, Vec<Key>) = own.unzip();
            let locked = entries.lock_of_keys(self.ctx.stmt, &own, mark.locking.wait).await?;
            places.into_iter().zip(locked).for_each(|(row, is_locked)| have[row] = is_locked);
        }
        Ok(only(rows, &have))
    }
}

impl Operator for LockRowsOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                self.ctx.stmt.checkpoint().await?;
                if self.next == self.candidates.len() {
                    let Some(batch) = self.input.next().await? else { return Ok(None) };
                    (self.candidates, self.next) = (batch, 0);
                }
                let rows = self.lock_next().await?;
                if !rows.is_empty() {
                    return Ok(Some(rows));
                }
            }
        })
    }

    fn limit(&mut self, rows: usize) {
        self.wanted = rows.max(1);
        self.input.limit(rows);
    }
}
