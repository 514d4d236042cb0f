//! Sorts, groups and set operations under a collation.

use meridian_datum::{DataType, Field, Result, SqlError, SqlState};

use super::shape::has_rows;
use super::{Derived, Need, USUAL};
use crate::bind::Binder;
use crate::bind::query::OutCol;
use crate::bind::scope::CteSource;
use crate::collated::{Keying, text, unlabel};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAggregate, LogicalSetOp, Order, Rel};
use crate::physical::{SetFunction, SetOpKind};

/// A column of sort keys, and the id and the type of the column of texts that it stands for.
type Replaced = (ColId, ColId, DataType);

fn same_columns(rel: &Rel) -> Vec<(ColId, Expr)> {
    rel.typed_cols().into_iter().map(|(col, ty)| (col, Expr::column(col, ty))).collect()
}

/// Turns columns of sort keys back into texts.
fn with_texts(rel: Rel, replaced: &[Replaced]) -> Rel {
    if replaced.is_empty() {
        return rel;
    }
    let back = |(col, e)| match replaced.iter().find(|(keys, ..)| *keys == col) {
        Some((_, texts, ty)) => (*texts, text(e, ty.clone())),
        None => (col, e),
    };
    Rel::Project { exprs: same_columns(&rel).into_iter().map(back).collect(), input: Box::new(rel) }
}

impl Binder<'_> {
    /// Records the collations of computed columns, and removes their labels.
    pub(in crate::bind) fn note_projection(&self, exprs: &mut [(ColId, Expr)]) -> Result<()> {
        exprs.iter().for_each(|(col, e)| self.draft.xmins.note(*col, e));
        for (col, e) in exprs.iter_mut().filter(|(_, e)| self.may_collate(&e.ty())) {
            self.note_shape(*col, &e.ty(), self.shape(e)?);
            unlabel(e);
        }
        Ok(())
    }

    /// Gives a column the collation of the expressions that it is made of.
    pub(in crate::bind) fn note_made_of<'e>(
        &self,
        col: ColId,
        ty: &DataType,
        of: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<()> {
        if has_rows(ty) {
            let of: Vec<&Expr> = of.into_iter().collect();
            self.draft.row_types.note(col, ty, of.iter().copied());
            self.note_shape(col, ty, self.shape_of_result(ty, of)?);
        } else if self.has_collations() {
            let derived = self.common_collation(of)?;
            let of_type = Derived::Implicit(self.ctx.snapshot.type_collation(ty));
            self.note_collation(col, ty, if derived == USUAL { of_type } else { derived });
        }
        Ok(())
    }

    /// Records the collations and the domains of the columns of a function that yields rows.
    pub(in crate::bind) fn note_function(
        &self,
        function: &SetFunction,
        args: &[Expr],
        cols: &[ColId],
    ) -> Result<()> {
        let (mut calls, mut rest) = (Vec::new(), cols);
        function.each(args, &mut |function, args| calls.push((function, args)));
        for (function, args) in calls {
            let types = function.output_types(args);
            let Some((own, others)) = rest.split_at_checked(types.len()) else { break };
            rest = others;
            own.iter().zip(&types).for_each(|(col, ty)| self.note_field(*col, &Field::new("", ty.clone())));
            let row = match (function, args) {
                (SetFunction::Routine(routine), _) => routine.result.base(),
                (SetFunction::Given(_) | SetFunction::JsonRecords { .. }, [rows, ..]) => {
                    rows.ty().element().unwrap_or_else(|| rows.ty()).base()
                }
                _ => DataType::Unknown,
            };
            match (function, own) {
                _ if row.is_composite() => {
                    let has_own = |(_, f): &(&ColId, &Field)| f.collation.is_some() || f.ty.is_domain();
                    own.iter()
                        .zip(row.fields())
                        .filter(has_own)
                        .for_each(|(col, f)| self.note_field(*col, f));
                }
                (SetFunction::Unnest, _) => {
                    for ((col, ty), array) in own.iter().zip(&types).zip(args) {
                        self.note_made_of(*col, ty, [array])?;
                        self.note_element(*col, array);
                    }
                }
                (SetFunction::Scalar(value), [col]) => self.note_made_of(*col, &types[0], [value])?,
                (_, [col]) => self.note_made_of(*col, &types[0], args)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds the sort key of a column to a relation.
    fn add_key(&mut self, rel: &mut Rel, col: ColId, ty: &DataType, keying: &Keying) -> ColId {
        let id = self.draft.new_col();
        // Beside its text in one projection, the key can be matched with an index.
        if let Rel::Project { exprs, .. } = rel
            && let Some((_, e)) = exprs.iter().find(|(own, _)| *own == col)
            && e.may_copy()
            && !e.any(&mut |e| matches!(e, Expr::Routine { .. } | Expr::Unplanned(_)))
        {
            exprs.push((id, keying.of(e)));
            return id;
        }
        let mut exprs = same_columns(rel);
        exprs.push((id, keying.of(&Expr::column(col, ty.clone()))));
        *rel = Rel::Project { input: Box::new(std::mem::replace(rel, Rel::single_row())), exprs };
        id
    }

    /// The column by which a relation is sorted or grouped in place of `col`.
    fn key_column(&mut self, rel: &mut Rel, col: ColId, need: Need) -> Result<ColId> {
        let typed = rel.typed_cols().into_iter().find(|(own, ty)| *own == col && self.may_collate(ty));
        let Some((_, ty)) = typed else { return Ok(col) };
        let keying = self.clause_keying(&self.shape_of_column(col, &ty), need)?;
        Ok(keying.map_or(col, |keying| self.add_key(rel, col, &ty, &keying)))
    }

    /// ORDER BY
    pub(in crate::bind) fn collated_sort(&mut self, mut rel: Rel, mut keys: Vec<Order>) -> Result<Rel> {
        for k in &mut keys {
            k.col = self.key_column(&mut rel, k.col, Need::Order)?;
        }
        Ok(Rel::Sort { input: Box::new(rel), keys })
    }

    /// DISTINCT ON, all of whose keys are in `order`.
    pub(in crate::bind) fn collated_distinct_on(
        &mut self,
        mut rel: Rel,
        mut keys: Vec<ColId>,
        mut order: Vec<Order>,
    ) -> Result<Rel> {
        for k in &mut order {
            let new = self.key_column(&mut rel, k.col, Need::Order)?;
            keys.iter_mut().filter(|col| **col == k.col).for_each(|col| *col = new);
            k.col = new;
        }
        Ok(Rel::DistinctOn { input: Box::new(rel), keys, order })
    }

    /// Puts sort keys in the places of the expressions that have a nondeterministic collation.
    fn replace_by_keys(&mut self, exprs: &mut [(ColId, Expr)]) -> Result<Vec<Replaced>> {
        let mut replaced = Vec::new();
        for (col, e) in exprs {
            let ty = e.ty();
            if self.may_collate(&ty)
                && let Some(keying) = self.clause_keying(&self.shape_of_column(*col, &ty), Need::Equality)?
            {
                let keys = self.draft.new_col();
                replaced.push((keys, *col, ty));
                (*col, *e) = (keys, keying.of(e));
            }
        }
        Ok(replaced)
    }

    /// DISTINCT over a projection.
    pub(in crate::bind) fn collated_distinct(&mut self, mut rel: Rel) -> Result<Rel> {
        let replaced =
            if let Rel::Project { exprs, .. } = &mut rel { self.replace_by_keys(exprs)? } else { Vec::new() };
        Ok(with_texts(Rel::Distinct { input: Box::new(rel) }, &replaced))
    }

    /// GROUP BY
    pub(in crate::bind) fn collated_groups(&mut self, mut groups: LogicalAggregate) -> Result<Rel> {
        let replaced = self.replace_by_keys(&mut groups.keys)?;
        Ok(with_texts(Rel::Aggregate(Box::new(groups)), &replaced))
    }

    /// A set operation over operands with these columns.
    pub(in crate::bind) fn collated_set(
        &mut self,
        mut op: LogicalSetOp,
        [left, right]: [&[OutCol]; 2],
        types: &[DataType],
    ) -> Result<Rel> {
        let mut replaced = Vec::new();
        for (at, ty) in types.iter().enumerate() {
            self.note_common_declared(op.cols[at], [&left[at], &right[at]]);
            if !self.may_collate(ty) {
                continue;
            }
            let sides = [&left[at], &right[at]].map(|c| Expr::column(c.col, c.ty.clone()));
            self.draft.row_types.note(op.cols[at], ty, &sides);
            // An untyped literal was bound as a text, and has the shape of the other side.
            let shape = |c: &OutCol| {
                self.shape_of_column(c.col, if has_rows(ty) && !has_rows(&c.ty) { ty } else { &c.ty })
            };
            let (l, r) = (shape(&left[at]), shape(&right[at]));
            let shape = self.merged(l, r)?.for_type(ty);
            self.note_shape(op.cols[at], ty, shape.clone());
            if !(op.all && op.kind == SetOpKind::Union)
                && let Some(keying) = self.clause_keying(&shape, Need::Equality)?
            {
                op.left_cols[at] = self.add_key(&mut op.left, op.left_cols[at], ty, &keying);
                op.right_cols[at] = self.add_key(&mut op.right, op.right_cols[at], ty, &keying);
                let keys = self.draft.new_col();
                replaced.push((keys, std::mem::replace(&mut op.cols[at], keys), ty.clone()));
            }
        }
        Ok(with_texts(Rel::SetOp(Box::new(op)), &replaced))
    }

    /// Records the collations of a reference to a common table expression that is not inlined.
    pub(in crate::bind) fn note_cte(&self, source: &CteSource, cols: &[ColId]) {
        match source {
            CteSource::Materialized { index } => self.copy_collations(&self.draft.ctes[*index].cols(), cols),
            CteSource::Work { index, .. } => self.copy_collations(&self.draft.collations.bases[index], cols),
            CteSource::Inline { .. } | CteSource::Correlated(_) | CteSource::NoRows => {}
        }
    }

    /// Lets a work table have the collations of the non-recursive term.
    pub(in crate::bind) fn note_base(&mut self, index: usize, base: &[OutCol]) {
        self.draft.collations.bases.insert(index, base.iter().map(|c| c.col).collect());
    }

    /// Gives the columns of a recursive query the collations of its first term, which the second must not change.
    pub(in crate::bind) fn collate_recursion(
        &self,
        name: &str,
        [base, step]: [&[OutCol]; 2],
        cols: &[ColId],
        all: bool,
    ) -> Result<()> {
        for (at, (b, s)) in base.iter().zip(step).enumerate() {
            self.note_common_declared(cols[at], [b, s]);
            if !self.may_collate(&b.ty) {
                continue;
            }
            let own = self.collation_of_column(b.col, &b.ty);
            let overall = self.combined(own, self.collation_of_column(s.col, &s.ty))?;
            if let (Some(a), Some(b), None) = (own.oid(), overall.oid(), &self.resolver.stored)
                && a != b
            {
                let (number, a, b) = (at + 1, self.collation_name(a), self.collation_name(b));
                let message = format!(
                    "recursive query \"{name}\" column {number} has collation \"{a}\" in non-recursive term but \
                     collation \"{b}\" overall"
                );
                return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message)
                    .with_hint("Use the COLLATE clause to set the collation of the non-recursive term."));
            }
            let shape = self.shape_of_column(b.col, &b.ty);
            if !all && self.clause_keying(&shape, Need::Equality)?.is_some() {
                return Err(SqlError::unsupported("a recursive UNION under a nondeterministic collation"));
            }
            self.note_shape(cols[at], &b.ty, shape);
        }
        Ok(())
    }
}
