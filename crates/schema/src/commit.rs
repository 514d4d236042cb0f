//! The commit of a draft, with which every schema change ends (docs/decisions/0014).
//!
//! ```text
//!   lock -> check against the stored catalog -> announce T -> write -> commit below T -> publish -> T has passed
//! ```
//! A draft that concerns no plan needs no `T`. There are two ways to announce it: `activate` takes the steps in turn,
//! and between far regions `afar` overlaps them. If the commit is too late, the store refuses it and the announcement
//! lapses. If its outcome is unknown, a read of the catalog at `T - 1` settles it.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{
    CatalogChange, CatalogError, CatalogGuard, CatalogSnapshot, CatalogStore, CatalogVersion, CommitPermit,
    Draft, Footprint, JobState, ObjectId, Prefetched,
};
use meridian_datum::{Result, SqlError};
use meridian_exec::table::awaits_schema_change;
use meridian_exec::{is_ambiguous, is_retry, outdated_plan, sql_error};
use meridian_keys::SystemKey;
use meridian_kv_api::{KvError, KvTxn, LockWait, ReadBound, ReadOnlyOptions};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Timestamp};
use tokio::time::Instant;

use crate::activate::{AHEAD_MAX, not_retryable, too_busy};
use crate::afar::{FarChange, FarCommit};
use crate::closing::Closing;
use crate::pace::Activation;
use crate::{DdlServices, catalog_error, holds, scaffold};

shortcut! {
    /// Between far regions, the locks of a change travel beside its announcement.
    const FAR_COMMIT;
}

tunable! {
    /// A block with more buffered writes sends them before it announces its activation, which then need not allow for them.
    const BUFFERED_BYTES_MAX: usize = 512 << 10, small = 128;
}
/// The least caution of such a block.
const CAUTION_OF_LARGE: u32 = 3;
tunable! {
    /// A block with more writes is announced as in one region, and sends them ahead.
    const FAR_BYTES_MAX: usize = 256 << 10, small = 256;
    /// So many changes read their records ahead, in lots, since all writers may have to wait while they are stored.
    const PREFETCHED_MIN: usize = 8, eager = 1;
    const PREFETCHED_AT_ONCE: usize = 256, small = 8;
}

/// The owner of the committing transaction.
pub(crate) enum Committer<'a> {
    /// A lone statement or a job's step, which has touched no row. Each announcement raises the lead time `ahead` for
    /// the next attempt.
    Lone { ahead: &'a mut Duration },
    /// A client's transaction, whose plans have used these objects.
    Block { used: &'a [ObjectId] },
    /// The change of a small table. Writers queue behind it, so it gives up at the `deadline` or when a node is silent.
    Small { used: &'a [ObjectId], ahead: Duration, deadline: Instant },
}

/// Why a draft is not in force.
pub(crate) enum Failure {
    /// It has lost a conflict or missed its activation. The same draft may succeed in another attempt.
    Missed(SqlError),
    /// It has not committed, and would fail again.
    Refused(SqlError),
    /// It has committed, or may have.
    Unconfirmed(SqlError),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        if is_retry(&error) && !awaits_schema_change(&error) {
            Failure::Missed(error)
        } else {
            Failure::Refused(error)
        }
    }
}

impl Failure {
    pub(crate) fn into_error(self) -> SqlError {
        let (Failure::Missed(error) | Failure::Refused(error) | Failure::Unconfirmed(error)) = self;
        error
    }
}

/// A draft that no node plans without.
pub(crate) struct InForce {
    /// The commit timestamp.
    pub(crate) committed: Option<Timestamp>,
    /// The activation, or the commit timestamp if that is later.
    pub(crate) since: Timestamp,
}

/// One attempt to commit a draft. After a failure the caller rolls `txn` back.
pub(crate) struct Commit<'a> {
    pub(crate) services: &'a DdlServices,
    pub(crate) txn: &'a dyn KvTxn,
    pub(crate) draft: &'a Draft,
    /// The catalog on which the draft was made.
    pub(crate) base: &'a CatalogGuard,
    pub(crate) closing: &'a Closing,
    pub(crate) committer: Committer<'a>,
    /// Grows with the cost of a failed attempt, and buys more time to meet the activation.
    pub(crate) caution: u32,
}

/// A draft that is announced and written.
struct Written<'a> {
    stored: CatalogVersion,
    activation: Option<Activation>,
    /// Rows that the transaction has read or written stay locked until the activation (docs/decisions/0022).
    holds_rows: bool,
    far: Option<FarCommit<'a>>,
}

impl<'a> Commit<'a> {
    /// Commits the transaction with its draft, and waits until that is in force.
    #[boxed]
    pub(crate) async fn run(&mut self) -> Result<InForce, Failure> {
        let (services, txn) = (self.services, self.txn);
        let changes = self.draft.changes_on(&services.catalog.latest());
        let Written { mut stored, activation, holds_rows, far } = match self.write_afar(&changes).await? {
            Some(written) => written,
            None => self.write_near(&changes).await?,
        };
        let at = activation.map(|activation| activation.at);
        // If the previous version is still pending, an unannounced one takes effect together with it.
        stored.valid_from = at.unwrap_or(stored.valid_from);
        let permit = self.permit().await?;
        if let Some(at) = at.filter(|_| holds_rows) {
            txn.raise_commit_timestamp(at.prev());
        }

        far.iter().for_each(FarCommit::keep_fence);
        let begins_job = self.is_lone() && changes.iter().any(stores_running_job);
        let decision = self.decide(permit, at);
        let outcome = if begins_job { services.cancel.record_job(decision).await } else { decision.await };
        if is_ambiguous(&outcome) {
            return Err(Failure::Unconfirmed(outcome.expect_err("the outcome is unknown")));
        }
        if let (Some(far), Some(at)) = (&far, at) {
            far.tell_outcome(at, stored.version, outcome.is_ok());
        }
        let committed = outcome?;

        if let (Some(activation), Committer::Lone { .. }, None, Ok(now)) =
            (activation, &self.committer, &far, services.timestamp())
        {
            services.pace.note(activation, now);
        }
        if let (Committer::Block { .. }, Some(scaffolds)) = (&self.committer, &services.scaffolding.block) {
            scaffolds.forget();
        }
        if self.draft.taken().is_empty() {
            services.pace.known_holders().note_commit(stored.version);
        }
        let published = match &far {
            Some(far) => far.in_force(stored, at.is_some()).await,
            None => services.in_force(stored).await,
        };
        published.map_err(|error| Failure::Unconfirmed(not_retryable(error)))?;
        Ok(InForce { committed, since: stored.valid_from.max(committed.unwrap_or_default()) })
    }

    fn is_lone(&self) -> bool {
        matches!(self.committer, Committer::Lone { .. })
    }

    /// Fails for a lone change of a table that has the scaffold of a block.
    fn wait_for_scaffolds(&self, changes: &[CatalogChange]) -> Result<()> {
        if !self.is_lone() {
            return Ok(());
        }
        scaffold::wait_for_others(
            scaffold::replaced_tables(changes).filter(|id| !self.draft.passed.contains(id)),
            self.base.snapshot(),
            self.services.scaffolding.job,
        )
    }

    /// Locks, announces and writes in few round trips. Returns `None` if the draft must go on as in one region.
    async fn write_afar(&self, changes: &[CatalogChange]) -> Result<Option<Written<'a>>, Failure> {
        let Commit { services, txn, draft, closing, caution, .. } = *self;
        if services.distances().is_none() || !FAR_COMMIT.is_allowed() {
            return Ok(None);
        }
        // A change that meets a scaffold first waits for its block's claims.
        let fits = !txn.is_large()
            && !FAR_BYTES_MAX.is_exceeded_by(txn.written_bytes())
            && self.wait_for_scaffolds(changes).is_ok();
        let beside = txn.lead_beside(&SystemKey::CatalogVersion.encode()).filter(|_| !self.is_lone());
        let locks = draft.locks();
        let change = FarChange {
            changes,
            claims: &locks,
            closing,
            is_fenced: draft.concerns_plans,
            beside: beside.unwrap_or_default(),
            caution,
        };
        let announced = if fits { Box::pin(services.lock_and_announce(txn, change)).await? } else { None };
        let Some((far, newest)) = announced else {
            let gives_up = matches!(self.committer, Committer::Small { .. });
            return if gives_up { Err(Failure::Refused(too_busy())) } else { Ok(None) };
        };
        self.check(changes, &newest).await?;
        let activation = far.activation();
        let stored = self.store(far.txn(), &newest, activation).await?;
        self.stamp(far.txn(), activation).await?;
        Ok(Some(Written { stored, activation, holds_rows: beside.is_some(), far: Some(far) }))
    }

    /// Locks, announces and writes, one step after the other.
    async fn write_near(&mut self, changes: &[CatalogChange]) -> Result<Written<'a>, Failure> {
        let Commit { services, txn, draft, .. } = *self;
        let is_block = matches!(self.committer, Committer::Block { .. });
        if is_block && draft.concerns_plans && BUFFERED_BYTES_MAX.is_exceeded_by(txn.written_bytes()) {
            services.cancel.guard(txn.send_buffer()).await?.map_err(sql_error)?;
            self.caution = self.caution.max(CAUTION_OF_LARGE);
        }
        let needs = services.block_lead_time(self.caution);
        let records = Prefetched::new(txn);
        // A transaction with rows writes before it announces, so that its lead time need not allow for that.
        let prepare = async {
            let (previous, newest) = self.lock(changes).await?;
            let lots = changes.chunks(PREFETCHED_AT_ONCE.piece_of(changes.len()));
            for some in lots.filter(|some| PREFETCHED_MIN.is_reached_by(some.len())) {
                services
                    .cancel
                    .guard(records.fetch(&Footprint::of(some), LockWait::Wait))
                    .await?
                    .map_err(sql_error)?;
            }
            let stored = if self.is_lone() { None } else { Some(self.store(&records, &newest, None).await?) };
            Ok::<_, Failure>((previous, newest, stored))
        };
        let (previous, newest, stored) = match self.committer {
            Committer::Small { deadline, .. } => {
                let prepared = tokio::time::timeout_at(deadline, prepare).await;
                prepared.ok().and_then(Result::ok).ok_or_else(|| Failure::Refused(too_busy()))?
            }
            Committer::Lone { .. } | Committer::Block { .. } => prepare.await?,
        };
        let activation = match &mut self.committer {
            _ if !draft.concerns_plans => None,
            Committer::Lone { ahead } => {
                let activation = services.fence(previous, ahead).await?;
                **ahead = (**ahead + **ahead).min(AHEAD_MAX);
                Some(activation)
            }
            Committer::Block { .. } => {
                Some(services.fence_block(previous, needs, txn.written_bytes()).await?)
            }
            Committer::Small { ahead, .. } => Some(services.fence_small(previous, ahead).await?),
        };
        let stored = match stored {
            Some(stored) => stored,
            None => self.store(&records, &newest, activation).await?,
        };
        self.stamp(&records, activation).await?;
        if let (Committer::Lone { ahead }, Some(activation)) = (&mut self.committer, activation) {
            let late = services.timestamp()?.since(activation.at);
            **ahead = (**ahead + late + late).min(AHEAD_MAX);
        }
        if is_block {
            // What takes long comes before the permit, which lasts no longer than the schema lease.
            services.cancel.guard(txn.send_ahead()).await?.map_err(sql_error)?;
            if let Some(activation) = activation {
                services.cancel.guard(services.wait_until(activation.at.saturating_sub(needs))).await??;
            }
        }
        Ok(Written { stored, activation, holds_rows: !self.is_lone(), far: None })
    }

    /// Locks the claims and the catalog's version, and checks the draft against the changes since its base. Returns the
    /// previous activation and the stored catalog.
    async fn lock(&self, changes: &[CatalogChange]) -> Result<(Timestamp, Arc<CatalogSnapshot>), Failure> {
        let Commit { services, txn, draft, .. } = *self;
        // Between regions, the statements of a block may not have waited for their claims.
        if self.is_lone() || services.kv.geography().spans_regions() {
            services.lock_claims(txn, &draft.locks()).await?;
        }
        self.wait_for_scaffolds(changes)?;
        services.close(self.closing, txn).await?;
        let found = services.lock_version(txn).await?;
        // Statistics and the records of jobs rely on no descriptor, and concern no region.
        let is_of_cluster =
            |c: &CatalogChange| matches!(c, CatalogChange::BeginChangeLog | CatalogChange::Upgrade(_));
        if self.is_lone()
            && services.planned_on.is_none()
            && draft.claims().is_empty()
            && !changes.iter().any(is_of_cluster)
        {
            return Ok((found.valid_from, self.base.snapshot().clone()));
        }
        let newest = services.stored_catalog(found.version).await?;
        self.check(changes, &newest).await?;
        if newest.autonomous().next().is_some() {
            Box::pin(services.recall_leases(txn, &draft.changes_on(&newest), &newest)).await?;
        }
        if !self.is_lone() && !draft.concerns_plans {
            // The announcement of a change that has failed would leave this commit's permit too little time.
            services
                .cancel
                .guard(services.catalog.pass_fence(Duration::from_secs(1)))
                .await?
                .map_err(catalog_error)?;
        }
        Ok((found.valid_from, newest))
    }

    /// Checks the draft against the stored catalog, whose version is locked, and against the holds of all jobs (M-6).
    /// The next attempt waits for a holder before it takes its locks.
    async fn check(&self, changes: &[CatalogChange], newest: &CatalogSnapshot) -> Result<(), Failure> {
        self.unless_refused(self.draft.check(self.base.snapshot(), newest)).await?;
        let (intent, own) = holds::intent_of(self.draft, changes, newest);
        match Box::pin(self.services.obstacle(&intent, newest, own)).await? {
            None => Ok(()),
            Some(_) => {
                self.services.cancel.guard(self.services.await_newest_catalog()).await??;
                Err(Failure::Missed(outdated_plan()))
            }
        }
    }

    /// Writes the descriptors as the next version.
    async fn store(
        &self,
        txn: &dyn KvTxn,
        newest: &CatalogSnapshot,
        activation: Option<Activation>,
    ) -> Result<CatalogVersion, Failure> {
        let at = activation.filter(|_| self.is_lone()).map(|activation| activation.at);
        let complete = |change: &mut CatalogChange| {
            at.into_iter().for_each(|at| date(change, at));
            newest.raise_barrier(change, &self.closing.barred);
        };
        let stored = self.services.cancel.guard(self.draft.store(txn, newest, &complete)).await?;
        let stored = self.unless_refused(stored).await?;
        if !self.is_lone() && !self.draft.concerns_plans {
            self.services.date_records(self.txn, stored.version).await?;
        }
        Ok(stored)
    }

    /// Sets the activation time of the new version, and limits the commit to timestamps below it.
    async fn stamp(&self, txn: &dyn KvTxn, activation: Option<Activation>) -> Result<(), Failure> {
        let Some(Activation { at, is_stored, .. }) = activation else { return Ok(()) };
        let before = self.services.kv.now().map_err(sql_error)?.earliest();
        let stamped = match is_stored {
            true => self.services.cancel.guard(CatalogStore::activate_at(txn, at, before)).await?,
            false => self.services.cancel.guard(CatalogStore::set_activation(txn, at, before)).await?,
        };
        txn.limit_commit_timestamp(at.prev());
        self.unless_refused(stamped).await
    }

    async fn unless_refused<T>(&self, result: Result<T, CatalogError>) -> Result<T, Failure> {
        let is_missed =
            matches!(result, Err(CatalogError::Kv(KvError::Retry { .. }) | CatalogError::Fenced { .. }));
        self.services.unless_refused(result).await.map_err(if is_missed {
            Failure::Missed
        } else {
            Failure::Refused
        })
    }

    /// Limits a commit with rows to the time in which its plans are valid.
    async fn permit(&self) -> Result<Option<CommitPermit>> {
        let (Committer::Block { used } | Committer::Small { used, .. }) = self.committer else {
            return Ok(None);
        };
        let permit = self.services.cancel.guard(self.services.catalog.commit_permit(self.base, used)).await?;
        let permit = permit.map_err(sql_error)?.ok_or_else(outdated_plan)?;
        self.txn.limit_commit_timestamp(permit.limit());
        Ok(Some(permit))
    }

    /// Commits the transaction. An unknown outcome is looked up if the draft has an activation `at`.
    async fn decide(&self, permit: Option<CommitPermit>, at: Option<Timestamp>) -> Result<Option<Timestamp>> {
        let outcome = self.services.cancel.commit(self.txn).await;
        if let Some(permit) = permit.filter(|_| !is_ambiguous(&outcome)) {
            permit.end();
        }
        let Some(at) = at.filter(|_| is_ambiguous(&outcome)) else { return outcome };
        match self.has_taken_effect(at).await {
            Ok(true) => Ok(Some(at.prev())),
            Ok(false) => Err(too_busy()),
            Err(_) => outcome,
        }
    }

    /// Waits until `at`, and returns whether a version took effect then.
    async fn has_taken_effect(&self, at: Timestamp) -> Result<bool> {
        let kv = &self.services.kv;
        self.services.wait_until(at).await?;
        let txn =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at.prev()), single_operation: false });
        let is_found = CatalogStore::version(&*txn).await.map_err(catalog_error)?.valid_from == at;
        if is_found {
            // A failover to a synchronous standby must not lose what is answered (S-3).
            kv.await_answerable(at).await.map_err(sql_error)?;
        }
        Ok(is_found)
    }
}

fn stores_running_job(change: &CatalogChange) -> bool {
    matches!(change, CatalogChange::SetJob(job) if job.state == JobState::Running)
}

/// Fills in the fields that depend on the activation time. A running job's lease is counted from `at`: the announcement
/// may have taken longer than a lease, and another node would then adopt the job at once.
fn date(change: &mut CatalogChange, at: Timestamp) {
    match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => table.valid_from = at,
        CatalogChange::SetJob(job) if job.state == JobState::Running => {
            job.lease_end = job.lease_end.max(at + crate::jobs::LEASE);
        }
        CatalogChange::SetJob(job) if job.state.is_over() => job.finished = Some(at),
        _ => {}
    }
}
