//! The WHEN condition of a trigger, over the rows NEW and OLD.

use meridian_catalog::{TableDesc, TableRef, TriggerDesc};
use meridian_datum::{Result, SqlError};

use super::Binder;
use super::expr::{Clause, Cx};
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use crate::PlanContext;
use crate::expr::Expr;
use crate::logical::ColId;
use crate::lower::Lowerer;
use crate::planner::{PlannedValue, contain};

/// The WHEN condition of a trigger that fires for a table, over the columns of NEW and then those of OLD.
pub fn plan_trigger_condition(
    ctx: &PlanContext<'_>,
    table: &TableRef,
    trigger: &TriggerDesc,
) -> Result<PlannedValue> {
    contain(|| {
        let mut binder = Binder::new(ctx, trigger.condition.as_deref().unwrap_or_default());
        let expr = binder.trigger_condition(table, trigger).map_err(SqlError::without_position)?;
        let mut effects = binder.finish().effects;
        let needs = effects.take_needs().into();
        Ok(PlannedValue { expr, domain: None, row: None, is_literal: false, needs, uses: effects.uses })
    })
}

impl Binder<'_> {
    /// The names in the condition of a trigger of `owner`. Each of the `rows` has a name, and ids for the columns of
    /// `table`. That may be a partition with another order of columns, whose rows are then shown as the owner's.
    pub(super) fn trigger_scope(
        &self,
        (owner, table): (&TableDesc, &TableDesc),
        rows: &[(&str, Vec<ColId>)],
    ) -> Scope<'static> {
        let row_type = self.ctx.snapshot.user_type(owner.id.oid());
        let row = |(name, cols): &(&str, Vec<ColId>)| {
            self.note_collations(table, cols);
            let column = |own: &meridian_catalog::ColumnDesc| {
                let at = table.columns.iter().position(|c| c.name == own.name && c.hidden == own.hidden)?;
                let expr = Expr::column(cols[at], table.columns[at].ty.of_values());
                Some(ScopeColumn { name: own.name.as_str().into(), expr, hidden: own.hidden, origin: (0, 0) })
            };
            let mut columns: Vec<_> = owner.columns.iter().filter_map(column).collect();
            columns.extend(row_type.as_ref().and_then(super::row::type_column));
            ScopeTable { alias: (*name).into(), schema: None, columns, invisible: false, is_optional: false }
        };
        let from = FromScope { tables: rows.iter().map(row).collect(), columns: Vec::new() };
        Scope { from, ..Scope::default() }
    }

    /// The stored condition of a trigger that fires for `table`, over the columns of NEW and then those of OLD.
    pub(super) fn trigger_condition(&mut self, table: &TableRef, trigger: &TriggerDesc) -> Result<Expr> {
        let text = trigger.condition.as_deref().ok_or_else(|| SqlError::internal("a trigger has no WHEN"))?;
        let snapshot = self.ctx.snapshot;
        let has_it = |above: &&TableRef| above.notes.triggers.iter().any(|own| own.oid == trigger.oid);
        let owner = snapshot.partition_ancestors(table).into_iter().find(has_it).unwrap_or(table);
        let rows = ["new", "old"].map(|name| (name, self.draft.new_cols(table.columns.len())));
        let scope = self.trigger_scope((owner, table), &rows);
        let condition = self
            .load(text, Some(owner.id.into()), |b, e| b.condition(e, &mut Cx::new(&scope, Clause::Select)))?;
        Lowerer::new(snapshot).expr_over(&condition, &rows.map(|(_, cols)| cols).concat())
    }
}
