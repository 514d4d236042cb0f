//! The rules for an UPDATE or DELETE that runs in batches (partitioned DML).

use meridian_catalog::{PartitionKey, TableId, TableRef};
use meridian_datum::{Result, SqlError};
use sqlparser::ast;

use super::definition::definition_of;
use super::expr::Clause;
use super::{Binder, BoundQuery};
use crate::PlanContext;
use crate::batched::refused;
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, Rel};

impl Binder<'_> {
    /// The tables that the batches walk: the target, and the tables below it if the write goes to them.
    ///
    /// # Errors
    /// 0A000 if the result could depend on how the rows are divided into batches.
    pub(crate) fn walked_tables(&self, bound: &BoundQuery) -> Result<Vec<TableId>> {
        let Rel::Modify(write) = &bound.rel else { return Err(refused("this statement")) };
        let snapshot = self.ctx.snapshot;
        if snapshot.table(write.table.id).is_none() {
            return Err(refused("a view with INSTEAD OF triggers"));
        }
        if write.returning.is_some() {
            return Err(refused("RETURNING"));
        }
        let tables = snapshot.written_tables(&write.table, write.routing.is_some());
        let is_walked = |table: &&TableRef| tables.iter().any(|walked| walked.id == table.id);
        let reached =
            self.effects.accesses.reached().filter_map(|read| snapshot.table(TableId(read.object.0)));
        if reached.filter(|table| snapshot.written_tables(table, true).iter().any(is_walked)).count() > 1 {
            return Err(refused(format_args!("a second read of table \"{}\"", write.table.name)));
        }
        if let LogicalAction::Update { assignments, .. } = &write.action {
            let assigned = assignments.iter().map(|(ordinal, _)| &write.table.columns[*ordinal].name);
            for name in assigned {
                tables.iter().try_for_each(|table| refuse_key(table, name))?;
            }
            // The writers of an available table may be cut off from the job's checkpoint.
            if tables.iter().any(|table| table.is_available()) {
                return Err(refused("an UPDATE of an available table"));
            }
        }
        Ok(tables.iter().map(|table| table.id).collect())
    }

    /// Binds the condition of a row TTL over the target's columns, with built-in names only.
    pub(super) fn expiry_condition(
        &mut self,
        condition: &ast::Expr,
        table: &TableRef,
        cols: &[ColId],
    ) -> Result<Expr> {
        let ctx = PlanContext::fixed(self.ctx.snapshot, self.ctx.eval);
        let definition = definition_of(ctx.snapshot, table);
        let mut bound = Binder::new(&ctx, self.source).bind_stored(condition, &definition, Clause::Check)?;
        crate::lower::partial::place(&mut bound, cols);
        // The policies for SELECT apply to a DELETE that reads a column.
        self.effects.accesses.note_read_by(&bound);
        Ok(bound)
    }
}

fn refuse_key(table: &TableRef, name: &str) -> Result<(), SqlError> {
    let Some((_, column)) = table.column_by_name(name) else { return Ok(()) };
    let mut of_partitions = table.partitioning.iter().flat_map(|partitioning| &partitioning.keys);
    if table.primary.columns.iter().any(|key| key.column == column.id)
        || of_partitions.any(|key| matches!(key, PartitionKey::Column(id) if *id == column.id))
    {
        return Err(refused(format_args!("a change of the key column \"{name}\"")));
    }
    Ok(())
}
