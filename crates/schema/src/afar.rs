//! A schema change in a cluster with far regions: one announcement and one commit (docs/decisions/0137).
//!
//! ```text
//!   +-- lock the claims, the version, the records to be read and the nodes' records --+
//!   +-- tell T to the lessees as last read ------------------------------------------+--> same lessees? --> commit
//!                                                              the descriptors follow, and nobody waits for them <-+
//! ```
//! Invariant: the commit holds locks on the nodes' records, and each lessee among them has heard of T since its start.
//!
//! If a node is silent, the change goes on as in one region (`activate`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join3};
use meridian_catalog::{
    CatalogChange, CatalogError, CatalogSnapshot, CatalogStore, CatalogVersion, Claims, Footprint, Prefetched,
};
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_keys::SystemKey;
use meridian_kv_api::{ChangeAttempt, FAR_ROUND_TRIP, KvError, KvTxn, Lessee, LockWait};
use meridian_types::{Gate, NodeId, Timestamp};
use parking_lot::Mutex;

use crate::activate::MICROS_PER_CHANGE;
use crate::closing::Closing;
use crate::pace::Activation;
use crate::{DdlServices, catalog_error};

/// Time for the work at the nodes. It passes while the commit replicates, so the client does not wait for it.
const MARGIN: Duration = Duration::from_millis(40);
/// From this caution on, a change takes its locks in order, and its margin doubles with each level.
const CAUTION_OF_ORDER: u32 = 2;
const MARGIN_DOUBLINGS_MAX: u32 = 3;
/// A change that has failed so often stores its fence.
const CAUTION_MAX: u32 = 8;
/// The same for one whose announcement was late so often.
const ANNOUNCEMENTS_MAX: usize = 4;
/// A node that takes so much longer than its distance counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A change waits for the outcome of a fence that lies less far ahead.
const FENCES_WITHIN: Duration = Duration::from_secs(2);
/// The nanoseconds of an activation below this hold the id of the node that has chosen it.
const NODE_IDS: u64 = 1 << 16;

/// Measured round trips from this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Distances {
    pub(crate) farthest: Duration,
    /// To the leader of the system shard.
    leader: Duration,
}

/// A node's past announcements.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    last: Timestamp,
    /// By how much the last two took longer than the distances explain. Nodes wait for their commits in flight.
    delays: [Duration; 2],
}

impl Announcements {
    /// A timestamp shortly above `least` that no other attempt of any node has.
    fn choose(&mut self, least: Timestamp, node: NodeId) -> Timestamp {
        let step = least.max(self.last).as_nanos() / NODE_IDS + 1;
        self.last = Timestamp::from_nanos(step * NODE_IDS + u64::from(node.get()) % NODE_IDS);
        self.last
    }
}

/// The description of a change for [`DdlServices::lock_and_announce`].
pub(crate) struct FarChange<'a> {
    pub(crate) changes: &'a [CatalogChange],
    pub(crate) claims: &'a Claims,
    pub(crate) closing: &'a Closing,
    /// The change concerns plans.
    pub(crate) is_fenced: bool,
    /// See [`KvTxn::lead_beside`].
    pub(crate) beside: Duration,
    /// Grows with the cost of a failed attempt.
    pub(crate) caution: u32,
}

/// An attempt that holds all of its locks. Dropping it withdraws its fence, unless the commit has begun.
pub(crate) struct FarCommit<'a> {
    services: &'a DdlServices,
    kv: &'a dyn KvTxn,
    txn: Prefetched<'a>,
    lessees: Vec<Lessee>,
    /// The fence that the lessees were told.
    told: Mutex<Option<Timestamp>>,
}

impl DdlServices {
    /// `None` unless some nodes are far away, and all understand the messages of this module.
    pub(crate) fn distances(&self) -> Option<Distances> {
        let geography = self.kv.geography();
        if !geography.spans_regions() || !self.catalog.latest().has(Gate::Regions4) {
            return None;
        }
        let (farthest, leader) =
            (geography.farthest_round_trip(), geography.leader_of(&SystemKey::CatalogVersion.encode()));
        let leader = leader.and_then(|node| geography.round_trip(node)).unwrap_or(farthest);
        (farthest >= FAR_ROUND_TRIP).then_some(Distances { farthest, leader })
    }

    /// `true` if the statements of a block send their claims without waiting for them.
    pub(crate) fn defers_claims(&self) -> bool {
        self.distances().is_some_and(|distances| distances.leader >= FAR_ROUND_TRIP)
    }

    /// Takes the locks of a change and announces it. Returns the attempt with the stored catalog, or `None` if the
    /// caller must go on as in one region. `txn` keeps the locks that it has by then.
    pub(crate) async fn lock_and_announce<'a>(
        &'a self,
        txn: &'a dyn KvTxn,
        change: FarChange<'_>,
    ) -> Result<Option<(FarCommit<'a>, Arc<CatalogSnapshot>)>> {
        let may_tell = change.caution < CAUTION_MAX && self.activate_at.is_none();
        let Some(distances) = self.distances().filter(|_| may_tell) else { return Ok(None) };
        let Some(lessees) = self.cancel.guard(self.cluster.known_lessees()).await?.map_err(sql_error)? else {
            return Ok(None);
        };
        let mut attempt =
            FarCommit { services: self, kv: txn, txn: Prefetched::new(txn), lessees, told: Mutex::new(None) };
        // Locks that are asked for together must not wait: the version's holder may wait for one of them.
        let in_order = distances.leader < FAR_ROUND_TRIP
            || change.caution >= CAUTION_OF_ORDER
            || self.recalls_leases(change.changes);
        txn.leave_locks(false);
        let mut newest = None;
        if in_order {
            self.lock_claims(txn, change.claims).await?;
            if change.caution >= CAUTION_OF_ORDER {
                self.close(change.closing, txn).await?;
            }
            let found = self.lock_version(txn).await?;
            newest = Some(self.follow_version(txn, found, change.changes).await?);
        }
        // The fence of another attempt would limit this commit too.
        self.cancel.guard(self.catalog.pass_fence(FENCES_WITHIN.into())).await?.map_err(catalog_error)?;

        let footprint = Footprint::of(change.changes);
        let margin = MARGIN
            * (1u32 << (change.caution + 1).saturating_sub(CAUTION_OF_ORDER).min(MARGIN_DOUBLINGS_MAX));
        let writing = Duration::from_micros(MICROS_PER_CHANGE * change.changes.len() as u64);
        let lead = distances.leader * footprint.scans + writing + change.beside + distances.leader / 2;
        let usual_delay = self.pace.announcements().delays.into_iter().min().unwrap_or_default();
        let ahead = distances.farthest + usual_delay + lead + margin;
        let claims = Some(change.claims).filter(|_| !in_order && self.scaffolding.job.is_none());
        let locks =
            attempt.lock(claims, &footprint, if in_order { LockWait::Wait } else { LockWait::NoWait });
        let tells = async { if change.is_fenced { attempt.tell(ahead, distances).await } else { Ok(true) } };
        let closes = Box::pin(change.closing.close_at_once());
        let (locked, mut is_told, closed) = self.cancel.guard(join3(locks, tells, closes)).await?;
        let locked = closed.and(locked)?;
        // A suspended node needs its record back before it can read the catalog, and this one may be among them.
        if locked.iter().any(|lessee| lessee.is_suspended || lessee.started.is_none()) {
            return Err(SqlError::conflict("a node has left or returned during the schema change"));
        }
        let mut has_heard = locked.iter().all(|lessee| attempt.lessees.contains(lessee));
        attempt.lessees = locked;
        let newest = match newest {
            Some(newest) => newest,
            None => {
                let found = CatalogStore::version(&attempt.txn).await.map_err(catalog_error)?;
                self.follow_version(txn, found, change.changes).await?
            }
        };
        for announced in 1.. {
            if !is_told? {
                break;
            }
            // Another announcement is cheaper than a commit that comes too late.
            let needed = self.timestamp()? + (lead + margin / 4).into();
            if attempt.at().is_none_or(|at| has_heard && needed <= at) {
                return Ok(Some((attempt, newest)));
            }
            if announced == ANNOUNCEMENTS_MAX {
                break;
            }
            let delay = self.pace.announcements().delays[0];
            let ahead = distances.farthest + 2 * delay + lead + margin;
            (is_told, has_heard) = (self.cancel.guard(attempt.tell(ahead, distances)).await?, true);
        }
        Ok(None)
    }

    /// Under the version's lock: waits until that version is in force, and recalls the regions' leases.
    async fn follow_version(
        &self,
        txn: &dyn KvTxn,
        found: CatalogVersion,
        changes: &[CatalogChange],
    ) -> Result<Arc<CatalogSnapshot>> {
        let newest = self.stored_catalog(found.version).await?;
        self.cancel.guard(self.wait_until(found.valid_from)).await??;
        self.recall_leases(txn, changes, &newest).await?;
        Ok(newest)
    }
}

impl FarCommit<'_> {
    fn at(&self) -> Option<Timestamp> {
        *self.told.lock()
    }

    /// Takes all these locks in one round, and returns the lessees.
    async fn lock(
        &self,
        claims: Option<&Claims>,
        footprint: &Footprint,
        wait: LockWait,
    ) -> Result<Vec<Lessee>> {
        let claimed = async {
            match claims {
                Some(claims) => claims.lock_at_once(self.kv, wait).await,
                None => Ok(()),
            }
        };
        let lessees = self.services.cluster.lock_lessees(self.kv, wait);
        let (claimed, fetched, lessees) = join3(claimed, self.txn.fetch(footprint, wait), lessees).await;
        match claimed.and(fetched.and(lessees).map_err(CatalogError::Kv)) {
            Err(CatalogError::Kv(KvError::LockNotAvailable)) => {
                Err(SqlError::conflict("another schema change holds a lock that this one needs"))
            }
            locked => locked.map_err(catalog_error),
        }
    }

    /// Tells the lessees a new fence instead of the last one. Returns `false` if one does not answer.
    async fn tell(&self, ahead: Duration, distances: Distances) -> Result<bool> {
        let services = self.services;
        self.withdraw();
        let begun = services.timestamp()?;
        let at = services.pace.announcements().choose(begun + ahead.into(), services.cluster.local_node());
        *self.told.lock() = Some(at);
        let told = join(services.cluster.tell_lessees(&self.lessees, at), services.catalog.heed_fence(at));
        let told = tokio::time::timeout(distances.farthest + ANSWER_WITHIN, told).await;
        if !matches!(told, Ok((Ok(()), Ok(())))) {
            return Ok(false);
        }
        let delay =
            Duration::from(services.timestamp()?.max(begun).since(begun)).saturating_sub(distances.farthest);
        let mut past = services.pace.announcements();
        past.delays = [delay, past.delays[0]];
        Ok(true)
    }

    fn withdraw(&self) {
        let told = self.told.lock().take();
        if let Some(at) = told {
            self.tell_failure(ChangeAttempt { at, version: 0, records: Bytes::new() });
        }
    }

    fn tell_failure(&self, attempt: ChangeAttempt) {
        self.services.catalog.withdraw_fence(attempt.at);
        self.services.cluster.tell_outcome(&self.lessees, attempt, false);
    }

    /// The transaction, with the records that were fetched along with the locks.
    pub(crate) fn txn(&self) -> &dyn KvTxn {
        &self.txn
    }

    /// The activation that the lessees were told.
    pub(crate) fn activation(&self) -> Option<Activation> {
        let ahead = meridian_types::Duration::ZERO;
        self.at().map(|at| Activation { at, ahead, tells_need: false, is_stored: false })
    }

    /// Precedes the commit. From here on, only a known failure may withdraw the fence.
    pub(crate) fn keep_fence(&self) {
        self.told.lock().take();
    }

    /// Sends the outcome of the activation `at` on its way.
    pub(crate) fn tell_outcome(&self, at: Timestamp, version: u64, is_committed: bool) {
        let attempt = ChangeAttempt { at, version, records: self.txn.records() };
        match is_committed {
            true => self.services.cluster.tell_outcome(&self.lessees, attempt, true),
            false => self.tell_failure(attempt),
        }
    }

    /// Waits until no node plans without the version. Lessees must confirm it, unless they have heard of its fence.
    /// Ignores cancellation.
    pub(crate) async fn in_force(&self, stored: CatalogVersion, is_fenced: bool) -> Result<()> {
        let (services, records) = (self.services, self.txn.records());
        let published = async {
            match is_fenced {
                true => Ok(()),
                false => {
                    services.cluster.publish_records(&self.lessees, stored.version, records.clone()).await
                }
            }
        };
        let adopted = services.catalog.adopt(stored.version, &records);
        let (adopted, published, waited) =
            join3(adopted, published, services.wait_until(stored.valid_from)).await;
        adopted.map_err(catalog_error).and(published.map_err(sql_error)).and(waited)
    }
}

impl Drop for FarCommit<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_attempts_have_the_same_activation() {
        let (least, mut one, mut other) =
            (Timestamp::from_nanos(1 << 30), Announcements::default(), Announcements::default());
        let chosen = [
            one.choose(least, NodeId::new(1)),
            other.choose(least, NodeId::new(2)),
            one.choose(least, NodeId::new(1)),
        ];
        assert!(least < chosen[0] && chosen[0] < chosen[1] && chosen[1] < chosen[2], "{chosen:?}");
    }
}
