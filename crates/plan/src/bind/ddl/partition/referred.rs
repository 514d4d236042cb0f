//! Foreign keys that refer to the rows of a partition that is detached.

use meridian_catalog::{ForeignKeyDesc, Reader, TableDesc, quote_ident};
use meridian_datum::Result;

use crate::bind::ddl::DdlBinder;
use crate::bind::with_columns_replaced;
use crate::ddl::{AlterAction, Ddl};
use crate::partition::UNREFERENCED_CHECK;

impl DdlBinder<'_> {
    /// Checks of the tables that refer to one above this partition: none of their keys may lie within its bound.
    pub(super) fn none_refers_to(&mut self, partition: &TableDesc) -> Result<Vec<Ddl>> {
        let snapshot = self.ctx.snapshot;
        let (mut checks, mut bound, mut below) = (Vec::new(), Vec::new(), partition);
        while let (Some(whole), Some(of)) = (snapshot.partitioned_parent(below), &below.partition) {
            bound.extend(snapshot.bound_condition(whole, &of.values(whole)?, Reader::Planner)?);
            // A partitioned table has no rows of its own, and its partitions have its keys.
            let keys = snapshot.keys_to(whole.id).into_iter().filter(|(t, _)| t.partitioning.is_none());
            for (child, key) in keys {
                let text = refers_elsewhere(child, key, whole, &bound)?;
                let condition = self.with_binder(|b| b.table_condition(child, &text))?;
                let name = format!("{UNREFERENCED_CHECK}{}\0{}", partition.name, key.name);
                let actions = vec![AlterAction::LookAtRows { name, condition, text }];
                checks.push(Ddl::AlterTable { table: child.clone(), actions });
            }
            below = whole;
        }
        Ok(checks)
    }
}

/// True of a child's row whose key lies outside of a bound. The bound names columns of the parent, which are all among the
/// referenced ones: a unique key has the whole partition key.
fn refers_elsewhere(
    child: &TableDesc,
    key: &ForeignKeyDesc,
    parent: &TableDesc,
    bound: &[String],
) -> Result<String> {
    let (mut values, mut parts) = (Vec::new(), Vec::new());
    for (own, referenced) in key.columns.iter().zip(&key.referenced) {
        let own = &child.columns[child.ordinal(*own)];
        let referenced = &parent.columns[parent.ordinal(*referenced)];
        let column = quote_ident(&own.name);
        // Hashes differ between types.
        let value = match own.ty.same_type(&referenced.ty) {
            true => column.to_string(),
            false => format!("CAST({column} AS {})", referenced.ty.stored_name()),
        };
        values.push((&referenced.name, value));
        parts.push(format!("{} IS NOT NULL", quote_ident(&referenced.name)));
    }
    parts.extend_from_slice(bound);
    let outside = format!("NOT (({}))", parts.join(") AND ("));
    let mut value_of =
        |name: &str| values.iter().find(|(own, _)| *own == name).map(|(_, value)| value.clone());
    Ok(with_columns_replaced(&outside, &mut value_of)?.unwrap_or(outside))
}
