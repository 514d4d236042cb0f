//! The triggers of a table that is written.
//!
//! ```text
//!   BEFORE statement ── for each row: BEFORE ROW ── checks ── write ──┬── end of the statement: AFTER ROW, AFTER statement
//!                                                                     └── events in the order of the writes
//! ```
//! A row that a BEFORE trigger looks at or changes is written before the next one is looked at, so that functions that read the
//! table see what came before.

use std::sync::{Arc, OnceLock};

use meridian_catalog::{
    Object, TableDesc, TableId, TableRef, Timing, TriggerDesc, TriggerEvent, TriggerTime, trigger_function,
};
use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::routine::Routine;
use meridian_plan::{Expr, NO_VARIABLES, PlannedValue, generated_columns, plan_trigger_condition};

use super::TableRow;
use crate::commit_timestamp::{check_rows, check_trigger};
use crate::context::Statement;
use crate::eval::Row;
use crate::events::{Event, Written};
use crate::routine::{TriggerCall, TriggerVariables, fire, plan_context};

/// PostgreSQL's foreign keys are triggers whose names begin so, and a row's triggers run in the order of their names.
const KEY_TRIGGERS: &str = "RI_ConstraintTrigger";

/// The triggers of a table that are not disabled, in the order of their names.
#[derive(Debug)]
pub struct Triggers {
    table: TableRef,
    all: Vec<Arc<Trigger>>,
    /// The ordinals and expressions of the generated columns, bound when `UPDATE OF` first names one.
    generated: OnceLock<Result<Vec<(usize, Expr)>>>,
}

/// A trigger with its function.
#[derive(Debug)]
pub(crate) struct Trigger {
    pub(crate) desc: TriggerDesc,
    pub(crate) routine: Arc<Routine>,
    pub(crate) variables: TriggerVariables,
    /// The role that writes. Since PostgreSQL 18 an AFTER trigger runs as that role, and not as the one that is current then.
    role: Option<Arc<str>>,
    /// An error if the writing role may not call the functions of the condition.
    may_test: OnceLock<Result<()>>,
}

impl Trigger {
    fn is_shown_all_rows(&self) -> bool {
        self.desc.old_table.is_some() || self.desc.new_table.is_some()
    }
}

/// A call that is made when the statement has written everything.
#[derive(Debug)]
pub(crate) struct Fired {
    table: TableRef,
    trigger: Arc<Trigger>,
    event: TriggerEvent,
    old: Option<TableRow>,
    new: Option<TableRow>,
    /// All rows of the write, where the call ends it or the function has names for them.
    written: Option<Arc<Written>>,
}

impl Triggers {
    /// Those of a table; `None` where there are none.
    pub fn of(stmt: &Statement, table: &TableRef) -> Option<Triggers> {
        // Those of a partitioned table's rows are called by its partitions.
        Self::among(stmt, table, |t| table.partitioning.is_none() || !t.is_of_rows)
    }

    /// No triggers, for a relation whose triggers are all disabled in this session.
    pub(super) fn none(table: &TableRef) -> Triggers {
        Triggers { table: table.clone(), all: Vec::new(), generated: OnceLock::new() }
    }

    /// Those that a partition calls when a statement names a table above it.
    pub(super) fn of_rows(stmt: &Statement, partition: &TableRef) -> Option<Triggers> {
        Self::among(stmt, partition, |t| t.is_of_rows)
    }

    fn among(
        stmt: &Statement,
        table: &TableRef,
        is_wanted: impl Fn(&TriggerDesc) -> bool,
    ) -> Option<Triggers> {
        let all = stmt.catalog.triggers(table);
        // A merged write has the effects of its triggers already. A rehearsed trigger's own writes may need theirs.
        let is_at_turn = stmt.turn.is_some();
        if all.is_empty() || is_at_turn && stmt.trigger_depth == 0 {
            return None;
        }
        // A deferred call would outlast the rehearsed rows that it is about.
        let is_wanted = |t: &TriggerDesc| is_wanted(t) && !(is_at_turn && t.constraint.is_some());
        let is_replica = stmt.session.is_replica();
        let profile = stmt.session.profile();
        if profile.imports_rows {
            return None;
        }
        let role: Option<Arc<str>> = keeps_role(stmt).then(|| stmt.session.user().into());
        let enabled = all.iter().filter(|t| t.enabled.holds_for(is_replica) && is_wanted(t));
        let all = enabled.filter_map(|desc| {
            let function = match stmt.catalog.object(desc.function) {
                Some(Object::Routine(function)) => function.clone(),
                _ => Arc::new(trigger_function(desc)?),
            };
            let routine = Arc::new(Routine::of_trigger(function));
            Some(Arc::new(Trigger {
                desc: desc.clone(),
                routine,
                variables: TriggerVariables::default(),
                role: role.clone(),
                may_test: OnceLock::new(),
            }))
        });
        let all: Vec<_> = all.collect();
        (!all.is_empty()).then(|| Triggers { all, ..Triggers::none(table) })
    }

    fn meant(
        &self,
        time: TriggerTime,
        is_of_rows: bool,
        event: TriggerEvent,
    ) -> impl Iterator<Item = &Arc<Trigger>> {
        self.all
            .iter()
            .filter(move |t| t.desc.time == time && t.desc.is_of_rows == is_of_rows && t.desc.is_about(event))
    }

    /// Whether rows are looked at before they are written.
    pub(crate) fn come_before(&self, event: TriggerEvent) -> bool {
        self.meant(TriggerTime::Before, true, event).next().is_some()
    }

    /// Calls what is called for a view's row instead of a write: the row that was written, or `None` for none.
    pub(crate) async fn instead(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        old: Option<&TableRow>,
        mut new: Option<TableRow>,
    ) -> Result<Option<TableRow>> {
        for trigger in self.meant(TriggerTime::Instead, true, event) {
            let call =
                TriggerCall { table: &self.table, trigger, event, old, new: new.as_ref(), written: None };
            let Some(row) = Box::pin(measured(stmt, stmt, &call)).await? else { return Ok(None) };
            if new.is_some() {
                new = Some(row);
            }
        }
        Ok(new.or_else(|| old.cloned()))
    }

    /// Keeps rows that were written for the triggers that ask for all of them.
    pub(crate) fn keep(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        old: &[TableRow],
        new: &[TableRow],
    ) -> Result<()> {
        if !self.all.iter().any(|t| t.desc.is_about(event) && t.is_shown_all_rows()) {
            return Ok(());
        }
        check_trigger(&self.table, None, old.iter().chain(new))?;
        let written = stmt.events.written(self.table.id, event);
        for (rows, kept) in [(old, &written.old), (new, &written.new)] {
            let visible = |row: &TableRow| {
                let own = self.table.columns.iter().zip(row).filter(|(column, _)| !column.hidden);
                Datum::Record(own.map(|(_, value)| value.clone()).collect())
            };
            let records: Vec<Datum> = rows.iter().map(visible).collect();
            let held = records.iter().map(|d| size_of::<Datum>() + d.heap_size()).sum();
            stmt.events.hold(&stmt.memory, held)?;
            kept.lock().extend(records);
        }
        Ok(())
    }

    /// Whether an UPDATE of these columns concerns a trigger.
    fn concerns(
        &self,
        stmt: &Statement,
        trigger: &Trigger,
        event: TriggerEvent,
        changed: &[usize],
    ) -> Result<bool> {
        if event != TriggerEvent::Update {
            return Ok(true);
        }
        // A `tsvector` stays unless one of its texts is assigned. The function reports a missing column.
        let stays =
            |name: &String| self.table.column_by_name(name).is_some_and(|(at, _)| !changed.contains(&at));
        if trigger.desc.text_columns().is_some_and(|names| names.iter().all(stays)) {
            return Ok(false);
        }
        if trigger.desc.columns.is_empty() {
            return Ok(true);
        }
        for ordinal in trigger.desc.columns.iter().map(|id| self.table.ordinal(*id)) {
            if changed.contains(&ordinal) || self.is_regenerated(stmt, ordinal, changed)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// `true` for a generated column that an UPDATE of these columns computes again.
    fn is_regenerated(&self, stmt: &Statement, ordinal: usize, changed: &[usize]) -> Result<bool> {
        if !self.table.columns[ordinal].generated {
            return Ok(false);
        }
        // A BEFORE trigger may change any column. PostgreSQL counts disabled ones, too.
        let is_before = |t: &TriggerDesc| {
            t.time == TriggerTime::Before && t.is_of_rows && t.is_about(TriggerEvent::Update)
        };
        if stmt.catalog.triggers(&self.table).iter().any(is_before) {
            return Ok(true);
        }
        let generated = self.generated.get_or_init(|| generated_columns(&stmt.catalog, &self.table));
        let reads =
            |e: &Expr| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if changed.contains(index)));
        Ok(generated.as_ref().map_err(SqlError::clone)?.iter().any(|(own, e)| *own == ordinal && reads(e)))
    }

    fn without_generated(&self, mut row: TableRow) -> TableRow {
        for (value, column) in row.iter_mut().zip(&self.table.columns) {
            if column.generated && !column.hidden {
                *value = Datum::Null;
            }
        }
        row
    }

    /// Calls what comes before a row is written: the row to write, or `None` for none.
    pub(crate) async fn before(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        old: Option<&TableRow>,
        mut new: Option<TableRow>,
        changed: &[usize],
    ) -> Result<Option<TableRow>> {
        if stmt.deferred.is_tentative() {
            stmt.first_batch();
        }
        // Generated columns are computed after the triggers, which find NULL there.
        new = new.map(|new| self.without_generated(new));
        for trigger in self.meant(TriggerTime::Before, true, event) {
            if !self.concerns(stmt, trigger, event, changed)?
                || !self.holds(stmt, trigger, old, new.as_ref()).await?
            {
                continue;
            }
            // Generated columns follow from the others, so they cannot make an update differ.
            let compared = old.filter(|_| trigger.desc.compares_rows());
            let compared = compared.map(|old| self.without_generated(old.clone()));
            let old = compared.as_ref().or(old);
            let call =
                TriggerCall { table: &self.table, trigger, event, old, new: new.as_ref(), written: None };
            let Some(row) = Box::pin(measured(stmt, stmt, &call)).await? else { return Ok(None) };
            if new.is_some() {
                new = Some(row);
            }
        }
        Ok(new.or_else(|| old.cloned()))
    }

    /// Notes what is to be called for rows that were written.
    pub(crate) async fn after(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        old: &[TableRow],
        new: &[TableRow],
        changed: &[usize],
    ) -> Result<()> {
        self.keep(stmt, event, old, new)?;
        self.queue_after(stmt, event, old, new, changed).await
    }

    /// Like [`Self::after`], for rows that are already in the transition tables.
    pub(crate) async fn queue_after(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        old: &[TableRow],
        new: &[TableRow],
        changed: &[usize],
    ) -> Result<()> {
        if self.meant(TriggerTime::After, true, event).next().is_none() {
            return Ok(());
        }
        for at in 0..old.len().max(new.len()) {
            let (old, new) = (old.get(at), new.get(at));
            for trigger in self.meant(TriggerTime::After, true, event) {
                if self.concerns(stmt, trigger, event, changed)?
                    && self.holds(stmt, trigger, old, new).await?
                {
                    self.note(stmt, trigger, event, old.cloned(), new.cloned())?;
                }
            }
        }
        Ok(())
    }

    fn note(
        &self,
        stmt: &Statement,
        trigger: &Arc<Trigger>,
        event: TriggerEvent,
        old: Option<TableRow>,
        new: Option<TableRow>,
    ) -> Result<()> {
        let rows = old.iter().chain(&new).flatten();
        let held: usize = rows.map(|d| size_of::<Datum>() + d.heap_size()).sum();
        stmt.events.hold(&stmt.memory, held + size_of::<Fired>())?;
        let is_of_write = trigger.is_shown_all_rows() || !trigger.desc.is_of_rows;
        let written = is_of_write.then(|| stmt.events.written(self.table.id, event));
        let fired = Fired { table: self.table.clone(), trigger: trigger.clone(), event, old, new, written };
        if stmt.deferred.waits(fired.constraint()) {
            return stmt.deferred.call(fired, held, &stmt.memory);
        }
        if trigger.desc.is_of_rows && trigger.desc.name.as_str() < KEY_TRIGGERS {
            stmt.events.push_before_keys(fired);
        } else {
            stmt.events.push(Event::Trigger(fired));
        }
        Ok(())
    }

    /// Calls what comes before the statement writes anything.
    pub async fn before_statement(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        changed: &[usize],
    ) -> Result<()> {
        if !stmt.events.begin_write(self.table.id, event) {
            return Ok(());
        }
        for trigger in self.meant(TriggerTime::Before, false, event) {
            if self.concerns(stmt, trigger, event, changed)? && self.holds(stmt, trigger, None, None).await? {
                let call =
                    TriggerCall { table: &self.table, trigger, event, old: None, new: None, written: None };
                Box::pin(measured(stmt, stmt, &call)).await?;
            }
        }
        Ok(())
    }

    /// Notes what is to be called when it has written everything.
    pub async fn after_statement(
        &self,
        stmt: &Statement,
        event: TriggerEvent,
        changed: &[usize],
    ) -> Result<()> {
        if self.meant(TriggerTime::After, false, event).next().is_some() {
            stmt.events.prolong_write(&stmt.events.written(self.table.id, event));
        }
        for trigger in self.meant(TriggerTime::After, false, event) {
            if self.concerns(stmt, trigger, event, changed)? && self.holds(stmt, trigger, None, None).await? {
                self.note(stmt, trigger, event, None, None)?;
            }
        }
        Ok(())
    }

    /// Whether a trigger's WHEN holds.
    async fn holds(
        &self,
        stmt: &Statement,
        trigger: &Trigger,
        old: Option<&TableRow>,
        new: Option<&TableRow>,
    ) -> Result<bool> {
        if trigger.desc.condition.is_none() {
            return Ok(true);
        }
        let planned: Arc<PlannedValue> = trigger.desc.memo.get_or_make(|| {
            plan_context(stmt, &NO_VARIABLES, |ctx| plan_trigger_condition(ctx, &self.table, &trigger.desc))
                .map(Arc::new)
        })?;
        // All roles share the plan, so each statement checks its own role's privileges.
        if !planned.needs.is_empty() {
            let check =
                || planned.needs.check_anew(&stmt.authority(), &stmt.catalog, stmt.session.database());
            trigger.may_test.get_or_init(check).clone()?;
        }
        let width = self.table.columns.len();
        let none = vec![Datum::Null; width];
        // Rows of ON CONFLICT know more than their table's columns.
        let values = |row: Option<&'_ TableRow>| row.unwrap_or(&none)[..width].to_vec();
        let mut row = [values(new), values(old)].concat();
        if self.table.has_virtual_columns() {
            let generated = self.generated.get_or_init(|| generated_columns(&stmt.catalog, &self.table));
            for (ordinal, e) in generated.as_ref().map_err(SqlError::clone)? {
                for start in [0, width] {
                    let is_read = planned
                        .expr
                        .any(&mut |e| matches!(e, Expr::Column { index, .. } if *index == start + ordinal));
                    if is_read && self.table.columns[*ordinal].is_virtual {
                        let value = stmt.ctx().value(e, Row::Values(&row[start..start + width])).await?;
                        row[start + ordinal] = value;
                    }
                }
            }
        }
        check_rows("The condition of a trigger", [&planned.expr], std::slice::from_ref(&row))?;
        let value = stmt.ctx().value(&planned.expr, Row::Values(&row)).await?;
        Ok(value.expect_bool() == Some(true))
    }
}

/// Turns a row of the given version of a table into one of a later version.
pub(crate) type RowMap<'a> = dyn Fn(&[Datum], &TableDesc) -> Result<TableRow> + 'a;

impl Fired {
    pub(crate) fn table(&self) -> TableId {
        self.table.id
    }

    /// The same call for a later version of the table.
    pub(crate) fn carried(&self, table: &TableRef, map: &RowMap<'_>) -> Result<Fired> {
        let row = |row: &Option<TableRow>| row.as_ref().map(|row| map(row, &self.table)).transpose();
        let Trigger { desc, routine, role, .. } = &*self.trigger;
        // The variables have the old columns.
        let variables = TriggerVariables::default();
        let trigger = Trigger {
            desc: desc.clone(),
            routine: routine.clone(),
            variables,
            role: role.clone(),
            may_test: OnceLock::new(),
        };
        Ok(Fired {
            table: table.clone(),
            trigger: Arc::new(trigger),
            event: self.event,
            old: row(&self.old)?,
            new: row(&self.new)?,
            written: self.written.clone(),
        })
    }

    /// The trigger as a constraint: its oid, and when it is looked at.
    pub(crate) fn constraint(&self) -> (u32, Timing) {
        let desc = &self.trigger.desc;
        (desc.oid, desc.constraint.unwrap_or_default())
    }

    /// `true` if the trigger has been dropped since the call was deferred.
    pub(crate) fn is_dropped(&self, stmt: &Statement) -> bool {
        let oid = self.trigger.desc.oid;
        stmt.catalog
            .table(self.table.id)
            .is_some_and(|table| stmt.catalog.triggers(table).iter().all(|own| own.oid != oid))
    }

    /// Whether it is a call at the end of the write that has these rows.
    pub(crate) fn ends(&self, rows: &Arc<Written>) -> bool {
        !self.trigger.desc.is_of_rows && self.written.as_ref().is_some_and(|own| Arc::ptr_eq(own, rows))
    }

    /// Calls the function, and drops what it returns.
    pub(crate) async fn follow(&self, stmt: &Statement) -> Result<()> {
        let shown = self.written.as_ref().filter(|_| self.trigger.is_shown_all_rows());
        shown.into_iter().for_each(|rows| stmt.events.end_write(rows));
        let (old, new) = (self.old.as_ref(), self.new.as_ref());
        let (table, trigger, written) = (&self.table, &self.trigger, shown.map(Arc::as_ref));
        let call = TriggerCall { table, trigger, event: self.event, old, new, written };
        // The sessions of a merge are all restricted, so a write follows the rule of its origin.
        let is_kept = stmt.turn.as_ref().is_none_or(|turn| turn.keeps_roles());
        match trigger.role.as_deref().filter(|role| is_kept && **role != *stmt.session.user()) {
            Some(role) => {
                let writer = Box::new(stmt.as_role(role));
                Box::pin(measured(stmt, &writer, &call)).await.map(drop)
            }
            None => Box::pin(measured(stmt, stmt, &call)).await.map(drop),
        }
    }
}

/// `true` if an AFTER trigger runs as the role that has written its row.
pub(crate) fn keeps_role(stmt: &Statement) -> bool {
    // A subscription may act for another table's owner by the time of its commit.
    stmt.eval.postgres_version().is_18() || stmt.session.profile().is_restricted
}

/// Calls a trigger in the statement `within`. Under EXPLAIN ANALYZE, `stmt` counts the call and its time.
async fn measured(stmt: &Statement, within: &Statement, call: &TriggerCall<'_>) -> Result<Option<TableRow>> {
    for (name, row) in [("old", call.old), ("new", call.new)] {
        check_trigger(call.table, Some((name, &call.trigger.routine.desc.body)), row)?;
    }
    let begun = stmt.stats.as_ref().map(|_| std::time::Instant::now());
    let row = fire(within, call).await;
    if let Some((stats, begun)) = stmt.stats.as_ref().zip(begun) {
        stats.lock().add_trigger_call(&call.trigger.desc.name, &call.table.name, begun.elapsed());
    }
    row
}
