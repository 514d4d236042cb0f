//! INSERT ... ON CONFLICT.

use std::collections::{HashMap, HashSet};
use std::mem::take;

use bytes::Bytes;
use meridian_catalog::{IndexId, IndexState, TriggerEvent};
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::modify::{Check, ConflictAction, OnConflict, POLICY_CHECK};
use meridian_plan::{Expr, PlanMethod, same_value};
use meridian_types::Key;

use super::insert::insert_new;
use super::{Constraints, Pipeline, TableRow, Target, Upserted, update};
use crate::eval::Row;
use crate::large;
use crate::table::{IndexReader, IndexWriter, Wanted, unfinished_change};

/// Unique keys of rows that this statement has added or changed.
#[derive(Default)]
pub(super) struct Touched {
    /// Each key with the number of its batch.
    keys: HashMap<Key, u64>,
    batch: u64,
}

impl Touched {
    /// `true` if the present batch has taken the key. Its read of the conflicts shows only the earlier batches.
    fn is_of_batch(&self, key: &Key) -> bool {
        self.keys.get(key) == Some(&self.batch)
    }
}

/// A proposed row meets an existing one.
struct Conflict<'t> {
    index: &'t IndexWriter,
    /// The key without a region.
    identity: Key,
    /// The key of the entry, which may be in another region than the proposed row.
    key: Key,
    value: Option<Bytes>,
}

/// The rows of a batch that are decided and not written yet.
#[derive(Default)]
struct Unwritten {
    fresh: Vec<TableRow>,
    /// Changed rows that keep their unique keys, so that their order among the fresh ones does not matter.
    old: Vec<TableRow>,
    new: Vec<TableRow>,
    changed: Vec<usize>,
    /// Changed rows may wait here, because nothing can tell when they are written.
    keeps_changes: bool,
}

impl Unwritten {
    async fn flush(&mut self, target: &Target<'_>) -> Result<()> {
        let (fresh, old, new) = (take(&mut self.fresh), take(&mut self.old), take(&mut self.new));
        if !old.is_empty() {
            update::write(target, &old, &new, &self.changed).await?;
        }
        if !fresh.is_empty() {
            insert_new(target, &fresh).await?;
        }
        Ok(())
    }

    async fn change(
        &mut self,
        target: &Target<'_>,
        old: TableRow,
        new: TableRow,
        changed: Vec<usize>,
    ) -> Result<()> {
        let differing =
            || changed.iter().copied().filter(|at| !same_value(&old[*at], &new[*at])).collect::<Vec<_>>();
        if self.keeps_changes && (target.keeps_keys(&changed) || target.keeps_keys(&differing())) {
            self.old.push(old);
            self.new.push(new);
            self.changed = changed;
            return Ok(());
        }
        self.flush(target).await?;
        update::write(target, &[old], &[new], &changed).await
    }
}

/// True if no trigger, function, constraint or subscriber looks at the table between two rows of the statement.
fn is_unobserved(target: &Target<'_>) -> bool {
    let stmt = target.ctx.stmt;
    target.triggers.is_none()
        && target.writer.exclusions.is_empty()
        && target.writer.log.is_none()
        && target.is_unknown_to_routines()
        && stmt.is_enabled(PlanMethod::BatchedWrites)
}

/// Adds rows or resolves their conflicts; returns the rows that were added or changed. With `keeps_old`, also returns
/// the rows that they have replaced.
pub(super) async fn run(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    rows: Vec<TableRow>,
    touched: &mut Touched,
    keeps_old: bool,
) -> Result<Upserted> {
    touched.batch += 1;
    let mut unwritten =
        Unwritten { keeps_changes: rows.len() > 1 && is_unobserved(target), ..Unwritten::default() };
    let written = resolve(target, on_conflict, rows, touched, &mut unwritten, keeps_old).await;
    // An error of an earlier row comes first.
    let is_of_a_row = |error: &SqlError| !error.is_conflict && error.state != SqlState::QUERY_CANCELED;
    if written.as_ref().err().is_none_or(is_of_a_row) {
        unwritten.flush(target).await?;
    }
    written
}

async fn resolve(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    rows: Vec<TableRow>,
    touched: &mut Touched,
    unwritten: &mut Unwritten,
    keeps_old: bool,
) -> Result<Upserted> {
    check_arbiters(target, on_conflict)?;
    let found = existing(target, on_conflict, &rows).await?;
    let mut stored = StoredRows::default();
    if unwritten.keeps_changes && matches!(on_conflict.action, ConflictAction::Update { .. }) {
        stored.read_ahead(target, &found).await?;
    }
    let mut written = Upserted::default();
    // The keys that rows of this batch have given up since `found` was read.
    let mut vacated: HashSet<Key> = HashSet::new();
    for (row, mut conflicts) in rows.into_iter().zip(found) {
        if !is_admitted(target, on_conflict, unwritten, &row).await? {
            continue;
        }
        conflicts.retain(|c| {
            touched.is_of_batch(&c.identity) || (c.value.is_some() && !vacated.contains(&c.identity))
        });
        if !conflicts.is_empty() && conflicts.iter().all(|c| !is_finished(c.index)) {
            return Err(unfinished_change(&target.plan.table));
        }
        conflicts.retain(|c| is_finished(c.index));
        let own_conflict = conflicts.iter().any(|c| touched.keys.contains_key(&c.identity));
        if let Some(conflict) = conflicts.first() {
            match &on_conflict.action {
                ConflictAction::Nothing => {}
                ConflictAction::Update { .. } if own_conflict => return Err(second_time()),
                ConflictAction::Update { assignments, filter, .. } => {
                    if !unwritten.keeps_changes {
                        // Rows added so far must be seen by the triggers and checks of the one that changes.
                        unwritten.flush(target).await?;
                    }
                    let (mut old, mark) = stored.row(target, conflict).await?;
                    if target.is_taken(&old)? {
                        return Err(second_time());
                    }
                    if large::in_row(&old) {
                        large::load_conflicting(target, on_conflict, &mut old).await?;
                    }
                    let changed =
                        change(target, on_conflict, (&old, mark), &row, assignments, filter.as_ref()).await?;
                    if let Some((new, changed)) = changed {
                        if !target.keeps_keys(&changed) {
                            for index in target.writer.unique_indexes() {
                                let key = index.existing_constrained_key(&old);
                                vacated.extend(key.map(|key| index.identity(&key)).transpose()?);
                            }
                        }
                        written.old.extend(keeps_old.then(|| Some(old.clone())));
                        unwritten.change(target, old, new.clone(), changed).await?;
                        remember(target, &new, touched)?;
                        written.new.push(new);
                    }
                }
            }
            continue;
        }
        check(target, &on_conflict.view_checks, &row).await?;
        remember(target, &row, touched)?;
        written.old.extend(keeps_old.then_some(None));
        written.new.push(row.clone());
        unwritten.fresh.push(row);
    }
    Ok(written)
}

/// Whether no exclusion constraint is in the way of a row. The rows before it are written for that.
async fn is_admitted(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    unwritten: &mut Unwritten,
    row: &TableRow,
) -> Result<bool> {
    for exclusion in target.writer.exclusions.iter().filter(|e| is_arbiter(on_conflict, e.index())) {
        unwritten.flush(target).await?;
        if !Box::pin(exclusion.admits(target.ctx.stmt, row)).await? {
            return if is_finished(exclusion.index()) {
                Ok(false)
            } else {
                Err(unfinished_change(&target.plan.table))
            };
        }
    }
    Ok(true)
}

fn remember(target: &Target<'_>, row: &TableRow, touched: &mut Touched) -> Result<()> {
    for index in target.writer.unique_indexes() {
        if let Some(key) = index.constrained_key(row)? {
            touched.keys.insert(index.identity(&key)?, touched.batch);
        }
    }
    Ok(())
}

/// Nobody can name an index of the table's successor, whose numbers are its own.
fn is_arbiter(on_conflict: &OnConflict, index: &IndexWriter) -> bool {
    on_conflict.arbiters.as_ref().is_none_or(|a| !index.is_of_successor() && a.contains(&index.id))
}

/// `false` while the index is being built. It lacks entries and may never come to exist, so a conflict in it must
/// neither skip nor change a row. The statement waits for the outcome instead.
fn is_finished(index: &IndexWriter) -> bool {
    index.state == IndexState::Public && !index.is_of_successor()
}

/// Makes the statement wait if its conflict target matches only indexes that are being built.
fn check_arbiters(target: &Target<'_>, on_conflict: &OnConflict) -> Result<()> {
    let table = &target.plan.table;
    let is_unfinished =
        |id: &IndexId| table.index(*id).is_some_and(|index| index.state != IndexState::Public);
    match &on_conflict.arbiters {
        Some(ids) if !ids.is_empty() && ids.iter().all(is_unfinished) => Err(unfinished_change(table)),
        _ => Ok(()),
    }
}

/// For every row what lies at its keys in the arbiter indexes.
async fn existing<'t>(
    target: &'t Target<'_>,
    on_conflict: &OnConflict,
    rows: &[TableRow],
) -> Result<Vec<Vec<Conflict<'t>>>> {
    let stmt = target.ctx.stmt;
    let mut keys = Vec::new();
    let mut out: Vec<Vec<Conflict<'t>>> = Vec::with_capacity(rows.len());
    for row in rows {
        let mut conflicts = Vec::new();
        for index in target.writer.unique_indexes() {
            if is_arbiter(on_conflict, index)
                && let Some(key) = index.constrained_key(row)?
            {
                keys.push(key.clone());
                conflicts.push(Conflict { index, identity: index.identity(&key)?, key, value: None });
            }
        }
        out.push(conflicts);
    }
    if keys.is_empty() {
        return Ok(out);
    }
    if target.writer.is_regional() {
        return Box::pin(in_all_regions(target, out)).await;
    }
    // A transaction with one snapshot does not go by a row that is newer, nor write over it.
    let values = stmt.written(keys, Locking::UPDATE).await?;
    for (conflict, value) in out.iter_mut().flatten().zip(values) {
        conflict.value = value;
    }
    Ok(out)
}

/// The rest of [`existing`] for a regional table.
async fn in_all_regions<'t>(
    target: &Target<'_>,
    mut rows: Vec<Vec<Conflict<'t>>>,
) -> Result<Vec<Vec<Conflict<'t>>>> {
    let stmt = target.ctx.stmt;
    let wanted: Vec<Wanted<'t>> = rows.iter().flatten().map(|c| (c.index, c.key.clone())).collect();
    let (hits, unclaimed) = crate::table::conflicts(stmt, &wanted).await?;
    let (mut found, mut claims) = (hits.into_iter().zip(unclaimed), Vec::new());
    for row in &mut rows {
        let mut free = Vec::new();
        for (conflict, (hit, is_unclaimed)) in row.iter_mut().zip(found.by_ref()) {
            match hit {
                Some((key, value)) => (conflict.key, conflict.value) = (key, Some(value)),
                // A claim of an unfinished index may be missing although its entry is not.
                None if is_unclaimed && is_finished(conflict.index) => {
                    free.extend(conflict.index.claim_of(&conflict.key)?)
                }
                None => {}
            }
        }
        if row.iter().all(|conflict| conflict.value.is_none()) {
            claims.append(&mut free);
        }
    }
    // The insertion finds these claims in the buffer, and does not travel to them again. A claim may lack its entry.
    if !claims.is_empty() {
        stmt.write(claims).await?;
    }
    Ok(rows)
}

/// Reads the rows behind conflicting keys.
#[derive(Default)]
struct StoredRows {
    /// All columns for the primary index, the primary key for the others.
    readers: Vec<(IndexId, IndexReader)>,
    /// Rows that were locked together. Each is used once, since it may be changed then.
    ahead: HashMap<Key, Bytes>,
}

impl StoredRows {
    fn decode(&mut self, target: &Target<'_>, id: IndexId, key: &Key, value: &[u8]) -> Result<TableRow> {
        let at = self.readers.iter().position(|(of, _)| *of == id).unwrap_or(self.readers.len());
        if at == self.readers.len() {
            let table = &target.plan.table;
            let columns = if id == IndexId::PRIMARY {
                (0..table.columns.len()).collect()
            } else {
                table.locator_ordinals()
            };
            let index = table.index(id).expect("the index is the table's");
            self.readers.push((
                id,
                IndexReader::new(&target.ctx.stmt.catalog, table, index, &columns)?.with_stand_ins(),
            ));
        }
        self.readers[at].1.read_row(key.as_bytes(), value)
    }

    /// The primary key in a taken entry of a secondary index.
    fn key_in(&mut self, target: &Target<'_>, conflict: &Conflict<'_>) -> Result<Key> {
        let value = conflict.value.as_ref().expect("the key is taken");
        target.writer.primary.key_of_values(&self.decode(target, conflict.index.id, &conflict.key, value)?)
    }

    async fn read_ahead(&mut self, target: &Target<'_>, found: &[Vec<Conflict<'_>>]) -> Result<()> {
        let mut keys = Vec::new();
        for conflicts in found {
            if let Some(conflict) = conflicts.iter().find(|c| c.value.is_some())
                && conflict.index.id != IndexId::PRIMARY
            {
                keys.push(self.key_in(target, conflict)?);
            }
        }
        if !keys.is_empty() {
            let values = target.ctx.stmt.written(keys.clone(), Locking::UPDATE).await?;
            self.ahead =
                keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect();
        }
        Ok(())
    }

    /// The existing row, and its update mark.
    async fn row(&mut self, target: &Target<'_>, conflict: &Conflict<'_>) -> Result<(TableRow, Datum)> {
        let is_primary = conflict.index.id == IndexId::PRIMARY;
        let key = if is_primary { conflict.key.clone() } else { self.key_in(target, conflict)? };
        let value = match self.ahead.remove(&key) {
            _ if is_primary => conflict.value.clone(),
            None => target.ctx.stmt.written_at(key.clone(), Locking::UPDATE).await?,
            ahead => ahead,
        };
        let Some(value) = value else {
            let message = format!("index \"{}\" has an entry without row", conflict.index.name);
            return Err(SqlError::new(SqlState::INDEX_CORRUPTED, message));
        };
        Ok((
            self.decode(target, IndexId::PRIMARY, &key, &value)?,
            Mark::of(&value)?.map_or(Datum::Null, Datum::from),
        ))
    }
}

/// The row after DO UPDATE, and the columns that may have changed; `None` if WHERE or a trigger leaves the row alone.
async fn change(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    (old, mark): (&TableRow, Datum),
    proposed: &TableRow,
    assignments: &[(usize, Expr)],
    filter: Option<&Expr>,
) -> Result<Option<(TableRow, Vec<usize>)>> {
    let both: Vec<Datum> = old.iter().chain(proposed).cloned().chain([mark]).collect();
    if target.writer.has_commit_timestamps {
        let is_handed_on = |(at, e): &&(usize, Expr)| {
            target.plan.table.columns[*at].ty.is_commit_timestamp() && matches!(e, Expr::Column { .. })
        };
        let values = assignments.iter().filter(|assignment| !is_handed_on(assignment)).map(|(_, e)| e);
        let read = values.chain(filter).chain(&on_conflict.allowed);
        crate::commit_timestamp::check_rows("ON CONFLICT", read, std::slice::from_ref(&both))?;
    }
    let row = Row::Values(&both);
    if let Some(filter) = filter
        && !is_true(target, filter, row).await?
    {
        return Ok(None);
    }
    for allowed in &on_conflict.allowed {
        if !is_true(target, allowed, row).await? {
            let table = &target.plan.table.name;
            let message = format!(
                "new row violates row-level security policy (USING expression) for table \"{table}\""
            );
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
    }
    let resolved = target.ctx.resolve_row(assignments.iter().map(|(_, e)| e), row).await?;
    let scope = target.ctx.scope_with(&resolved);
    let mut new = update::assign(scope, old, assignments, row)?;
    let pipeline = Pipeline::of(target, TriggerEvent::Update);
    if !pipeline.prepare(Some(old), Some(&mut new)).await? {
        return Ok(None);
    }
    check(target, &on_conflict.update_checks, &new).await?;
    // The policies for INSERT follow the table's constraints, and do not apply to this row.
    let own = target.plan.checks.iter().take_while(|check| check.name != POLICY_CHECK).count();
    let constraints = Constraints::new(&target.plan.table, &target.plan.checks[..own]);
    constraints.check(target.ctx, std::slice::from_ref(&new)).await.map_err(|(_, e)| e)?;
    check(target, &on_conflict.view_checks, &new).await?;
    Ok(Some((new, pipeline.changed)))
}

async fn is_true(target: &Target<'_>, condition: &Expr, row: Row<'_>) -> Result<bool> {
    let resolved = target.ctx.resolve_row([condition], row).await?;
    Ok(target.ctx.scope_with(&resolved).datum(condition, row)?.expect_bool() == Some(true))
}

async fn check(target: &Target<'_>, checks: &[Check], row: &TableRow) -> Result<()> {
    let checks = Constraints::of_statement(&target.plan.table, checks);
    checks.check(target.ctx, std::slice::from_ref(row)).await.map_err(|(_, e)| e)
}

#[cold]
fn second_time() -> SqlError {
    SqlError::new(
        SqlState::CARDINALITY_VIOLATION,
        "ON CONFLICT DO UPDATE command cannot affect row a second time",
    )
    .with_hint("Ensure that no rows proposed for insertion within the same command have duplicate constrained values.")
}
