//! Writes to views whose INSTEAD OF triggers do what there is to do.

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, Result, SqlError};
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};
use meridian_plan::{Expr, Plan};

use super::{Constraints, TableRow, Triggers, literal_row, table_batch};
use crate::context::Ctx;
use crate::ops::{self, project};

/// Hands each row to the triggers; returns how many they have not left alone.
pub(super) async fn run(ctx: Ctx<'_>, plan: &Modify, out: &mut Vec<Batch>) -> Result<u64> {
    let triggers = Triggers::of(ctx.stmt, &plan.table).unwrap_or_else(|| Triggers::none(&plan.table));
    let (event, assignments): (_, &[(usize, Expr)]) = match &plan.action {
        ModifyAction::Insert { .. } => (TriggerEvent::Insert, &[]),
        ModifyAction::Update { assignments, .. } => (TriggerEvent::Update, assignments),
        ModifyAction::Delete { .. } => (TriggerEvent::Delete, &[]),
        ModifyAction::Merge { .. } => return Err(SqlError::internal("MERGE writes to no view")),
    };
    let changed: Vec<usize> = assignments.iter().map(|(ordinal, _)| *ordinal).collect();
    triggers.before_statement(ctx.stmt, event, &changed).await?;
    let written = match &plan.action {
        ModifyAction::Insert { source, .. } => {
            let mut written = Vec::new();
            for row in new_rows(ctx, source).await? {
                ctx.stmt.checkpoint().await?;
                let Some(row) = triggers.instead(ctx.stmt, event, None, Some(row)).await? else { continue };
                check_options(ctx, plan, &row).await?;
                written.push(row);
            }
            returning(ctx, plan, &table_batch(&plan.table, &written), out).await?;
            written.len()
        }
        ModifyAction::Update { input, .. } | ModifyAction::Delete { input } => {
            let width = plan.width();
            let mut written = 0;
            for batch in all(ctx, input).await? {
                let exprs: Vec<Expr> = assignments.iter().map(|(_, e)| e.clone()).collect();
                let values = project(ctx, &exprs, &batch).await?;
                let mut returned = Batch::with_capacity(input.types.iter(), batch.len());
                for r in 0..batch.len() {
                    ctx.stmt.checkpoint().await?;
                    let mut old = batch.row(r);
                    let rest = old.split_off(width);
                    let mut new = (event == TriggerEvent::Update).then(|| old.clone());
                    if let Some(row) = &mut new {
                        for (at, ordinal) in changed.iter().enumerate() {
                            row[*ordinal] = values.column(at).get(r);
                        }
                    }
                    let Some(row) = triggers.instead(ctx.stmt, event, Some(&old), new).await? else {
                        continue;
                    };
                    check_options(ctx, plan, &row).await?;
                    written += 1;
                    // What is removed is returned as it was.
                    let mut row = if event == TriggerEvent::Delete { old } else { row };
                    row.extend(rest);
                    returned.push_row(&row);
                }
                returning(ctx, plan, &returned, out).await?;
            }
            written
        }
        ModifyAction::Merge { .. } => 0,
    };
    triggers.after_statement(ctx.stmt, event, &changed).await?;
    Ok(written as u64)
}

/// Checks the row that a trigger has returned against `WITH CHECK OPTION` of the views above the trigger's.
async fn check_options(ctx: Ctx<'_>, plan: &Modify, row: &TableRow) -> Result<()> {
    let checks = match &plan.action {
        ModifyAction::Insert { on_conflict: Some(on_conflict), .. } => &on_conflict.view_checks,
        _ => &plan.checks,
    };
    let constraints = Constraints::of_statement(&plan.table, checks);
    constraints.check(ctx, std::slice::from_ref(row)).await.map_err(|(_, error)| error)
}

/// The rows of an INSERT.
async fn new_rows(ctx: Ctx<'_>, source: &InsertSource) -> Result<Vec<TableRow>> {
    let mut rows = Vec::new();
    match source {
        InsertSource::Rows(all) => {
            for exprs in all {
                rows.push(literal_row(ctx, exprs).await?);
            }
        }
        InsertSource::Query { input, row } => {
            for batch in all(ctx, input).await? {
                let values = project(ctx, row, &batch).await?;
                rows.extend((0..values.len()).map(|r| values.row(r)));
            }
        }
    }
    Ok(rows)
}

/// All that a query gives, so that it sees nothing of what the triggers do.
async fn all(ctx: Ctx<'_>, input: &Plan) -> Result<Vec<Batch>> {
    let mut memory = ctx.stmt.memory.reservation();
    let mut batches = Vec::new();
    let mut op = ops::build(ctx, input)?;
    while let Some(batch) = op.next().await? {
        ctx.stmt.checkpoint().await?;
        memory.grow(batch.heap_size())?;
        batches.push(batch);
    }
    Ok(batches)
}

async fn returning(ctx: Ctx<'_>, plan: &Modify, rows: &Batch, out: &mut Vec<Batch>) -> Result<()> {
    if let Some(exprs) = plan.returning.as_ref().filter(|_| !rows.is_empty()) {
        out.push(project(ctx, exprs, rows).await?);
    }
    Ok(())
}
