//! UPDATE.

use std::collections::{HashMap, HashSet};

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, DataType, Datum, Result};
use meridian_kv_api::{KvWrite, Locking};
use meridian_plan::{Expr, Plan};
use meridian_types::Key;

use super::insert::check_parents;
use super::regional::check_regional;
use super::{
    Changes, Pipeline, TableRow, Target, WRITE_ROWS, duplicate_key, given_up, lock_rekeyed, lock_vacated,
    refuse_newer,
};
use crate::Planted;
use crate::changes::Written;
use crate::eval::{Row, Scope};
use crate::memory::Reservation;
use crate::ops;
use crate::spill::RowStore;

/// Applies the assignments to a copy of `old`. Their expressions are evaluated on `row`.
pub(crate) fn assign(
    scope: Scope<'_>,
    old: &[Datum],
    assignments: &[(usize, Expr)],
    row: Row<'_>,
) -> Result<TableRow> {
    let mut new = old.to_vec();
    for (ordinal, e) in assignments {
        new[*ordinal] = scope.datum(e, row)?;
    }
    Ok(new)
}

/// Runs an UPDATE; returns how many rows were changed.
pub(super) async fn run(
    target: &Target<'_>,
    input: &Plan,
    assignments: &[(usize, Expr)],
    out: &mut Vec<Batch>,
) -> Result<u64> {
    let pipeline = Pipeline::of(target, TriggerEvent::Update);
    let mut reader = Reader::new(target, input, assignments)?;
    if !pipeline.is_row_by_row() && !target.keeps_keys(&pipeline.changed) {
        // A row may take the key that any other gives up.
        let mut memory = target.ctx.stmt.memory.reservation();
        let changes = reader.read_all(&mut memory).await?;
        return target.apply(changes, &input.types, out).await;
    }
    let (rows_max, mut updated) = (target.rows_at_once(), 0);
    if rows_max == usize::MAX {
        // All rows must be read first. But none takes another's key, so they can spill and be written batch by batch.
        let stmt = target.ctx.stmt;
        let mut rows = RowStore::new(stmt);
        while let Some(batch) = reader.next().await? {
            rows.push(stmt, batch).await?;
        }
        let (mut rows, mut next) = (rows.finish(stmt).await?, 0);
        while let Some(batch) = rows.take(stmt, next).await? {
            let mut changes = Changes::default();
            reader.add(&batch, &mut changes);
            updated += reader.apply(changes, &input.types, out).await?;
            next += 1;
        }
        return Ok(updated);
    }
    while !reader.is_done {
        let changes = reader.read(rows_max).await?;
        updated += reader.apply(changes, &input.types, out).await?;
    }
    Ok(updated)
}

/// Reads the input of an UPDATE and computes the new rows.
struct Reader<'a, 't> {
    target: &'a Target<'t>,
    op: ops::BoxOperator<'a>,
    assignments: &'a [(usize, Expr)],
    keeps_rest: bool,
    may_repeat: bool,
    /// `true` if a trigger may skip a row that has further matches. The next one is tried then.
    may_skip: bool,
    /// Keys of the rows read so far if `may_repeat`, or of those written if `may_skip`. A row is updated only once.
    seen: HashSet<Key>,
    is_done: bool,
}

impl<'a, 't> Reader<'a, 't> {
    fn new(target: &'a Target<'t>, input: &'a Plan, assignments: &'a [(usize, Expr)]) -> Result<Self> {
        let may_repeat = super::may_repeat(input);
        Ok(Reader {
            target,
            op: target.input(input)?,
            assignments,
            keeps_rest: target.plan.returning.is_some() && input.types.len() > target.plan.width(),
            may_repeat,
            may_skip: may_repeat && target.has_before_triggers(TriggerEvent::Update),
            seen: HashSet::new(),
            is_done: false,
        })
    }

    /// The memory of a batch as old and new rows.
    fn size_of(&self, batch: &Batch) -> usize {
        2 * batch.heap_size() + batch.len() * self.target.plan.width() * 48
    }

    /// Reads batches until it has `rows_max` rows, or as much memory as any operator may use unasked.
    async fn read(&mut self, rows_max: usize) -> Result<Changes> {
        let (mut changes, mut bytes) = (Changes::default(), 0);
        let share = self.target.ctx.stmt.memory.least_share();
        while changes.new.len() < rows_max
            && bytes <= share
            && !ops::BATCH_BYTES.is_reached_by(bytes / 2)
            && let Some(batch) = self.next().await?
        {
            bytes += self.size_of(&batch);
            self.add(&batch, &mut changes);
        }
        Ok(changes)
    }

    async fn read_all(&mut self, memory: &mut Reservation) -> Result<Changes> {
        let mut changes = Changes::default();
        while let Some(batch) = self.next().await? {
            // One row can always be changed, however large its values are.
            if changes.new.len() + batch.len() > 1 {
                memory.grow(self.size_of(&batch))?;
            }
            self.add(&batch, &mut changes);
        }
        Ok(changes)
    }

    /// The next input batch, with one more column for each assignment. `None` at the end.
    async fn next(&mut self) -> Result<Option<Batch>> {
        let target = self.target;
        let exprs = || self.assignments.iter().map(|(_, e)| e);
        loop {
            let Some(mut batch) = self.op.next().await? else {
                self.is_done = true;
                return Ok(None);
            };
            target.ctx.stmt.checkpoint().await?;
            if self.may_repeat {
                let mut fresh = Vec::with_capacity(batch.len());
                for row in 0..batch.len() {
                    let key = target.key(&batch.row(row)[..target.plan.width()])?;
                    let is_fresh =
                        if self.may_skip { !self.seen.contains(&key) } else { self.seen.insert(key) };
                    if is_fresh {
                        fresh.push(row as u32);
                    }
                }
                if fresh.is_empty() {
                    continue;
                }
                if fresh.len() < batch.len() {
                    batch = batch.gather(&fresh);
                }
            }
            let resolved = target.ctx.resolve(exprs(), &batch).await?;
            let scope = target.ctx.scope_with(&resolved);
            let values = exprs().map(|e| scope.column(e, &batch)).collect::<Result<Vec<_>>>()?;
            values.into_iter().for_each(|column| batch.push_column(column));
            return Ok(Some(batch));
        }
    }

    /// Writes changes that were read, and returns their number.
    async fn apply(&mut self, changes: Changes, input: &[DataType], out: &mut Vec<Batch>) -> Result<u64> {
        let target = self.target;
        if !self.may_skip {
            return target.apply(changes, input, out).await;
        }
        let mut updated = 0;
        for one in changes.one_by_one() {
            let key = target.key(&one.old[0])?;
            if !self.seen.contains(&key) && target.apply(one, input, out).await? > 0 {
                self.seen.insert(key);
                updated += 1;
            }
        }
        Ok(updated)
    }

    /// Splits a batch from [`Self::next`] into old and new rows.
    fn add(&self, batch: &Batch, changes: &mut Changes) {
        let own = batch.columns().len() - self.assignments.len();
        for row in 0..batch.len() {
            let mut old = batch.row(row);
            let values = old.split_off(own);
            let rest = old.split_off(self.target.plan.width());
            let mut new = old.clone();
            for ((ordinal, _), value) in self.assignments.iter().zip(values) {
                new[*ordinal] = value;
            }
            changes.old.push(old);
            changes.new.push(new);
            changes.rest.extend(self.keeps_rest.then_some(rest));
        }
    }
}

/// Writes changed rows: uniqueness first, then removals, then additions, so that rows may trade keys.
pub(crate) async fn write(
    target: &Target<'_>,
    old: &[TableRow],
    new: &[TableRow],
    changed: &[usize],
) -> Result<()> {
    target.check_unchanged("updated", old)?;
    let may_rekey = !target.keeps_keys(changed);
    lock_vacated(target.ctx.stmt, &target.writer, old, Some((new, changed))).await?;
    if may_rekey {
        let mut keys = Vec::new();
        for (old, new) in old.iter().zip(new) {
            keys.extend(given_up(&target.writer, old, new, changed)?);
        }
        lock_rekeyed(target.ctx.stmt, &target.writer, keys).await?;
        if target.writer.is_regional() {
            Box::pin(check_regional(
                target.ctx.stmt,
                (&target.plan.table, &target.writer),
                old,
                new,
                changed,
            ))
            .await?;
        }
    }
    check_unique(target, old, new, changed).await?;
    let moves = target.writer.primary.is_constrained_by(changed);
    if moves {
        refuse_newer(target.ctx.stmt, || new.iter().map(|row| target.key(row)).collect()).await?;
        check_parents(target, new).await?;
        super::delete::refuse_children(target, old, new).await?;
        let table = (target.plan.table.id, &target.writer.primary);
        Box::pin(crate::walk::note_moves(target.ctx.stmt, table, old, new)).await?;
    }
    let stmt = target.ctx.stmt;
    target.note_rows(Written::Updated(old, new)).await?;
    // A row may take over a unique key that a row of a later chunk gives up. That removal would delete the new entry,
    // so additions wait even if their own chunk removes nothing, as when a row enters a partial index.
    let may_trade_keys = WRITE_ROWS.is_exceeded_by(old.len()) && may_rekey;
    let mut additions: Vec<KvWrite> = Vec::new();
    for (old, new) in
        old.chunks(WRITE_ROWS.piece_of(old.len())).zip(new.chunks(WRITE_ROWS.piece_of(new.len())))
    {
        stmt.checkpoint().await?;
        let mut writes = Vec::with_capacity(old.len());
        for (old, new) in old.iter().zip(new) {
            target.writer.update(stmt, old, new, changed, &mut writes)?;
        }
        if moves && stmt.session.has_planted(Planted::MoveKeepsClaim) {
            for claim in new.iter().filter_map(|row| target.writer.primary.new_claim(None, row).transpose()) {
                let claim = claim?;
                writes.retain(|write| *write != claim);
            }
        }
        let (removals, puts): (Vec<_>, Vec<_>) = writes.into_iter().partition(|w| w.value.is_none());
        if !may_trade_keys && removals.is_empty() && additions.is_empty() {
            stmt.write(puts).await?;
        } else {
            stmt.write(removals).await?;
            additions.extend(puts);
        }
    }
    if !additions.is_empty() {
        stmt.write(additions).await?;
    }
    target.check_excluded(new, |exclusion| exclusion.is_constrained_by(changed)).await?;
    if let Some(watch) = &target.watch {
        Box::pin(watch.changed(stmt, old, new, changed)).await?;
    }
    let Some(triggers) = &target.triggers else { return Ok(()) };
    // `UPDATE OF` triggers go by the assigned columns. `changed` lists all columns if there is a BEFORE trigger.
    let assigned = target.trigger_columns();
    Box::pin(triggers.after(stmt, TriggerEvent::Update, old, new, &assigned)).await
}

async fn check_unique(
    target: &Target<'_>,
    old: &[TableRow],
    new: &[TableRow],
    changed: &[usize],
) -> Result<()> {
    let stmt = target.ctx.stmt;
    for index in target.writer.unique_indexes() {
        if index.is_regional() || !index.is_constrained_by(changed) {
            continue;
        }
        let mut vacated: HashSet<Key> = HashSet::new();
        let mut taken: HashMap<Key, usize> = HashMap::new();
        for (at, (old, new)) in old.iter().zip(new).enumerate() {
            let old_key = index.existing_constrained_key(old);
            if let Some(key) = index.constrained_key(new)?
                && taken.insert(key, at).is_some()
            {
                return Err(duplicate_key(stmt, &target.plan.table, index, new));
            }
            vacated.extend(old_key);
        }
        let mut keys: Vec<(Key, usize)> = taken.into_iter().filter(|(k, _)| !vacated.contains(k)).collect();
        keys.sort_unstable();
        for chunk in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
            let wanted = chunk.iter().map(|(k, _)| k.clone()).collect();
            let found = stmt.written(wanted, Locking::EXCLUSIVE).await?;
            if let Some(at) = found.iter().position(Option::is_some) {
                return Err(duplicate_key(stmt, &target.plan.table, index, &new[chunk[at].1]));
            }
        }
    }
    Ok(())
}
