//! INSERT ... ON CONFLICT.

use std::collections::HashSet;

use bytes::Bytes;
use meridian_catalog::{IndexId, TriggerEvent};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::Expr;
use meridian_plan::modify::{Check, ConflictAction, OnConflict, POLICY_CHECK};
use meridian_types::Key;

use super::insert::insert_new;
use super::{Constraints, TableRow, Target, update};
use crate::eval::Row;
use crate::table::{IndexReader, IndexWriter};

/// Unique keys of rows that this statement has added or changed.
#[derive(Default)]
pub(super) struct Touched {
    keys: HashSet<Key>,
}

/// A proposed row meets an existing one.
struct Conflict<'t> {
    index: &'t IndexWriter,
    key: Key,
    value: Option<Bytes>,
}

/// Adds rows or resolves their conflicts; returns the rows that were added or changed.
pub(super) async fn run(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    rows: Vec<TableRow>,
    touched: &mut Touched,
) -> Result<Vec<TableRow>> {
    let found = existing(target, on_conflict, &rows).await?;
    let tells_met = on_conflict.tells_met();
    let mut written = Vec::new();
    let mut fresh: Vec<TableRow> = Vec::new();
    for (row, conflicts) in rows.into_iter().zip(found) {
        let mut own_conflict = false;
        for c in &conflicts {
            own_conflict |= touched.keys.contains(&c.key);
        }
        if !is_admitted(target, on_conflict, &mut fresh, &row).await? {
            continue;
        }
        let conflict = conflicts.iter().find(|c| c.value.is_some());
        if own_conflict || conflict.is_some() {
            match &on_conflict.action {
                ConflictAction::Nothing => {}
                ConflictAction::Update { .. } if own_conflict => return Err(second_time()),
                ConflictAction::Update { assignments, filter, .. } => {
                    let conflict = conflict.expect("a row of the table conflicts");
                    // Rows added so far must be seen by the checks of the one that changes.
                    flush(target, &mut fresh).await?;
                    let changed =
                        change(target, on_conflict, conflict, &row, assignments, filter.as_ref()).await?;
                    if let Some(mut new) = changed {
                        remember(target, &new, touched)?;
                        new.extend(tells_met.then_some(Datum::Int(1)));
                        written.push(new);
                    }
                }
            }
            continue;
        }
        check(target, &on_conflict.view_checks, &row).await?;
        remember(target, &row, touched)?;
        let mut new = row.clone();
        new.extend(tells_met.then_some(Datum::Int(0)));
        written.push(new);
        fresh.push(row);
    }
    flush(target, &mut fresh).await?;
    Ok(written)
}

async fn flush(target: &Target<'_>, fresh: &mut Vec<TableRow>) -> Result<()> {
    if !fresh.is_empty() {
        insert_new(target, fresh).await?;
        fresh.clear();
    }
    Ok(())
}

/// Whether no exclusion constraint is in the way of a row. The rows before it are written for that.
async fn is_admitted(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    fresh: &mut Vec<TableRow>,
    row: &TableRow,
) -> Result<bool> {
    for exclusion in target.writer.exclusions.iter().filter(|e| is_arbiter(on_conflict, e.index())) {
        flush(target, fresh).await?;
        if !Box::pin(exclusion.admits(target.ctx.stmt, row)).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn remember(target: &Target<'_>, row: &TableRow, touched: &mut Touched) -> Result<()> {
    for index in target.writer.unique_indexes() {
        touched.keys.extend(index.constrained_key(row)?);
    }
    Ok(())
}

/// Nobody can name an index of the table's successor, whose numbers are its own.
fn is_arbiter(on_conflict: &OnConflict, index: &IndexWriter) -> bool {
    on_conflict.arbiters.as_ref().is_none_or(|a| !index.is_of_successor() && a.contains(&index.id))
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
                conflicts.push(Conflict { index, key, value: None });
            }
        }
        out.push(conflicts);
    }
    if keys.is_empty() {
        return Ok(out);
    }
    // A transaction with one snapshot does not go by a row that is newer, nor write over it.
    let values = stmt.written(keys, Locking::UPDATE).await?;
    for (conflict, value) in out.iter_mut().flatten().zip(values) {
        conflict.value = value;
    }
    Ok(out)
}

/// The row behind a conflicting key.
async fn existing_row(target: &Target<'_>, conflict: &Conflict<'_>) -> Result<TableRow> {
    let stmt = target.ctx.stmt;
    let table = &target.plan.table;
    let all: Vec<usize> = (0..table.columns.len()).collect();
    let primary = IndexReader::new(&stmt.catalog, table, &table.primary, &all)?;
    let value = conflict.value.as_ref().expect("the key is taken");
    if conflict.index.id == IndexId::PRIMARY {
        return primary.read_row(conflict.key.as_bytes(), value);
    }
    let index = table.index(conflict.index.id).expect("the index is the table's");
    let entry = IndexReader::new(&stmt.catalog, table, index, &table.key_ordinals())?;
    let key = target.writer.primary.key_of_values(&entry.read_row(conflict.key.as_bytes(), value)?)?;
    let row = stmt.written_at(key.clone(), Locking::UPDATE).await?;
    let Some(row) = row else {
        return Err(SqlError::new(
            SqlState::INDEX_CORRUPTED,
            format!("index \"{}\" has an entry without row", index.name),
        ));
    };
    primary.read_row(key.as_bytes(), &row)
}

/// DO UPDATE of one row; `None` when its WHERE left the row alone.
async fn change(
    target: &Target<'_>,
    on_conflict: &OnConflict,
    conflict: &Conflict<'_>,
    proposed: &TableRow,
    assignments: &[(usize, Expr)],
    filter: Option<&Expr>,
) -> Result<Option<TableRow>> {
    let old = existing_row(target, conflict).await?;
    let both: Vec<Datum> = old.iter().chain(proposed).cloned().collect();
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
    let mut new = update::assign(scope, &old, assignments, row)?;
    target.writer.complete(&mut new)?;
    let assigned: Vec<usize> = assignments.iter().map(|(o, _)| *o).collect();
    let mut changed = target.writer.changed(assigned.clone());
    if target.has_before_triggers(TriggerEvent::Update) {
        let run_before_triggers =
            target.run_before_triggers(TriggerEvent::Update, Some(&old), Some(new), &assigned).await?;
        let Some(row) = run_before_triggers else { return Ok(None) };
        new = row;
        changed = (0..target.plan.table.columns.len()).collect();
    }
    check(target, &on_conflict.update_checks, &new).await?;
    // The policies for INSERT follow the table's constraints, and do not apply to this row.
    let own = target.plan.checks.iter().take_while(|check| check.name != POLICY_CHECK).count();
    let constraints = Constraints::new(&target.plan.table, &target.plan.checks[..own]);
    constraints.check(target.ctx, std::slice::from_ref(&new)).await.map_err(|(_, e)| e)?;
    check(target, &on_conflict.view_checks, &new).await?;
    update::write(target, std::slice::from_ref(&old), std::slice::from_ref(&new), &changed).await?;
    Ok(Some(new))
}

async fn is_true(target: &Target<'_>, condition: &Expr, row: Row<'_>) -> Result<bool> {
    let resolved = target.ctx.resolve_row([condition], row).await?;
    Ok(target.ctx.scope_with(&resolved).datum(condition, row)?.as_bool() == Some(true))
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
