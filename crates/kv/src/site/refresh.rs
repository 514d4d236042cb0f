//! Reads and changes the site's record, and keeps this node's lease on it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::SystemKey;
use meridian_kv_api::{
    KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest, ViewChange,
};
use meridian_standby::{FrontierRecord, History, SiteState};
use meridian_types::{Key, Span, Timestamp};

use super::known::Reading;
use super::{SITE_LEASE, StoredRuns};
use crate::gateway::{Core, Gateway};
use crate::limits::GIVE_UP_AFTER;
use crate::snapshot::Snapshot;

const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// Lets one refresh run at a time, and serve all who asked before it began.
#[derive(Default)]
pub(super) struct Refreshes {
    begun: AtomicU64,
    /// The number of the last one that succeeded.
    done: tokio::sync::Mutex<u64>,
}

pub(super) fn malformed(what: &str) -> KvError {
    KvError::Internal { detail: format!("the record of {what} is malformed") }
}

pub(super) fn state_of(stored: Option<Bytes>) -> Result<Option<SiteState>, KvError> {
    stored.map(|bytes| SiteState::decode(&bytes).ok_or_else(|| malformed("the site's role"))).transpose()
}

/// Reads the next page of a span, and leaves the rest in `rest`.
pub(super) async fn next_page(
    txn: &dyn KvTxn,
    rest: &mut Option<Span>,
    locking: Locking,
) -> Result<Option<Vec<(Key, Bytes)>>, KvError> {
    let Some(span) = rest.take() else { return Ok(None) };
    let page = txn.scan(ScanRequest { span, reverse: false, limit: usize::MAX, locking }).await?;
    *rest = page.resume;
    Ok(Some(page.rows.into_iter().collect()))
}

async fn read_history(txn: &dyn KvTxn) -> Result<Arc<[ViewChange]>, KvError> {
    let (mut rest, mut changes) = (Some(SystemKey::histories()), Vec::new());
    while let Some(rows) = next_page(txn, &mut rest, Locking::PLAIN).await? {
        for (_, value) in rows {
            let History { view, cut, lease_end, beginning } =
                History::decode(&value).ok_or_else(|| malformed("a view"))?;
            changes.push(ViewChange { number: view, cut, lease_end, beginning });
        }
    }
    Ok(changes.into())
}

impl Core {
    /// A snapshot of the present that passes the gate. It sees commits that are not answered yet, too.
    pub(super) fn present(self: &Arc<Self>) -> Snapshot {
        Snapshot::new(Arc::clone(self), ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
    }

    /// On return, the node heeds every record that was committed before the call.
    pub(super) fn refresh_site(self: &Arc<Self>) -> BoxFuture<'_, Result<(), KvError>> {
        let (core, before) = (Arc::clone(self), self.site.refreshes.begun.load(Ordering::SeqCst));
        let refresh = async move {
            let mut done = core.site.refreshes.done.lock().await;
            if *done <= before {
                let number = core.site.refreshes.begun.fetch_add(1, Ordering::SeqCst) + 1;
                let reading = core.read_site().await?;
                core.site.change(|known| known.adopt(reading));
                *done = number;
            }
            Ok::<(), KvError>(())
        };
        // Others queue behind this refresh, so it must not depend on a caller who may be slow to poll it.
        Box::pin(self.detached(async move {
            let late = |_| KvError::Unavailable { detail: "the system shard can't be read".into() };
            tokio::time::timeout(GIVE_UP_AFTER, refresh).await.map_err(late)?
        }))
    }

    async fn read_site(self: &Arc<Self>) -> Result<Reading, KvError> {
        let until = self.now()?.earliest() + SITE_LEASE;
        let snapshot = self.present();
        let keys = [[SystemKey::Site.encode(), SystemKey::Frontier.encode()], StoredRuns::keys()].concat();
        let mut values = snapshot.multi_get(keys, Locking::PLAIN).await?;
        let runs = StoredRuns::decode(&values.split_off(2))?;
        let decode = |bytes: Bytes| FrontierRecord::decode(&bytes).ok_or_else(|| malformed("the frontier"));
        let copy = values.pop().flatten().map(decode).transpose()?;
        let state = state_of(values.pop().flatten())?;
        let has_new_history = state.as_ref().is_some_and(|state| {
            let known = self.site.known.read();
            known.history.last().map_or(1, |last| last.number) != state.view
                || known.state.term != state.term
                || known.first_copy() != copy.map(|copy| copy.first_copy)
        });
        let history = if has_new_history { Some(read_history(&snapshot).await?) } else { None };
        let at = snapshot.read_timestamp().expect("a snapshot that was read has a timestamp");
        Ok(Reading { state, copy, runs, history, at, until })
    }
}

async fn keep_lease(core: Weak<Core>) {
    loop {
        tokio::time::sleep(REFRESH_EVERY).await;
        let Some(core) = core.upgrade() else { return };
        // The first reading is made on demand, when the cluster has its shards.
        let is_read = core.site.known.read().is_read();
        if is_read && let Err(error) = core.refresh_site().await {
            tracing::debug!(%error, "the site's record could not be read");
        }
    }
}

impl Gateway {
    /// Puts the gateway under the site's record. Call it once, before any transaction.
    pub fn hold_site(&self) {
        self.core.site.change(|known| known.until = Timestamp::ZERO);
        self.core.background(keep_lease(Arc::downgrade(&self.core)));
    }

    /// Takes the site's lineage and view from an old snapshot, unless they are known. The gate stays closed.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    pub fn recall_site<'a>(&'a self, snapshot: &'a dyn KvTxn) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let state = state_of(snapshot.get(SystemKey::Site.encode(), Locking::PLAIN).await?)?;
            let history = Some(read_history(snapshot).await?);
            let reading = Reading {
                state,
                copy: None,
                runs: None,
                history,
                at: Timestamp::ZERO,
                until: Timestamp::ZERO,
            };
            self.core.site.change(|known| {
                if !known.is_read() {
                    known.adopt(reading);
                }
            });
            Ok(())
        })
    }

    /// Reads the site's record, its frontier and the history of views. On return this node heeds them.
    ///
    /// # Errors
    /// The system shard or the clock cannot be read.
    pub fn refresh_site(&self) -> BoxFuture<'_, Result<Option<SiteState>, KvError>> {
        Box::pin(async move {
            self.core.refresh_site().await?;
            Ok(self.site_state())
        })
    }

    /// Changes the site's record in one transaction, and refreshes. `change` returns `None` to leave the record. It may
    /// run several times, also on its own result.
    ///
    /// # Errors
    /// Those of `change` and of the system shard. The record may have changed all the same.
    pub async fn update_site(
        &self,
        change: impl Fn(Option<SiteState>) -> Result<Option<SiteState>, KvError>,
    ) -> Result<Option<SiteState>, KvError> {
        let key = SystemKey::Site.encode();
        let write = |mut stored: Vec<Option<Bytes>>| {
            let next = change(state_of(stored.pop().flatten())?)?;
            Ok(Vec::from_iter(next.map(|next| KvWrite { key: key.clone(), value: Some(next.encode()) })))
        };
        self.update(vec![key.clone()], write).await?;
        self.refresh_site().await
    }
}
