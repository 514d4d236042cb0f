//! Virtual generated columns (docs/decisions/0144).
//!
//! A virtual column has a place in its table's rows, which is always NULL. Expressions are bound to that place, so
//! privileges and dependencies name the column itself. The generation expression then takes its place:
//!
//! | where | how |
//! |---|---|
//! | a table in FROM | a projection, so that outer joins and grouping sets treat the value as a column |
//! | the target of a write, checks and policies | each reference is replaced |

use meridian_catalog::{CatalogSnapshot, TableDesc};
use meridian_datum::{DataType, Result};

use super::Binder;
use super::definition::{Definition, definition_of};
use super::stored::generation_expressions;
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, Rel};

/// The places of virtual columns, each with its value.
#[derive(Default)]
pub(super) struct VirtualColumns(Vec<(ColId, Expr)>);

impl VirtualColumns {
    /// The virtual columns of a definition, by ordinal.
    pub(super) fn of_definition(snapshot: &CatalogSnapshot, d: &Definition) -> Result<Self> {
        generation_expressions(snapshot, d, |column| column.is_virtual).map(VirtualColumns)
    }

    /// The virtual columns of a table, by ordinal.
    pub(super) fn of(snapshot: &CatalogSnapshot, table: &TableDesc) -> Result<Self> {
        if !table.has_virtual_columns() {
            return Ok(VirtualColumns::default());
        }
        VirtualColumns::of_definition(snapshot, &definition_of(snapshot, table))
    }

    /// The same columns in each of these rows.
    pub(super) fn in_rows(&self, rows: &[&[ColId]]) -> Self {
        let mut placed = Vec::with_capacity(rows.len() * self.0.len());
        for cols in rows {
            for (ordinal, value) in &self.0 {
                let mut value = value.clone();
                crate::lower::partial::place(&mut value, cols);
                placed.push((cols[*ordinal], value));
            }
        }
        VirtualColumns(placed)
    }

    /// The expression with the values instead of the places.
    pub(super) fn expanded(&self, mut e: Expr) -> Expr {
        if !self.0.is_empty() {
            self.expand(&mut e);
        }
        e
    }

    fn expand(&self, e: &mut Expr) {
        match e {
            Expr::Column { index, .. } => {
                if let Some((_, value)) = self.0.iter().find(|(place, _)| *place == *index) {
                    *e = value.clone();
                }
            }
            Expr::Unplanned(subquery) => {
                subquery.left.iter_mut().for_each(|e| self.expand(e));
                subquery.condition.iter_mut().for_each(|e| self.expand(e));
                subquery.rel.for_each_expr_mut(&mut |e| self.expand(e));
            }
            _ => e.for_each_child_mut(&mut |e| self.expand(e)),
        }
    }

    /// Expands the expressions of a write. A projection that passes the target's row on leaves its places NULL.
    fn expand_write(&self, rel: &mut Rel) {
        match rel {
            Rel::Project { exprs, .. } => {
                let computed = exprs.iter_mut().filter(|(col, e)| e.as_column() != Some(*col));
                computed.for_each(|(_, e)| self.expand(e));
            }
            _ => rel.for_each_own_expr_mut(&mut |e| self.expand(e)),
        }
        rel.for_each_input_mut(&mut |input| self.expand_write(input));
    }
}

impl Binder<'_> {
    /// Adds the values of the virtual columns to a table's rows. Also returns `cols` with the ids of those values.
    pub(super) fn with_virtual_columns(
        &mut self,
        table: &TableDesc,
        rel: Rel,
        cols: &[ColId],
    ) -> Result<(Rel, Vec<ColId>)> {
        let (mut shown, mut values) = (cols.to_vec(), Vec::new());
        for (ordinal, mut value) in VirtualColumns::of(self.ctx.snapshot, table)?.0 {
            crate::lower::partial::place(&mut value, cols);
            shown[ordinal] = self.draft.new_col();
            values.push((shown[ordinal], value));
        }
        if values.is_empty() {
            return Ok((rel, shown));
        }
        self.note_collations(table, &shown);
        self.effects.accesses.also_known_as(cols, &shown);
        Ok((rel.extended(values), shown))
    }

    /// Replaces the references of a bound write to the virtual columns of its target.
    pub(super) fn expand_target(&self, rel: &mut Rel) -> Result<()> {
        let Rel::Modify(m) = &*rel else { return Ok(()) };
        if !m.table.has_virtual_columns() {
            return Ok(());
        }
        let mut rows: Vec<&[ColId]> = vec![m.new_cols.as_slice()];
        match &m.action {
            LogicalAction::Insert { on_conflict, .. } => {
                if let Some(update) = on_conflict.as_ref().and_then(|conflict| conflict.update.as_ref()) {
                    rows.extend([update.old_cols.as_slice(), update.excluded_cols.as_slice()]);
                }
            }
            LogicalAction::Update { old_cols, .. }
            | LogicalAction::Delete { old_cols, .. }
            | LogicalAction::Merge { old_cols, .. } => rows.push(old_cols),
        }
        let by_ordinal = VirtualColumns::of(self.ctx.snapshot, &m.table)?;
        let mut columns = by_ordinal.in_rows(&rows);
        if let Some(change) = &m.change {
            // An inserted row has no old value, whatever the expression makes of NULLs.
            for (place, value) in by_ordinal.in_rows(&[change.old_cols.as_slice()]).0 {
                let (ty, has_old) = (value.ty(), Expr::column(change.has_old, DataType::Bool));
                let otherwise = Box::new(Expr::null(ty.clone()));
                columns.0.push((place, Expr::Case { branches: vec![(has_old, value)], otherwise, ty }));
            }
        }
        columns.expand_write(rel);
        Ok(())
    }
}
