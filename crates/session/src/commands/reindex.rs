//! REINDEX: each secondary index is built anew on a scaffold, and replaces the old one at the commit.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, IndexId, TableId};
use meridian_datum::Result;
use meridian_plan::ddl::{AlterAction, Ddl};
use meridian_services::modes::read_only_violation;

use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::session::Session;

/// Rebuilds the indexes as a part of the session's transaction. A primary index holds the rows, and is left alone.
#[boxed]
pub(super) async fn rebuild(
    session: &mut Session,
    indexes: &[(TableId, IndexId)],
    plan: &CachedPlan,
    sink: &mut dyn ResultSink,
) -> Result<()> {
    let catalog = session.snapshot();
    let mut actions: BTreeMap<TableId, Vec<AlterAction>> = BTreeMap::new();
    let partitioned = covered_parents(&catalog, indexes);
    for (table, index) in indexes.iter().chain(&partitioned).filter(|(_, index)| *index != IndexId::PRIMARY) {
        actions.entry(*table).or_default().push(AlterAction::RebuildIndex(*index));
    }
    let change = |(table, actions)| Some(Ddl::AlterTable { table: catalog.table(table)?.clone(), actions });
    let changes: Vec<Ddl> = actions.into_iter().filter_map(change).collect();
    if session.txn.modes.read_only && !changes.is_empty() {
        return Err(read_only_violation("REINDEX"));
    }
    if !session.txn.is_explicit() && !session.txn.attempt.has_run {
        session.ddl_services().wait_for(&Ddl::Several(changes.clone())).await?;
    }
    for change in changes {
        session.run_ddl_in_block(&change.on(&session.snapshot()), plan, sink).await?;
    }
    Ok(())
}

/// The partitioned indexes with expressions whose parts are all rebuilt. Later partitions take their settings.
fn covered_parents(catalog: &CatalogSnapshot, rebuilt: &[(TableId, IndexId)]) -> Vec<(TableId, IndexId)> {
    let rebuilt: BTreeSet<_> = rebuilt.iter().collect();
    let mut covered = Vec::new();
    let parent_of = |id: &TableId| Some(catalog.table(*id)?.partition.as_ref()?.parent);
    let above: BTreeSet<_> =
        rebuilt.iter().flat_map(|(id, _)| std::iter::successors(parent_of(id), parent_of)).collect();
    for parent in above.into_iter().filter_map(|id| catalog.table(id)) {
        for index in parent.indexes.iter().filter(|i| !i.expressions.is_empty() || i.predicate.is_some()) {
            let leaves = catalog.partition_tree(parent.id).into_iter().filter(|t| t.partitioning.is_none());
            let parts: Vec<_> = leaves
                .filter_map(|leaf| Some((leaf.id, catalog.index_below(parent, index.id, leaf)?)))
                .collect();
            if !parts.is_empty() && parts.iter().all(|part| rebuilt.contains(part)) {
                covered.push((parent.id, index.id));
            }
        }
    }
    covered
}
