//! The indexes that a plan reads, and the rows that it inserts.

use meridian_catalog::{IndexId, TableRef, TriggerTime};
use meridian_kv_api::Locking;

use crate::expr::Expr;
use crate::modify::{InsertSource, Modify, ModifyAction};
use crate::physical::{Operator, Plan, Spans};
use crate::planned::{PlannedStatement, StatementPlan};

/// One read of an index.
#[derive(Clone, Debug)]
pub struct IndexRead<'p> {
    /// The index's table.
    pub table: &'p TableRef,
    /// The index.
    pub index: IndexId,
    /// Conditions narrow the read. Otherwise it begins at an end of the index.
    pub is_narrowed: bool,
}

/// The accesses of a statement to tables, without those of the functions and triggers that it calls.
#[derive(Debug, Default)]
pub struct Accesses<'p> {
    /// The reads.
    pub reads: Vec<IndexRead<'p>>,
    /// The tables whose rows are read under locks.
    pub locks: Vec<(&'p TableRef, Locking)>,
    inserts: Vec<&'p Modify>,
    /// The operators, each before its inputs.
    pub(crate) operators: Vec<&'p Plan>,
    /// Plans that are yet to be visited. A tree can be deeper than the stack allows.
    open: Vec<&'p Plan>,
}

impl<'p> Accesses<'p> {
    /// Finds the accesses of a query or a write. Other statements have none.
    pub fn of(planned: &'p PlannedStatement) -> Self {
        let mut found = Accesses::default();
        match &planned.plan {
            StatementPlan::Query(plan) => found.open.push(plan),
            StatementPlan::PointSelect(point) => {
                found.read(&point.table, IndexId::PRIMARY, true);
                found.lock(&point.table, point.locking);
            }
            StatementPlan::PointUpdate(point) => found.read(&point.table, IndexId::PRIMARY, true),
            StatementPlan::PointDelete(point) => found.read(&point.table, IndexId::PRIMARY, true),
            StatementPlan::PointInsert(insert) => found.write(insert),
            StatementPlan::Ddl(_) | StatementPlan::Session(_) | StatementPlan::Explain(_) => {}
        }
        found.completed(&planned.ctes)
    }

    fn completed(mut self, ctes: &'p [Plan]) -> Self {
        self.open.extend(ctes);
        while let Some(plan) = self.open.pop() {
            self.operators.push(plan);
            self.visit(plan);
        }
        self
    }

    /// A table and the ordinal of a NOT NULL column that an INSERT leaves NULL, with no trigger to fill it.
    pub fn missing_value(&self) -> Option<(&'p TableRef, usize)> {
        self.inserts.iter().copied().find_map(|insert| {
            let row = match &insert.action {
                ModifyAction::Insert { source: InsertSource::Rows(rows), .. } => rows.first()?,
                ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } => row,
                _ => return None,
            };
            let leaves =
                insert.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| &leaf.write.table);
            let mut triggers = leaves.chain([&insert.table]).flat_map(|table| &table.notes.triggers);
            if triggers.any(|trigger| trigger.is_of_rows && trigger.time != TriggerTime::After) {
                return None;
            }
            let at = insert.table.columns.iter().zip(row).position(|(column, value)| {
                let is_null = value.as_const().is_some_and(|value| value.is_null());
                is_null && !column.nullable && !column.generated && !column.hidden
            })?;
            Some((&insert.table, at))
        })
    }

    fn read(&mut self, table: &'p TableRef, index: IndexId, is_narrowed: bool) {
        self.reads.push(IndexRead { table, index, is_narrowed });
    }

    fn lock(&mut self, table: &'p TableRef, locking: Locking) {
        if locking != Locking::PLAIN {
            self.locks.push((table, locking));
        }
    }

    fn visit(&mut self, plan: &'p Plan) {
        match &plan.op {
            Operator::Scan(scan) => {
                self.read(&scan.table, scan.index, !matches!(scan.spans, Spans::All));
                self.lock(&scan.table, scan.locking);
                self.below([], &scan.filter);
            }
            Operator::InvertedScan(scan) => self.read(&scan.whole.table, scan.index, true),
            Operator::LookupJoin(join) => {
                self.read(&join.table, join.index, true);
                self.lock(&join.table, join.locking);
                self.below([&join.input], &join.on);
            }
            Operator::IndexJoin(join) => {
                self.lock(&join.table, join.locking);
                self.open.extend(join.intersection.iter().flat_map(|others| &others.scans));
                self.below([&join.input], &join.filter);
            }
            Operator::HashJoin(join) => self.below([&join.left, &join.right], &join.on),
            Operator::MergeJoin(join) => self.below([&join.left, &join.right], &join.on),
            Operator::NestedLoopJoin(join) => self.below([&join.left, &join.right], &join.on),
            Operator::Apply(apply) => self.below([&apply.left, &apply.right], &apply.on),
            Operator::Filter { input, condition } => self.below([&**input], [condition]),
            Operator::Project { input, exprs } => self.below([&**input], exprs),
            Operator::Distinct { input }
            | Operator::DistinctOn { input, .. }
            | Operator::Sort { input, .. }
            | Operator::TopN { input, .. }
            | Operator::Head { input, .. }
            | Operator::Limit { input, .. } => self.open.push(input),
            Operator::Aggregate(aggregate) => {
                let of_calls =
                    aggregate.aggregates.iter().flat_map(|call| call.args.iter().chain(&call.filter));
                self.below([&aggregate.input], aggregate.group_by.iter().chain(of_calls));
            }
            Operator::LockRows(lock) => {
                for mark in &lock.marks {
                    lock.tables.iter().for_each(|table| self.lock(table, mark.locking));
                }
                self.open.push(&lock.input);
            }
            Operator::Window(window) => self.open.push(&window.input),
            Operator::SetOp { left, right, .. } => self.below([&**left, &**right], None),
            Operator::RecursiveUnion(union) => self.below([&union.base, &union.step], None),
            Operator::Values { rows } => self.below([], rows.iter().flatten()),
            Operator::Modify(modify) => self.write(modify),
            Operator::TableFunction(function) => self.below([], &function.args),
            Operator::VirtualScan { .. } | Operator::CteScan { .. } | Operator::WorkScan { .. } => {}
        }
    }

    fn write(&mut self, modify: &'p Modify) {
        match &modify.action {
            ModifyAction::Insert { source, .. } => {
                self.inserts.push(modify);
                match source {
                    InsertSource::Rows(rows) => self.below([], rows.iter().flatten()),
                    InsertSource::Query { input, row } => self.below([input], row),
                }
            }
            ModifyAction::Update { input, assignments } => {
                self.below([input], assignments.iter().map(|a| &a.1))
            }
            ModifyAction::Delete { input } | ModifyAction::Merge { input, .. } => self.open.push(input),
        }
    }

    fn below<const N: usize>(&mut self, inputs: [&'p Plan; N], exprs: impl IntoIterator<Item = &'p Expr>) {
        self.open.extend(inputs);
        let mut open: Vec<&'p Expr> = exprs.into_iter().collect();
        while let Some(e) = open.pop() {
            if let Expr::Subquery(subquery) = e {
                self.open.push(&subquery.plan);
            }
            e.for_each_child(&mut |child| open.push(child));
        }
    }
}
