//! The site keys of following. They change together, in transactions that also lock the site's role.

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv::StoredRuns;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, Runs};
use meridian_rpc::site::proto::FollowRequest;
use meridian_standby::frontier::{IngestLease, Progress};
use meridian_standby::{FrontierRecord, SiteState};
use meridian_types::{Key, Timestamp};
use parking_lot::Mutex;

use crate::{Site, SiteError};

/// The key of the unfinished copies and abandons.
pub(crate) fn progress_key() -> Key {
    SystemKey::SiteNote("progress".into()).encode()
}

/// The end of the ingest lease, from the value of its key.
pub(crate) fn lease_end(stored: Option<&[u8]>) -> Timestamp {
    stored.and_then(IngestLease::decode).unwrap_or_default().end
}

#[derive(Clone, Default)]
pub(super) struct Records {
    pub(super) lease: IngestLease,
    pub(super) frontier: Option<FrontierRecord>,
    pub(super) progress: Option<Progress>,
    /// The primary's, while the site follows.
    pub(super) runs: Option<Runs>,
    /// Only its flaws change here.
    pub(super) state: SiteState,
}

fn keys() -> Vec<Key> {
    let own = [SystemKey::Site, SystemKey::Frontier, SystemKey::IngestLease].map(|key| key.encode());
    own.into_iter().chain([progress_key()]).chain(StoredRuns::keys()).collect()
}

fn decoded<T>(stored: Option<&Bytes>, decode: fn(&[u8]) -> Option<T>) -> Result<Option<T>, KvError> {
    let malformed = || KvError::Internal { detail: "a record of the standby is malformed".into() };
    stored.map(|bytes| decode(bytes).ok_or_else(malformed)).transpose()
}

impl Records {
    fn decode(stored: &[Option<Bytes>]) -> Result<Records, KvError> {
        Ok(Records {
            state: decoded(stored[0].as_ref(), SiteState::decode)?.unwrap_or_default(),
            frontier: decoded(stored[1].as_ref(), FrontierRecord::decode)?,
            lease: decoded(stored[2].as_ref(), IngestLease::decode)?.unwrap_or_default(),
            progress: decoded(stored[3].as_ref(), Progress::decode)?,
            runs: StoredRuns::decode(&stored[4..])?,
        })
    }

    pub(super) async fn read(site: &Site) -> Result<Records, KvError> {
        let txn = site
            .gateway
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        Records::decode(&txn.multi_get(keys(), Locking::PLAIN).await?)
    }

    /// Applies `change` in one transaction and returns the outcome. It may run again, also on its own result.
    pub(super) async fn update(
        site: &Site,
        change: impl Fn(&mut Records) + Sync,
    ) -> Result<Records, KvError> {
        let outcome = Mutex::new(Records::default());
        let write = |stored: Vec<Option<Bytes>>| {
            let mut records = Records::decode(&stored)?;
            let before = records.state.clone();
            change(&mut records);
            records.state = before.changed(|state| state.clone_from(&records.state));
            let runs = StoredRuns::writes(&stored[4..], records.runs.as_ref());
            let values = [
                if records.state == before { stored[0].clone() } else { Some(records.state.encode()) },
                records.frontier.as_ref().map(FrontierRecord::encode),
                Some(records.lease.encode()),
                records.progress.as_ref().map(Progress::encode),
            ];
            *outcome.lock() = records;
            let writes = keys().into_iter().zip(values).map(|(key, value)| KvWrite { key, value });
            Ok(writes
                .zip(stored)
                .filter(|(write, old)| write.value != *old)
                .map(|(write, _)| write)
                .chain(runs)
                .collect())
        };
        site.gateway.update(keys(), write).await?;
        Ok(outcome.into_inner())
    }

    /// True while the site follows in the pair and view of `header`.
    pub(super) fn follows(&self, header: &FollowRequest) -> bool {
        self.state.follows()
            && self.state.view == header.view
            && header.pair[..] == self.state.pair.to_be_bytes()
    }

    /// True until the lease of that tenure is taken over or revoked.
    pub(super) fn is_held(&self, header: &FollowRequest, tenure: u64) -> bool {
        self.follows(header) && self.lease.tenure == tenure
    }

    /// Forgets all progress and revokes the lease. The next holder clears the site.
    pub(super) fn give_up(&mut self) {
        (self.frontier, self.progress, self.runs) = (None, None, None);
        self.state.clear_flaw();
        self.lease.tenure += 1;
    }
}

/// Makes a standby give up its rows and copy the primary again.
pub(crate) async fn copy_anew(site: &Arc<Site>) -> Result<(), SiteError> {
    let give_up = |records: &mut Records| {
        if records.state.follows() && (records.frontier.is_some() || records.state.flaw().is_some()) {
            records.give_up();
        }
    };
    Records::update(site, give_up).await?;
    site.gateway.refresh_site().await?;
    Ok(())
}
