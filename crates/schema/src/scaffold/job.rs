//! The job of a block: commits its scaffolds, works on their rows, keeps its lease, and undoes them.
//!
//! Every descriptor change of the job writes the job's record under its claim. So a session that has lost the job can
//! neither add a scaffold nor commit one, and the node that adopts the job finds all that it has to undo.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, Job, JobPhase, JobWish, JobWork, ObjectId, Scaffold, TableDesc, TableRef,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{contained, outdated_plan, sql_error};
use meridian_keys::JobId;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

use super::design::{Stage, Work, unused};
use super::{is_same_host, numbers};
use crate::jobs::{Directive, NOTICE_INTERVAL, POLL_INTERVAL, Running, cancelled, describe};
use crate::labels::with_new_labels;
use crate::{ATTEMPTS_MAX, DdlServices, constrain, pieces, replace};

/// How often a job that waits for its block's commit looks for a CANCEL JOB.
const CANCEL_INTERVAL: Duration = Duration::from_millis(250);

/// The job of an open block.
pub(super) struct BlockJob {
    services: DdlServices,
    running: Arc<Running>,
    /// Held while the job changes descriptors or reads rows, so that an undo waits for the work that it undoes.
    turn: tokio::sync::Mutex<()>,
    /// Renews the lease. It ends only if the job is lost or cancelled.
    keeper: JoinHandle<()>,
    /// The undo may begin on a thread without a runtime, which drops a session.
    runtime: Handle,
}

impl Drop for BlockJob {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl BlockJob {
    /// Stores a new job, and begins to renew its lease.
    pub(super) async fn begin(statement: &DdlServices, table: &TableDesc) -> Result<Arc<BlockJob>> {
        let mut services = statement.detached();
        let job = services.new_job(JobWork::Scaffold, JobPhase::Waiting, table).await?;
        services.scaffolding.job = Some(services.put_job(&job).await?);
        let running = Running::new(&services, job);
        Ok(Arc::new_cyclic(|job| BlockJob {
            keeper: tokio::spawn(keep(running.clone(), job.clone())),
            services,
            running,
            turn: Default::default(),
            runtime: Handle::current(),
        }))
    }

    pub(super) fn id(&self) -> JobId {
        self.running.id()
    }

    /// The statement that the job's record shows: the last one that has begun a scaffold.
    pub(super) fn statement(&self) -> String {
        self.running.job().statement
    }

    pub(super) fn tables(&self) -> Vec<ObjectId> {
        self.services.catalog.latest().scaffolded_by(self.id()).map(|table| table.id.into()).collect()
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.running.wish() == JobWish::Cancel
    }

    /// `true` if another node may have adopted the job.
    pub(super) fn is_lost(&self) -> bool {
        self.keeper.is_finished() || self.services.timestamp().is_ok_and(|now| now > self.running.lease_end())
    }

    /// The change that ends the job, for the block's commit.
    pub(super) fn ended(&self, error: Option<&SqlError>) -> Result<CatalogChange> {
        self.running.over(error)
    }

    /// Builds the scaffold of a statement, which waits and gets notices. `catalog` is the block's, with the change.
    pub(super) async fn build(
        self: &Arc<Self>,
        statement: &DdlServices,
        stages: Vec<Stage>,
        catalog: Arc<CatalogSnapshot>,
        plan: Bytes,
    ) -> Result<()> {
        let (job, mut services) = (self.clone(), statement.detached());
        services.scaffolding.job = Some(self.id());
        self.running.begin_statement(&stages[0].subject, &statement.statement_text, plan);
        let _awaited = statement.note_awaited(self.id());
        let work = statement.work_for(self.id(), async move {
            let _turn = job.turn.lock().await;
            for stage in stages {
                job.run(&services, stage, &catalog).await?;
            }
            job.rest().await
        });
        // The task outlives a statement that is dropped, so that no activation is left half done.
        let mut task = tokio::spawn(meridian_kv_api::trips::inherit(work));
        let (mut interrupted, mut last_notice) = (None, Instant::now());
        loop {
            if let Ok(ended) = tokio::time::timeout(POLL_INTERVAL, &mut task).await {
                return interrupted.map_or_else(|| ended.map_err(crashed)?, Err);
            }
            if let Err(error) = statement.cancel.check_client() {
                self.running.stop();
                interrupted.get_or_insert(error);
            }
            if last_notice.elapsed() >= NOTICE_INTERVAL {
                last_notice = Instant::now();
                statement.note(describe(&self.running.job()));
            }
        }
    }

    /// Commits one stage, and then runs the work of a lone statement on it.
    async fn run(&self, services: &DdlServices, stage: Stage, catalog: &Arc<CatalogSnapshot>) -> Result<()> {
        let Stage { host, parents, subject, work } = stage;
        self.running.begin_phase(JobPhase::Waiting, None, Vec::new());
        activate(services, &self.running, |stored| {
            let current = stored.table(host.id).ok_or_else(outdated_plan)?;
            // The block's claims rule this out, unless they were lost with a leader.
            if !is_same_host(current, &host, true) {
                return Err(outdated_plan());
            }
            let mut tables = vec![host.clone()];
            for id in &parents {
                let mut parent = TableDesc::clone(stored.table(*id).ok_or_else(outdated_plan)?);
                parent.scaffold.iter_mut().for_each(|scaffold| scaffold.unfilled.clear());
                tables.push(parent);
            }
            Ok(tables)
        })
        .await?;
        let transition = match work {
            // Writers wait for its locks, so it stays off the threads that give way.
            Work::Numbers(numbering) => {
                return contained(numbers::run(services, &self.running, &host, &numbering)).await;
            }
            Work::Parts(transition) => Some(transition),
            Work::Successor => None,
        };
        let (mut services, running) = (services.clone(), self.running.clone());
        services.scaffolding.subject = Some((catalog.clone(), subject));
        let threads = services.pace.threads();
        let work = async move {
            let (running, transition) = (&*running, transition.as_deref());
            let validate = |services: DdlServices| async move {
                match transition {
                    Some(transition) => constrain::validate(&services, running, transition, &[]).await,
                    None => replace::validate(&services, running).await,
                }
            };
            with_new_labels(&services, validate).await
        };
        match threads.spawn(self.services.work_for(self.id(), work)).await.map_err(crashed)?? {
            Directive::Go => Ok(()),
            Directive::Pause | Directive::Cancel => Err(cancelled()),
        }
    }

    /// Records that the job waits for its block.
    async fn rest(&self) -> Result<()> {
        self.running.set_ready();
        self.running.confirm().await.map_err(|_| outdated_plan())
    }

    /// Gives tables these earlier descriptors back, and removes the data of the parts that they lose.
    pub(super) async fn restore(&self, hosts: Vec<TableRef>) -> Result<()> {
        self.running.stop();
        let _turn = self.turn.lock().await;
        self.running.set_ready();
        activate(&self.services, &self.running, |stored| {
            let earlier =
                |table: &TableRef| hosts.iter().find(|host| host.id == table.id).unwrap_or(table).clone();
            // The parents of lost foreign keys get a new version too.
            Ok(stored.scaffolded_by(self.id()).map(|table| TableDesc::clone(&earlier(table))).collect())
        })
        .await
    }

    /// Begins to undo all scaffolds, and to end the job with `reason`.
    pub(super) fn undo(self: Arc<Self>, reason: SqlError) -> JoinHandle<()> {
        self.running.stop();
        self.runtime.clone().spawn(async move { self.take_down(&reason).await })
    }

    async fn take_down(&self, reason: &SqlError) {
        let _turn = self.turn.lock().await;
        if let Err(error) = take_down(&self.services, &self.running, reason).await {
            tracing::debug!(%error, job = self.id().get(), "a block's job has ended, or is left for adoption");
        }
    }
}

/// Renews the lease, and undoes the scaffolds if an operator cancels the job while it waits for its block.
async fn keep(running: Arc<Running>, job: Weak<BlockJob>) {
    let cancellation = async {
        while running.wish() != JobWish::Cancel || running.job().phase != JobPhase::Ready {
            tokio::time::sleep(CANCEL_INTERVAL).await;
        }
        if let Some(job) = job.upgrade() {
            job.take_down(&cancelled()).await;
        }
    };
    tokio::select! {
        biased;
        _ = running.keep() => {}
        () = cancellation => {}
    }
}

#[cold]
fn crashed(error: JoinError) -> SqlError {
    SqlError::internal(format!("the job of a schema change has stopped: {error}"))
}

/// Activates the descriptors that `next` derives from the stored catalog, each with a scaffold of the job.
async fn activate(
    services: &DdlServices,
    running: &Running,
    next: impl Fn(&CatalogSnapshot) -> Result<Vec<TableDesc>>,
) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let mut changes = vec![CatalogChange::SetJob(Box::new(running.job()))];
        for mut table in next(&stored)? {
            let current = stored.table(table.id).ok_or_else(outdated_plan)?;
            // An earlier descriptor must not bring back a revoked privilege.
            table.take_annotations(current);
            let versions = current.scaffold.as_ref().map_or(0, |scaffold| scaffold.versions) + 1;
            let scaffold = table.scaffold.get_or_insert_with(|| Box::new(Scaffold::new(running.id())));
            (scaffold.job, scaffold.versions) = (running.id(), versions);
            changes.extend(replacement(services, running, current, table).await?);
        }
        match services.change(changes).await {
            Err(e) if !meridian_exec::table::awaits_schema_change(&e) && running.may_retry(&e).await? => {}
            changed => return changed.map(drop),
        }
    }
    Err(outdated_plan())
}

/// The changes that make `next` the version after `current`, with the clean-up of all that it lacks.
async fn replacement(
    services: &DdlServices,
    running: &Running,
    current: &TableDesc,
    next: TableDesc,
) -> Result<Vec<CatalogChange>> {
    let mut changes = pieces::remove_later(services, current, &next).await?;
    let job = Job { table: Some(current.id), table_name: current.name.clone(), ..running.job() };
    for (table, index) in unused(current, &next) {
        changes.push(services.clean_later(&job, table, index, true).await?);
    }
    changes.push(CatalogChange::ReplaceTable(Box::new(TableDesc {
        version: current.version + 1,
        quiet_changes: 0,
        next_column: next.next_column.max(current.next_column),
        next_index: next.next_index.max(current.next_index),
        ..next
    })));
    Ok(changes)
}

/// Activates another version of the job's table, so that no writer can commit whose check saw an incomplete index.
pub(crate) async fn fence_writers(services: &DdlServices, running: &Running) -> Result<()> {
    activate(services, running, |stored| {
        let table = running.table().and_then(|id| stored.table(id)).ok_or_else(outdated_plan)?;
        Ok(vec![TableDesc::clone(table)])
    })
    .await
}

/// Removes all scaffolds of the job, and ends it with `reason`, in one activation.
async fn take_down(services: &DdlServices, running: &Running, reason: &SqlError) -> Result<()> {
    // The record's lock waits for a commit of the block whose outcome is unknown. That commit ends the job.
    running.confirm().await?;
    loop {
        services.await_newest_catalog().await?;
        let stored = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let mut changes = Vec::new();
        for table in stored.scaffolded_by(running.id()) {
            changes.extend(replacement(services, running, table, table.without_scaffold()).await?);
        }
        if changes.is_empty() {
            return running.end(Some(reason)).await;
        }
        changes.push(running.over(Some(reason))?);
        match services.change(changes).await {
            Err(e) if running.may_retry(&e).await? => {}
            changed => return changed.map(drop),
        }
    }
}

/// Runs an adopted job. Only the block's session renews the lease, so that session is gone.
pub(crate) async fn undo_abandoned(services: &DdlServices, running: &Running) -> Result<Directive> {
    let mut services = services.clone();
    services.scaffolding.job = Some(running.id());
    let reason = SqlError::new(SqlState::SYSTEM_ERROR, "the session of the schema change was lost");
    take_down(&services, running, &reason).await.map(|()| Directive::Go)
}
