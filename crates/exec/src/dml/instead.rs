//! Writes to views whose INSTEAD OF triggers do what there is to do.

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, Result};
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};

use super::merge::{Deed, decide, deeds_of, give_back};
use super::{Constraints, Pace, TableRow, Triggers, events_and_columns, literal_row};
use crate::context::Ctx;
use crate::ops;

fn triggers_of(ctx: Ctx<'_>, plan: &Modify) -> Triggers {
    Triggers::of(ctx.stmt, &plan.table).unwrap_or_else(|| Triggers::none(&plan.table))
}

/// Hands each row to the triggers; returns how many they have not left alone. At [`Pace::Row`], a row is computed
/// only when they are done with the one before it.
pub(super) async fn run(ctx: Ctx<'_>, plan: &Modify, pace: Pace, out: &mut Vec<Batch>) -> Result<u64> {
    let (triggers, is_row_by_row) = (triggers_of(ctx, plan), pace == Pace::Row);
    call_view_triggers(ctx, plan, false).await?;
    let mut written = 0;
    match &plan.action {
        ModifyAction::Insert { source: InsertSource::Rows(all), .. } => {
            for some in all.chunks(if is_row_by_row { 1 } else { usize::MAX }) {
                let mut rows = Vec::with_capacity(some.len());
                for exprs in some {
                    rows.push(literal_row(ctx, exprs).await?);
                }
                let done = hand_over(ctx, plan, &triggers, insertions(rows)).await?;
                written += done.len();
                give_back(ctx, plan, &[], &done, out).await?;
            }
        }
        ModifyAction::Insert { source: InsertSource::Query { input, row }, .. } => {
            let mut rows = match is_row_by_row {
                true => ops::project_all(ctx, ops::single_rows(ctx, input)?, row),
                false => ops::before_writes(ctx, ops::project_all(ctx, ops::build(ctx, input)?, row)),
            };
            while let Some(batch) = rows.next().await? {
                let deeds = insertions((0..batch.len()).map(|row| batch.row(row)).collect());
                let done = hand_over(ctx, plan, &triggers, deeds).await?;
                written += done.len();
                give_back(ctx, plan, &[], &done, out).await?;
            }
        }
        ModifyAction::Update { input, .. }
        | ModifyAction::Delete { input }
        | ModifyAction::Merge { input, .. } => {
            let mut rows = if is_row_by_row {
                ops::single_rows(ctx, input)?
            } else {
                ops::before_writes(ctx, ops::build(ctx, input)?)
            };
            while let Some(batch) = rows.next().await? {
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
