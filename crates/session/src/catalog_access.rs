//! The catalog as a transaction of the session holds it.
//!
//! ```text
//!   reads and writes of now   the leased version; its limit bounds what is read and committed
//!   a block's own changes     a private version
//!   reads of the past         the version of that moment
//! ```
//! A block outlives versions: where a change does not touch what the block has used, its later statements are planned on
//! the new version. Otherwise its commit is refused, and what can be run again is. A block that reads a snapshot stays with the
//! version of that moment: what a later one knows of, an index say, may not have been there in full.

use std::sync::Arc;

use meridian_catalog::Outdated;
use meridian_catalog::{CatalogGuard, CatalogSnapshot, ObjectId};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::outdated_plan;
use meridian_exec::{is_ambiguous, sql_error};
use meridian_kv_api::{KvTxn, ReadBound};
use meridian_plan::ParsedStatement;
use meridian_plan::planned::AsOf;
use meridian_types::{Duration, Timestamp};
use smallvec::SmallVec;

use crate::control::timestamp_text;
use crate::session::Session;

/// What the statements of one transaction are planned on.
pub(crate) struct Lease {
    guard: CatalogGuard,
    /// The catalog with the transaction's own changes.
    private: Option<Arc<CatalogSnapshot>>,
    /// The leased catalog under the privileges of a later version, where the transaction could not move on to that one.
    guarded: Option<Guarded>,
    /// What the plans of its statements depend on.
    used: SmallVec<[ObjectId; 4]>,
}

/// A moment of the past with its catalog.
#[derive(Clone, Debug)]
pub(crate) struct Past {
    pub(crate) at: Timestamp,
    catalog: Arc<CatalogSnapshot>,
    guarded: Guarded,
}

/// An older catalog under the privileges and policies of the present.
#[derive(Clone, Debug)]
pub(crate) struct Guarded {
    /// The versions of the older catalog and of the present one.
    versions: (u64, u64),
    /// `None` where the older one has the same.
    catalog: Option<Arc<CatalogSnapshot>>,
}

impl Guarded {
    /// `known` is taken where it is of the same versions, so that plans on it stay good.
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

impl Lease {
    pub(crate) fn new(guard: CatalogGuard) -> Self {
        Lease { guard, private: None, guarded: None, used: SmallVec::new() }
    }

    /// The catalog as it was before the transaction changed it.
    pub(crate) fn committed(&self) -> &Arc<CatalogSnapshot> {
        self.guard.snapshot()
    }

    pub(crate) fn guard(&self) -> &CatalogGuard {
        &self.guard
    }

    /// The catalog with what the transaction has changed, if it has.
    pub(crate) fn private(&self) -> Option<&Arc<CatalogSnapshot>> {
        self.private.as_ref()
    }

    /// The transaction has changed the catalog, or has gone back to a savepoint.
    pub(crate) fn set_private(&mut self, snapshot: Option<Arc<CatalogSnapshot>>) {
        self.private = snapshot;
    }

    /// A statement whose plan depends on these objects runs in the transaction.
    pub(crate) fn note_used(&mut self, uses: &[ObjectId]) {
        for id in uses {
            if !self.used.contains(id) {
                self.used.push(*id);
            }
        }
    }
}

impl Session {
    /// Holds the catalog for the open transaction, or a newer one for its next statement.
    pub(crate) async fn lease(&mut self) -> Result<(), SqlError> {
        self.time_transaction();
        let Some(t) = &mut self.transaction else { return Ok(()) };
        if t.is_failed {
            return Ok(());
        }
        let catalog = &self.shared.catalog;
        let snapshot = t.snapshot_timestamp();
        if let Some(lease) = &mut t.lease {
            lease.note_used(&t.deferred.take_used());
            if lease.private.is_none()
                && catalog.version() != lease.guard.snapshot().version()
                && let Some(newer) = catalog.advance(&lease.guard, &lease.used)
            {
                let fits = snapshot.is_none_or(|at| newer.valid_from() <= at);
                let mover = t.kv.as_ref().filter(|_| !fits && !t.kv_read_only);
                // A snapshot of which all still holds may be one of the present as well.
                if fits || matches!(mover, Some(kv) if kv.refresh().await.unwrap_or(false)) {
                    lease.guard = newer;
                }
            }
            if lease.private.is_none() && catalog.version() != lease.guard.snapshot().version() {
                let present = catalog.latest();
                lease.guarded = Some(Guarded::new(
                    lease.guard.snapshot(),
                    &present,
                    Outdated::Transaction,
                    lease.guarded.take(),
                ));
                self.follow_roles(present.shared_roles());
            } else {
                lease.guarded = None;
                let roles = lease.guard.snapshot().shared_roles().clone();
                self.follow_roles(&roles);
            }
            return Ok(());
        }
        let guard = match catalog.try_acquire() {
            Ok(Some(guard)) => guard,
            _ => Box::pin(self.cancel.guard(catalog.acquire())).await?.map_err(sql_error)?,
        };
        let changed =
            Some(guard.snapshot().shared_roles()).filter(|roles| !Arc::ptr_eq(roles, &self.roles)).cloned();
        t.lease = Some(Lease::new(guard));
        changed.iter().for_each(|roles| self.follow_roles(roles));
        Ok(())
    }

    /// Makes the catalog of its moment ready for a statement that reads the past.
    pub(crate) async fn look_back(&mut self, parsed: &ParsedStatement) -> Result<(), SqlError> {
        if parsed.is_about_backups() {
            self.past = None;
            return Ok(());
        }
        let begun = self.transaction.as_ref().filter(|t| t.kv.is_some() && !t.kv_is_spent);
        if let (Some(t), Some(past)) = (begun, &self.past) {
            // The transaction reads at one moment, which its first statement has chosen.
            if t.kv_read_only
                && t.kv.as_ref().is_some_and(|kv| kv.read_timestamp().is_none_or(|r| r == past.at))
            {
                self.enter_past(past.at, past.catalog.clone());
                return Ok(());
            }
        }
        self.past = None;
        let of_block = self.transaction.as_ref().and_then(|t| t.modes.as_of);
        let said = if parsed.has_as_of() { parsed.as_of(&self.eval_context())? } else { None };
        let moment = match said.or(of_block) {
            Some(AsOf::At(at)) => at,
            Some(AsOf::Ago(nanos)) => {
                let now = self.shared.kv.now().map_err(sql_error)?;
                now.earliest().saturating_sub(Duration::from_nanos(nanos))
            }
            None => match self.stale_moment(parsed)? {
                Some(at) => at,
                None => return Ok(()),
            },
        };
        let catalog = Box::pin(self.cancel.guard(self.shared.catalog.at(moment))).await?;
        let catalog = catalog.map_err(|e| e.into_sql(sql_error))?;
        self.enter_past(moment, catalog);
        Ok(())
    }

    fn enter_past(&mut self, at: Timestamp, catalog: Arc<CatalogSnapshot>) {
        let guarded =
            Guarded::new(&catalog, &self.shared.catalog.latest(), Outdated::Past, self.last_guarded.take());
        self.last_guarded = Some(guarded.clone());
        self.past = Some(Past { at, catalog, guarded });
    }

    /// Whether statements are planned on an older catalog under newer privileges, which no other session has.
    pub(crate) fn is_guarded(&self) -> bool {
        let of_lease = || self.transaction.as_ref()?.lease.as_ref()?.guarded.as_ref();
        self.past
            .as_ref()
            .map(|past| &past.guarded)
            .or_else(of_lease)
            .is_some_and(|guarded| guarded.catalog.is_some())
    }

    /// The moment that the session's staleness names, for a query of a transaction that only reads.
    fn stale_moment(&self, parsed: &ParsedStatement) -> Result<Option<Timestamp>, SqlError> {
        let staleness = self.settings.lock().effective().staleness;
        let may_write = self.transaction.as_ref().is_some_and(|t| t.may_write() && !t.modes.read_only);
        if staleness == Default::default() || may_write || !parsed.is_query() {
            return Ok(None);
        }
        let now = self.shared.kv.now().map_err(sql_error)?;
        Ok(match staleness.bound(now) {
            ReadBound::At(at) => Some(at),
            ReadBound::Strong | ReadBound::AtLeast(_) => None,
        })
    }

    /// The catalog that a statement is planned on at this moment. Outside a transaction it may be a little old; what
    /// runs is planned on what its transaction has leased.
    pub(crate) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        if let Some(past) = &self.past {
            return past.guarded.catalog.as_ref().unwrap_or(&past.catalog).clone();
        }
        match self.transaction.as_ref().and_then(|t| t.lease.as_ref()) {
            // It has them already.
            Some(Lease { private: Some(private), .. }) => private.clone(),
            Some(lease) => {
                let guarded = lease.guarded.as_ref().and_then(|guarded| guarded.catalog.as_ref());
                self.with_temporary(guarded.unwrap_or(lease.guard.snapshot()).clone())
            }
            None => self.with_temporary(self.shared.catalog.latest()),
        }
    }

    /// Says in an error about a name that the schema is one of the past, which may not have had it.
    pub(crate) fn of_its_time(&self, error: SqlError) -> SqlError {
        let is_name = matches!(
            error.state,
            SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN | SqlState::INVALID_SCHEMA_NAME
        );
        match &self.past {
            Some(past) if is_name && error.detail.is_none() => {
                let at = timestamp_text(past.at);
                error.with_detail(format!("The statement reads the past, with the schema of {at}."))
            }
            _ => error,
        }
    }

    /// Refuses rows that were read at a timestamp for which they were not planned. Nothing of them has been sent.
    pub(crate) fn check_read(&self) -> Result<(), SqlError> {
        let Some(t) = self.transaction.as_ref().filter(|t| t.kv_read_only && self.past.is_none()) else {
            return Ok(());
        };
        let (Some(lease), Some(at)) = (&t.lease, t.kv.as_ref().and_then(|kv| kv.read_timestamp())) else {
            return Ok(());
        };
        if at <= lease.guard.limit() || self.shared.catalog.advance(&lease.guard, &lease.used).is_some() {
            return Ok(());
        }
        Err(outdated_plan())
    }

    /// Commits the store's read-write transaction within the bounds of what it was planned on.
    pub(crate) async fn commit_planned(&mut self, kv: &dyn KvTxn) -> Result<Option<Timestamp>, SqlError> {
        // Nothing takes effect under a lock that somebody else may have by then.
        if let Some(until) = self.locks.bound()? {
            kv.limit_commit_timestamp(until);
        }
        let t = self.transaction.as_mut().expect("the transaction is open");
        if let Some(lease) = &mut t.lease {
            lease.note_used(&t.deferred.take_used());
        }
        let t = self.transaction.as_ref().expect("the transaction is open");
        if let Some(log) = t.deferred.log() {
            let seal = log.seal(&*self.shared.kv, kv, self.shared.server.cluster.gc_ttl());
            Box::pin(self.cancel.guard(seal)).await??;
        }
        let Some(lease) = &t.lease else { return self.cancel.commit(kv).await };
        if let Some(change) = t.changed_catalog {
            t.deferred.check_published(lease.guard.snapshot(), &self.snapshot())?;
            let services = self.ddl_services();
            return services.commit_block(kv, change, &lease.guard, &lease.used, t.attempts).await;
        }
        // What takes long comes before the permit, which lasts no longer than the schema lease.
        self.cancel.guard(kv.send_ahead()).await?.map_err(sql_error)?;
        let permit = self.cancel.guard(self.shared.catalog.commit_permit(&lease.guard, &lease.used)).await?;
        let permit = permit.map_err(sql_error)?.ok_or_else(outdated_plan)?;
        kv.limit_commit_timestamp(permit.limit());
        let committed = self.cancel.commit_unless(kv, permit.unwanted()).await;
        if !is_ambiguous(&committed) {
            permit.end();
        }
        committed
    }
}
