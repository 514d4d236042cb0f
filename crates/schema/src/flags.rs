//! Establishes W-3 for foreign keys whose rows are older than their flags (docs/decisions/0134).
//!
//! Writers keep flags as soon as both tables lie by region. So it is enough to read each child once, at any later
//! snapshot, and to flag its parent as a writer would. The key's descriptor then names the storages for which that was
//! done. Until then searches ask all regions, which is slow but right, so no schema change has to wait for this.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, CatalogGuard, CatalogSnapshot, FlaggedData, JobPhase, ObjectId, TableId,
};
use meridian_datum::Result;
use meridian_exec::for_schema::FlagCheck;
use meridian_exec::{Statement, is_ambiguous, is_retry, outdated_plan, sql_error, transact_sql};
use meridian_kv_api::{Attempts, KvTxn};
use meridian_plan::ddl::Ddl;

use crate::DdlServices;
use crate::jobs::{Directive, Running, cancelled, is_outage};

/// Runs the job that flags the parents of all tables.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    running.begin_phase(JobPhase::Backfill, None, Vec::new());
    let tables: Vec<TableId> =
        services.catalog.latest().unflagged_tables().iter().map(|table| table.id).collect();
    let mut outcome = Ok(());
    for table in tables {
        // One table's failure leaves the others their turn.
        outcome = outcome.and(flag_table(services, Some(running), table).await);
    }
    end(running, outcome).await
}

/// Ends a job that has nothing to undo.
pub(crate) async fn end(running: &Running, outcome: Result<()>) -> Result<Directive> {
    let error = match (running.directive(), outcome) {
        (Directive::Pause, _) => return Ok(Directive::Pause),
        (Directive::Cancel, _) => Some(cancelled()),
        (Directive::Go, Err(error)) if is_outage(&error) => return Err(error),
        (Directive::Go, outcome) => outcome.err(),
    };
    running.end(error.as_ref()).await?;
    error.map_or(Ok(Directive::Go), Err)
}

impl DdlServices {
    /// Flags the parents that a lone statement has left without flags. If that fails, a job does it later.
    pub(crate) async fn flag_after(&self, ddl: &Ddl) {
        let Ddl::AlterTable { table, .. } = ddl else { return };
        let catalog = self.catalog.latest();
        if catalog.table(table.id).is_none_or(|table| table.row_region.is_none()) {
            return;
        }
        let mut tables: Vec<TableId> = catalog.keys_to(table.id).iter().map(|(child, _)| child.id).collect();
        tables.push(table.id);
        let services =
            DdlServices { cancel: self.cancel.clone(), lock_timeout: self.lock_timeout, ..self.detached() };
        for table in tables {
            if let Err(error) = Box::pin(flag_table(&services, None, table)).await {
                tracing::info!(%error, table = table.0, "the parents of a table are flagged later");
            }
        }
    }
}

/// Flags the parents of a table's rows. Leaves the table alone if another change is under way, or comes between.
async fn flag_table(services: &DdlServices, running: Option<&Running>, id: TableId) -> Result<()> {
    let due = |catalog: &CatalogSnapshot| -> Vec<(u32, FlaggedData)> {
        let table = catalog.table(id).filter(|table| table.scaffold.is_none() && table.successor.is_none());
        let keys = table.into_iter().flat_map(|table| catalog.unflagged_keys(table));
        keys.map(|(key, data)| (key.oid, data)).collect()
    };
    let keys = due(&services.catalog.latest());
    if keys.is_empty() || services.has_job(id).await? {
        return Ok(());
    }
    for key in &keys {
        if !flag_key(services, running, id, *key).await? {
            return Ok(());
        }
    }
    for attempt in 1.. {
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let Some(table) = catalog.table(id).filter(|_| due(&catalog) == keys) else { break };
        if services.has_job(id).await? {
            break;
        }
        let mut next = table.next();
        for key in &mut next.foreign_keys {
            key.flags = keys.iter().find(|(oid, _)| *oid == key.oid).map(|(_, data)| *data).or(key.flags);
        }
        match services.change(vec![CatalogChange::ReplaceTable(Box::new(next))]).await {
            Err(error) if is_retry(&error) && attempt < CHANGE_ATTEMPTS => {
                services.await_newest_catalog().await?
            }
            changed => return changed.map(drop),
        }
    }
    Ok(())
}

/// Attempts to store that flags hold. They meet only other changes of the table.
const CHANGE_ATTEMPTS: u32 = 3;

/// The check of the key with this oid, if it still has the same data.
fn check_of(
    catalog: &CatalogSnapshot,
    id: TableId,
    (oid, data): (u32, FlaggedData),
) -> Result<Option<FlagCheck>> {
    let Some(table) = catalog.table(id) else { return Ok(None) };
    let key = catalog.unflagged_keys(table).into_iter().find(|(key, own)| (key.oid, *own) == (oid, data));
    key.map(|(key, _)| FlagCheck::new(catalog, table, key)).transpose()
}

/// Flags the parents under one key. Returns `false` if it has stopped early.
async fn flag_key(
    services: &DdlServices,
    running: Option<&Running>,
    id: TableId,
    key: (u32, FlaggedData),
) -> Result<bool> {
    let planned = Arc::new(crate::placeholder());
    let Some(first) = check_of(&services.catalog.latest(), id, key)? else { return Ok(false) };
    let mut rest = Some(first.span());
    while let Some(span) = rest {
        let statement = services.reading(&planned).await?;
        // Another index may find the children by now.
        let check = check_of(&statement.catalog, id, key)?.filter(|check| check.span() == first.span());
        let Some(check) =
            check.filter(|_| running.is_none_or(|running| running.directive() == Directive::Go))
        else {
            return Ok(false);
        };
        let (unflagged, rows, next) = check.unflagged(&statement, span).await?;
        if !unflagged.is_empty() {
            let flag = |statement: Statement| -> BoxFuture<'static, Result<()>> {
                let unflagged = unflagged.clone();
                Box::pin(async move {
                    match check_of(&statement.catalog, id, key)? {
                        Some(check) => check.flag(&statement, unflagged).await,
                        None => Ok(()),
                    }
                })
            };
            transact(services, running, id, &flag).await?;
        }
        running.iter().for_each(|running| running.count(rows as u64));
        services.pace.rest().await;
        rest = next;
    }
    Ok(true)
}

/// Work in a transaction, which may have to run again.
pub(crate) type Work<'w> = dyn Fn(Statement) -> BoxFuture<'static, Result<()>> + Send + Sync + 'w;

/// Runs and commits work on the current catalog. Like a client's statement, it commits only while the table and those
/// that foreign keys connect it with are unchanged.
pub(crate) async fn transact(
    services: &DdlServices,
    running: Option<&Running>,
    id: TableId,
    work: &Work<'_>,
) -> Result<()> {
    let planned = &Arc::new(crate::placeholder());
    transact_sql(&*services.kv, Attempts::ONCE, |txn| async move {
        let guard = services.catalog.acquire().await.map_err(sql_error)?;
        work(services.statement(txn.clone(), guard.snapshot().clone(), planned)).await?;
        commit(services, running, &*txn, &guard, id).await
    })
    .await
}

/// Commits within the job's lease, and while the descriptors around a table are those of `guard`.
pub(crate) async fn commit(
    services: &DdlServices,
    running: Option<&Running>,
    txn: &dyn KvTxn,
    guard: &CatalogGuard,
    id: TableId,
) -> Result<()> {
    let catalog = guard.snapshot();
    let mut used: Vec<ObjectId> = vec![id.into()];
    used.extend(
        catalog.table(id).iter().flat_map(|table| &table.foreign_keys).map(|key| ObjectId::from(key.parent)),
    );
    used.extend(catalog.keys_to(id).iter().map(|(child, _)| ObjectId::from(child.id)));
    let permit =
        services.catalog.commit_permit(guard, &used).await.map_err(sql_error)?.ok_or_else(outdated_plan)?;
    txn.limit_commit_timestamp(permit.limit());
    running.iter().for_each(|running| txn.limit_commit_timestamp(running.lease_end()));
    let committed = services.cancel.commit(txn).await;
    if !is_ambiguous(&committed) {
        permit.end();
    }
    committed.map(drop)
}
