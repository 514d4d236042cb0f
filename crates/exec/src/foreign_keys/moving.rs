//! Actions of a foreign key that write through the partitioned table on which it was declared: those that may move rows
//! to other partitions, and those that need this table's defaults or statement triggers.
//!
//! Each partition has its own copy of the constraint, and its own event. Their rows are all found before one moves:
//! otherwise a moved row would meet the event of its new partition, and follow a second parent.

use meridian_catalog::{CatalogSnapshot, ForeignKeyDesc, KeyAction, PartitionKey, TableRef};
use meridian_datum::Result;
use meridian_plan::modify::Modify;
use meridian_plan::plan_routing;

use super::follow::{Cause, KeyEvent, Setter, broken_by, delete_of, update_of, violation, with_context};
use super::link::Link;
use super::parents::same_columns;
use crate::context::Statement;
use crate::dml::{Changes, Target};
use crate::large;

/// A constraint as it was declared on a partitioned table.
type Declared<'c> = (&'c TableRef, &'c ForeignKeyDesc);

/// The origin of a partition's constraint.
fn declared<'c>(catalog: &'c CatalogSnapshot, link: &Link) -> Option<Declared<'c>> {
    let (own, mut found) = (link.key(), None);
    for table in catalog.partition_ancestors(link.child()) {
        let columns = same_columns(link.child(), &own.columns, table);
        let is_same = |key: &&ForeignKeyDesc| {
            (key.parent, &key.referenced, &key.columns) == (own.parent, &own.referenced, &columns)
                && (key.on_update, key.on_delete) == (own.on_update, own.on_delete)
        };
        found = table.foreign_keys.iter().find(is_same).map(|key| (table, key)).or(found);
    }
    found
}

/// The origin of an action's constraint, unless a write to the partition alone has the same effects.
pub(super) fn origin<'c>(
    catalog: &'c CatalogSnapshot,
    link: &Link,
    action: KeyAction,
    deletes: bool,
) -> Option<Declared<'c>> {
    let (root, key) = declared(catalog, link)?;
    let has_statement_triggers =
        |table: &TableRef| table.notes.triggers.iter().any(|trigger| !trigger.is_of_rows);
    if action == KeyAction::SetDefault || has_statement_triggers(root) || has_statement_triggers(link.child())
    {
        return Some((root, key));
    }
    let decides = |table: &TableRef| {
        table.partitioning.iter().flat_map(|p| &p.keys).any(|part| match part {
            PartitionKey::Column(id) => same_columns(root, &key.columns, table).contains(id),
            PartitionKey::Expression { .. } => true,
        })
    };
    let may_move = !deletes && (decides(root) || catalog.partition_tree(root.id).into_iter().any(decides));
    may_move.then_some((root, key))
}

/// Runs an action as one write to the partitioned table, for `first` and the like events of the other partitions.
pub(super) async fn follow(
    stmt: &Statement,
    first: KeyEvent,
    action: KeyAction,
    (root, key): Declared<'_>,
) -> Result<()> {
    let cause = first.cause;
    let mut events = vec![first];
    // Events behind the constraint's other action keep their turn.
    let mut is_due = true;
    events.extend(stmt.events.take_keys(|other| {
        let is_same = other.cause != Cause::Referring
            && declared(&stmt.catalog, &other.link).is_some_and(|(_, its)| its.oid == key.oid);
        is_due &= !is_same || other.cause == cause;
        is_same && is_due
    }));
    let set = if cause == Cause::Removed { key.set_on_delete() } else { &key.columns[..] };
    let changed: Vec<usize> = set.iter().map(|id| root.ordinal(*id)).collect();
    let routing = Some(with_context(stmt, |ctx| plan_routing(ctx, &stmt.owner_of(root), root))?);
    let deletes = (action, cause) == (KeyAction::Cascade, Cause::Removed);
    let write = if deletes { delete_of(stmt, root)? } else { update_of(stmt, root, &changed)? };
    let write = Modify { routing, ..write };
    let target = Target::of_action(stmt, &write, &[])?;
    target.check_replica_identity()?;
    target.call_statement_triggers(false).await?;
    stmt.nested_writes.hold_rows();
    let setter = (!deletes).then(|| Setter::new(stmt, action, root, &changed)).transpose()?;
    let (mut changes, mut memory) = (Changes::default(), stmt.memory.reservation());
    for KeyEvent { link, keys, .. } in &events {
        let finder = link.finder(stmt)?;
        let found = finder.rows(stmt, keys, &mut memory).await?;
        for (change, rows) in keys.iter().zip(found) {
            for mut row in rows {
                // The finder does not know of the table's transition tables.
                if target.triggers.is_some() && large::in_row(&row) {
                    large::load_row(stmt, &link.child().columns, &mut row).await?;
                }
                let row = target.row_of_partition(link.child(), &row)?;
                if let Some(setter) = &setter {
                    changes.new.push(setter.apply(stmt, link, change, &row).await?);
                }
                changes.old.push(row);
            }
        }
    }
    target.apply(changes, &[], &mut Vec::new()).await?;
    target.call_statement_triggers(true).await?;
    if action == KeyAction::SetDefault {
        // A row whose default is the old key has not changed, so nobody has looked for its parent.
        for KeyEvent { link, keys, .. } in events {
            let keys = keys.into_iter().map(|k| k.key).collect();
            if let Some(key) = broken_by(stmt, &link, cause, keys).await?.first() {
                return Err(violation(stmt, &link, cause, key));
            }
        }
    }
    Ok(())
}
