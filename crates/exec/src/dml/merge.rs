//! MERGE.
//!
//! What happens to each row is worked out before the first is written, so that no clause sees what another has done. Rows are then
//! written clause by clause; where triggers look on, one by one in the order in which they were read.

use std::collections::HashSet;

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, Result, SqlError, SqlState};
use meridian_plan::modify::{InsertSource, MergeClause, ModifyAction};
use meridian_plan::{Expr, Plan};
use meridian_types::Key;

use super::{Inserter, TableRow, Target, remove, update};
use crate::ops;

/// What a clause does to one row.
enum Deed {
    Insert(TableRow),
    Update { old: TableRow, new: TableRow },
    Delete(TableRow),
}

/// Runs a MERGE; returns how many rows were added, changed and removed.
pub(super) async fn run(target: &Target<'_>, input: &Plan, clauses: &[MergeClause]) -> Result<u64> {
    let ctx = target.ctx;
    let mut targets = Vec::with_capacity(clauses.len());
    for clause in clauses {
        targets.push(clause.write.as_ref().map(|write| Target::new(ctx, write)).transpose()?);
    }
    let mut memory = ctx.stmt.memory.reservation();
    let mut deeds: Vec<(usize, Deed)> = Vec::new();
    let (mut affected, mut touched) = (0, HashSet::new());
    let mut op = target.input(input)?;
    while let Some(batch) = op.next().await? {
        ctx.stmt.checkpoint().await?;
        // One row can always be changed, however large its values are.
        if deeds.len() + batch.len() > 1 {
            memory.grow(2 * batch.heap_size() + batch.len() * target.plan.width() * 48)?;
        }
        deeds.extend(decide(target, clauses, &targets, &batch).await?);
        if let Some((clause, deed)) = deeds.pop_if(|_| target.is_row_by_row) {
            let own = targets[clause].as_ref().expect("a clause with a deed writes");
            affected += one(own, deed, &mut touched).await?;
        }
    }
    drop(op);
    if deeds.len() > 1 {
        targets.iter().flatten().for_each(Target::expect_several_writes);
    }
    if target.triggers.is_some() || target.parts.as_ref().is_some_and(|parts| parts.have_triggers()) {
        for (clause, deed) in deeds {
            ctx.stmt.checkpoint().await?;
            let own = targets[clause].as_ref().expect("a clause with a deed writes");
            affected += one(own, deed, &mut touched).await?;
        }
        return Ok(affected);
    }
    let mut by_clause: Vec<Vec<Deed>> = clauses.iter().map(|_| Vec::new()).collect();
    for (clause, deed) in deeds {
        if let Deed::Update { old, .. } | Deed::Delete(old) = &deed
            && !touched.insert(target.key(old)?)
        {
            return Err(second_time());
        }
        by_clause[clause].push(deed);
    }
    // Rows that go make room for those that change, and both for those that come.
    for event in [TriggerEvent::Delete, TriggerEvent::Update, TriggerEvent::Insert] {
        for (own, deeds) in targets.iter().zip(&mut by_clause) {
            let Some(own) = own.as_ref().filter(|own| own.events_and_columns().0 == [event]) else {
                continue;
            };
            affected += all(own, std::mem::take(deeds)).await?;
        }
    }
    Ok(affected)
}

/// What is done to the rows of a batch, in their order, each with the number of its clause.
async fn decide(
    target: &Target<'_>,
    clauses: &[MergeClause],
    targets: &[Option<Target<'_>>],
    batch: &Batch,
) -> Result<Vec<(usize, Deed)>> {
    // A column of the table's row that is never NULL.
    let mark = match target.parts {
        None => target.plan.table.key_ordinals()[0],
        Some(_) => target.plan.table.columns.len(),
    };
    let is_matched = |row: u32| !batch.column(mark).get(row as usize).is_null();
    let mut open: Vec<u32> = (0..batch.len() as u32).collect();
    let mut found: Vec<Option<(usize, Deed)>> = (0..batch.len()).map(|_| None).collect();
    for (number, clause) in clauses.iter().enumerate() {
        let (mut fitting, mut others): (Vec<u32>, Vec<u32>) =
            open.into_iter().partition(|row| is_matched(*row) == clause.matched);
        if let Some(condition) = clause.condition.as_ref().filter(|_| !fitting.is_empty()) {
            let holds = truths(target, condition, &batch.gather(&fitting)).await?;
            let (yes, no): (Vec<_>, Vec<_>) = fitting.iter().zip(holds).partition(|(_, holds)| *holds);
            others.extend(no.into_iter().map(|(row, _)| *row));
            others.sort_unstable();
            fitting = yes.into_iter().map(|(row, _)| *row).collect();
        }
        open = others;
        let Some(own) = targets[number].as_ref().filter(|_| !fitting.is_empty()) else { continue };
        let rows = batch.gather(&fitting);
        if let Some(allowed) = &clause.allowed
            && truths(target, allowed, &rows).await?.contains(&false)
        {
            return Err(hidden(target));
        }
        for (row, deed) in fitting.into_iter().zip(events_and_columns(own, &rows).await?) {
            found[row as usize] = Some((number, deed));
        }
    }
    Ok(found.into_iter().flatten().collect())
}

/// For each row whether a condition is true.
async fn truths(target: &Target<'_>, condition: &Expr, rows: &Batch) -> Result<Vec<bool>> {
    let values = ops::project(target.ctx, std::slice::from_ref(condition), rows).await?;
    Ok((0..values.len()).map(|row| values.column(0).get(row).as_bool() == Some(true)).collect())
}

/// What a clause does to rows that it fits.
async fn events_and_columns(own: &Target<'_>, rows: &Batch) -> Result<Vec<Deed>> {
    let old = |row: usize| {
        let mut old = rows.row(row);
        old.truncate(own.plan.width());
        old
    };
    Ok(match &own.plan.action {
        ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } => {
            let new = ops::project(own.ctx, row, rows).await?;
            (0..rows.len()).map(|row| Deed::Insert(new.row(row))).collect()
        }
        ModifyAction::Update { assignments, .. } => {
            let exprs: Vec<Expr> = assignments.iter().map(|(_, e)| e.clone()).collect();
            let values = ops::project(own.ctx, &exprs, rows).await?;
            let mut deeds = Vec::with_capacity(rows.len());
            for row in 0..rows.len() {
                let old = old(row);
                let mut new = old.clone();
                for (at, (ordinal, _)) in assignments.iter().enumerate() {
                    new[*ordinal] = values.column(at).get(row);
                }
                own.writer.complete_change(
                    own.ctx.stmt,
                    Some(&old),
                    &mut new,
                    assignments.iter().map(|(o, _)| *o),
                )?;
                deeds.push(Deed::Update { old, new });
            }
            deeds
        }
        ModifyAction::Delete { .. } => (0..rows.len()).map(|row| Deed::Delete(old(row))).collect(),
        ModifyAction::Insert { .. } | ModifyAction::Merge { .. } => {
            return Err(SqlError::internal("a clause of MERGE does one thing to a row"));
        }
    })
}

/// Does to one row what its clause says, with the triggers before it. Returns how many rows were written.
async fn one(own: &Target<'_>, deed: Deed, touched: &mut HashSet<Key>) -> Result<u64> {
    let key = match &deed {
        Deed::Insert(_) => None,
        Deed::Update { old, .. } | Deed::Delete(old) => Some(own.key(old)?),
    };
    if key.as_ref().is_some_and(|key| touched.contains(key)) {
        return Err(second_time());
    }
    if let Deed::Delete(old) = &deed
        && own.has_before_triggers(TriggerEvent::Delete)
        && own.run_before_triggers(TriggerEvent::Delete, Some(old), None, &[]).await?.is_none()
    {
        return Ok(0);
    }
    let affected = all(own, vec![deed]).await?;
    // A row that a trigger has left alone may be met again.
    touched.extend(key.filter(|_| affected > 0));
    Ok(affected)
}

/// Does to rows what their clause says.
async fn all(own: &Target<'_>, deeds: Vec<Deed>) -> Result<u64> {
    let mut inserter = Inserter::new(own, None);
    let (mut old, mut new, mut none) = (Vec::new(), Vec::new(), Vec::new());
    for deed in deeds {
        match deed {
            Deed::Insert(row) => inserter.push(row, &mut none).await?,
            Deed::Update { old: before, new: after } => {
                old.push(before);
                new.push(after);
            }
            Deed::Delete(row) => old.push(row),
        }
    }
    let inserted = inserter.finish(&mut none).await?;
    if new.is_empty() {
        remove(own, &old).await?;
        return Ok(inserted + old.len() as u64);
    }
    Ok(inserted + update::change(own, old, new).await?)
}

#[cold]
fn second_time() -> SqlError {
    SqlError::new(SqlState::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}

#[cold]
fn hidden(target: &Target<'_>) -> SqlError {
    let table = &target.plan.table.name;
    let message =
        format!("target row violates row-level security policy (USING expression) for table \"{table}\"");
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
