//! Chooses the catalog version for a transaction's statements.
//!
//! ```text
//!   reads and writes of now   the leased version; its limit bounds what is read and committed
//!   a block's own changes     a draft over the leased version
//!   reads of the past         the version of that moment
//!   reads on a standby        the version of the frontier, to which the lease is pinned
//!   available transactions    the version of the copy's base, without a lease
//! ```
//!
//! The catalog may change while a block is open. If the change touches nothing that the block has used, later
//! statements use the new version. Otherwise the block is [carried](crate::carry), or its commit is a conflict. A
//! read-only block keeps the version of its snapshot, because a newer index may be incomplete at that timestamp.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{CatalogGuard, CatalogSnapshot, Draft, ObjectId, Outdated};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{is_ambiguous, outdated_plan, sql_error};
use meridian_kv_api::{KvTxn, ReadBound};
use meridian_plan::ParsedStatement;
use meridian_plan::moment::Moment;
use meridian_plan::planned::{AsOf, CommandTag};
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};
use smallvec::SmallVec;

use crate::cache::CachedPlan;
use crate::client::Client;
use crate::commands::control::timestamp_text;
use crate::commands::routines::is_routine;
use crate::session::Session;
use crate::txn::journal::{Request, Step};
use crate::txn::redo::Effect;
use crate::txn::{Attempt, Txn};

tunable! {
    /// A set allocates, so it pays only for longer lists of used objects, such as a table's partitions.
    const LISTED_USES_MAX: usize = 32, small = 1;
}

/// A transaction's hold on a catalog version.
pub(crate) struct Lease {
    guard: CatalogGuard,
    /// The leased catalog with the privileges of a newer version to which the transaction could not advance.
    guarded: Option<Guarded>,
    /// The objects on which the transaction's plans depend.
    used: SmallVec<[ObjectId; 4]>,
}

/// A past timestamp and the catalog that was valid then.
#[derive(Clone, Debug)]
pub(crate) struct Past {
    pub(crate) at: Timestamp,
    catalog: Arc<CatalogSnapshot>,
    guarded: Guarded,
    /// The guarded catalog, which also knows the present one.
    seen: Arc<CatalogSnapshot>,
}

impl Past {
    /// Reuses the catalogs of `known` if it has the same versions, so that its plans stay valid.
    fn new(
        at: Timestamp,
        catalog: Arc<CatalogSnapshot>,
        latest: Arc<CatalogSnapshot>,
        known: Option<Past>,
    ) -> Self {
        // A timestamp of just now may have a version that this node has not adopted yet.
        let present = if latest.version() < catalog.version() { catalog.clone() } else { latest };
        if let Some(known) = known.filter(|k| k.guarded.versions == (catalog.version(), present.version())) {
            return Past { at, catalog, ..known };
        }
        let guarded = Guarded::new(&catalog, &present, Outdated::Past, None);
        let seen = Arc::new(guarded.catalog.as_ref().unwrap_or(&catalog).seen_from(present));
        Past { at, catalog, guarded, seen }
    }
}

/// An older catalog under the privileges and policies of the present.
#[derive(Clone, Debug)]
pub(crate) struct Guarded {
    /// The versions of the older catalog and of the present one.
    versions: (u64, u64),
    /// `None` if privileges and policies have not changed.
    catalog: Option<Arc<CatalogSnapshot>>,
}

impl Guarded {
    /// Reuses `known` if it has the same versions, so that its plans stay valid.
    fn new(
        older: &CatalogSnapshot,
        present: &CatalogSnapshot,
        why: Outdated,
        known: Option<Guarded>,
    ) -> Self {
        let versions = (older.version(), present.version());
        known.filter(|known| known.versions == versions).unwrap_or_else(|| {
            let catalog = (versions.0 < versions.1).then(|| older.guarded_as(present, why)).flatten();
            Guarded { versions, catalog: catalog.map(Arc::new) }
        })
    }
}

/// The catalog for reads of the past.
#[derive(Default)]
pub(crate) struct PastCatalog {
    /// `Some` while the current statement reads the past.
    pub(crate) current: Option<Past>,
    /// That read names its time by AS OF SYSTEM TIME. It sees no temporary objects, since they have no history.
    is_named: bool,
    /// The last such read, whose catalogs the next one may reuse.
    last: Option<Past>,
    /// The last statement with `AS OF SYSTEM TIME` in subqueries, with the moments of its current execution.
    pub(crate) dated: Option<Arc<ParsedStatement>>,
}

impl PastCatalog {
    fn enter(&mut self, at: Timestamp, catalog: Arc<CatalogSnapshot>, latest: Arc<CatalogSnapshot>) {
        self.current = Some(Past::new(at, catalog, latest, self.last.take()));
        self.last.clone_from(&self.current);
    }

    /// The statement with the moments that were loaded for it. A statement that is replayed keeps its own.
    pub(crate) fn with_moments(&self, parsed: &Arc<ParsedStatement>) -> Arc<ParsedStatement> {
        match self.dated.as_ref().filter(|dated| dated.has_same_origin(parsed)) {
            Some(dated) => Arc::new(parsed.with_moments(dated.moments())),
            None => parsed.clone(),
        }
    }

    /// `false` if the plan reads the moments of an earlier execution.
    pub(crate) fn has_moments_of(&self, plan: &CachedPlan) -> bool {
        let (Some(dated), Some((parsed, _))) = (&self.dated, &plan.source) else { return true };
        !dated.has_same_origin(parsed) || dated.moments().eq(parsed.moments())
    }

    /// Adds to an error about an unknown name that the statement uses a past schema.
    pub(crate) fn annotate(&self, error: SqlError) -> SqlError {
        let is_name = matches!(
            error.state,
            SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN | SqlState::INVALID_SCHEMA_NAME
        );
        match &self.current {
            Some(past) if is_name && error.detail.is_none() => {
                let at = timestamp_text(past.at);
                error.with_detail(format!("The statement reads the past, with the schema of {at}."))
            }
            _ => error,
        }
    }
}

impl Lease {
    /// The objects on which the transaction's plans depend.
    pub(crate) fn used_objects(&self) -> &[ObjectId] {
        &self.used
    }

    pub(crate) fn new(guard: CatalogGuard) -> Self {
        Lease { guard, guarded: None, used: SmallVec::new() }
    }

    /// The catalog as it was before the transaction changed it.
    pub(crate) fn committed(&self) -> &Arc<CatalogSnapshot> {
        self.guard.snapshot()
    }

    pub(crate) fn guard(&self) -> &CatalogGuard {
        &self.guard
    }

    /// Replaces the leased version.
    pub(crate) fn move_to(&mut self, guard: CatalogGuard) {
        (self.guard, self.guarded) = (guard, None);
    }

    /// The catalog that the transaction plans on, without its own changes.
    pub(crate) fn base(&self) -> &Arc<CatalogSnapshot> {
        self.guarded.as_ref().and_then(|guarded| guarded.catalog.as_ref()).unwrap_or(self.guard.snapshot())
    }

    /// Stops comparing these objects with newer versions of the catalog.
    pub(crate) fn forget_used(&mut self, objects: &[ObjectId]) {
        self.used.retain(|id| !objects.contains(id));
    }

    /// Records the objects that a statement's plan depends on.
    pub(crate) fn note_used(&mut self, uses: &[ObjectId]) {
        if LISTED_USES_MAX.is_exceeded_by(uses.len()) {
            let mut known: BTreeSet<ObjectId> = self.used.iter().copied().collect();
            return self.used.extend(uses.iter().copied().filter(|id| known.insert(*id)));
        }
        for id in uses {
            if !self.used.contains(id) {
                self.used.push(*id);
            }
        }
    }
}

/// At each of these ages, in microseconds, a retry of a transaction becomes a level more costly.
const AGES_MICROS: [i64; 3] = [50_000, 250_000, 1_000_000];

impl Txn {
    /// How much it would cost if the commit of the draft missed its activation: 0 for a retry that nobody notices, and
    /// more up to a 40001.
    fn caution(&self, now: i64, may_retry: bool) -> u32 {
        if !may_retry || self.effects.has(Effect::Commit) || self.is_beyond_retry() {
            return self.retries() + 5;
        }
        let only_reads = |step: &Step| matches!(&step.request, Request::Run(call) if call.plan.planned.is_read_only && !is_routine(&call.plan.planned));
        let has_rows = |step: &Step| !matches!(&step.request, Request::Run(call) if matches!(call.plan.planned.tag, CommandTag::Plain(_)) && call.plan.planned.columns.is_none());
        let shows_oids = |step: &Step| match &step.request {
            Request::Run(call) => {
                call.plan.planned.columns.as_ref().is_some_and(|all| all.iter().any(|c| c.ty.is_oid_like()))
            }
            _ => true,
        };
        let steps = self.journal.steps();
        // A retry must repeat its answers. Rows may have changed by then, and new objects certainly get other oids.
        let would_fail = self.effects.has(Effect::Session)
            || steps.iter().skip_while(|step| only_reads(step)).any(shows_oids);
        // Writers that wait for a guarded table would get in before the retry, and change its answers.
        if self.is_explicit() && self.guards.stop_writers() && steps.iter().any(has_rows) {
            return self.retries() + 4;
        }
        let of_answers = if would_fail { 2 } else { u32::from(steps.iter().any(has_rows)) };
        let of_age = AGES_MICROS.iter().filter(|age| now - self.started > **age).count();
        // A retry reuses the scaffolds, so the time of their jobs is not lost.
        let has_scaffolds = self.scaffolds.as_ref().is_some_and(|scaffolds| scaffolds.job().is_some());
        let of_age = if has_scaffolds { of_age.min(2) } else { of_age };
        self.retries() + of_answers.max(of_age as u32)
    }

    /// Completes the lease's list of used objects, before it is compared with another version of the catalog.
    pub(crate) fn gather_used(&mut self) {
        if let Some(lease) = &mut self.attempt.lease {
            let used = self.attempt.deferred.take_used();
            lease.note_used(&used);
            self.attempt.carry.running.iter().for_each(|reliance| reliance.extend(&used));
        }
        self.hide_scaffolds();
    }

    /// The objects on which the transaction's plans depend.
    pub(crate) fn used(&mut self) -> Vec<ObjectId> {
        self.gather_used();
        self.attempt.lease.as_ref().map(|lease| lease.used.to_vec()).unwrap_or_default()
    }

    /// `true` if the transaction has changed stored descriptors.
    pub(crate) fn has_draft(&self) -> bool {
        self.attempt.changed_catalog.as_ref().is_some_and(|draft| !draft.lock().is_empty())
    }

    /// The transaction's schema changes so far, if it has any.
    pub(crate) fn draft(&self) -> Option<Draft> {
        let draft = self.attempt.changed_catalog.as_ref()?.lock();
        (!draft.is_empty()).then(|| draft.clone())
    }

    /// Returns to the schema changes of a savepoint. The lease may have advanced since.
    pub(crate) fn restore_draft(&self, earlier: Option<Draft>) {
        if let (Some(draft), Some(lease)) = (&self.attempt.changed_catalog, &self.attempt.lease) {
            let mut earlier = earlier.unwrap_or_else(|| Draft::new(lease.base().clone()));
            earlier.rebase(lease.base());
            draft.lock().scaffold_job().into_iter().for_each(|job| earlier.own_scaffolds(job));
            *draft.lock() = earlier;
        }
    }
}

impl Session {
    /// Leases the catalog for the open transaction. Before later statements, advances the lease to a newer version if
    /// possible.
    pub(crate) async fn lease(&mut self) -> Result<(), SqlError> {
        self.time_transaction();
        if self.client.shared.copies.is_used() && Box::pin(self.client.lease_at_base(&mut self.txn)).await? {
            return Ok(());
        }
        if let Some(lease) =
            self.txn.open_mut().filter(|t| !t.is_failed()).and_then(|t| t.attempt.lease.as_mut())
        {
            let catalog = &self.client.shared.catalog;
            match catalog.regional_guard(Some(&self.client.database)) {
                // The region was cut off while the transaction was open.
                Some(guard) if Arc::ptr_eq(guard.snapshot(), lease.committed()) => lease.guard = guard,
                // The statement must heed a change that has been acknowledged, such as a REVOKE.
                None if catalog.is_in_doubt() => self.client.cancel.guard(catalog.settle()).await?,
                _ => {}
            }
        }
        if !self.txn.is_failed() {
            crate::carry::before_statement(self).await;
        }
        self.client.lease_strictly(&mut self.txn).await
    }

    /// Loads the historical catalog if the statement reads the past, by AS OF SYSTEM TIME or by the session's
    /// staleness. First waits for `after_receipt`, whose commits may have changed the catalog.
    pub(crate) async fn load_past_catalog(&mut self, parsed: &ParsedStatement) -> Result<(), SqlError> {
        if self.client.awaits_receipt(&self.txn, parsed) {
            Box::pin(self.await_receipt()).await?;
        }
        if self.client.shared.copies.is_used() {
            Box::pin(self.client.heed_consistency(&mut self.txn, parsed)).await?;
        }
        if parsed.has_past_queries() {
            Box::pin(self.client.load_moments(&self.txn, &mut self.past, parsed)).await?;
        }
        if self.txn.open().is_some_and(|t| t.modes.may_begin_writing || t.modes.pinned.is_some()) {
            Box::pin(crate::imported::before_statement(&mut self.client, &mut self.txn, parsed)).await?;
        }
        let begun = self.txn.open().filter(|t| t.attempt.kv.is_some() && !t.attempt.kv_is_spent);
        if let (Some(t), Some(past)) = (begun, &self.past.current) {
            // The first statement has fixed the timestamp of the whole transaction.
            if t.attempt.kv_read_only
                && t.attempt.kv.as_ref().is_some_and(|kv| kv.read_timestamp().is_none_or(|r| r == past.at))
            {
                self.past.enter(past.at, past.catalog.clone(), self.client.shared.catalog.latest());
                return Ok(());
            }
        }
        self.past.current = None;
        if parsed.is_about_backups() {
            return Ok(());
        }
        let of_block = self.txn.open().and_then(|t| t.modes.as_of);
        let requested =
            if parsed.has_as_of() { parsed.as_of(&self.client.eval_context(&self.txn))? } else { None };
        let moment = match requested.or(of_block) {
            Some(time) => self.client.timestamp_of(time)?,
            None => match self.client.stale_timestamp(&self.txn, parsed)? {
                Some(at) => at,
                None if self.txn.follows_frontier() && parsed.is_query() => {
                    return Box::pin(self.bound_lag()).await;
                }
                None => return Ok(()),
            },
        };
        let catalog = Box::pin(self.client.catalog_at(moment)).await?;
        self.past.is_named = requested.is_some() || (of_block.is_some() && !self.txn.modes.is_imported);
        self.past.enter(moment, catalog, self.client.shared.catalog.latest());
        Ok(())
    }

    /// The catalog for planning. Outside a transaction it may be slightly stale, so execution checks the plan against
    /// its lease.
    pub fn snapshot(&self) -> Arc<CatalogSnapshot> {
        if let Some(past) = &self.past.current {
            // Under an exact staleness, a query that turns out to write or lock reads the rows of the present.
            let writes = self.txn.open().is_some_and(|t| t.attempt.kv.is_some() && !t.attempt.kv_read_only);
            let catalog =
                if writes { past.guarded.catalog.as_ref().unwrap_or(&past.catalog) } else { &past.seen };
            return if self.past.is_named { catalog.clone() } else { self.with_temporary(catalog.clone()) };
        }
        self.with_temporary(match &self.txn.attempt {
            Attempt { changed_catalog: Some(draft), .. } => draft.lock().catalog().clone(),
            Attempt { lease: Some(lease), .. } => lease.base().clone(),
            _ => self.client.unleased_catalog(&self.txn),
        })
    }

    /// Commits the store's read-write transaction at a timestamp at which its catalog version is valid.
    pub(crate) async fn commit_planned(
        &mut self,
        kv: &dyn KvTxn,
        id: Option<&meridian_services::transaction_ids::TransactionId>,
    ) -> Result<Option<Timestamp>, SqlError> {
        if self.txn.available.has_begun() {
            return Box::pin(self.commit_tentative(kv)).await.map(|()| None);
        }
        // The commit must precede the expiry of the session's advisory locks.
        if let Some(until) = self.client.locks.bound()? {
            kv.limit_commit_timestamp(until);
        }
        let t = &mut self.txn;
        t.gather_used();
        let t = &self.txn;
        let permit =
            if t.attempt.carry.is_on { Box::pin(crate::carry::before_commit(self, kv)).await? } else { None };
        let mut written = Ok(());
        // The place of the log depends on the catalog, so it is chosen after the last carry.
        if let Some(log) = self.txn.attempt.deferred.log() {
            let (t, shared) = (&self.txn, &self.client.shared);
            let catalog =
                t.attempt.lease.as_ref().filter(|_| !t.has_draft()).map(|lease| &**lease.committed());
            // Nodes below version 6 would send another id than this node.
            let told = id.filter(|_| shared.server.cluster.has(meridian_types::Gate::Sql6));
            let log = log.with_transaction(told.map(|id| id.shown_number()));
            let seal = log.seal(&*shared.kv, kv, shared.server.cluster.gc_ttl(), catalog);
            written = Box::pin(self.client.cancel.guard(seal)).await.and_then(|sealed| sealed);
        }
        if written.is_ok() && self.txn.attempt.deferred.has_pending() {
            written = self.stamp_at_commit().await;
        }
        if let Err(error) = written {
            if let Some(permit) = permit {
                permit.end();
            }
            return Err(error);
        }
        // No permit bounds the commit of a schema change.
        if let Some(id) = id.filter(|_| self.txn.has_draft()) {
            let held = self.client.cancel.guard(self.client.shared.cluster.hold_presence(kv));
            Box::pin(held).await?.map_err(sql_error)?;
            self.txn.begin_commit_as(id)?;
        }
        let t = &self.txn;
        let Some(lease) = &t.attempt.lease else { return self.client.cancel.commit(kv).await };
        if let Some(mut draft) = t.draft() {
            crate::carry::add_barriers(t, &mut draft, lease.committed())?;
            t.attempt.deferred.check_published(lease.guard.snapshot(), &self.snapshot())?;
            let mut services = self.ddl_services();
            // A RESET, or the end of a function with a SET clause, may have come since the change.
            services.lock_timeout = services.lock_timeout.into_iter().chain(t.attempt.change_timeout).min();
            kv.set_lock_timeout(services.lock_timeout);
            services.scaffolding.block.clone_from(&t.scaffolds);
            services.scaffolding.table_locks.clone_from(&t.guards.table_locks);
            services.scaffolding.guarded = t.guards.tables();
            let caution = t.caution(self.client.now(), self.client.settings.effective().transparent_retries);
            return services.commit_block(kv, &draft, &lease.guard, &lease.used, caution).await;
        }
        let permit = match permit {
            Some(permit) => permit,
            None => {
                // Large writes are sent first, because the permit expires with the schema lease.
                self.client.cancel.guard(kv.send_ahead()).await?.map_err(sql_error)?;
                if t.is_beyond_retry() {
                    // The transaction cannot be retried, so it does not race with a change that may not concern it.
                    let passed = Box::pin(
                        self.client
                            .cancel
                            .guard(self.client.shared.catalog.pass_fence(Duration::from_millis(100))),
                    );
                    passed.await?.map_err(|e| e.into_sql(sql_error))?;
                }
                let permit = self
                    .client
                    .cancel
                    .guard(self.client.shared.catalog.commit_permit(&lease.guard, &lease.used))
                    .await?;
                permit.map_err(sql_error)?.ok_or_else(outdated_plan)?
            }
        };
        if let Some(id) = id
            && let Err(lapsed) = self.txn.begin_commit_as(id)
        {
            permit.end();
            return Err(lapsed);
        }
        let t = &self.txn;
        kv.limit_commit_timestamp(permit.limit());
        let unwanted = async {
            permit.unwanted().await;
            if crate::carry::commit_is_only_slow(t, kv) {
                Box::pin(tokio::time::sleep(crate::carry::SLOW_COMMIT)).await;
            }
        };
        let committed = self.client.cancel.commit_unless(kv, unwanted).await;
        if !is_ambiguous(&committed) {
            permit.end();
        }
        committed
    }
}

impl Client {
    /// [`Session::lease`] for a transaction that needs the schema lease.
    pub(crate) async fn lease_strictly(&mut self, txn: &mut Txn) -> Result<(), SqlError> {
        let Some(t) = txn.open_mut() else { return Ok(()) };
        if t.is_failed() {
            return Ok(());
        }
        if t.follows_frontier() {
            t.attempt.lease = None;
        }
        let catalog = &self.shared.catalog;
        let snapshot = t.snapshot_timestamp();
        t.gather_used();
        if let Some(lease) = &mut t.attempt.lease {
            if catalog.version() != lease.guard.snapshot().version()
                && let Some(newer) = catalog.advance(&lease.guard, &lease.used)
                && t.attempt
                    .changed_catalog
                    .as_ref()
                    .is_none_or(|draft| draft.lock().check(lease.committed(), newer.snapshot()).is_ok())
            {
                let fits = snapshot.is_none_or(|at| newer.valid_from() <= at);
                let mover = t.attempt.kv.as_ref().filter(|_| !fits && !t.attempt.kv_read_only);
                // If the rows read so far are unchanged, the snapshot can move to the present.
                if fits || matches!(mover, Some(kv) if kv.refresh().await.unwrap_or(false)) {
                    lease.guard = newer;
                }
            }
            if catalog.version() != lease.guard.snapshot().version() {
                let present = catalog.latest();
                lease.guarded = Some(Guarded::new(
                    lease.guard.snapshot(),
                    &present,
                    Outdated::Transaction,
                    lease.guarded.take(),
                ));
                self.identity.follow_roles(present.shared_roles(), &self.settings);
            } else {
                lease.guarded = None;
                self.identity.follow_roles(lease.guard.snapshot().shared_roles(), &self.settings);
            }
            if let Some(draft) = &t.attempt.changed_catalog {
                draft.lock().rebase(lease.base());
            }
            return Ok(());
        }
        let guard = match catalog.try_acquire_in(Some(&self.database)) {
            Ok(Some(guard)) => guard,
            _ => Box::pin(self.await_catalog()).await?,
        };
        self.identity.follow_roles(guard.snapshot().shared_roles(), &self.settings);
        let t = &mut *txn;
        t.attempt.lease = Some(Lease::new(guard));
        t.hide_scaffolds();
        if self.shared.catalog.was_paired() {
            self.heed_role(txn)?;
        }
        Ok(())
    }

    /// Loads the catalogs of the statement's subqueries that read the past.
    async fn load_moments(
        &mut self,
        txn: &Txn,
        past: &mut PastCatalog,
        parsed: &ParsedStatement,
    ) -> Result<(), SqlError> {
        let mut loaded: Vec<(AsOf, Past)> = Vec::new();
        for time in parsed.past_times(&self.eval_context(txn))? {
            // Equal intervals name one timestamp within a statement.
            let past = match loaded.iter().find(|(known, _)| *known == time) {
                Some((_, past)) => past.clone(),
                None => {
                    let at = self.timestamp_of(time)?;
                    let catalog = self.catalog_at(at).await?;
                    Past::new(at, catalog, self.shared.catalog.latest(), past.last.clone())
                }
            };
            loaded.push((time, past));
        }
        let moments = loaded.into_iter().map(|(_, past)| Moment::past(past.at, past.seen));
        past.dated = Some(Arc::new(parsed.with_moments(moments)));
        Ok(())
    }

    fn timestamp_of(&self, time: AsOf) -> Result<Timestamp, SqlError> {
        Ok(match time {
            AsOf::At(at) => at,
            AsOf::Ago(nanos) => self
                .shared
                .kv
                .now()
                .map_err(sql_error)?
                .earliest()
                .saturating_sub(Duration::from_nanos(nanos)),
        })
    }

    pub(crate) async fn catalog_at(&mut self, at: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        self.cancel.guard(self.shared.catalog.at(at)).await?.map_err(|e| e.into_sql(sql_error))
    }

    /// The timestamp that an exact `read_staleness` gives a query in a read-only transaction.
    fn stale_timestamp(&self, txn: &Txn, parsed: &ParsedStatement) -> Result<Option<Timestamp>, SqlError> {
        let staleness = self.settings.effective().staleness;
        let may_write = txn.open().is_some_and(|t| t.may_write() && !t.modes.read_only);
        if staleness == Default::default() || may_write || !parsed.reads_stale() || self.is_available(txn) {
            return Ok(None);
        }
        let now = self.shared.kv.now().map_err(sql_error)?;
        Ok(match staleness.bound(now) {
            ReadBound::At(at) => Some(at),
            ReadBound::Strong | ReadBound::AtLeast(_) => None,
        })
    }

    /// Returns a conflict if the read timestamp lies beyond the validity of the plan's catalog. Called before any row
    /// is sent.
    pub(crate) fn check_read(&self, txn: &Txn, past: &PastCatalog) -> Result<(), SqlError> {
        let Some(t) = txn.open().filter(|t| t.attempt.kv_read_only && past.current.is_none()) else {
            return Ok(());
        };
        let (Some(lease), Some(at)) =
            (&t.attempt.lease, t.attempt.kv.as_ref().and_then(|kv| kv.read_timestamp()))
        else {
            return Ok(());
        };
        if at <= lease.guard.limit() || self.shared.catalog.advance(&lease.guard, &lease.used).is_some() {
            return Ok(());
        }
        Err(outdated_plan())
    }
}

impl Txn {
    /// `true` if planning uses an older catalog with newer privileges. Such a catalog is private to the session.
    pub(crate) fn is_guarded(&self, past: &PastCatalog) -> bool {
        let of_lease = || self.open()?.attempt.lease.as_ref()?.guarded.as_ref();
        past.current
            .as_ref()
            .map(|past| &past.guarded)
            .or_else(of_lease)
            .is_some_and(|guarded| guarded.catalog.is_some())
    }
}
