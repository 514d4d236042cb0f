//! Lowers INSERT, UPDATE, DELETE and MERGE.

use std::sync::Arc;

use meridian_catalog::TableRef;
use meridian_datum::Result;

use super::{Demand, Lowered, Lowerer, plan};
use crate::expr::Expr;
use crate::foreign_keys::concerned;
use crate::logical::{
    ColId, ColSet, LogicalAction, LogicalConflict, LogicalConflictUpdate, LogicalMergeClause, LogicalModify,
    MergeAction, Rel,
};
use crate::modify::{Check, ConflictAction, InsertSource, MergeClause, Modify, ModifyAction, OnConflict};
use crate::partition::{Leaf, Routing};
use crate::physical::Operator;

impl Lowerer<'_> {
    pub(super) fn modify(&mut self, m: &LogicalModify) -> Result<Lowered> {
        let mut checks = self.checks(&m.checks, &m.new_cols, false)?;
        if !matches!(m.action, LogicalAction::Insert { on_conflict: Some(_), .. }) {
            checks.extend(self.checks(&m.view_checks, &m.new_cols, true)?);
        }
        // RETURNING sees the new row and the columns of other tables in the input.
        let mut visible = m.new_cols.clone();
        let mut rows = 1.0;
        let action = match &m.action {
            LogicalAction::Insert { input, row, on_conflict } => {
                let source = self.insert_source(input, row)?;
                if let InsertSource::Query { input, .. } = &source {
                    rows = input.rows;
                }
                let on_conflict =
                    on_conflict.as_ref().map(|c| self.conflict(c, m, &m.new_cols)).transpose()?;
                ModifyAction::Insert { source, on_conflict }
            }
            LogicalAction::Update { input, old_cols, assignments } => {
                let mut extra = self.extra_cols(m, input, old_cols);
                let mut used = ColSet::new();
                assignments.iter().for_each(|(_, e)| e.collect_cols(&mut used));
                add_used(input, old_cols, &used, &mut extra);
                let input = self.write_input(input, old_cols, &extra)?;
                rows = input.rows;
                let cols: Vec<ColId> = old_cols.iter().chain(&extra).copied().collect();
                let mut out = Vec::with_capacity(assignments.len());
                for (o, e) in assignments {
                    out.push((*o, self.expr(e, &cols)?));
                }
                visible.extend(&extra);
                ModifyAction::Update { input, assignments: out }
            }
            LogicalAction::Delete { input, old_cols } => {
                let extra = self.extra_cols(m, input, old_cols);
                let input = self.write_input(input, old_cols, &extra)?;
                rows = input.rows;
                visible.extend(&extra);
                ModifyAction::Delete { input }
            }
            LogicalAction::Merge { input, old_cols, clauses } => {
                let chosen = super::target::choose_in_input(m, input, clauses);
                let (input, clauses) =
                    chosen.as_ref().map_or((input, clauses), |(input, clauses)| (input, clauses));
                let mut used = ColSet::new();
                clauses.iter().flat_map(LogicalMergeClause::exprs).for_each(|e| e.collect_cols(&mut used));
                let mut extra = self.extra_cols(m, input, old_cols);
                add_used(input, old_cols, &used, &mut extra);
                let input = self.write_input(input, old_cols, &extra)?;
                visible.extend(&extra);
                rows = input.rows;
                let cols: Vec<ColId> = old_cols.iter().chain(&extra).copied().collect();
                let clauses = clauses.iter().map(|c| self.merge_clause(m, c, &cols, &checks));
                ModifyAction::Merge { input, clauses: clauses.collect::<Result<_>>()? }
            }
        };
        let routing = self.routing(m)?;
        let returns_old = returns_old(m);
        if let (Some(change), Some(ordinals)) = (&m.change, &returns_old) {
            visible.extend([change.has_old, change.has_new]);
            visible.extend(ordinals.iter().map(|at| change.old_cols[*at]));
        }
        let returning = match &m.returning {
            Some(r) => Some(r.iter().map(|(_, e)| self.expr(e, &visible)).collect::<Result<Vec<_>>>()?),
            None => None,
        };
        let types = returning.iter().flatten().map(Expr::ty).collect();
        let cols = m.returning.iter().flatten().map(|(c, _)| *c).collect();
        let node = Modify { returning, returns_old, ..self.write(m, action, checks, routing) };
        Ok(Lowered { plan: plan(Operator::Modify(Box::new(node)), types, rows), cols, ordered: false })
    }

    fn write(
        &self,
        m: &LogicalModify,
        action: ModifyAction,
        checks: Vec<Check>,
        routing: Option<Arc<Routing>>,
    ) -> Modify {
        Modify {
            table: m.table.clone(),
            action,
            checks,
            returning: None,
            returns_old: None,
            parent: self.parent_of(&m.table),
            children: self.snapshot.children(m.table.id).cloned().collect(),
            has_keys: !self.snapshot.triggers(&m.table).is_empty()
                || !concerned(self.snapshot, m).is_empty()
                || routing.iter().any(|r| r.leaves.iter().any(|leaf| leaf.write.has_keys)),
            routing,
        }
    }

    /// A clause of MERGE over its input, which has `cols`. `checks` are the table's.
    fn merge_clause(
        &mut self,
        m: &LogicalModify,
        clause: &LogicalMergeClause,
        cols: &[ColId],
        checks: &[Check],
    ) -> Result<MergeClause> {
        let condition = clause.condition.as_ref().map(|e| self.expr(e, cols)).transpose()?;
        let allowed = clause.allowed.as_ref().map(|e| self.expr(e, cols)).transpose()?;
        let no_input = || plan(Operator::Values { rows: Vec::new() }, Vec::new(), 0.0);
        let action = match &clause.action {
            MergeAction::Nothing => None,
            MergeAction::Insert(row) => {
                let source = InsertSource::Query { input: no_input(), row: self.exprs(row, cols)? };
                Some(ModifyAction::Insert { source, on_conflict: None })
            }
            MergeAction::Update(assignments) => {
                let value = |(o, e): &(usize, Expr)| Ok((*o, self.expr(e, cols)?));
                let assignments = assignments.iter().map(value).collect::<Result<_>>()?;
                Some(ModifyAction::Update { input: no_input(), assignments })
            }
            MergeAction::Delete => Some(ModifyAction::Delete { input: no_input() }),
        };
        let mut own = checks.to_vec();
        own.extend(self.checks(&clause.checks, &m.new_cols, false)?);
        let mut routing = m.routing.clone();
        // Without partitions, new rows go to the named table itself.
        if let Some(family) =
            routing.take_if(|r| r.root.is_none() && matches!(clause.action, MergeAction::Insert(_)))
        {
            own.extend(family.leaves[0].write.checks.iter().cloned());
        }
        let mut write = action.map(|action| self.write(m, action, own, routing));
        if let Some(write) = write.as_mut().filter(|_| m.returning.is_some()) {
            let column = |(at, ty)| Expr::column(at, ty);
            write.returning = Some(write.row_types().into_iter().enumerate().map(column).collect());
        }
        Ok(MergeClause { kind: self.expr(&clause.kind, cols)?, condition, allowed, write })
    }

    /// Completes the routing with the ON CONFLICT action of each partition.
    fn routing(&mut self, m: &LogicalModify) -> Result<Option<Arc<Routing>>> {
        let Some(mut routing) = m.routing.clone() else { return Ok(None) };
        let LogicalAction::Insert { on_conflict: Some(conflict), .. } = &m.action else {
            return Ok(Some(routing));
        };
        for leaf in &mut Arc::make_mut(&mut routing).leaves {
            let own = self.conflict_in(conflict, m, leaf)?;
            let source = InsertSource::Rows(Vec::new());
            leaf.write.action = ModifyAction::Insert { source, on_conflict: Some(own) };
        }
        Ok(Some(routing))
    }

    /// Lowers ON CONFLICT for a partition, whose columns may be in a different order.
    fn conflict_in(&mut self, c: &LogicalConflict, m: &LogicalModify, leaf: &Leaf) -> Result<OnConflict> {
        // Expressions never reference a column that exists only in the partition.
        let own = |cols: &[ColId]| -> Vec<ColId> {
            leaf.columns
                .iter()
                .map(|at| at.and_then(|at| cols.get(at)).copied().unwrap_or(ColId::MAX))
                .collect()
        };
        let update = c.update.as_ref().map(|u| LogicalConflictUpdate {
            old_cols: own(&u.old_cols),
            excluded_cols: own(&u.excluded_cols),
            mark_col: u.mark_col,
            assignments: u
                .assignments
                .iter()
                .filter_map(|(o, e)| Some((leaf.columns.iter().position(|at| *at == Some(*o))?, e.clone())))
                .collect(),
            filter: u.filter.clone(),
            allowed: u.allowed.clone(),
            checks: u.checks.clone(),
        });
        let table = &leaf.write.table;
        let arbiters = c
            .arbiters
            .as_ref()
            .map(|ids| ids.iter().filter_map(|id| self.snapshot.index_below(&m.table, *id, table)).collect());
        self.conflict(&LogicalConflict { arbiters, update }, m, &own(&m.new_cols))
    }

    fn parent_of(&self, table: &TableRef) -> Option<TableRef> {
        table.interleave.and_then(|i| self.snapshot.table(i.parent).cloned())
    }

    fn insert_source(&mut self, input: &Rel, row: &[Expr]) -> Result<InsertSource> {
        if let Rel::Values { cols, rows } = input {
            let mut out = Vec::with_capacity(rows.len());
            for values in rows {
                let mut full = Vec::with_capacity(row.len());
                for e in row {
                    // A column of the list, or an expression of its own (a default).
                    full.push(match e {
                        Expr::Column { index, .. } if cols.contains(index) => {
                            let at = super::position(cols, *index).expect("found just above");
                            self.expr(&values[at], &[])?
                        }
                        other if other.cols().is_empty() => self.expr(other, &[])?,
                        // A part of a column, around values of the list.
                        other => {
                            let mut e = other.clone();
                            e.substitute(&cols.iter().copied().zip(values.iter().cloned()).collect());
                            self.expr(&e, &[])?
                        }
                    });
                }
                out.push(full);
            }
            return Ok(InsertSource::Rows(out));
        }
        let mut needed = ColSet::new();
        row.iter().for_each(|e| e.collect_cols(&mut needed));
        let lowered = self.rel(input, Demand::columns(needed))?;
        let row = self.exprs(row, &lowered.cols)?;
        Ok(InsertSource::Query { input: lowered.plan, row })
    }

    fn checks(&mut self, checks: &[(String, Expr)], cols: &[ColId], of_view: bool) -> Result<Vec<Check>> {
        let check = |(name, e): &(String, Expr)| {
            Ok(Check { name: name.clone(), condition: self.expr(e, cols)?, of_view })
        };
        checks.iter().map(check).collect()
    }

    fn conflict(&mut self, c: &LogicalConflict, m: &LogicalModify, new_cols: &[ColId]) -> Result<OnConflict> {
        let view_checks = self.checks(&m.view_checks, new_cols, true)?;
        let (mut allowed, mut update_checks) = (Vec::new(), Vec::new());
        let action = match &c.update {
            None => ConflictAction::Nothing,
            Some(u) => {
                let cols: Vec<ColId> =
                    u.old_cols.iter().chain(&u.excluded_cols).copied().chain([u.mark_col]).collect();
                let mut assignments = Vec::with_capacity(u.assignments.len());
                for (o, e) in &u.assignments {
                    assignments.push((*o, self.expr(e, &cols)?));
                }
                let filter = u.filter.as_ref().map(|f| self.expr(f, &cols)).transpose()?;
                allowed = self.exprs(&u.allowed, &cols)?;
                update_checks = self.checks(&u.checks, &u.old_cols, false)?;
                ConflictAction::Update { assignments, filter, keeps_old: returns_old(m).is_some() }
            }
        };
        Ok(OnConflict { arbiters: c.arbiters.clone(), action, view_checks, allowed, update_checks })
    }

    /// Columns of other tables that RETURNING reads.
    fn extra_cols(&self, m: &LogicalModify, input: &Rel, old_cols: &[ColId]) -> Vec<ColId> {
        let mut used = ColSet::new();
        m.returning.iter().flatten().for_each(|(_, e)| e.collect_cols(&mut used));
        let mut extra = Vec::new();
        add_used(input, old_cols, &used, &mut extra);
        extra
    }
}

/// See [`Modify::returns_old`].
fn returns_old(m: &LogicalModify) -> Option<Vec<usize>> {
    let (change, mut used) = (m.change.as_ref()?, ColSet::new());
    m.returning.iter().flatten().for_each(|(_, e)| e.collect_cols(&mut used));
    let ordinals: Vec<usize> =
        (0..change.old_cols.len()).filter(|at| used.contains(change.old_cols[*at])).collect();
    (!ordinals.is_empty() || used.contains(change.has_old) || used.contains(change.has_new))
        .then_some(ordinals)
}

fn add_used(input: &Rel, old_cols: &[ColId], used: &ColSet, extra: &mut Vec<ColId>) {
    for c in input.cols() {
        if used.contains(c) && !old_cols.contains(&c) && !extra.contains(&c) {
            extra.push(c);
        }
    }
}
