//! Decides whether the rows of a write may pass its steps together.
//!
//! In PostgreSQL, a volatile function sees the rows that its statement has written so far, as in
//! `INSERT ... SELECT next_number()`. Batches give the same answers unless such code names the written table, so only
//! then does a statement pay for rows one by one. The pace has no bearing on what the statement itself
//! [sees](crate::sight).

use meridian_catalog::{
    Callee, Object, ObjectId, Returns, RoutineVolatility, TableId, TableRef, TriggerDesc, TriggerTime,
};
use meridian_datum::Result;
use meridian_plan::modify::Modify;
use meridian_plan::{Expr, Plan, Stride};

use super::{Parts, ROWS_AT_ONCE, Target};
use crate::context::Statement;
use crate::ops::{self, BoxOperator};

/// How many rows a write computes before it writes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pace {
    /// One, because volatile code may look at the rows before it.
    Row,
    Batch,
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

fn is_volatile(stmt: &Statement, routine: ObjectId) -> bool {
    matches!(stmt.catalog.object(routine), Some(Object::Routine(r)) if r.volatility == RoutineVolatility::Volatile)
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

impl Pace {
    /// The pace that the WHEN conditions of a write's triggers allow. They run as their row is written.
    fn of_triggers(stmt: &Statement, plan: &Modify) -> Pace {
        let mut is_observed = false;
        for_each_trigger(stmt, plan, |trigger| {
            is_observed |= trigger.is_of_rows
                && condition_routines(trigger)
                    .any(|id| is_volatile(stmt, id) && uses_written(stmt, id, plan));
        });
        Pace::unless(is_observed, stmt)
    }

    /// The pace of a referential action. The statement's plan does not name the functions of its checks and `defaults`.
    pub(super) fn of_action(stmt: &Statement, plan: &Modify, defaults: &[Expr]) -> Pace {
        let mut observes = |e: &Expr| {
            matches!(e, Expr::Routine { routine, .. }
                if is_volatile(stmt, routine.desc.head.id) && uses_written(stmt, routine.desc.head.id, plan))
        };
        let leaves = plan.routing.iter().flat_map(|routing| &routing.leaves);
        let checks = leaves.flat_map(|leaf| &leaf.write.checks).chain(&plan.checks);
        let is_observed = checks.map(|check| &check.condition).chain(defaults).any(|e| e.any(&mut observes));
        Pace::unless(is_observed || Pace::of_triggers(stmt, plan) == Pace::Row, stmt)
    }

    /// The pace that a write's triggers and its statement's functions allow.
    pub(crate) fn of(stmt: &Statement, plan: &Modify) -> Pace {
        let volatile = || functions(stmt).filter(|id| is_volatile(stmt, *id));
        let mut is_observed = stmt.planned.stride == Stride::WrittenRows
            || volatile().any(|id| uses_written(stmt, id, plan))
            || Pace::of_triggers(stmt, plan) == Pace::Row;
        let names_tables = |id: ObjectId| !stmt.catalog.reach(id).only_reads();
        for_each_trigger(stmt, plan, |trigger| {
            is_observed |= trigger.is_of_rows
                && volatile().any(names_tables)
                && early_routines(trigger).any(names_tables);
            // `currval` in a trigger must give the value of its own row's default, and not that of a later row.
            is_observed |= trigger.is_of_rows
                && early_routines(trigger).any(|id| stmt.catalog.reach(id).shares_session_state);
        });
        // RETURNING must find what the INSTEAD OF trigger of its own row has left.
        is_observed |= plan.is_instead() && plan.returning.iter().flatten().any(Expr::has_effects);
        Pace::unless(is_observed, stmt)
    }

    /// The operators of an observed write must pass single rows too.
    fn unless(is_observed: bool, stmt: &Statement) -> Pace {
        if !is_observed {
            return Pace::Batch;
        }
        stmt.take_single_rows();
        Pace::Row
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

    /// `true` if a row's trigger may change other rows of the write before their turn.
    pub(crate) fn triggers_may_write_own_table(&self) -> bool {
        if self.triggers.is_none() && !self.parts.as_ref().is_some_and(Parts::have_triggers) {
            return false;
        }
        let (stmt, mut writes) = (self.ctx.stmt, false);
        let tables = written_tables(stmt, self.plan);
        for_each_trigger(stmt, self.plan, |trigger| {
            writes |= trigger.is_of_rows && early_routines(trigger).any(|id| may_write(stmt, id, &tables));
        });
        writes
    }

    /// The number of rows that an UPDATE or a DELETE reads before it writes them.
    pub(super) fn rows_at_once(&self) -> usize {
        match self.pace {
            Pace::Row => 1,
            Pace::Batch if self.ctx.stmt.writes_while_reading() => ROWS_AT_ONCE.get(),
            Pace::Batch => usize::MAX,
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
