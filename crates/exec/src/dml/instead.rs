//! Writes to views whose INSTEAD OF triggers do what there is to do.

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, Result};
use meridian_plan::Plan;
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};

use super::merge::{Deed, decide, deeds_of, give_back};
use super::{Constraints, TableRow, Triggers, events_and_columns, literal_row};
use crate::context::Ctx;
use crate::ops::{self, project};

fn triggers_of(ctx: Ctx<'_>, plan: &Modify) -> Triggers {
    Triggers::of(ctx.stmt, &plan.table).unwrap_or_else(|| Triggers::none(&plan.table))
}

/// Hands each row to the triggers; returns how many they have not left alone.
pub(super) async fn run(ctx: Ctx<'_>, plan: &Modify, out: &mut Vec<Batch>) -> Result<u64> {
    let triggers = triggers_of(ctx, plan);
    call_view_triggers(ctx, plan, false).await?;
    let mut written = 0;
    match &plan.action {
        ModifyAction::Insert { source, .. } => {
            let done = hand_over(ctx, plan, &triggers, insertions(new_rows(ctx, source).await?)).await?;
            written += done.len();
            give_back(ctx, plan, &[], &done, out).await?;
        }
        ModifyAction::Update { input, .. }
        | ModifyAction::Delete { input }
        | ModifyAction::Merge { input, .. } => {
            for batch in all(ctx, input).await? {
                let deeds = match &plan.action {
                    ModifyAction::Merge { clauses, .. } => decide(ctx, plan, clauses, &batch).await?,
                    _ => deeds_of(ctx, plan, (0, plan), &batch).await?,
                };
                let done = hand_over(ctx, plan, &triggers, deeds).await?;
                written += done.len();
                give_back(ctx, plan, &input.types, &done, out).await?;
            }
        }
    }
    call_view_triggers(ctx, plan, true).await?;
    Ok(written as u64)
}

/// Runs the view's BEFORE STATEMENT triggers or, if `has_written`, queues its AFTER STATEMENT ones.
pub(crate) async fn call_view_triggers(ctx: Ctx<'_>, plan: &Modify, has_written: bool) -> Result<()> {
    let (triggers, (mut events, changed)) = (triggers_of(ctx, plan), events_and_columns(plan));
    if has_written {
        events.reverse();
    }
    for event in events {
        if has_written {
            triggers.after_statement(ctx.stmt, event, &changed).await?;
        } else {
            triggers.before_statement(ctx.stmt, event, &changed).await?;
        }
    }
    Ok(())
}

/// Hands rows of a COPY to the triggers; returns how many they have not left alone.
pub(crate) async fn insert_into_view(ctx: Ctx<'_>, plan: &Modify, rows: &Batch) -> Result<u64> {
    let deeds = insertions((0..rows.len()).map(|row| rows.row(row)).collect());
    Ok(hand_over(ctx, plan, &triggers_of(ctx, plan), deeds).await?.len() as u64)
}

fn insertions(rows: Vec<TableRow>) -> Vec<Deed> {
    rows.into_iter().map(|row| Deed { clause: 0, old: None, new: Some(row), rest: Vec::new() }).collect()
}

/// Calls the triggers for each row. Returns the deeds that they have done, with the new rows that they gave.
async fn hand_over(ctx: Ctx<'_>, plan: &Modify, triggers: &Triggers, deeds: Vec<Deed>) -> Result<Vec<Deed>> {
    let mut done = Vec::with_capacity(deeds.len());
    for mut deed in deeds {
        ctx.stmt.checkpoint().await?;
        let event = match (&deed.old, &deed.new) {
            (None, _) => TriggerEvent::Insert,
            (_, None) => TriggerEvent::Delete,
            _ => TriggerEvent::Update,
        };
        let Some(row) = triggers.instead(ctx.stmt, event, deed.old.as_ref(), deed.new.take()).await? else {
            continue;
        };
        // A deleted row is returned as it was.
        if event != TriggerEvent::Delete {
            check_options(ctx, plan, &row).await?;
            deed.new = Some(row);
        }
        done.push(deed);
    }
    Ok(done)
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
