//! A writer needs EXECUTE on the functions of its table's generated columns, indexes and partition key.
//!
//! Those expressions are bound once for all roles, so the statement's own binding does not meet their calls.

use meridian_catalog::{Object, Part, Privileges, TableRef};
use meridian_datum::Result;

use super::Binder;
use super::ddl::reads_column;
use super::stored::generated_columns;
use crate::needs::Need;

impl Binder<'_> {
    /// Notes the functions that run for new rows, or with `changed` for an update of the columns at these ordinals.
    pub(super) fn need_computing(&mut self, table: &TableRef, changed: Option<&[usize]>) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let computes = table.partitioning.is_some()
            || table.columns.iter().any(|column| column.generated)
            || table.indexes.iter().any(|index| index.predicate.is_some() || !index.expressions.is_empty());
        if !computes {
            return Ok(());
        }
        for reference in table.references() {
            let (part, function) = (reference.from.1, reference.to.0);
            if matches!(snapshot.object(function), Some(Object::Routine(_)))
                && self.is_computed(table, part, changed)?
            {
                self.effects.needs.push(Need::On(function, Privileges::EXECUTE));
            }
        }
        Ok(())
    }

    /// `true` if the write computes this part of the table. The statement itself binds checks and ordinary defaults.
    fn is_computed(&self, table: &TableRef, part: Part, changed: Option<&[usize]>) -> Result<bool> {
        let snapshot = self.ctx.snapshot;
        Ok(match (part, changed) {
            (Part::Whole, None) => table.partitioning.is_some(),
            (Part::Index(_), None) => true,
            (Part::Default(id), None) => table.columns[table.ordinal(id)].generated,
            (Part::Default(id), Some(changed)) => {
                generated_columns(snapshot, table)?.iter().any(|(at, value)| {
                    *at == table.ordinal(id) && changed.iter().any(|ordinal| value.cols().contains(*ordinal))
                })
            }
            (Part::Index(id), Some(changed)) => {
                let Some(index) = table.index(id) else { return Ok(false) };
                let reads = changed.iter().map(|ordinal| reads_column(snapshot, table, index, *ordinal));
                reads.collect::<Result<Vec<bool>>>()?.contains(&true)
            }
            _ => false,
        })
    }
}
