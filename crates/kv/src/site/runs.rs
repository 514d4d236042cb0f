//! Stores the runs of the cluster's history, and vouches for them (docs/decisions/0108).
//!
//! Runs are site keys: a shared commit would wait for the standby's round, and is refused during a switch-over.

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadWriteOptions, Reads, Runs};
use meridian_standby::planted::{Bug, is_planted};
use meridian_standby::{SiteState, Step};
use meridian_types::{Gate, Key, Timestamp, TtInterval};

use super::SITE_LEASE;
use super::known::Known;
use super::refresh::{malformed, state_of};
use crate::gateway::Gateway;
use crate::repair::Attempts;

/// The keys and values of [`Runs`]. The last run has a key of its own, since each round of a standby rewrites it.
pub struct StoredRuns;

impl StoredRuns {
    /// The keys, in the order of the other functions' values.
    pub fn keys() -> [Key; 2] {
        ["runs.earlier", "runs.last"].map(|name| SystemKey::SiteNote(name.into()).encode())
    }

    /// `None` if the cluster has never vouched.
    ///
    /// # Errors
    /// The values are malformed.
    pub fn decode(values: &[Option<Bytes>]) -> Result<Option<Runs>, KvError> {
        let bytes = values.iter().flatten().map(|value| &value[..]).collect::<Vec<_>>().concat();
        (!bytes.is_empty()).then(|| Runs::decode(&bytes).ok_or_else(|| malformed("the runs"))).transpose()
    }

    /// The writes that replace the `stored` values by those of `runs`.
    pub fn writes(stored: &[Option<Bytes>], runs: Option<&Runs>) -> Vec<KvWrite> {
        let values = runs.map(Runs::encode_apart).unwrap_or_default();
        let values = values.map(|value| Some(value).filter(|value| !value.is_empty()));
        let writes = Self::keys().into_iter().zip(values).map(|(key, value)| KvWrite { key, value });
        writes.zip(stored).filter(|(write, old)| write.value != **old).map(|(write, _)| write).collect()
    }
}

/// The time since which this node can tell that the cluster has lost nothing. If `stored` is merely out of date, its
/// transaction does not commit.
fn awake_since(known: &Known, stored: &Runs, now: TtInterval) -> Timestamp {
    if is_planted(Bug::RunExtendedAcrossStart) {
        return Timestamp::ZERO;
    }
    let has_gone_back = known.runs.as_ref().is_some_and(|seen| stored.last().end < seen.last().end);
    if has_gone_back || now.earliest() > known.until { now.earliest() } else { known.woke }
}

impl Gateway {
    /// An id for a new run. The time sets it apart from those of a clone, whose generator may be in the same state.
    pub fn new_run_id(&self) -> u64 {
        (self.core.random() ^ self.core.latest().as_nanos()).max(1)
    }

    /// True from cluster version 4 on. Stored runs prove that version to a node that has not heard of it yet.
    fn keeps_runs(&self) -> bool {
        self.core.is_open(Gate::History) || self.core.site.status().runs.is_some()
    }

    /// The time since which this node has heeded the site's record without a break.
    pub fn woke(&self) -> Timestamp {
        self.core.site.known.read().woke
    }

    /// Changes the site's record and its runs in one transaction, and returns the runs. The reads are validated instead of
    /// locked: the locks of a node that dies would hold up all rounds for seconds.
    async fn update_runs(
        &self,
        change: impl Fn(&mut SiteState, Option<Runs>) -> Result<Option<Runs>, KvError>,
    ) -> Result<Option<Runs>, KvError> {
        let (gateway, site) = (self.ungated(), SystemKey::Site.encode());
        let keys: Vec<Key> = [site.clone()].into_iter().chain(StoredRuns::keys()).collect();
        let (mut attempts, mut retry_of, mut runs) = (Attempts::of(&gateway), None, None);
        loop {
            let txn =
                gateway.begin(ReadWriteOptions { retry_of, reads: Reads::Proved, ..Default::default() });
            retry_of = txn.id();
            let written = async {
                let stored = txn.multi_get(keys.clone(), Locking::PLAIN).await?;
                let before = state_of(stored[0].clone())?.unwrap_or_else(|| SiteState::alone(0));
                let mut state = before.clone();
                runs = change(&mut state, StoredRuns::decode(&stored[1..])?)?;
                let mut writes = StoredRuns::writes(&stored[1..], runs.as_ref());
                if state != before {
                    let value = Some(before.changed(|next| *next = state).encode());
                    writes.push(KvWrite { key: site.clone(), value });
                }
                txn.write(writes).await
            };
            let written = written.await;
            if attempts.end(&*txn, written).await? {
                return Ok(runs);
            }
        }
    }

    /// See [`meridian_kv_api::Kv::vouch`].
    pub(crate) async fn vouch_until(&self, at: Timestamp) -> Result<Option<Runs>, KvError> {
        let core = &self.core;
        if !self.keeps_runs() {
            return Ok(None);
        }
        let lease_end = core.site.known.read().until;
        if core.now()?.latest() > lease_end {
            core.refresh_site().await?;
        }
        let vouch = |state: &mut SiteState, stored: Option<Runs>| {
            if state.step != Step::Alone && !state.is_followed() {
                return Err(KvError::Unavailable { detail: "this site is not the primary".into() });
            }
            let (now, id) = (core.now()?, self.new_run_id());
            let end = at.max(now.earliest());
            Ok(Some(match stored {
                Some(runs) => runs.vouched(awake_since(&core.site.known.read(), &runs, now), end, id),
                None => Runs::first(id, end),
            }))
        };
        let runs = self.update_runs(vouch).await?;
        let id = |runs: &Option<Runs>| runs.as_ref().map(|runs| runs.last().id);
        if id(&runs) != id(&core.site.status().runs) {
            core.refresh_site().await?;
        }
        Ok(runs)
    }

    /// Records that commits above `cut` may be lost. At a standby they may be ingested versions below its frontier.
    pub(crate) async fn cut_history(&self, cut: Timestamp) -> Result<(), KvError> {
        if !self.keeps_runs() {
            return Ok(());
        }
        let record = |state: &mut SiteState, stored: Option<Runs>| {
            if state.follows() {
                state.has_diverged = true;
                return Ok(stored);
            }
            let (now, id) = (self.core.now()?.earliest(), self.new_run_id());
            Ok(stored.map(|runs| runs.cut(cut, now, id)))
        };
        self.update_runs(record).await?;
        // Streams judge their slots by their own node's copy of the runs.
        self.core.wait_past(self.core.now()?.latest() + SITE_LEASE).await;
        self.core.refresh_site().await
    }
}
