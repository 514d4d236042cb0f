//! Writes whose functions and triggers use the statement's own tables.
//!
//! In PostgreSQL, a volatile function sees the rows that its statement has written so far, as in
//! `INSERT ... SELECT next_number()`. The statement itself sees neither these rows nor those that its functions and
//! triggers write. Batches and held-back writes give the same answers unless such code names the statement's tables,
//! so only then does a statement pay for rows one by one and for before-images.

use meridian_catalog::{Object, ObjectId, Returns, RoutineVolatility, TableId, TriggerTime};
use meridian_datum::Result;
use meridian_plan::modify::Modify;
use meridian_plan::{Plan, StatementPlan, Stride};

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
    let parents = plan.table.notes.lineage.parents.iter().copied();
    above.chain(below).chain(parents).chain([plan.table.id]).collect()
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
        // Triggers are among the reasons for `has_keys`.
        let leaves =
            plan.routing.iter().flat_map(|routing| &routing.leaves).filter(|leaf| leaf.write.has_keys);
        for table in leaves.map(|leaf| &leaf.write.table).chain([&plan.table]) {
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
                    let reach = catalog.reach(trigger.function);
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

    /// The number of rows that an UPDATE or a DELETE reads before it writes them.
    pub(super) fn rows_at_once(&self, may_write_along: bool) -> usize {
        match (self.is_row_by_row, may_write_along) {
            (true, _) => 1,
            (false, true) => ROWS_AT_ONCE,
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
