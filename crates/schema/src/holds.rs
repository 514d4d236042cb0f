//! Enforces the holds of jobs (M-6, docs/decisions/0196).
//!
//! Every commit of the catalog asks [`DdlServices::obstacle`] under the version's lock. Statements also ask before they
//! take any lock, because that is where they can wait:
//!
//! | the change | its obstacle is a job | its obstacle is a block's scaffold |
//! |---|---|---|
//! | a lone statement | waits for the job's end, and is planned again | is retried until the block ends |
//! | the first statement of an implicit transaction | is retried until the job ends | the same |
//! | any other statement | 55006, since the job may need its transaction's locks | the same |
//! | a job's step or undo | never asks | never asks |

mod known;

pub(crate) use known::KnownHolders;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, Draft, Hold, Holds, Intent, Job, JobWork, TableId, TableRef,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::outdated_plan;
use meridian_exec::table::{held_by_job, unfinished_change};
use meridian_keys::JobId;
use meridian_plan::ddl::Ddl;
use tokio::time::Instant;

use crate::jobs::POLL_INTERVAL;
use crate::{DdlServices, near};

/// How long a transaction block waits for a job that it has displaced. The job's end may need the block's own claims.
const DISPLACE_WAIT: Duration = Duration::from_secs(10);

/// What a change has to wait for.
pub(crate) enum Obstacle {
    Job(Box<Job>, Hold),
    /// The table with the scaffold.
    Block(TableRef),
}

/// What the commit of a draft's `changes` must ask the holders, and the job whose holds are its own.
pub(crate) fn intent_of(
    draft: &Draft,
    changes: &[CatalogChange],
    catalog: &CatalogSnapshot,
) -> (Intent, Option<JobId>) {
    let own = changes.iter().find_map(|change| match change {
        CatalogChange::SetJob(job) if may_hold(job.work) => Some(job.id),
        _ => None,
    });
    // The holds that a job has taken exclude all that could forbid its later steps.
    let is_step = own.is_some() && draft.taken().is_empty() && draft.scaffold_job().is_none();
    let intent =
        if is_step { Intent::default() } else { Intent::of(changes, draft.taken().clone(), catalog) };
    (intent, draft.scaffold_job().or(own))
}

fn may_hold(work: JobWork) -> bool {
    match work {
        JobWork::AddIndexes { .. } | JobWork::Alter | JobWork::Rewrite { .. } | JobWork::Scaffold => true,
        JobWork::PartitionedDml { .. } | JobWork::Restore => true,
        JobWork::Statement | JobWork::Schedule | JobWork::Undrop | JobWork::Backup => false,
        JobWork::Clean { .. } | JobWork::Flag | JobWork::Sweep => false,
    }
}

/// The intent of a statement that is about to alter these tables.
fn altering(tables: &[TableId]) -> Intent {
    Intent::taking(tables.iter().filter(|id| !id.is_temporary()).map(|id| Hold::Extends(*id)).collect())
}

impl DdlServices {
    /// The first holder that forbids an intent on `catalog`. The job `own` does not count.
    pub(crate) async fn obstacle(
        &self,
        intent: &Intent,
        catalog: &CatalogSnapshot,
        own: Option<JobId>,
    ) -> Result<Option<Obstacle>> {
        if intent.is_empty() {
            return Ok(None);
        }
        let find = |jobs: &[Job]| {
            let mut others = jobs.iter().filter(|job| Some(job.id) != own);
            others.find_map(|job| Some((job.held(catalog).against(intent)?, job.clone())))
        };
        // A known holder may have ended, which takes no new version.
        let known = self.pace.known_holders().at(catalog.version());
        if known.is_none_or(|known| find(&known).is_some()) {
            let jobs = self.cancel.guard(self.jobs()).await??;
            if let Some((hold, job)) = find(&self.note_holders(catalog.version(), &jobs)) {
                return Ok(Some(Obstacle::Job(Box::new(job), hold)));
            }
        }
        let mut tables = catalog.scaffolded().filter(|table| table.scaffold_job() != own);
        let taken = tables.find(|table| Holds::of_scaffold(table, catalog).against(intent).is_some());
        Ok(taken.cloned().map(Obstacle::Block))
    }

    /// Remembers the holders among the jobs of a search that began at this version.
    pub(crate) fn note_holders(&self, version: u64, jobs: &[Job]) -> Arc<[Job]> {
        let holders: Arc<[Job]> = jobs.iter().filter(|job| job.is_holder()).cloned().collect();
        self.pace.known_holders().note_search(version, holders.clone());
        holders
    }

    /// Waits for the holders that forbid an intent. The caller must have no locks.
    ///
    /// # Errors
    /// 40001 if there was one, because the statement must then be planned again. 55P03 after `lock_timeout`.
    pub(crate) async fn await_holders(&self, intent: &Intent, own: Option<JobId>) -> Result<()> {
        let begun = Instant::now();
        let mut job = match self.obstacle(intent, &self.catalog.latest(), own).await? {
            None => return Ok(()),
            Some(Obstacle::Block(table)) => return Err(unfinished_change(&table)),
            Some(Obstacle::Job(job, _)) => *job,
        };
        loop {
            near::displace(self, &job).await?;
            self.check_wait(begun.elapsed())?;
            self.cancel.guard(tokio::time::sleep(POLL_INTERVAL)).await?;
            match self.cancel.guard(self.job(job.id)).await?? {
                Some(open) if open.is_holder() => job = open,
                _ => break,
            }
        }
        self.cancel.guard(self.await_newest_catalog()).await??;
        Err(outdated_plan())
    }

    /// Replaces [`Self::await_holders`] in a transaction, which must not wait with its locks.
    ///
    /// # Errors
    /// 55006 while a job forbids the intent, or a conflict that makes the session wait without locks.
    pub(crate) async fn check_holders(&self, intent: &Intent) -> Result<()> {
        let own = self.scaffolding.block.as_ref().and_then(|scaffolds| scaffolds.job());
        let (begun, mut has_waited) = (Instant::now(), false);
        loop {
            let catalog = self.catalog.latest();
            let (job, hold) = match self.obstacle(intent, &catalog, own).await? {
                None => return if has_waited { Err(outdated_plan()) } else { Ok(()) },
                Some(Obstacle::Block(table)) => return Err(unfinished_change(&table)),
                Some(Obstacle::Job(job, hold)) => (job, hold),
            };
            if begun.elapsed() < DISPLACE_WAIT && near::displace(self, &job).await? {
                self.check_wait(begun.elapsed())?;
                self.cancel.guard(tokio::time::sleep(POLL_INTERVAL)).await?;
                has_waited = true;
                continue;
            }
            let is_own_table =
                matches!(hold, Hold::Extends(id) | Hold::Replaces(id) if job.table == Some(id));
            let (held, verb) = (catalog.describe_held(hold), if is_own_table { "changed" } else { "used" });
            if self.scaffolding.may_wait {
                return self.cancel.check_client().and(Err(held_by_job(&held)));
            }
            return Err(SqlError::new(
                SqlState::OBJECT_IN_USE,
                format!("{held} is being {verb} by job {}", job.id),
            )
            .with_hint("Try again when meridian.jobs shows that the job is over."));
        }
    }

    /// Waits until no job is changing a table that `ddl` alters. Until then its descriptor is an intermediate one, from
    /// which no change can be drafted.
    ///
    /// # Errors
    /// 40001 if it had to wait, because the statement must then be planned again.
    pub fn wait_for<'a>(&'a self, ddl: &'a Ddl) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.wait_turn(&ddl.altered_tables()).await })
    }

    /// The same for some tables.
    pub(crate) async fn wait_turn(&self, tables: &[TableId]) -> Result<()> {
        self.await_holders(&altering(tables), None).await
    }

    /// The same in a transaction.
    pub(crate) async fn check_turn(&self, tables: &[TableId]) -> Result<()> {
        self.check_holders(&altering(tables)).await
    }

    /// The outcome of a [`Ddl::Doubtful`] that has not had to wait. `planned` is its table as committed at its planning.
    ///
    /// # Errors
    /// 40001 if the job has ended since then, or else `error`.
    pub(crate) fn end_doubt(&self, planned: Option<&TableRef>, error: Option<&SqlError>) -> Result<()> {
        let latest = self.catalog.latest();
        let is_outdated = |old: &TableRef| latest.table(old.id).is_some_and(|new| new.version > old.version);
        if planned.is_some_and(is_outdated) {
            Err(outdated_plan())
        } else {
            error.cloned().map_or(Ok(()), Err)
        }
    }

    /// `true` if a job is changing the table.
    pub(crate) async fn has_job(&self, table: TableId) -> Result<bool> {
        let obstacle = self.obstacle(&altering(&[table]), &self.catalog.latest(), None).await?;
        Ok(matches!(obstacle, Some(Obstacle::Job(..))))
    }
}
