//! Finds the actions of ALTER TABLE that need no work on rows.
//!
//! A change of type only relabels the column if its values are stored alike, and if every valid check and every index
//! expression gives the same results under both types. Otherwise all changes of type in the statement are rewrites.

use meridian_catalog::{AccessMethod, IndexDesc, IndexId, Part, TableDesc, TableRef};
use meridian_datum::{DataType, Result, TimeZone};
use meridian_types::Gate;

use super::DdlBinder;
use crate::bind::definition::{Definition, definition_of};
use crate::bind::expr::Clause;
use crate::ddl::{AlterAction, NewIndex, behave_alike, keeps_values};
use crate::expr::Expr;

use crate::same::same_when_widened;

impl DdlBinder<'_> {
    /// `true` if `using` gives each value of the column unchanged, as a value of `ty`.
    pub(super) fn only_relabels(
        &self,
        table: &TableDesc,
        column: usize,
        using: &Expr,
        ty: &DataType,
    ) -> bool {
        let zone = &*self.ctx.eval.time_zone;
        let is_utc = matches!(zone, TimeZone::Fixed(0))
            || ["UTC", "Etc/UTC", "GMT", "Etc/GMT"].contains(&zone.name().as_str());
        let from = &table.columns[column].ty;
        let mut step = using;
        loop {
            step = match step {
                Expr::Column { index, .. } if *index == column => break,
                Expr::Cast { input, to, .. } if keeps_values(from, to, is_utc) => &**input,
                Expr::Domain { input, rules }
                    if rules.ty == *from
                        || !rules.not_null && rules.checks.is_empty() && rules.fields.is_empty() =>
                {
                    &**input
                }
                _ => return false,
            };
        }
        self.ctx.snapshot.has(Gate::Migrations4) && keeps_values(from, ty, is_utc)
    }

    /// Decides which changes of type stay relabellings, and which NOT NULL constraints are proven already.
    pub(super) fn skip_needless_work(
        &mut self,
        table: &TableRef,
        d: &Definition,
        actions: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let relabelled = |action: &AlterAction| match action {
            AlterAction::SetType { column, is_relabel: true, .. } => Some(*column),
            _ => None,
        };
        let columns: Vec<usize> = actions.iter().filter_map(relabelled).collect();
        if actions.iter().any(AlterAction::rewrites) || !self.rows_stay(table, d, &columns, actions)? {
            for action in actions {
                if let AlterAction::SetType { is_relabel, .. } = action {
                    *is_relabel = false;
                }
            }
            return Ok(());
        }
        if !columns.is_empty() {
            let is_valid = |name: &String| table.checks.iter().any(|c| c.name == *name && c.validated);
            actions.retain(|a| !matches!(a, AlterAction::ValidateCheck { name, .. } if is_valid(name)));
        }
        for action in actions {
            if let AlterAction::SetNullable { column, nullable: false, is_proven } = action {
                *is_proven = self.has_no_null(table, *column)?;
            }
        }
        Ok(())
    }

    /// `true` if all rows and index entries stay valid when these columns get their types of `d`.
    fn rows_stay(
        &mut self,
        table: &TableRef,
        d: &Definition,
        columns: &[usize],
        actions: &[AlterAction],
    ) -> Result<bool> {
        if columns.is_empty() {
            return Ok(true);
        }
        let before = definition_of(self.ctx.snapshot, table);
        let any_read = |e: &Expr, is: &dyn Fn(usize) -> bool| {
            e.any(&mut |e| matches!(e, Expr::Column { index, .. } if columns.contains(index) && is(*index)))
        };
        let is_recollated = |at: usize| before.columns[at].collation != d.columns[at].collation;
        let differs =
            |at: usize| is_recollated(at) || !behave_alike(&before.columns[at].ty, &d.columns[at].ty);
        let is_in =
            |index: &IndexDesc, at: usize| index.columns.iter().any(|c| c.column == table.columns[at].id);
        let is_valid = |name: &String| table.checks.iter().any(|c| c.name == *name && c.validated);
        // Writers enforce a new constraint under the old types until it is valid.
        let needs_new_types = |action: &AlterAction| match action {
            AlterAction::SetKeyCollation { .. } => true,
            AlterAction::AddCheck(check) => any_read(&check.condition, &differs),
            AlterAction::ValidateCheck { name, condition } => {
                !is_valid(name) && any_read(condition, &differs)
            }
            AlterAction::AddUnique { index } => {
                let is_plain = index.excluded.is_none() && index.expressions.is_empty();
                !is_plain && columns.iter().any(|at| differs(*at))
            }
            _ => false,
        };
        // An interleaved table has the key types of its parent.
        let shares_key = table.interleave.is_some() || self.ctx.snapshot.children(table.id).next().is_some();
        if actions.iter().any(needs_new_types)
            || shares_key && columns.iter().any(|at| is_in(&table.primary, *at))
        {
            return Ok(false);
        }
        let stays = |old: &Expr, new: &Expr| {
            !any_read(old, &|_| true) || !any_read(old, &is_recollated) && same_when_widened(old, new)
        };
        for check in table.checks.iter().filter(|c| c.validated) {
            if actions.iter().any(|action| action.drops_check(&check.name)) {
                continue;
            }
            let (old, _) = self.with_binder(|b| b.stored_check(&check.expr, &before))?;
            let (new, _) = self.with_binder(|b| b.stored_check(&check.expr, d))?;
            if !stays(&old, &new) {
                return Ok(false);
            }
        }
        for index in table.indexes.iter().filter(|i| !actions.iter().any(|action| action.drops_index(i.id))) {
            // Tokens are made by the type of the value.
            let has_tokens = index.is_inverted() || index.near.is_some();
            if has_tokens && columns.iter().any(|at| is_in(index, *at) && differs(*at)) {
                return Ok(false);
            }
            let expressions = index.expressions.iter().map(|e| (&e.text, Clause::IndexExpression));
            for (text, clause) in
                expressions.chain(index.predicate.iter().map(|p| (p, Clause::IndexPredicate)))
            {
                let old =
                    self.with_binder(|b| b.load(text, None, |b, e| b.bind_stored(e, &before, clause)))?;
                let new = self.with_binder(|b| b.load(text, None, |b, e| b.bind_stored(e, d, clause)))?;
                let is_stored_alike = keeps_values(&old.ty(), &new.ty(), false)
                    && (!has_tokens || behave_alike(&old.ty(), &new.ty()));
                if !stays(&old, &new) || !is_stored_alike {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// `true` if the column is NOT NULL already, or a valid check refuses NULL in it.
    fn has_no_null(&mut self, table: &TableRef, column: usize) -> Result<bool> {
        let Some(desc) = table.columns.get(column) else { return Ok(false) };
        if !desc.nullable {
            return Ok(true);
        }
        let before = definition_of(self.ctx.snapshot, table);
        for check in table.checks.iter().filter(|c| c.validated) {
            let (condition, _) = self.with_binder(|b| b.stored_check(&check.expr, &before))?;
            if is_given_by_null(&condition, column, false) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// `true` if the condition has the value `outcome` in every row where the column is NULL.
fn is_given_by_null(condition: &Expr, column: usize, outcome: bool) -> bool {
    let is_given = |part: &Expr| is_given_by_null(part, column, outcome);
    match condition {
        Expr::IsNull { input, negated } => {
            *negated != outcome && matches!(**input, Expr::Column { index, .. } if index == column)
        }
        Expr::Not(inner) => is_given_by_null(inner, column, !outcome),
        Expr::And(parts) if outcome => parts.iter().all(is_given),
        Expr::Or(parts) if !outcome => parts.iter().all(is_given),
        Expr::And(parts) | Expr::Or(parts) => parts.iter().any(is_given),
        _ => false,
    }
}

/// Keeps a primary key that the statement drops and adds again, as Prisma does around a change of its type.
pub(super) fn keep_primary_key(table: &TableDesc, actions: &mut Vec<AlterAction>) {
    let added = actions.iter().find_map(|action| match action {
        AlterAction::AddPrimaryKey { index } if is_primary_key(table, index) => Some(index.name.clone()),
        _ => None,
    });
    let Some(name) = added else { return };
    // The ordinals of new columns and expressions count the row id, which the dropped key brings.
    let relies_on_drop = |action: &AlterAction| {
        matches!(
            action,
            AlterAction::AddColumn { .. }
                | AlterAction::AddUnique { .. }
                | AlterAction::SetNullable { nullable: true, .. }
        )
    };
    let is_of_key = |part: &Part| {
        *part == Part::Index(IndexId::PRIMARY)
            || table.primary.constraint_oid.map(Part::Constraint) == Some(*part)
    };
    let has_notes = table.notes.comments.keys().any(is_of_key)
        || table.notes.hints.keys().any(|(part, _)| is_of_key(part));
    let is_dropped = actions.iter().any(|action| matches!(action, AlterAction::DropPrimaryKey { .. }));
    let is_alone = table.partition.is_none() && table.partitioning.is_none();
    if !is_dropped || !is_alone || has_notes || actions.iter().any(relies_on_drop) {
        return;
    }
    actions.retain(|a| !matches!(a, AlterAction::AddPrimaryKey { .. } | AlterAction::DropPrimaryKey { .. }));
    if name != table.primary.name {
        actions.push(AlterAction::RenameConstraint { from: table.primary.name.clone(), to: name });
    }
}

fn is_primary_key(table: &TableDesc, new: &NewIndex) -> bool {
    let old = &table.primary;
    old.columns.iter().map(|c| (table.ordinal(c.column), c.direction)).eq(new.columns.iter().copied())
        && old.storing.iter().map(|id| table.ordinal(*id)).eq(new.storing.iter().copied())
        && (old.buckets, old.excluded) == (new.buckets, new.excluded)
        && new.method == AccessMethod::Btree
        && new.parameters.is_empty()
}
