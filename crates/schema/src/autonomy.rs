//! Schema changes of databases with regional autonomy (docs/decisions/0138).
//!
//! ```text
//!   wait for absent regions, without a lock -> ... -> lock the version -> recall the regions' leases -> announce
//! ```
//! Only the recall is needed for safety. The wait before it keeps other changes from queueing behind this one.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use meridian_catalog::autonomy::{Leases, Recall};
use meridian_catalog::{AutonomyScope, CatalogChange, CatalogSnapshot, DatabaseId, Regions};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{ClockInfo, FAR_ROUND_TRIP, KvTxn, SiteRole};
use meridian_types::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use crate::DdlServices;

/// A region whose shard takes longer to answer counts as absent.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long SET REGIONAL AUTONOMY waits for the first leases.
const LEASED_WITHIN: Duration = Duration::from_secs(30);
/// A region needs a majority of a shard's three voters.
const NODES_MIN: usize = 3;

fn refusal(message: String, hint: &'static str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint)
}

/// `true` unless the node needs time masters in other regions for a majority.
fn has_near_masters(clock: &ClockInfo) -> bool {
    let near =
        clock.sources.iter().filter(|source| Duration::from_nanos(source.round_trip_ns) < FAR_ROUND_TRIP);
    clock.sources.is_empty() || 2 * near.count() > clock.sources.len()
}

impl DdlServices {
    /// Refuses autonomy that the cluster cannot give: when it is set, and for each region that is added later.
    pub(crate) async fn check_autonomy(
        &self,
        before: Option<&Regions>,
        after: Option<&Regions>,
    ) -> Result<()> {
        let Some(after) = after.filter(|after| after.autonomy.is_some()) else { return Ok(()) };
        if self.kv.site_role() != SiteRole::Alone {
            let message = "a cluster with a standby cannot have regional autonomy".to_owned();
            return Err(refusal(message, "End the pair with `meridian standby detach`.")
                .with_detail("A region that is cut off would go on committing after a failover."));
        }
        let checked = before.filter(|before| before.autonomy.is_some());
        let new: Vec<&String> =
            after.all.iter().filter(|r| checked.is_none_or(|c| !c.all.contains(*r))).collect();
        if new.is_empty() {
            return Ok(());
        }
        let (nodes, clocks) =
            self.cancel.guard(futures::future::join(self.cluster.nodes(), self.cluster.clocks())).await?;
        let (nodes, clocks) = (nodes.map_err(sql_error)?, clocks.map_err(sql_error)?);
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
            if let Some(clock) =
                clocks.iter().find(|clock| here.contains(&clock.node) && !has_near_masters(clock))
            {
                let message = format!("regional autonomy needs time masters in region \"{region}\"");
                return Err(refusal(message, "Give its nodes time masters of their own, or --clock system.")
                    .with_detail(format!(
                        "Most masters of node {} are {FAR_ROUND_TRIP:?} away or more.",
                        clock.node.get()
                    )));
            }
        }
        Ok(())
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
                "region \"{region}\" is cut off, and keeps the old passwords and rights for up to {} s",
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
