//! The steps that every row takes, whichever statement, clause or referential action writes it.
//!
//! ```text
//!   BEFORE ROW triggers ── generated columns ── checks ── unique keys ── write, log ── events ── RETURNING
//! ```
//! A row passes all steps before the next one begins. Rows pass them together only if no user's code runs between them
//! that could tell, so only such rows may trade unique values.

use std::mem::take;

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, DataType, Datum, Result};
use meridian_plan::modify::ModifyAction;
use meridian_plan::partition::EXTRA_COLUMNS;

use super::{Inserter, Pace, Returning, TableRow, Target, WRITE_ROWS, partitioned, remove, update};
use crate::large;

/// Changes of one kind, as parallel lists. Insertions have no old rows, and deletions no new ones.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) old: Vec<TableRow>,
    /// Their generated columns are not computed yet.
    pub(crate) new: Vec<TableRow>,
    /// The input's columns behind the table's. Empty unless RETURNING needs them.
    pub(crate) rest: Vec<Vec<Datum>>,
}

impl Changes {
    /// Splits updates or deletions into single rows.
    pub(super) fn one_by_one(self) -> impl Iterator<Item = Changes> {
        let (mut new, mut rest) = (self.new.into_iter(), self.rest.into_iter());
        self.old.into_iter().map(move |old| Changes {
            old: vec![old],
            new: new.next().into_iter().collect(),
            rest: rest.next().into_iter().collect(),
        })
    }
}

impl Target<'_> {
    /// Makes changes of the kind that the plan names, and returns their number. `input` are the types of the rows that
    /// they were read from. The rows of RETURNING go to `out`.
    pub(crate) async fn apply(
        &self,
        changes: Changes,
        input: &[DataType],
        out: &mut Vec<Batch>,
    ) -> Result<u64> {
        let event = match self.plan.action {
            ModifyAction::Insert { .. } => return Box::pin(self.insert_all(changes.new, out)).await,
            ModifyAction::Update { .. } => TriggerEvent::Update,
            ModifyAction::Delete { .. } => TriggerEvent::Delete,
            ModifyAction::Merge { .. } => unreachable!("each clause of MERGE has its own target"),
        };
        let (pipeline, changes) = (Pipeline::of(self, event), self.without_taken(changes)?);
        if !pipeline.is_row_by_row() {
            return pipeline.pass(changes, input, out).await;
        }
        let mut written = 0;
        for one in changes.one_by_one() {
            written += pipeline.pass(one, input, out).await?;
        }
        Ok(written)
    }

    /// Like [`Self::apply`], for the updates of an action whose rows trade unique values because their parents have. No
    /// order could write them one by one, so all BEFORE triggers run first.
    pub(crate) async fn apply_traded(&self, changes: Changes) -> Result<()> {
        let (pipeline, mut kept) = (Pipeline::of(self, TriggerEvent::Update), Changes::default());
        for (old, mut new) in changes.old.into_iter().zip(changes.new) {
            if pipeline.prepare(Some(&old), Some(&mut new)).await? {
                kept.old.push(old);
                kept.new.push(new);
            }
        }
        pipeline.update(&mut kept).await
    }

    async fn insert_all(&self, rows: Vec<TableRow>, out: &mut Vec<Batch>) -> Result<u64> {
        let mut inserter = Inserter::new(self, None);
        for row in rows {
            inserter.push(row, out).await?;
        }
        inserter.finish(out).await
    }

    /// Drops the rows that another part of the statement has written, because a statement changes a row once.
    fn without_taken(&self, changes: Changes) -> Result<Changes> {
        if !self.ctx.stmt.nested_writes.has_parts() {
            return Ok(changes);
        }
        let mut kept = Changes::default();
        for Changes { old, new, rest } in changes.one_by_one() {
            if !self.is_taken(&old[0])? {
                kept.old.extend(old);
                kept.new.extend(new);
                kept.rest.extend(rest);
            }
        }
        Ok(kept)
    }

    /// Computes the generated columns of a row that no trigger changes any more.
    pub(super) fn generate(
        &self,
        old: Option<&[Datum]>,
        new: &mut [Datum],
        assigned: &[usize],
    ) -> Result<()> {
        self.writer.complete_change(self.ctx.stmt, old, new, assigned.iter().copied())?;
        match &self.parts {
            // Policies and check options must see the values that will be stored.
            Some(parts) if !self.plan.checks.is_empty() => parts.generate(new),
            _ => Ok(()),
        }
    }

    /// `true` if the table or a partition has a BEFORE ROW trigger for the event.
    pub(super) fn has_before_triggers(&self, event: TriggerEvent) -> bool {
        match &self.parts {
            Some(parts) => parts.have_before_triggers(event),
            None => self.triggers.as_ref().is_some_and(|triggers| triggers.come_before(event)),
        }
    }
}

/// The steps for one kind of change to a table.
pub(super) struct Pipeline<'t, 'a> {
    target: &'t Target<'a>,
    event: TriggerEvent,
    has_before_triggers: bool,
    /// The ordinals that an update assigns.
    assigned: Vec<usize>,
    /// The ordinals that may differ after an update.
    pub(super) changed: Vec<usize>,
}

impl<'t, 'a> Pipeline<'t, 'a> {
    pub(super) fn of(target: &'t Target<'a>, event: TriggerEvent) -> Self {
        let has_before_triggers = target.has_before_triggers(event);
        let (mut assigned, mut changed) = (Vec::new(), Vec::new());
        if event == TriggerEvent::Update {
            let own = target.plan.table.columns.len();
            assigned = target.events_and_columns().1;
            changed = match has_before_triggers {
                // A trigger may change any column.
                true => (0..own).chain(own + EXTRA_COLUMNS..target.plan.width()).collect(),
                false => target.writer.changed(assigned.clone()),
            };
        }
        Pipeline { target, event, has_before_triggers, assigned, changed }
    }

    /// `true` if a trigger or a function must find each row written before the next one begins.
    pub(super) fn is_row_by_row(&self) -> bool {
        self.has_before_triggers || self.target.pace == Pace::Row
    }

    /// Runs a row's BEFORE triggers, and then computes its generated columns. Returns `false` if a trigger skips it.
    pub(super) async fn prepare(
        &self,
        old: Option<&TableRow>,
        mut new: Option<&mut TableRow>,
    ) -> Result<bool> {
        if self.has_before_triggers {
            let tentative =
                self.target.writer.stamping.as_deref().zip(self.target.ctx.stmt.deferred.used_rights());
            let given = tentative.and_then(|_| new.as_deref().cloned());
            let triggers = Box::pin(self.fire(old, new.as_deref_mut().map(take)));
            let (stmt, table) = (self.target.ctx.stmt, &self.target.plan.table);
            let row = match tentative {
                Some((_, used)) => Box::pin(used.note_firing(stmt, table, self.event, triggers)).await?,
                None => triggers.await?,
            };
            let Some(row) = row else { return Ok(false) };
            if let Some(((layout, used), given)) = tentative.zip(given) {
                used.note_edits(
                    (table, layout),
                    old.map(Vec::as_slice),
                    [&given[..], &row[..]],
                    &self.assigned,
                );
            }
            if let Some(new) = new.as_deref_mut() {
                *new = row;
            }
        }
        if let Some(new) = new {
            self.target.generate(old.map(Vec::as_slice), new, &self.assigned)?;
        }
        Ok(true)
    }

    async fn fire(&self, old: Option<&TableRow>, new: Option<TableRow>) -> Result<Option<TableRow>> {
        let stmt = self.target.ctx.stmt;
        stmt.checkpoint().await?;
        let of_merge = self.target.merge.map(|_| self.target.trigger_columns());
        let columns = of_merge.as_deref().unwrap_or(&self.assigned);
        match (&self.target.parts, &self.target.triggers) {
            (Some(parts), _) => parts.before(self.event, old, new, columns).await,
            (None, Some(triggers)) => triggers.before(stmt, self.event, old, new, columns).await,
            (None, None) => unreachable!("the target has BEFORE triggers"),
        }
    }

    /// Takes updates or deletions through all steps together. Returns the number of written rows.
    async fn pass(&self, mut changes: Changes, input: &[DataType], out: &mut Vec<Batch>) -> Result<u64> {
        assert!(changes.old.len() == 1 || !self.is_row_by_row(), "observed rows are written one by one");
        if self.has_before_triggers {
            // A trigger must not get an outdated row. It may act on that row and then skip the write, which checks too.
            let keys = changes.old.iter().map(|old| self.target.key(old));
            self.target.ctx.stmt.nested_writes.check("updated", keys)?;
        }
        for (at, old) in changes.old.iter().enumerate() {
            if !self.prepare(Some(old), changes.new.get_mut(at)).await? {
                return Ok(0);
            }
        }
        match self.event {
            TriggerEvent::Update => self.update(&mut changes).await?,
            _ => remove(self.target, &changes.old).await?,
        }
        if let Some(mut returning) = Returning::of(self.target.plan, input, changes.old.len()) {
            for (at, old) in changes.old.iter().enumerate() {
                let rest = changes.rest.get(at).map(Vec::as_slice).unwrap_or_default();
                returning.push(Some(old.as_slice()), changes.new.get(at).map(Vec::as_slice), rest);
            }
            out.extend(returning.finish(self.target.ctx).await?);
        }
        Ok(changes.old.len() as u64)
    }

    /// Checks and writes prepared updates.
    async fn update(&self, Changes { old, new, .. }: &mut Changes) -> Result<()> {
        let target = self.target;
        if let Some(parts) = &target.parts {
            Box::pin(partitioned::change(target, parts, old, new, &self.changed)).await?;
            return target.wrote_parts(TriggerEvent::Update, old, new).await;
        }
        // A write of all columns would need the large values that no trigger has asked for.
        let mut differing = None;
        if self.has_before_triggers && old.len() == 1 && large::in_row(&old[0]) {
            target.check_unchanged("updated", old)?;
            differing = Some(large::load_changed(target, &mut old[0], &mut new[0]).await?);
        }
        for chunk in new.chunks(WRITE_ROWS.piece_of(new.len())) {
            target.ctx.stmt.checkpoint().await?;
            target.constraints.check(target.ctx, chunk).await.map_err(|(_, e)| e)?;
        }
        update::write(target, old, new, differing.as_deref().unwrap_or(&self.changed)).await
    }
}
