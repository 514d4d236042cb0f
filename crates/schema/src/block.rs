//! Schema changes as a part of a transaction, and its commit (docs/decisions/0022).

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, CatalogGuard, CatalogSnapshot, Claims, Draft, Holds, Intent, ObjectId, TableId,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_exec::for_schema::fill_table;
use meridian_exec::table::check_writable;
use meridian_kv_api::{KvTxn, LockWait};
use meridian_plan::ddl::{CreateTable, Ddl, Dropped};
use meridian_types::Timestamp;

use crate::closing::Manner;
use crate::commit::{Commit, Committer, Failure};
use crate::{
    DdlOutcome, DdlServices, activate, catalog_error, check_changes, create, domain, foreign_key, index,
    roles, rows, scaffold,
};

impl DdlServices {
    /// Commits a transaction block that has changed the catalog, and returns once the change is in force. The block was
    /// planned on `guard` and has used the objects `used`.
    /// With more `caution`, the commit gets more time to meet its activation.
    ///
    /// Where plans of others rely on what was changed, the block commits just below the activation and holds its locks
    /// until then (docs/decisions/0022): a writer on the old version that met the locks finds no timestamp left, so that
    /// nobody undoes what the block did to rows, or has done since it looked at them.
    pub fn commit_block<'a>(
        &'a self,
        txn: &'a dyn KvTxn,
        draft: &'a Draft,
        guard: &'a CatalogGuard,
        used: &'a [ObjectId],
        caution: u32,
    ) -> BoxFuture<'a, Result<Option<Timestamp>>> {
        Box::pin(async move {
            let mut draft = draft.clone();
            if let Some(scaffolds) = &self.scaffolding.block {
                scaffolds.end_with(&mut draft).await?;
            }
            // A deferred statement ends with its change, or a later runner would repeat it.
            let ended = self.with_statement_job(Vec::new())?;
            if !ended.is_empty() {
                draft.apply(ended, &Claims::default()).map_err(catalog_error)?;
            }
            let held = self.hold_tables(txn, &mut draft, guard.snapshot()).await?;
            let draft = &draft;
            if guard.snapshot().autonomous().next().is_some() {
                let changes = draft.changes_on(guard.snapshot());
                self.await_regions(&changes, guard.snapshot()).await?;
            }
            let closing = &self.closing_of_draft(draft, &held, Manner::Insists);
            let committer = Committer::Block { used };
            let mut commit = Commit { services: self, txn, draft, base: guard, closing, committer, caution };
            let committed = commit.run().await.map_err(Failure::into_error)?.committed;
            self.forget_statement_job();
            Ok(committed)
        })
    }

    /// Runs a change as a part of an open transaction. `committed` is the catalog without the transaction's changes.
    pub fn run_in_transaction<'a>(
        &'a self,
        ddl: &'a Ddl,
        statement: &'a Statement,
        committed: &'a CatalogSnapshot,
    ) -> BoxFuture<'a, Result<DdlOutcome>> {
        Box::pin(async move {
            let mut outcome = DdlOutcome::default();
            let mut tables = ddl.altered_tables();
            // No job knows the tables that the transaction has made.
            tables.retain(|id| committed.table(*id).is_some());
            self.check_turn(&tables).await?;
            self.note_claimed(tables.iter().copied());
            match ddl {
                Ddl::Nothing => return Ok(outcome),
                Ddl::Doubtful { table, error } => {
                    return self.end_doubt(committed.table(table.id), error.as_ref()).map(|()| outcome);
                }
                Ddl::Several(changes) => {
                    // One claim after the other could deadlock with a transaction that prepares rows of a partition.
                    if !self.defers_claims() {
                        self.lock_claims(&*statement.txn, &Claims::changing(&tables)).await?;
                    }
                    return self.run_several(changes, statement, committed).await;
                }
                Ddl::CreateSchema { name, owner, elements, .. } if !elements.is_empty() => {
                    let changes = self.simple_changes(ddl, &statement.catalog).await?;
                    self.apply(statement, committed, changes, &mut outcome).await?;
                    let owner = owner.as_deref().map_or_else(|| self.owner.clone(), Into::into);
                    let services = DdlServices { owner, ..self.clone() };
                    Box::pin(services.run_elements(name, elements, statement, committed, &mut outcome))
                        .await?;
                }
                Ddl::Truncate { tables, restart, restart_identity } => {
                    // It may delete rows one by one, and its descriptors lack the indexes of scaffolds.
                    scaffold::wait_for_others(tables.iter().map(|table| table.id), &statement.catalog, None)?;
                    // The scaffold of a foreign key to a partitioned table is on none of its partitions.
                    let mut above = Vec::new();
                    for table in tables {
                        above.extend(
                            statement.catalog.partition_ancestors(table).iter().map(|whole| whole.id),
                        );
                    }
                    scaffold::wait_for_others(above, &statement.catalog, None)?;
                    let ids = tables.iter().map(|table| table.id).collect();
                    let drained = self.drain(ids, &*statement.txn, LockWait::Wait).await?;
                    let changes = self
                        .truncate(statement, tables, restart, *restart_identity, &mut outcome.split_points)
                        .await?;
                    drained.locked();
                    if !changes.is_empty() {
                        self.apply(statement, committed, changes, &mut outcome).await?;
                    }
                    // AFTER triggers must draw from the restarted sequences.
                    let restarted = outcome.after.clone().filter(|_| !restart.is_empty());
                    let step = restarted.map(|catalog| {
                        self.step_of(statement, catalog, &statement.planned).in_place_of(statement)
                    });
                    crate::truncate::after_triggers(step.as_ref().unwrap_or(statement), tables).await?;
                    return Ok(outcome);
                }
                Ddl::CreateTable(table) => {
                    if let Some(outcome) = Box::pin(self.create_with_root(ddl, statement, committed)).await? {
                        return Ok(outcome);
                    }
                    let changes = self.simple_changes(ddl, &statement.catalog).await?;
                    let desc = create::made(&changes).expect("CREATE TABLE makes one").clone();
                    self.apply(statement, committed, changes, &mut outcome).await?;
                    self.note_on_commit(table, desc.id);
                    self.check_on_commit(desc.id)?;
                    outcome.made = (!desc.id.is_temporary()).then(|| Box::new(desc));
                }
                Ddl::CreateTableAs { table, query, with_data } => {
                    let (desc, _) = create::table(self, table).await?;
                    statement.catalog.check_available(None, &desc)?;
                    self.apply(
                        statement,
                        committed,
                        vec![CatalogChange::CreateTable(Box::new(desc.clone()))],
                        &mut outcome,
                    )
                    .await?;
                    self.note_on_commit(table, desc.id);
                    if *with_data {
                        let snapshot = outcome.catalog();
                        outcome.rows = fill_table(statement, snapshot, desc.id, query).await?;
                    }
                }
                Ddl::Refresh { table, query, with_data } => {
                    check_writable(table)?;
                    // The rows go to a storage that is read from the activation on. Until then readers have the old ones.
                    let mut desc = table.next();
                    desc.storage = TableId(self.allocate().await?);
                    if let Some(view) = desc.materialized.as_deref_mut() {
                        view.is_populated = *with_data;
                    }
                    let clean = self.clean_storage_later(table).await?;
                    let changes = vec![CatalogChange::ReplaceTable(Box::new(desc)), clean];
                    self.apply(statement, committed, changes, &mut outcome).await?;
                    if *with_data {
                        let snapshot = outcome.catalog();
                        outcome.rows =
                            meridian_exec::for_schema::refill_table(statement, snapshot, table.id, query)
                                .await?;
                    }
                }
                Ddl::CreateIndex { table, .. } | Ddl::AlterTable { table, .. } => {
                    outcome = Box::pin(self.change_table(ddl, table, statement, committed))
                        .await
                        .map_err(hint_at_limit)?;
                    self.check_on_commit(table.id)?;
                    let notice = crate::interleave::notice_of_leaving(ddl, &outcome.catalog());
                    outcome.notices.extend(notice);
                }
                Ddl::DropIndex { indexes } => {
                    let steps = index::drops_as_alterations(indexes);
                    if !steps.is_empty() {
                        return self.run_several(&steps, statement, committed).await;
                    }
                    let changes = index::remove(self, indexes).await?;
                    self.apply(statement, committed, changes, &mut outcome).await?;
                }
                Ddl::AlterDomain(altered) => {
                    return Box::pin(domain::in_transaction(self, altered, statement, committed)).await;
                }
                Ddl::Drop(dropped) => {
                    return Box::pin(self.drop_in_transaction(dropped, statement, committed)).await;
                }
                Ddl::DropOwned { dropped, .. } => {
                    outcome = Box::pin(self.drop_in_transaction(dropped, statement, committed)).await?;
                    // A table may lose both a part and a grant, so the grants are taken from what is left.
                    let step = self.step_of(statement, outcome.catalog(), &statement.planned);
                    let changes = self.simple_changes(ddl, &step.catalog).await?;
                    self.apply(&step, committed, changes, &mut outcome).await?;
                }
                _ => {
                    if let Ddl::Regions { database, dropped: Some(region), .. } = ddl {
                        crate::regions::check_vacated(statement, *database, region).await?;
                    }
                    let changes = self.simple_changes(ddl, &statement.catalog).await?;
                    let services = Box::pin(self.passing(&changes, &statement.catalog)).await?;
                    services.apply(statement, committed, changes, &mut outcome).await?;
                }
            }
            Ok(outcome)
        })
    }

    /// Drops objects, and builds an index for each foreign key whose index has gone with them.
    async fn drop_in_transaction(
        &self,
        dropped: &Dropped,
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<DdlOutcome> {
        // Rows of others are removed by a job.
        for table in dropped.tables.iter().filter(|table| table.id.is_temporary()) {
            rows::truncate(statement, table).await?;
        }
        let mut outcome = DdlOutcome::default();
        self.apply(statement, committed, self.drop_all(dropped, &statement.catalog).await?, &mut outcome)
            .await?;
        let mut catalog = outcome.catalog();
        let steps = foreign_key::new_finders(&catalog, dropped);
        if !steps.is_empty() {
            let step = self.step_of(statement, catalog.clone(), &statement.planned);
            outcome.absorb(self.run_several(&steps, &step, committed).await?, &mut catalog);
        }
        Ok(outcome)
    }

    /// Runs changes one after the other, each on the catalog that those before it have left.
    pub(crate) async fn run_several(
        &self,
        changes: &[Ddl],
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<DdlOutcome> {
        let mut all = DdlOutcome::default();
        let mut catalog = statement.catalog.clone();
        for change in changes {
            let step = self.step_of(statement, catalog.clone(), &statement.planned);
            let outcome = Box::pin(self.run_in_transaction(&change.on(&catalog), &step, committed)).await?;
            all.absorb(outcome, &mut catalog);
        }
        Ok(all)
    }

    fn note_on_commit(&self, table: &CreateTable, id: TableId) {
        if let Some(objects) = self.temporary.as_ref().filter(|_| id.is_temporary()) {
            objects.lock().set_on_commit(id, table.on_commit);
        }
    }

    /// Refuses a change to a temporary table after which a commit would leave rows without their parents.
    fn check_on_commit(&self, changed: TableId) -> Result<()> {
        let Some(objects) = self.temporary.as_ref().filter(|_| changed.is_temporary()) else { return Ok(()) };
        let objects = objects.lock();
        let Some((child, parent)) = objects.outlasting_child() else { return Ok(()) };
        Err(SqlError::unsupported(
            "a foreign key from a table that keeps its rows to one with ON COMMIT DELETE ROWS",
        )
        .with_detail(format!("Table \"{child}\" references \"{parent}\".")))
    }

    /// Locks what the changes rely on, and adds them to the transaction's draft.
    pub(crate) async fn apply(
        &self,
        statement: &Statement,
        committed: &CatalogSnapshot,
        changes: Vec<CatalogChange>,
        outcome: &mut DdlOutcome,
    ) -> Result<()> {
        check_changes(&changes)?;
        let changes = roles::with_default_privileges(changes, &statement.catalog);
        let (temporary, changes): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(CatalogChange::is_temporary);
        let block = self.block.as_ref().expect("a change in a transaction has a draft");
        if !changes.is_empty() {
            let changes = self.recorded(changes).await?;
            let before = block.lock().catalog().clone();
            let (claims, intent) =
                (Claims::of(&changes, &before), Intent::of(&changes, Holds::default(), &before));
            Box::pin(self.check_holders(&intent)).await?;
            self.note_claimed(scaffold::replaced_tables(&changes));
            Box::pin(self.await_regions(&changes, committed)).await?;
            Box::pin(self.warn_of_old_rights(&changes, committed)).await?;
            let passed = &self.scaffolding.passage.passed;
            let locks = claims.without(passed);
            let newest = if self.defers_claims() {
                // The first poll sends the requests. The commit asks again, and then checks the claims.
                statement.txn.leave_locks(false);
                let _sent = locks.lock_at_once(&*statement.txn, LockWait::Wait).now_or_never();
                self.catalog.latest()
            } else {
                self.lock_claims(&*statement.txn, &locks).await?;
                self.check_claims(&claims, committed).await?
            };
            let mut draft = block.lock();
            let claimed = scaffold::replaced_tables(&changes).filter(|id| !passed.contains(id));
            scaffold::wait_for_others(claimed, &newest, draft.scaffold_job())?;
            draft.concerns_plans |= changes.iter().any(|c| activate::concerns_plans(c, committed));
            let touched = crate::regions::Touched::of(&changes);
            draft.apply(changes, &claims).map_err(catalog_error)?;
            draft.passed.extend_from_slice(passed);
            touched.reserve(&self.catalog, &mut draft);
        }
        let mut catalog = block.lock().catalog().clone();
        if let Some(objects) = &self.temporary {
            let mut objects = objects.lock();
            objects.apply(temporary).map_err(catalog_error)?;
            catalog = objects.over(&catalog);
        }
        outcome.after = Some(catalog);
        Ok(())
    }
}

/// What a transaction writes has a limit, which the jobs of changes outside of blocks do not know.
fn hint_at_limit(e: SqlError) -> SqlError {
    if e.state == SqlState::PROGRAM_LIMIT_EXCEEDED {
        e.with_hint(
            "Run the schema change outside of a transaction block, where it writes in many transactions; several \
             statements that are sent as one are a block, too.",
        )
    } else {
        e
    }
}
