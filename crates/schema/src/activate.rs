//! Lone changes of the catalog, and the announcement of an activation in one region (docs/decisions/0014).
//!
//! A near activation is told to the nodes, and any other is stored for them to read (docs/decisions/0014).
//! Every node then bounds its commits by it. It is far enough ahead for all steps of the
//! [commit](crate::commit), so no statement has to wait for it. After a commit that was too late, the next
//! attempt doubles the lead time.

use meridian_catalog::{
    CatalogCache, CatalogChange, CatalogError, CatalogGuard, CatalogSnapshot, CatalogStore, CatalogVersion,
    Draft, Holds,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{is_retry, sql_error};
use meridian_kv_api::{Attempts, KvError, ReadBound, ReadOnlyOptions, ReadWriteOptions, transact};
use meridian_types::{Duration, Gate, Timestamp};

use crate::closing::Manner;
use crate::commit::{Commit, Committer, Failure};
use crate::pace::Activation;
use crate::{ATTEMPTS_MAX, DdlServices, catalog_error, holds};

/// Least lead time for a long transaction block, whose whole commit must fit in before the activation.
const AHEAD_OF_BLOCK: Duration = Duration::from_millis(150);
/// The same for blocks that lose little by a miss, for each level of caution.
const AHEAD_OF_SHORT_BLOCK: [Duration; 3] =
    [Duration::from_millis(3), Duration::from_millis(10), Duration::from_millis(45)];
/// Lead time for writing one descriptor.
pub(crate) const MICROS_PER_CHANGE: u64 = 50;
/// So many written bytes delay a commit hardly at all.
const BLOCK_BYTES_FREE: usize = 64 << 10;
/// Greatest lead time for a block's commit. Schema leases and leader leases always have this much time left.
const AHEAD_OF_BLOCK_MAX: Duration = Duration::from_millis(1_200);
/// A cautious estimate of how fast a block's writes replicate: a fifth of what three nodes reach on two cores. A slower
/// block is retried with more time.
const BLOCK_BYTES_PER_MILLISECOND: u64 = 4_000;
/// Lead time if a node is unreachable, so that its schema lease (3 s) expires first.
const AHEAD_OF_LEASE: Duration = Duration::from_millis(3_600);
/// No activation is announced further ahead than this.
pub(crate) const AHEAD_MAX: Duration = Duration::from_secs(10);

/// So many attempts of a change give way to a transaction that waits for their claims while they wait for it.
const ATTEMPTS_THAT_GIVE_WAY: u32 = 16;

/// Whether a plan that was made before the change could go wrong after it.
pub(crate) fn concerns_plans(change: &CatalogChange, before: &CatalogSnapshot) -> bool {
    match change {
        // Writers must log their changes from one timestamp on.
        CatalogChange::CreateObject(meridian_catalog::Object::Publication(_))
        | CatalogChange::BeginChangeLog => true,
        CatalogChange::CreateDatabase(_)
        | CatalogChange::CreateSchema(_)
        | CatalogChange::CreateObject(_)
        | CatalogChange::SetStatistics(..)
        | CatalogChange::SetJob(_)
        | CatalogChange::Upgrade(_)
        | CatalogChange::Record(_)
        | CatalogChange::RemoveTable(_) => false,
        // A DELETE on the parent that was planned earlier would ignore the new child table.
        CatalogChange::CreateTable(table) => table.interleave.is_some(),
        CatalogChange::ReplaceTable(table) => before.table(table.id).is_some_and(|old| {
            old.meaning() != table.meaning() || old.is_publishable() != table.is_publishable()
        }),
        CatalogChange::ReplaceObject(object) => {
            before.object(object.id()).is_some_and(|old| !old.means_the_same(object))
        }
        CatalogChange::DropObject(id) => before.object(*id).is_some(),
        CatalogChange::ReplaceDatabase(next) => before.database_by_id(next.id).is_none_or(|old| {
            old.name != next.name
                || old.notes.regions != next.notes.regions
                || (old.logs_all_tables(), old.dense_era()) != (next.logs_all_tables(), next.dense_era())
        }),
        CatalogChange::ReplaceSchema(next) => {
            before.schema_by_id(next.id).is_none_or(|old| old.name != next.name)
        }
        CatalogChange::DropDatabase(_) | CatalogChange::DropSchema(_) => true,
        CatalogChange::CreateRole(_) => before.serves_logins(),
        CatalogChange::ReplaceRole(next) => before.roles().get(next.id).is_none_or(|old| {
            let has_other_password = (&old.verifier, old.valid_until) != (&next.verifier, next.valid_until);
            old.may_more_than(next) || (has_other_password && before.serves_logins())
        }),
        CatalogChange::DropRole(_) => true,
    }
}

fn kv_cause(error: &CatalogError) -> Option<&KvError> {
    match error {
        CatalogError::Kv(error) => Some(error),
        _ => None,
    }
}

impl DdlServices {
    /// Turns on the change log for all transactions from one timestamp on. Does nothing if it is on already.
    ///
    /// # Errors
    /// As for any schema change.
    pub fn begin_change_log(&self) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.catalog.acquire().await.map_err(sql_error)?.snapshot().logs_changes() {
                self.change(vec![CatalogChange::BeginChangeLog]).await?;
            }
            Ok(())
        })
    }

    /// Records in the catalog that the cluster has opened a gate, so that plans can ask their snapshot for it.
    ///
    /// # Errors
    /// As for any schema change.
    pub fn open_gate(&self, gate: Gate) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.catalog.acquire().await.map_err(sql_error)?.snapshot().has(gate) {
                self.change(vec![CatalogChange::Upgrade(gate.version())]).await?;
            }
            Ok(())
        })
    }

    /// Commits descriptor changes in a transaction of their own. Waits until they are in force on every node, and
    /// returns the activation time.
    pub(crate) async fn change(&self, changes: Vec<CatalogChange>) -> Result<Timestamp> {
        self.change_taking(changes, Holds::default()).await
    }

    /// The same for changes with which a job takes these holds.
    pub(crate) async fn change_taking(&self, changes: Vec<CatalogChange>, holds: Holds) -> Result<Timestamp> {
        crate::check_changes(&changes)?;
        let base = self.catalog.acquire().await.map_err(sql_error)?;
        let changes = crate::roles::with_default_privileges(changes, base.snapshot());
        let changes = self.recorded(self.with_statement_job(changes)?).await?;
        Box::pin(self.warn_of_old_rights(&changes, base.snapshot())).await?;
        let services = Box::pin(self.passing(&changes, base.snapshot())).await?;
        let at = Box::pin(services.commit_changes(&changes, holds, &base)).await?;
        self.forget_statement_job();
        Ok(at)
    }

    /// Notes that a deferred statement has made its first change.
    pub(crate) fn forget_statement_job(&self) {
        if let Some(job) = &self.statement_job {
            *job.lock() = None;
        }
    }

    /// For a deferred statement, ends its job in the same transaction, unless `changes` gives that job more work.
    pub(crate) fn with_statement_job(&self, mut changes: Vec<CatalogChange>) -> Result<Vec<CatalogChange>> {
        if let Some(job) = self.statement_job.as_ref().and_then(|job| job.lock().clone()) {
            let goes_on = |c: &CatalogChange| matches!(c, CatalogChange::SetJob(j) if j.id == job.id);
            if !changes.iter().any(goes_on) {
                let ended = job.ended(self.timestamp()?, None);
                changes.push(CatalogChange::SetJob(Box::new(ended)));
            }
        }
        Ok(changes)
    }

    /// Makes attempts until the changes are committed, and waits until they are in force.
    async fn commit_changes(
        &self,
        changes: &[CatalogChange],
        holds: Holds,
        base: &CatalogGuard,
    ) -> Result<Timestamp> {
        let before = base.snapshot();
        let mut draft = Draft::lone(before.clone(), changes.to_vec(), self.planned_on);
        draft.concerns_plans = changes.iter().any(|c| concerns_plans(c, before));
        draft.take(holds);
        draft.passed.clone_from(&self.scaffolding.passage.passed);
        let (intent, own) = holds::intent_of(&draft, changes, before);
        if let Some(at) = self.activate_at.filter(|_| !draft.concerns_plans) {
            self.cancel.guard(self.wait_until(at)).await??;
        }
        let writing = Duration::from_micros(MICROS_PER_CHANGE * changes.len() as u64);
        let (mut ahead, mut retry_of) = ((self.pace.usually_ahead() + writing).min(AHEAD_MAX), None);
        let mut has_given_way = false;
        for tried in 0..ATTEMPTS_MAX {
            self.cancel.check()?;
            Box::pin(self.await_holders(&intent, own)).await?;
            // A retry may follow a recall that has found an autonomy which `before` lacks.
            Box::pin(self.await_regions(changes, &self.catalog.latest())).await?;
            let txn = self.kv.begin(ReadWriteOptions { retry_of, ..Default::default() });
            txn.set_lock_timeout(self.lock_timeout);
            let manner = if tried < ATTEMPTS_THAT_GIVE_WAY { Manner::GivesWay } else { Manner::Insists };
            let closing = self.closing(changes, before, &[], manner);
            if !draft.claims().is_empty() {
                // It must wait for a transaction that is being prepared, and not wound it.
                txn.take_precedence();
            }
            let mut commit = Commit {
                services: self,
                txn: &*txn,
                draft: &draft,
                base,
                closing: &closing,
                committer: Committer::Lone { ahead: &mut ahead },
                caution: if tried == 0 { 0 } else { tried + 1 },
            };
            let closed = if has_given_way { self.close_ahead(&closing, &*txn).await } else { Ok(()) };
            let outcome = match closed {
                Ok(()) => commit.run().await,
                Err(error) => Err(error.into()),
            };
            has_given_way |= closing.is_open();
            retry_of = txn.id();
            txn.rollback().await;
            match outcome {
                Err(Failure::Missed(error)) => {
                    tracing::debug!(%error, detail = ?error.detail, tried, "a schema change tries again")
                }
                outcome => return Ok(outcome.map_err(Failure::into_error)?.since),
            }
        }
        Err(too_busy())
    }

    /// How long before its activation a block's commit begins. It is short, because leases must reach the activation
    /// and prepared writes block readers. It grows with each level of `caution`.
    pub(crate) fn block_lead_time(&self, caution: u32) -> Duration {
        let at_first = self.pace.ahead().max(AHEAD_OF_BLOCK);
        if let Some(least) = AHEAD_OF_SHORT_BLOCK.get(caution as usize) {
            let measured = if caution < 2 { self.pace.usually_ahead() } else { self.pace.ahead() };
            return (measured + measured).max(*least).min(at_first).min(AHEAD_OF_BLOCK_MAX);
        }
        let attempts = caution - AHEAD_OF_SHORT_BLOCK.len() as u32;
        Duration::from_nanos(at_first.as_nanos() << attempts.min(8)).min(AHEAD_OF_BLOCK_MAX)
    }

    /// Announces the activation of a block's change. The lead time is `needs`, plus the time to send `bytes` to the
    /// shards.
    pub(crate) async fn fence_block(
        &self,
        previous: Timestamp,
        needs: Duration,
        bytes: usize,
    ) -> Result<Activation> {
        let sending = Duration::from_millis(
            bytes.saturating_sub(BLOCK_BYTES_FREE) as u64 / BLOCK_BYTES_PER_MILLISECOND,
        );
        let (mut ahead, enough) =
            (needs + sending, Duration::from_nanos(needs.as_nanos() / 2).min(AHEAD_OF_BLOCK));
        for _ in 0..ATTEMPTS_MAX {
            let activation = self.fence(previous, &mut ahead).await?;
            let now = self.timestamp()?;
            self.pace.note_announced(activation, now);
            // Another announcement is much cheaper than a commit that comes too late.
            if now + enough <= activation.at {
                return Ok(activation);
            }
            ahead = (ahead + ahead).min(AHEAD_MAX);
        }
        Err(too_busy())
    }

    /// Announces the activation of a small table's change.
    pub(crate) async fn fence_small(&self, previous: Timestamp, ahead: &mut Duration) -> Result<Activation> {
        let activation = match self.tell_fence(previous, ahead).await? {
            Some(activation) => activation,
            // With an unreachable node, the locks would be held until its schema lease expires. A job holds none.
            None if !self.cluster.silent_lessees().await.map_err(sql_error)?.is_empty() => {
                return Err(too_busy());
            }
            None => self.store_fence(ahead).await?,
        };
        self.pace.note_announced(activation, self.timestamp()?);
        Ok(activation)
    }

    /// Announces an activation `ahead` of now, and doubles `ahead` until the announcement is in time. On return the
    /// activation is still in the future, and every node either limits its commits by it or loses its lease before it.
    /// The caller holds the lock on the version record, whose activation is `previous`.
    pub(crate) async fn fence(&self, previous: Timestamp, ahead: &mut Duration) -> Result<Activation> {
        match self.tell_fence(previous, ahead).await? {
            Some(activation) => Ok(activation),
            None => self.store_fence(ahead).await,
        }
    }

    /// Waits for the `previous` activation, and announces the next by one round of messages. Returns `None` if it
    /// lies too far ahead for that, or if a node does not answer.
    async fn tell_fence(&self, previous: Timestamp, ahead: &mut Duration) -> Result<Option<Activation>> {
        self.cancel.guard(self.wait_until(previous)).await??;
        let most = CatalogCache::TOLD_AHEAD_MAX;
        let mut may_tell = self.activate_at.is_none() && self.catalog.latest().has(Gate::Catalog3);
        loop {
            // The fence of a failed attempt would limit this commit too.
            self.cancel.guard(self.catalog.pass_fence(most + most)).await?.map_err(catalog_error)?;
            let begun = self.kv.now().map_err(sql_error)?;
            let at = begun.latest() + *ahead;
            if !may_tell || at > begun.earliest() + most {
                return Ok(None);
            }
            let told = futures::future::join(self.cluster.tell_fence(at), self.catalog.heed_fence(at));
            let told = self.cancel.guard(tokio::time::timeout(most.into(), told)).await?;
            may_tell = matches!(told, Ok((Ok(()), Ok(()))));
            let now = self.timestamp()?;
            if may_tell && now < at {
                return Ok(Some(Activation { at, ahead: *ahead, tells_need: true, is_stored: false }));
            }
            *ahead = *ahead + now.since(begun.latest());
        }
    }

    /// Announces an activation through the store, after [`Self::tell_fence`] has declined.
    async fn store_fence(&self, ahead: &mut Duration) -> Result<Activation> {
        let nodes = self.cluster.silent_lessees().await.map_err(sql_error)?;
        let silent: Vec<String> = nodes.iter().map(|node| node.get().to_string()).collect();
        if !silent.is_empty() {
            *ahead = (*ahead).max(AHEAD_OF_LEASE);
            let (nodes, lease) = (silent.join(", "), std::time::Duration::from(AHEAD_OF_LEASE));
            self.note(format!(
                "node {nodes} does not answer: the change takes effect when its schema lease is over, in {lease:?}"
            ));
        }
        for _ in 0..ATTEMPTS_MAX {
            self.cancel.check()?;
            let now = self.kv.now().map_err(sql_error)?;
            let soonest = now.latest() + *ahead;
            let at = self.activate_at.filter(|at| *at > soonest).unwrap_or(soonest);
            match self.cancel.guard(self.announce(at, now.earliest())).await? {
                Ok(()) => {}
                Err(CatalogError::Fenced { until }) => {
                    self.cancel.guard(self.wait_until(until)).await??;
                    continue;
                }
                Err(error)
                    if matches!(kv_cause(&error), Some(KvError::Retry { .. } | KvError::Ambiguous)) =>
                {
                    continue;
                }
                Err(error) => return Err(catalog_error(error)),
            }
            // No node has this version, so every node refreshes and finds the fence.
            self.publish(u64::MAX).await?;
            if self.kv.now().map_err(sql_error)?.latest() < at {
                let tells_need = at == soonest && silent.is_empty();
                return Ok(Activation { at, ahead: *ahead, tells_need, is_stored: true });
            }
            *ahead = (*ahead + *ahead).min(AHEAD_MAX);
        }
        Err(too_busy())
    }

    async fn announce(&self, at: Timestamp, now: Timestamp) -> std::result::Result<(), CatalogError> {
        transact(&*self.kv, Attempts::ONCE, |txn| async move {
            CatalogStore::announce(&*txn, at, now).await?;
            txn.commit().await?;
            Ok(())
        })
        .await
    }

    /// Makes a version known to all nodes, and returns once it has taken effect.
    pub(crate) async fn in_force(
        &self,
        CatalogVersion { version, valid_from: at, .. }: CatalogVersion,
    ) -> Result<()> {
        // The change is committed, so these waits ignore cancellation.
        self.cluster.publish_catalog(version).await.map_err(sql_error)?;
        self.catalog.publish(version).await.map_err(catalog_error)?;
        // Nodes load the newest version. One that has found a later version skips this one, and shows the change only
        // when the later one takes effect.
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let newest =
            CatalogStore::version(&*self.kv.begin_read_only(options)).await.map_err(catalog_error)?;
        self.wait_until(at.max(newest.valid_from)).await
    }

    pub(crate) async fn wait_until(&self, at: Timestamp) -> Result<()> {
        loop {
            let now = self.kv.now().map_err(sql_error)?.earliest();
            if now > at {
                return Ok(());
            }
            self.pace.sleep((at.since(now) + Duration::from_nanos(1_000)).into()).await;
        }
    }
}

/// Makes an error after the commit non-retryable, so that the session does not apply the change twice.
#[cold]
pub(crate) fn not_retryable(e: SqlError) -> SqlError {
    if !is_retry(&e) {
        return e;
    }
    SqlError::new(
        SqlState::STATEMENT_COMPLETION_UNKNOWN,
        "the schema change is committed, and nodes may learn of it a little later",
    )
}

#[cold]
pub(crate) fn too_busy() -> SqlError {
    SqlError::conflict("the schema change could not be committed before the time announced for it")
}
