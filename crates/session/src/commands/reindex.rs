//! REINDEX: each secondary index is built anew on a scaffold, and replaces the old one at the commit.

use std::collections::BTreeMap;

use async_trait::boxed;
use meridian_catalog::{IndexId, TableId};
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
    for (table, index) in indexes.iter().filter(|(_, index)| *index != IndexId::PRIMARY) {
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
