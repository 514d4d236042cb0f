//! Writes whose functions and triggers use the statement's own tables.
//!
//! In PostgreSQL, a volatile function sees the rows that its statement has written so far, as in
//! `INSERT ... SELECT next_number()`. The statement itself sees neither these rows nor those that its functions and
//! triggers write. Batches and held-back writes give the same answers unless such code names the statement's tables,
//! so only then does a statement pay for rows one by one and for before-images.

use meridian_catalog::{
    Object, ObjectId, ROUTINE_MARK, Returns, RoutineVolatility, TableId, TableRef, TriggerTime,
};
use meridian_datum::Result;
use meridian_plan::modify::{Modify, ModifyAction};
use meridian_plan::{Accesses, Plan, StatementPlan, Stride};

use super::{ROWS_AT_ONCE, Target};
use crate::context::Statement;
use crate::ops::{self, BoxOperator};

/// The needs of the code that a write runs.
#[derive(Default)]
pub(crate) struct Interplay {
    /// A volatile function among the expressions may use the written table, or depend on code that the write runs.
    pub(crate) is_row_by_row: bool,
    /// A routine must see writes that would be held back, or must not see writes that it would.
    writes_through: bool,
    /// A trigger may write to a table that the statement has yet to read.
    hides_nested_writes: bool,
}

/// The table of a write, and the tables through which its rows can be read.
fn written_tables(stmt: &Statement, plan: &Modify) -> Vec<TableId> {
    let above = stmt.catalog.partition_ancestors(&plan.table).into_iter().map(|table| table.id);
    let below = plan.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| leaf.write.table.id);
    let mut parents = plan.table.notes.lineage.parents.clone();
    let mut next = 0;
    while let Some(id) = parents.get(next).copied() {
        next += 1;
        for parent in stmt.catalog.table(id).iter().flat_map(|table| &table.notes.lineage.parents) {
            if !parents.contains(parent) {
                parents.push(*parent);
            }
        }
    }
    above.chain(below).chain(parents).chain([plan.table.id]).collect()
}

/// The written tables that may have triggers, which are among the reasons for `has_keys`.
fn tables_with_triggers(plan: &Modify) -> impl Iterator<Item = &TableRef> {
    let leaves = plan.routing.iter().flat_map(|routing| &routing.leaves).filter(|leaf| leaf.write.has_keys);
    leaves.map(|leaf| &leaf.write.table).chain([&plan.table])
}

impl Interplay {
    pub(crate) fn of(stmt: &Statement, plan: &Modify) -> Interplay {
        let (catalog, uses) = (&stmt.catalog, &stmt.planned.uses);
        let volatility = |id: ObjectId| match catalog.object(id) {
            Some(Object::Routine(routine)) => Some((routine.volatility, routine.returns == Returns::Trigger)),
            _ => None,
        };
        let uses_written =
            |id: ObjectId| catalog.reach_with_writes(id).includes_any(written_tables(stmt, plan).into_iter());
        let volatile = || {
            uses.iter().copied().filter(|id| volatility(*id) == Some((RoutineVolatility::Volatile, false)))
        };
        let writes_through = volatile().any(uses_written);
        let is_row_by_row = writes_through || stmt.planned.stride == Stride::WrittenRows;
        let mut interplay = Interplay { is_row_by_row, writes_through, hides_nested_writes: false };
        for table in tables_with_triggers(plan) {
            for trigger in catalog.triggers(table).iter() {
                let Some((volatility, _)) = volatility(trigger.function) else { continue };
                if trigger.is_of_rows && trigger.time == TriggerTime::Before {
                    let names_tables = |id: ObjectId| !catalog.reach(id).only_reads();
                    interplay.is_row_by_row |= volatile().any(names_tables) && names_tables(trigger.function);
                }
                if volatility != RoutineVolatility::Volatile {
                    interplay.writes_through |= uses_written(trigger.function);
                } else if trigger.time != TriggerTime::After
                    && (stmt.planned.writes_apart || !trigger.is_of_rows)
                {
                    let reach = catalog.reach_with_writes(trigger.function);
                    let is_shared = reach.includes_any(uses.iter().map(|id| TableId(id.0)));
                    interplay.hides_nested_writes |= is_shared;
                    interplay.writes_through |= stmt.planned.writes_apart && uses_written(trigger.function);
                }
            }
        }
        interplay
    }

    /// Prepares the statement, before its first trigger runs.
    pub(crate) async fn arrange(&self, stmt: &Statement) -> Result<()> {
        if self.is_row_by_row {
            stmt.take_single_rows();
            stmt.hide_own_writes();
        }
        let may_read = matches!(stmt.planned.plan, StatementPlan::Query(_));
        if self.writes_through || (self.is_row_by_row && may_read) {
            return Box::pin(stmt.write_through()).await;
        }
        if self.hides_nested_writes {
            stmt.hide_nested_writes();
        }
        Ok(())
    }
}

impl Target<'_> {
    /// `true` if the statement's routines only read, and only other tables than the written one.
    pub(super) fn is_unknown_to_routines(&self) -> bool {
        let stmt = self.ctx.stmt;
        let is_routine = |id: &&ObjectId| matches!(stmt.catalog.object(**id), Some(Object::Routine(_)));
        stmt.planned.uses.iter().filter(is_routine).all(|id| {
            let reach = stmt.catalog.reach(*id);
            reach.only_reads() && !reach.includes_any(written_tables(stmt, self.plan).into_iter())
        })
    }

    /// `true` if a table may change between the statement's first row and its last.
    pub(super) fn may_write_to(&self, table: TableId) -> bool {
        // An upsert that changes a key takes the interleaved rows along.
        let may_move_children = !self.plan.children.is_empty()
            && matches!(self.plan.action, ModifyAction::Insert { on_conflict: Some(_), .. });
        may_move_children
            || written_tables(self.ctx.stmt, self.plan).contains(&table)
            || self.code_may_write_to(table)
    }

    /// `true` if a function or a row trigger may write to a table before the statement has written its last row.
    pub(super) fn code_may_write_to(&self, table: TableId) -> bool {
        let (catalog, uses) = (&self.ctx.stmt.catalog, &self.ctx.stmt.planned.uses);
        let writes = |id: ObjectId| {
            !catalog.reach(id).only_reads() && catalog.reach_with_writes(id).includes_any([table].into_iter())
        };
        let is_function = |id: &ObjectId| match catalog.object(*id) {
            Some(Object::Routine(routine)) => routine.returns != Returns::Trigger,
            _ => false,
        };
        let mut tables = tables_with_triggers(self.plan);
        uses.iter().copied().filter(is_function).any(writes)
            || tables.any(|written| {
                catalog.triggers(written).iter().filter(|trigger| trigger.is_of_rows).any(|trigger| {
                    // The condition of an AFTER trigger is tested as soon as its row is written.
                    trigger.condition.as_ref().is_some_and(|condition| condition.contains(ROUTINE_MARK))
                        || (trigger.time == TriggerTime::Before && writes(trigger.function))
                })
            })
    }

    /// `true` if a subquery of a policy or a check option may read a table that changes between the statement's rows.
    pub(super) fn checks_may_see_writes(&self) -> bool {
        let mut conditions = self.plan.row_conditions().filter(|e| e.has_subquery()).peekable();
        if conditions.peek().is_none() || self.ctx.stmt.planned.writes_apart {
            return false;
        }
        let accesses = Accesses::of_expressions(conditions, &self.ctx.stmt.planned.ctes);
        accesses.reads.iter().any(|read| self.may_write_to(read.table.id))
    }

    /// The number of rows that an UPDATE or a DELETE reads before it writes them.
    pub(super) fn rows_at_once(&self, may_write_along: bool) -> usize {
        match (self.is_row_by_row, may_write_along) {
            (true, _) => 1,
            (false, true) => ROWS_AT_ONCE.get(),
            (false, false) => usize::MAX,
        }
    }

    /// The operator of the write's input.
    pub(super) fn input<'a>(&'a self, plan: &'a Plan) -> Result<BoxOperator<'a>> {
        if self.ctx.stmt.takes_single_rows() {
            ops::single_rows(self.ctx, plan)
        } else {
            ops::build(self.ctx, plan)
        }
    }
}
