//! Reads and changes the site's record.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::{SystemKey, region_leases_key};
use meridian_kv::StoredRuns;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, Runs};
use meridian_standby::{FrontierRecord, SiteState, Step};
use meridian_types::Timestamp;

use super::{Done, gateways};
use crate::{Site, follow};

/// The rest of the transaction that changes the record.
pub(super) struct Beside {
    pub(super) copy: Option<FrontierRecord>,
    pub(super) runs: Option<Runs>,
    pub(super) writes: Vec<KvWrite>,
}

impl Beside {
    pub(super) fn frontier(&self) -> Option<Timestamp> {
        self.copy.map(|copy| copy.frontier)
    }

    /// Makes a former primary follow from `frontier`, or copy everything if there is none.
    pub(super) fn follow_from(&mut self, frontier: Option<Timestamp>, safe: Timestamp) {
        self.runs = self.runs.take().zip(frontier).and_then(|(runs, frontier)| runs.until(frontier));
        let first_copy = self.copy.unwrap_or_default().first_copy;
        let value = frontier.map(|frontier| FrontierRecord { frontier, safe, first_copy }.encode());
        self.writes.push(KvWrite { key: SystemKey::Frontier.encode(), value });
        self.writes.push(KvWrite { key: follow::progress_key(), value: None });
    }
}

const HAS_AUTONOMY: &str = "a cluster with regional autonomy can have no standby: run ALTER DATABASE ... RESET REGIONAL AUTONOMY first";

/// Refuses a standby while regions hold leases on databases.
pub(super) async fn check_no_autonomy(site: &Site) -> Done {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
    let snapshot = site.gateway.ungated().begin_read_only(options);
    match snapshot.get(region_leases_key(), Locking::PLAIN).await? {
        Some(_) => super::refuse(HAS_AUTONOMY),
        None => Ok(()),
    }
}

fn unpaired(site: &Site) -> SiteState {
    SiteState::alone(site.config.cluster.get())
}

/// The record as this node last read it.
pub(super) fn cached(site: &Site) -> SiteState {
    site.gateway.site_state().unwrap_or_else(|| unpaired(site))
}

pub(super) async fn fresh(site: &Site) -> Done<SiteState> {
    Ok(site.gateway.refresh_site().await?.unwrap_or_else(|| unpaired(site)))
}

/// The present value of a key, in any role.
pub(super) async fn read(site: &Site, key: SystemKey) -> Done<Option<Bytes>> {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    let snapshot = site.gateway.ungated().begin_read_only(options);
    Ok(snapshot.get(key.encode(), Locking::PLAIN).await?)
}

/// Applies a rule in one transaction, and returns the record as it is afterwards. The rule may run again on its own
/// result.
pub(super) fn change<'a>(
    site: &'a Arc<Site>,
    rule: impl Fn(&mut SiteState, &mut Beside) + Send + Sync + 'a,
) -> BoxFuture<'a, Done<SiteState>> {
    Box::pin(async move { transact(site, &rule).await })
}

/// Like [`change`], but only while the record is in the term of `seen`.
pub(super) fn advance<'a>(
    site: &'a Arc<Site>,
    seen: &SiteState,
    rule: impl Fn(&mut SiteState, &mut Beside) + Send + Sync + 'a,
) -> BoxFuture<'a, Done<SiteState>> {
    let term = seen.term;
    change(site, move |state, beside| {
        if state.term == term {
            rule(state, beside);
        }
    })
}

/// Like [`change`], for news that is repeated and mostly changes nothing. The rule gets the frontier.
pub(super) async fn hear(
    site: &Arc<Site>,
    rule: impl Fn(&mut SiteState, Option<Timestamp>) + Send + Sync,
) -> Done {
    let known = cached(site);
    if known.changed(|state| rule(state, Some(Timestamp::MAX))) != known {
        change(site, |state, beside| rule(state, beside.frontier())).await?;
    }
    Ok(())
}

async fn transact(site: &Arc<Site>, rule: &(dyn Fn(&mut SiteState, &mut Beside) + Sync)) -> Done<SiteState> {
    let before = cached(site);
    let write = |mut stored: Vec<Option<Bytes>>| -> Result<Vec<KvWrite>, KvError> {
        let malformed = || KvError::Internal { detail: "the record of the site's role is malformed".into() };
        let region_leases = stored.pop().flatten();
        let stored_runs = stored.split_off(2);
        let copy = stored.pop().flatten().and_then(|bytes| FrontierRecord::decode(&bytes));
        let state = match stored.pop().flatten() {
            Some(bytes) => SiteState::decode(&bytes).ok_or_else(malformed)?,
            None => unpaired(site),
        };
        let mut beside = Beside { copy, runs: StoredRuns::decode(&stored_runs)?, writes: Vec::new() };
        let next = state.changed(|state| rule(state, &mut beside));
        // A region that is cut off would go on committing after a failover (S-2).
        if region_leases.is_some() && state.step == Step::Alone && next.step != Step::Alone {
            return Err(KvError::Unavailable { detail: HAS_AUTONOMY.into() });
        }
        if next != state {
            beside.writes.push(KvWrite { key: SystemKey::Site.encode(), value: Some(next.encode()) });
        }
        beside.writes.extend(StoredRuns::writes(&stored_runs, beside.runs.as_ref()));
        Ok(beside.writes)
    };
    site.gateway
        .ungated()
        .update(
            [[SystemKey::Site.encode(), SystemKey::Frontier.encode()], StoredRuns::keys()]
                .into_iter()
                .flatten()
                .chain([region_leases_key()])
                .collect(),
            write,
        )
        .await?;
    let after = fresh(site).await?;
    if after.step.name() != before.step.name() {
        tracing::info!(view = after.view, state = after.step.name(), "the site's role has changed");
    }
    let frees_commits = before.alone_until < before.lease_end && after.alone_until > before.alone_until;
    if after.term != before.term || frees_commits {
        gateways::notify(site);
    }
    Ok(after)
}
