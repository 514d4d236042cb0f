//! Writes whose functions and triggers use the statement's own tables.
//!
//! In PostgreSQL, a volatile function sees the rows that its statement has written so far, as in
//! `INSERT ... SELECT next_number()`. The statement itself sees neither these rows nor those that its functions and
//! triggers write. Batches and held-back writes give the same answers unless such code names the statement's tables,
//! so only then does a statement pay for rows one by one and for before-images.

use meridian_catalog::{
    Callee, Object, ObjectId, Returns, RoutineVolatility, TableId, TableRef, TriggerDesc, TriggerTime,
};
use meridian_datum::Result;
use meridian_plan::modify::{Modify, ModifyAction};
use meridian_plan::{Accesses, Operator as Op, Plan, StatementPlan, Stride};

use super::{Parts, ROWS_AT_ONCE, Target};
use crate::context::Statement;
use crate::ops::{self, BoxOperator};

/// The needs of the code that a write runs.
#[derive(Default)]
pub(crate) struct Interplay {
    /// A volatile function of the statement or of a WHEN may use the written table, or depend on code that the write runs.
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

/// Calls `look` for each trigger of a write.
fn for_each_trigger(stmt: &Statement, plan: &Modify, mut look: impl FnMut(&TriggerDesc)) {
    for table in tables_with_triggers(plan) {
        stmt.catalog.triggers(table).iter().for_each(&mut look);
    }
}

/// The functions that a trigger's WHEN calls. That happens as its row is written, even for an AFTER trigger.
fn condition_routines(trigger: &TriggerDesc) -> impl Iterator<Item = ObjectId> {
    trigger.condition.iter().flat_map(|condition| condition.split('"')).filter_map(Callee::marked)
}

/// The routines that a trigger runs before its statement has made all writes.
fn early_routines(trigger: &TriggerDesc) -> impl Iterator<Item = ObjectId> {
    condition_routines(trigger).chain((trigger.time != TriggerTime::After).then_some(trigger.function))
}

/// The functions that the statement's expressions call.
fn functions(stmt: &Statement) -> impl Iterator<Item = ObjectId> {
    let is_function = |id: &ObjectId| matches!(stmt.catalog.object(*id), Some(Object::Routine(r)) if r.returns != Returns::Trigger);
    stmt.planned.uses.iter().copied().filter(is_function)
}

fn volatility(stmt: &Statement, routine: ObjectId) -> Option<RoutineVolatility> {
    match stmt.catalog.object(routine) {
        Some(Object::Routine(routine)) => Some(routine.volatility),
        _ => None,
    }
}

fn is_volatile(stmt: &Statement, routine: ObjectId) -> bool {
    volatility(stmt, routine) == Some(RoutineVolatility::Volatile)
}

/// `true` if a routine may read or write the table of a write, or the rows that are interleaved in it.
fn uses_written(stmt: &Statement, routine: ObjectId, plan: &Modify) -> bool {
    let mut tables = written_tables(stmt, plan);
    let mut below: Vec<&TableRef> = plan.children.iter().collect();
    while let Some(table) = below.pop() {
        tables.push(table.id);
        below.extend(stmt.catalog.children(table.id));
    }
    stmt.catalog.reach_with_writes(routine).includes_any(tables.into_iter())
}

/// `true` if a routine may write to one of these tables.
fn may_write(stmt: &Statement, routine: ObjectId, tables: &[TableId]) -> bool {
    !stmt.catalog.reach(routine).only_reads()
        && stmt.catalog.reach_with_writes(routine).includes_any(tables.iter().copied())
}

impl Statement {
    /// Prepares a statement that would hold its writes back, before any part of it runs. The volatile code of each part
    /// must see the writes of all parts, and no part may overwrite what that code has written.
    pub(crate) async fn arrange_parts(&self, query: &Plan) -> Result<()> {
        let writes: Vec<&Modify> = self.planned.ctes.iter().chain([query]).filter_map(write_of).collect();
        let mut code: Vec<ObjectId> = functions(self).collect();
        for write in &writes {
            for_each_trigger(self, write, |trigger| code.extend(early_routines(trigger)));
        }
        let meets = |id: ObjectId| writes.iter().any(|write| uses_written(self, id, write));
        if !code.into_iter().any(|id| is_volatile(self, id) && meets(id)) {
            return Ok(());
        }
        self.nested_writes.hold_rows();
        self.write_through().await
    }
}

/// The write that a statement or a WITH query is, if any.
pub(crate) fn write_of(plan: &Plan) -> Option<&Modify> {
    match &plan.op {
        Op::Modify(write) => Some(write),
        Op::Filter { input, .. } | Op::Project { input, .. } | Op::Limit { input, .. } => write_of(input),
        _ => None,
    }
}

impl Interplay {
    /// The needs of a write's triggers alone.
    pub(super) fn of_triggers(stmt: &Statement, plan: &Modify) -> Interplay {
        let mut interplay = Interplay::default();
        for_each_trigger(stmt, plan, |trigger| {
            for id in condition_routines(trigger).filter(|id| uses_written(stmt, *id, plan)) {
                interplay.is_row_by_row |= trigger.is_of_rows && is_volatile(stmt, id);
                interplay.writes_through = true;
            }
            if volatility(stmt, trigger.function).is_some_and(|is| is != RoutineVolatility::Volatile) {
                interplay.writes_through |= uses_written(stmt, trigger.function, plan);
            }
        });
        interplay
    }

    /// The needs of a write's triggers and of its statement's functions.
    pub(crate) fn of(stmt: &Statement, plan: &Modify) -> Interplay {
        let (catalog, mut interplay) = (&stmt.catalog, Interplay::of_triggers(stmt, plan));
        let volatile = || functions(stmt).filter(|id| is_volatile(stmt, *id));
        let sees_rows = volatile().any(|id| uses_written(stmt, id, plan));
        interplay.writes_through |= sees_rows;
        interplay.is_row_by_row |= sees_rows || stmt.planned.stride == Stride::WrittenRows;
        let names_tables = |id: ObjectId| !catalog.reach(id).only_reads();
        for_each_trigger(stmt, plan, |trigger| {
            for id in early_routines(trigger) {
                interplay.is_row_by_row |=
                    trigger.is_of_rows && volatile().any(names_tables) && names_tables(id);
                if is_volatile(stmt, id) && (stmt.planned.writes_apart || !trigger.is_of_rows) {
                    let used = stmt.planned.uses.iter().map(|id| TableId(id.0));
                    interplay.hides_nested_writes |= catalog.reach_with_writes(id).includes_any(used);
                }
            }
        });
        interplay
    }

    /// Like [`Self::of`], for COPY FROM. It cannot read its input first, so its stable defaults run after writes too.
    pub(crate) fn of_copy(stmt: &Statement, plan: &Modify) -> Interplay {
        let mut interplay = Interplay::of(stmt, plan);
        interplay.writes_through |= functions(stmt).any(|id| {
            volatility(stmt, id) == Some(RoutineVolatility::Stable) && uses_written(stmt, id, plan)
        });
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
        let stmt = self.ctx.stmt;
        functions(stmt).any(|id| may_write(stmt, id, &[table])) || self.triggers_may_write_to(&[table])
    }

    /// `true` if a row's trigger may change other rows of the write before their turn.
    pub(crate) fn triggers_may_write_own_table(&self) -> bool {
        (self.triggers.is_some() || self.parts.as_ref().is_some_and(Parts::have_triggers))
            && self.triggers_may_write_to(&written_tables(self.ctx.stmt, self.plan))
    }

    fn triggers_may_write_to(&self, tables: &[TableId]) -> bool {
        let (stmt, mut writes) = (self.ctx.stmt, false);
        for_each_trigger(stmt, self.plan, |trigger| {
            writes |= trigger.is_of_rows && early_routines(trigger).any(|id| may_write(stmt, id, tables));
        });
        writes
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
