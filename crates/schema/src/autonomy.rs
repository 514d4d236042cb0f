//! Schema changes of databases with regional autonomy (docs/decisions/0138).
//!
//! ```text
//!   wait for absent regions, without a lock -> ... -> lock the version -> recall the regions' leases -> announce
//! ```
//! Only the recall is needed for safety. The wait before it keeps other changes from queueing behind this one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meridian_catalog::autonomy::{Leases, Recall};
use meridian_catalog::{AutonomyScope, CatalogChange, CatalogSnapshot, DatabaseId, Regions};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{ClockInfo, FAR_ROUND_TRIP, KvTxn, SiteRole};
use meridian_types::{NodeId, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use crate::DdlServices;

/// A region whose shard takes longer to answer counts as absent.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long SET REGIONAL AUTONOMY waits for the first leases.
const LEASED_WITHIN: Duration = Duration::from_secs(30);
/// How often, and at which intervals, the round trips to time masters are looked at before a refusal.
const MASTER_LOOKS: usize = 5;
const MASTER_PAUSE: Duration = Duration::from_secs(1);
/// A region needs a majority of a shard's three voters.
const NODES_MIN: usize = 3;

fn refusal(message: String, hint: &'static str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint)
}

impl DdlServices {
    /// Fails in a cluster in which no region can have autonomy.
    pub(crate) fn check_cluster_for_autonomy(&self) -> Result<()> {
        if self.kv.site_role() != SiteRole::Alone {
            let message = "a cluster with a standby cannot have regional autonomy".to_owned();
            return Err(refusal(message, "End the pair with `meridian standby detach`.")
                .with_detail("A region that is cut off would go on committing after a failover."));
        }
        if self.kv.keeps_own_time() {
            let message = "a cluster that keeps its own time cannot have regional autonomy".to_owned();
            return Err(refusal(
                message,
                "Give each node a source of UTC, and run `meridian clock source utc`.",
            )
            .with_detail("A region that is cut off from the keepers would have no time."));
        }
        Ok(())
    }

    /// Refuses autonomy that the cluster cannot give: when it is set, and for each region that is added later.
    pub(crate) async fn check_autonomy(
        &self,
        before: Option<&Regions>,
        after: Option<&Regions>,
    ) -> Result<()> {
        let Some(after) = after.filter(|after| after.autonomy.is_some()) else { return Ok(()) };
        self.check_cluster_for_autonomy()?;
        let checked = before.filter(|before| before.autonomy.is_some());
        let new: Vec<&String> =
            after.all.iter().filter(|r| checked.is_none_or(|c| !c.all.contains(*r))).collect();
        if new.is_empty() {
            return Ok(());
        }
        let nodes = self.cancel.guard(self.cluster.nodes()).await?.map_err(sql_error)?;
        for region in new {
            let here: Vec<_> =
                nodes.iter().filter(|node| node.region == *region).map(|node| node.node).collect();
            if here.len() < NODES_MIN {
                let message = format!(
                    "regional autonomy needs {NODES_MIN} nodes in region \"{region}\", which has {}",
                    here.len()
                );
                return Err(refusal(message, "Start more nodes in that region."));
            }
            if self.has_far_masters(&here).await? {
                let message = format!("regional autonomy needs time masters in region \"{region}\"");
                return Err(refusal(message, "Give its nodes time masters of their own, or --clock system.")
                    .with_detail("Half of their masters or more are about as far away as another region."));
            }
        }
        Ok(())
    }

    /// `true` if one of these nodes needs masters in other regions for a majority. Masters name no region, so their
    /// round trips decide. A busy machine lengthens those, so each master's shortest one counts.
    async fn has_far_masters(&self, nodes: &[NodeId]) -> Result<bool> {
        let Some(distances) = self.distances() else { return Ok(false) };
        let far = FAR_ROUND_TRIP.max(distances.farthest / 4).as_nanos() as u64;
        let mut shortest: BTreeMap<String, u64> = BTreeMap::new();
        for _ in 0..MASTER_LOOKS {
            let mut clocks = self.cancel.guard(self.cluster.clocks()).await?.map_err(sql_error)?;
            clocks.retain(|clock| nodes.contains(&clock.node) && !clock.sources.is_empty());
            for source in clocks.iter().flat_map(|clock| &clock.sources) {
                let known = shortest.entry(source.master.clone()).or_insert(u64::MAX);
                *known = source.round_trip_ns.min(*known);
            }
            let near = |clock: &ClockInfo| clock.sources.iter().filter(|s| shortest[&s.master] < far).count();
            if clocks.iter().all(|clock| 2 * near(clock) > clock.sources.len()) {
                return Ok(false);
            }
            self.cancel.guard(sleep(MASTER_PAUSE)).await?;
        }
        Ok(true)
    }

    /// After a change of its regions, waits until each region of a database with autonomy holds its lease.
    pub(crate) async fn await_first_leases(&self, database: DatabaseId, regions: Option<&Regions>) {
        let Some(regions) = regions.filter(|regions| regions.autonomy.is_some()) else { return };
        for region in &regions.all {
            let leased = async {
                loop {
                    let mandate = Leases::mandate(&*self.kv, region).await;
                    if mandate.is_ok_and(|mandate| mandate.end_of(region, database) > Timestamp::ZERO) {
                        return;
                    }
                    sleep(LOOK_EVERY).await;
                }
            };
            // The change is committed, so a cancellation only ends the wait.
            if !matches!(self.cancel.guard(timeout(LEASED_WITHIN, leased)).await, Ok(Ok(()))) {
                let message =
                    format!("region \"{region}\" holds no lease yet, and would stop if it were cut off");
                return self.session.warn(SqlError::new(SqlState::WARNING, message));
            }
        }
    }

    /// `true` if the changes are likely to recall leases.
    pub(crate) fn recalls_leases(&self, changes: &[CatalogChange]) -> bool {
        !AutonomyScope::of(changes, &self.catalog.latest()).schema.is_empty()
    }

    /// Waits until each region that holds a lease on a changed schema answers, or has lost that lease.
    pub(crate) async fn await_regions(
        &self,
        changes: &[CatalogChange],
        catalog: &CatalogSnapshot,
    ) -> Result<()> {
        let schema = AutonomyScope::of(changes, catalog).schema;
        let (begun, mut has_told) = (Instant::now(), false);
        while let Some((region, left)) = self.cancel.guard(self.absent_holder(&schema, catalog)).await?? {
            let reason = format!(
                "region \"{region}\" is cut off, and its autonomy lasts for another {} s",
                left.as_secs()
            );
            if !std::mem::replace(&mut has_told, true) {
                self.note(format!("the change waits: {reason}"));
            }
            let explain = |error: SqlError| error.with_detail(format!("The change had to wait: {reason}."));
            self.check_wait(begun.elapsed()).map_err(explain)?;
            self.cancel.guard(sleep(LOOK_EVERY)).await.map_err(explain)?;
        }
        Ok(())
    }

    /// Warns the client if an absent region will keep rights that the changes replace.
    pub(crate) async fn warn_of_old_rights(
        &self,
        changes: &[CatalogChange],
        catalog: &CatalogSnapshot,
    ) -> Result<()> {
        let rights = AutonomyScope::of(changes, catalog).rights;
        if let Some((region, left)) = self.cancel.guard(self.absent_holder(&rights, catalog)).await?? {
            let message = format!(
                "region \"{region}\" is cut off, and keeps the old passwords and privileges for up to {} s",
                left.as_secs()
            );
            self.session.warn(SqlError::new(SqlState::WARNING, message));
        }
        Ok(())
    }

    /// A region that seems to be cut off and holds a lease on one of these databases, with the rest of that lease. Sends
    /// no message while all regions seem well.
    async fn absent_holder(
        &self,
        databases: &BTreeSet<DatabaseId>,
        catalog: &CatalogSnapshot,
    ) -> Result<Option<(String, Duration)>> {
        for (database, regions, _) in
            catalog.autonomous().filter(|(id, ..)| databases.contains(id)).collect::<Vec<_>>()
        {
            for region in &regions.all {
                let is_silent = self.kv.geography().nodes_in(region).is_empty();
                let has_failed = self.pace.absent_regions().contains(region);
                if !is_silent && !has_failed {
                    continue;
                }
                if !is_silent
                    && matches!(timeout(ANSWER_WITHIN, Leases::mandate(&*self.kv, region)).await, Ok(Ok(_)))
                {
                    self.pace.absent_regions().remove(region);
                    continue;
                }
                let until = Leases::ledger(&*self.kv).await.map_err(sql_error)?.end_of(region, database);
                let now = self.kv.now().map_err(sql_error)?.earliest();
                if until >= now {
                    return Ok(Some((region.clone(), until.since(now).into())));
                }
            }
        }
        Ok(None)
    }

    /// Ends all leases of regions on the schemas that the changes concern. The caller has locked the version `newest`.
    ///
    /// # Errors
    /// A conflict if a region does not answer. The next attempt then waits for it without locks.
    pub(crate) async fn recall_leases(
        &self,
        txn: &dyn KvTxn,
        changes: &[CatalogChange],
        newest: &CatalogSnapshot,
    ) -> Result<()> {
        let databases = AutonomyScope::of(changes, newest).schema;
        if databases.is_empty() {
            return Ok(());
        }
        let recalls =
            self.cancel.guard(Recall::begin(&*self.kv, txn, &databases)).await?.map_err(sql_error)?;
        let asked: Vec<_> =
            recalls.iter().map(|recall| timeout(ANSWER_WITHIN, recall.finish(&*self.kv))).collect();
        let mut used_until = Timestamp::ZERO;
        for (recall, answer) in recalls.iter().zip(self.cancel.guard(join_all(asked)).await?) {
            let Ok(Ok(until)) = answer else {
                self.pace.absent_regions().insert(recall.region.clone());
                return Err(SqlError::conflict(format!(
                    "region \"{}\" has not given up its lease",
                    recall.region
                )));
            };
            used_until = used_until.max(until);
        }
        self.cancel.guard(self.wait_until(used_until)).await?
    }
}
