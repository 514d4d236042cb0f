//! Finds the columns whose values a plan looks at. The others are only passed on, and may stay stand-ins.
//!
//! The search goes down from the root, and runs when a statement first meets a large value. It ends at an operator that it
//! does not know, and all values are read below that one.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use meridian_datum::DataType;
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};
use meridian_plan::physical::{AggregateCall, Aggregation, SetOpKind};
use meridian_plan::{Expr, Operator as Op, Plan, StatementPlan};

use super::RowWrite;
use super::batches::Wanted;
use super::parts::{Part, beginnings};
use crate::context::Statement;
use crate::table::TableWriter;

/// The used columns in the output of an operator that reads a table.
#[derive(Debug, Default)]
pub(super) struct Needs {
    pub(super) columns: Vec<bool>,
    /// The columns whose beginning is enough.
    pub(super) parts: Vec<Part>,
}

/// Names a node of the statement's plan.
pub(crate) fn address<T>(node: &T) -> usize {
    std::ptr::from_ref(node).addr()
}

/// The columns whose values the expressions look at.
pub(crate) fn mentioned<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Wanted {
    let (mut open, mut found): (Vec<&Expr>, Wanted) = (exprs.into_iter().collect(), Vec::new());
    while let Some(e) = open.pop() {
        match e {
            Expr::Column { index, ty } => found.push((*index, ty.clone())),
            _ if takes_stand_in(e) => {}
            _ => e.for_each_child(&mut |child| open.push(child)),
        }
    }
    found.sort_by_key(|(at, _)| *at);
    found.dedup_by_key(|(at, _)| *at);
    found
}

/// Whether the expression gives the same for a column's stand-in as for its value.
fn takes_stand_in(e: &Expr) -> bool {
    match e {
        // Rows and values of user-defined types are always read whole.
        Expr::IsNull { input, .. } => {
            matches!(&**input, Expr::Column { ty, .. } if !matches!(ty.base(), DataType::User(_) | DataType::Record))
        }
        Expr::Call { function, args } => match &args[..] {
            [Expr::Column { ty, .. }] => matches!(
                (function.def.name, ty),
                ("octet_length", DataType::Text | DataType::Bytea)
                    | ("length", DataType::Bytea)
                    | ("pg_column_size", DataType::Text | DataType::Varchar(_) | DataType::Bytea)
                    | ("pg_column_size", DataType::Json | DataType::Jsonb)
            ),
            _ => false,
        },
        _ => false,
    }
}

/// The arguments whose values an aggregate looks at: `count` only asks whether a column is NULL.
fn looked_at(call: &AggregateCall) -> &[Expr] {
    match (&call.function, &*call.name, &call.args[..]) {
        (Aggregation::BuiltIn(_), "count", [Expr::Column { .. }]) if !call.distinct => &[],
        (.., args) => args,
    }
}

/// Marks the columns whose values the expressions look at.
pub(super) fn mark<'e>(needed: &mut [bool], exprs: impl IntoIterator<Item = &'e Expr>) {
    for (at, _) in mentioned(exprs) {
        if let Some(needed) = needed.get_mut(at) {
            *needed = true;
        }
    }
}

/// The needed output columns of the operator that reads a table at this address; `None` for all.
pub(super) fn of_operator(stmt: &Statement, address: usize) -> Option<&Needs> {
    let search = || {
        let mut search = Search { stmt, open: Vec::new(), found: HashMap::new() };
        if let StatementPlan::Query(root) = &stmt.planned.plan {
            let is_late = stmt.planned.is_read_only && stmt.large.loads_result.load(Ordering::Relaxed);
            search.open.push((root, vec![!is_late; root.types.len()]));
            search.open.extend(stmt.planned.ctes.iter().map(|cte| (cte, vec![true; cte.types.len()])));
        }
        while let Some((plan, needed)) = search.open.pop() {
            search.visit(plan, needed);
        }
        search.found
    };
    stmt.large.needs.get_or_init(search).get(&address)
}

struct Search<'a> {
    stmt: &'a Statement,
    /// Operators still to visit, with their needed output columns.
    open: Vec<(&'a Plan, Vec<bool>)>,
    found: HashMap<usize, Needs>,
}

/// The needed columns of a join's two inputs.
fn sides(mut needed: Vec<bool>, left: &Plan, right: usize, on: &Option<Expr>) -> (Vec<bool>, Vec<bool>) {
    needed.resize(left.types.len() + right, false);
    mark(&mut needed, on);
    let right = needed.split_off(left.types.len());
    (needed, right)
}

impl<'a> Search<'a> {
    fn below(&mut self, input: &'a Plan, mut needed: Vec<bool>, exprs: impl IntoIterator<Item = &'a Expr>) {
        needed.resize(input.types.len(), false);
        mark(&mut needed, exprs);
        self.open.push((input, needed));
    }

    /// Passes parts of columns down to their table, if nothing in between looks at those columns.
    fn note_parts(&mut self, plan: &Plan, mut parts: Vec<Part>) {
        match &plan.op {
            Op::Scan(scan) => self.found.entry(address(&**scan)).or_default().parts = parts,
            Op::IndexJoin(join) => self.found.entry(address(&**join)).or_default().parts = parts,
            Op::Limit { input, .. } => self.note_parts(input, parts),
            Op::Sort { input, keys, .. } | Op::TopN { input, keys, .. } => {
                parts.retain(|part| keys.iter().all(|key| key.column != part.column));
                self.note_parts(input, parts);
            }
            _ => {}
        }
    }

    fn visit(&mut self, plan: &'a Plan, mut needed: Vec<bool>) {
        match &plan.op {
            // These three read for themselves what their own conditions look at.
            Op::Scan(scan) => self.found.entry(address(&**scan)).or_default().columns = needed,
            Op::IndexJoin(join) => self.found.entry(address(&**join)).or_default().columns = needed,
            Op::LookupJoin(join) => {
                self.found.entry(address(&**join)).or_default().columns.clone_from(&needed);
                self.below(&join.input, needed, join.key.iter().chain(&join.on));
            }
            Op::HashJoin(join) => {
                let (left, right) = sides(needed, &join.left, join.right.types.len(), &join.on);
                self.below(&join.left, left, &join.left_keys);
                self.below(&join.right, right, &join.right_keys);
            }
            Op::MergeJoin(join) => {
                let (mut left, mut right) = sides(needed, &join.left, join.right.types.len(), &join.on);
                join.keys.iter().for_each(|(l, r)| (left[*l], right[*r]) = (true, true));
                self.open.extend([(&join.left, left), (&join.right, right)]);
            }
            Op::NestedLoopJoin(join) => {
                let (left, right) = sides(needed, &join.left, join.right.types.len(), &join.on);
                self.open.extend([(&join.left, left), (&join.right, right)]);
            }
            Op::Apply(join) => {
                let (left, right) = sides(needed, &join.left, join.right.types.len(), &join.on);
                self.below(&join.left, left, &join.args);
                self.open.push((&join.right, right));
            }
            Op::Filter { input, condition } => self.below(input, needed, [condition]),
            Op::Project { input, exprs } => {
                self.note_parts(input, beginnings(self.stmt, exprs));
                let used = exprs
                    .iter()
                    .zip(needed)
                    .filter(|(e, needed)| *needed || !matches!(e, Expr::Column { .. }));
                self.below(input, Vec::new(), used.map(|(e, _)| e));
            }
            Op::Aggregate(aggregate) => {
                let calls = aggregate.aggregates.iter();
                let args =
                    calls.flat_map(|call| looked_at(call).iter().chain(&call.filter).chain(&call.order_args));
                self.note_parts(
                    &aggregate.input,
                    beginnings(self.stmt, args.clone().chain(&aggregate.group_by)),
                );
                self.below(&aggregate.input, Vec::new(), args.chain(&aggregate.group_by));
            }
            Op::Sort { input, keys, .. } | Op::TopN { input, keys, .. } => {
                keys.iter().for_each(|key| needed[key.column] = true);
                self.below(input, needed, None);
            }
            Op::DistinctOn { input, keys } | Op::Head { input, keys, .. } => {
                keys.iter().for_each(|key| needed[*key] = true);
                self.below(input, needed, None);
            }
            Op::Limit { input, .. } => self.below(input, needed, None),
            Op::LockRows(lock) => {
                self.below(&lock.input, needed, lock.marks.iter().flat_map(|mark| &mark.row))
            }
            Op::SetOp { kind: SetOpKind::Union, all: true, left, right, .. } => {
                self.below(left, needed.clone(), None);
                self.below(right, needed, None);
            }
            Op::Modify(modify) => self.modify(modify),
            _ => {}
        }
    }

    fn modify(&mut self, modify: &'a Modify) {
        let (input, clauses) = match &modify.action {
            ModifyAction::Insert { source: InsertSource::Query { input, .. }, .. }
            | ModifyAction::Update { input, .. }
            | ModifyAction::Delete { input } => (input, &[][..]),
            ModifyAction::Merge { input, clauses } => (input, &clauses[..]),
            ModifyAction::Insert { .. } => return,
        };
        if let Some(needed) = super::triggers::needs_of_update(self.stmt, modify) {
            return self.below(input, needed, None);
        }
        let mut needed = vec![false; input.types.len()];
        let mut writes = clauses.iter().filter_map(|clause| clause.write.as_ref()).chain([modify]);
        if writes.all(|write| self.mark_write(write, &mut needed).is_some()) {
            self.below(
                input,
                needed,
                clauses.iter().flat_map(|c| c.condition.iter().chain(&c.allowed).chain([&c.kind])),
            );
        }
    }

    /// Marks the input columns that a write looks at. Returns `None` if it may look at all.
    fn mark_write(&self, write: &Modify, needed: &mut [bool]) -> Option<()> {
        let assigned: Option<Vec<usize>> = match &write.action {
            ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } => {
                mark(needed, row);
                return Some(());
            }
            ModifyAction::Insert { .. } => return None,
            _ if !write.table.notes.triggers.is_empty() => return None,
            ModifyAction::Merge { .. } => return write.returning.is_none().then_some(()),
            ModifyAction::Update { assignments, .. } => {
                mark(needed, assignments.iter().map(|(_, e)| e));
                Some(assignments.iter().map(|(at, _)| *at).collect())
            }
            ModifyAction::Delete { .. } => None,
        };
        mark(needed, write.returning.iter().flatten());
        write.returns_old.iter().flatten().for_each(|at| needed[*at] = true);
        for (needed, more) in needed.iter_mut().zip(self.of_table(write, assigned.as_deref())?) {
            *needed |= more;
        }
        let Some(routing) = &write.routing else { return Some(()) };
        for level in routing.levels() {
            // A row that moves to another partition takes its values along.
            let is_assigned = |e: &Expr| matches!(e, Expr::Column { index, .. } if assigned.as_ref().is_some_and(|a| a.contains(index)));
            if level.keys.iter().any(|key| key.any(&mut |e| is_assigned(e))) {
                return None;
            }
            mark(needed, &level.keys);
        }
        for leaf in &routing.leaves {
            let own = |at: &usize| leaf.columns.iter().position(|place| *place == Some(*at));
            let assigned: Option<Vec<usize>> = assigned.as_ref().map(|a| a.iter().filter_map(own).collect());
            for (place, more) in leaf.columns.iter().zip(self.of_table(&leaf.write, assigned.as_deref())?) {
                if let Some(place) = place {
                    *needed.get_mut(*place)? |= more;
                }
            }
        }
        Some(())
    }

    /// By ordinal of the written table: whether the table itself or a check looks at the value.
    fn of_table(&self, write: &Modify, assigned: Option<&[usize]>) -> Option<Vec<bool>> {
        let writer = &TableWriter::prepared(&self.stmt.catalog, &write.table).ok()?;
        let mut needed = RowWrite { table: &write.table, writer, assigned }.needs(self.stmt);
        mark(&mut needed, write.checks.iter().map(|check| &check.condition));
        Some(needed)
    }
}
