//! The holder of the ingest lease: the one node of a standby that drives rounds and copies, and commits the frontier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_kv_api::Kv;
use meridian_rpc::site::proto::follow_request::Kind;
use meridian_rpc::site::proto::{FollowNews, FollowRequest};
use meridian_standby::SiteState;
use meridian_standby::frontier::{INGEST_LEASE, IngestLease, Progress};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::history::{FORKED, Followed};
use super::pull::PAGE_BYTES;
use super::records::Records;
use super::wire::{PROMPTLY, header, other_site, request, words};
use super::{AGAIN, news};
use crate::metrics::count;
use crate::{Site, SiteError};

/// The holder renews its lease and tells its news at least this often.
const BEAT: Duration = Duration::from_millis(400);

/// A frontier that is older counts as held.
const HELD_AFTER: Duration = Duration::from_secs(1);

const WARN_EVERY: Duration = Duration::from_secs(30);

/// Failures are common around a change of roles or leaders, so only a longer stall is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

const LOST: &str =
    "the primary has collected changes that the standby lacks: run `meridian standby rejoin` on the standby";

/// The activities that can hold up the frontier, the most telling first. The numbers are lanes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Fetch,
    Pull(usize),
    Copy(usize),
    Ingest,
    Abandon,
}

/// The time of the primary's last answer.
#[derive(Clone, Default)]
pub(super) struct Heard(Arc<Mutex<Timestamp>>);

impl Heard {
    pub(super) fn note(&self, site: &Site) {
        if let Ok(now) = site.gateway.now() {
            *self.0.lock() = now.latest();
        }
    }
}

pub(super) struct Tenure {
    pub(super) site: Arc<Site>,
    pub(super) header: FollowRequest,
    pub(super) number: u64,
    /// Has reached zero while the site is being cleared.
    pub(super) progress: Mutex<Progress>,
    pub(super) committed: watch::Sender<Progress>,
    pub(super) followed: Mutex<Followed>,
    pub(super) heard: Heard,
    pub(super) page_bytes: Mutex<usize>,
    lease_end: Mutex<Timestamp>,
    changed: Notify,
    waits: Mutex<BTreeMap<Stage, String>>,
    warned: Mutex<Option<Instant>>,
}

/// Takes the lease whenever it is free and the primary answers. Runs for ever.
pub(super) async fn compete(site: &Arc<Site>, state: &SiteState) {
    let (header, began) = (header(site, state), Instant::now());
    loop {
        match take_lease(site, &header).await {
            Ok(Some((records, previous))) => {
                Tenure::new(site, &header, records, previous).hold(previous.end).await
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "the ingest lease was not taken"),
        }
        // After a switch-over, synchronous commits wait for the first round.
        tokio::time::sleep((began.elapsed() / 8).clamp(AGAIN / 4, BEAT)).await;
    }
}

/// Returns the records with the new lease, and the one before.
async fn take_lease(
    site: &Arc<Site>,
    header: &FollowRequest,
) -> Result<Option<(Records, IngestLease)>, SiteError> {
    let Records { lease: seen, frontier, state, .. } = Records::read(site).await?;
    // The holder of an earlier view can commit nothing, and its ingests only repeat versions.
    if seen.view == header.view && !site.gateway.now()?.after(seen.end) {
        site.wait_past(seen.end).await;
        return Ok(None);
    }
    let told = FollowNews {
        frontier: frontier.unwrap_or_default().frontier.as_nanos(),
        has_forked: state.forked_at.is_some(),
        has_diverged: state.has_diverged,
        ..FollowNews::default()
    };
    let tell = request(site, header, Kind::Tell(told.clone()));
    if let Err(error) = site.call_any(&other_site(site), tell, PROMPTLY).await {
        news::note(site, header.view, FollowNews { held_by: error.to_string(), ..told });
        return Err(error);
    }
    let end = seen.end.max(site.gateway.now()?.latest() + INGEST_LEASE);
    let mine = IngestLease { end, tenure: seen.tenure + 1, holder: site.me.get().into(), view: header.view };
    let take = |records: &mut Records| {
        if records.follows(header) && records.lease == seen {
            records.lease = mine;
        }
    };
    let records = Records::update(site, take).await?;
    Ok((records.lease == mine).then_some((records, seen)))
}

impl Tenure {
    fn new(site: &Arc<Site>, header: &FollowRequest, records: Records, previous: IngestLease) -> Tenure {
        let progress = Progress::resume(records.frontier, records.progress);
        let followed = Followed {
            // Before its first copy, a site has only the runs of the empty cluster that it was.
            runs: records.runs.filter(|_| progress.is_some()),
            forked_at: records.state.forked_at,
            unrecorded_until: Some(previous.end).filter(|_| previous.view == header.view),
        };
        let progress = progress.unwrap_or_else(|| Progress::empty(Timestamp::ZERO));
        Tenure {
            site: Arc::clone(site),
            header: header.clone(),
            number: records.lease.tenure,
            progress: Mutex::new(progress.clone()),
            committed: watch::Sender::new(progress),
            followed: Mutex::new(followed),
            heard: Heard::default(),
            page_bytes: Mutex::new(PAGE_BYTES),
            lease_end: Mutex::new(records.lease.end),
            changed: Notify::new(),
            waits: Mutex::default(),
            warned: Mutex::default(),
        }
    }

    /// Follows until another node has the lease, or the site has another role.
    async fn hold(&self, previous_end: Timestamp) {
        tracing::info!(view = self.header.view, "this node drives the standby");
        let work = async {
            let is_new = self.progress.lock().reached == Timestamp::ZERO;
            while is_new && let Err(error) = self.begin_first_copy(previous_end).await {
                self.failed(Stage::Fetch, error.to_string()).await;
            }
            futures::join!(self.rounds().boxed(), self.copies().boxed(), self.abandons().boxed());
        };
        futures::future::select(self.commits().boxed(), work.boxed()).await;
    }

    async fn commits(&self) {
        loop {
            let _quiet = tokio::time::timeout(BEAT, self.changed.notified()).await;
            match self.commit().await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    count(&self.site.metrics.failures, 1);
                    tracing::debug!(%error, "the frontier was not committed");
                }
            }
        }
    }

    /// Stores progress, frontier and lease, and only then tells anyone (S-3). False if the tenure is over.
    async fn commit(&self) -> Result<bool, SiteError> {
        let progress = self.progress.lock().clone();
        // Read after the progress, so that the runs cover it.
        let followed = self.followed.lock().clone();
        // Shards of GLOBAL tables close timestamps ahead of the clock, and no read may have to wait for those.
        if progress.safe > self.site.gateway.now()?.latest() {
            self.site.wait_past(progress.safe).await;
        }
        let lease_end = *self.heard.0.lock() + INGEST_LEASE;
        let is_lost = self.waits.lock().values().any(|reason| reason == LOST);
        let store = |records: &mut Records| {
            if !records.is_held(&self.header, self.number) {
                return;
            }
            let is_spoilt = is_lost || followed.forked_at.is_some() || records.state.has_diverged;
            if is_spoilt && records.frontier.is_none() {
                // An unfinished copy is worth nothing, so it needs no operator's consent to go.
                return records.give_up();
            }
            records.lease.end = records.lease.end.max(lease_end);
            records.runs.clone_from(&followed.runs);
            records.state.forked_at = followed.forked_at;
            records.frontier = progress.record(records.frontier);
            records.progress = (!progress.is_plain()).then(|| progress.clone());
        };
        let records = Records::update(&self.site, store).await?;
        if !records.is_held(&self.header, self.number) {
            return Ok(false);
        }
        *self.lease_end.lock() = records.lease.end;
        let record = records.frontier.unwrap_or_default();
        let told = FollowNews {
            frontier: record.frontier.as_nanos(),
            safe: record.safe.as_nanos(),
            copied: progress.copied().as_nanos(),
            held_by: self.held_by(&progress).unwrap_or_default(),
            is_lost,
            has_forked: records.state.forked_at.is_some(),
            has_diverged: records.state.has_diverged,
            sender: 0,
        };
        news::spread(&self.site, &self.header, told.clone());
        self.tell(told);
        if self.committed.send_replace(progress).frontier().is_none() && records.frontier.is_some() {
            tracing::info!("the standby has copied the primary, and follows it");
        }
        Ok(true)
    }

    /// Tells the primary without waiting, so that the next commit is not a round trip late.
    pub(super) fn tell(&self, news: FollowNews) {
        let (site, heard) = (Arc::clone(&self.site), self.heard.clone());
        let tell = request(&site, &self.header, Kind::Tell(news));
        self.site.spawn(async move {
            if site.call_any(&other_site(&site), tell, PROMPTLY).await.is_ok() {
                heard.note(&site);
            }
        });
    }

    fn age(&self, at: Timestamp) -> Duration {
        self.site.gateway.now().map_or(Duration::MAX, |now| now.earliest().since(at).into())
    }

    fn held_by(&self, progress: &Progress) -> Option<String> {
        let is_held = self.age(progress.ceiling()) > HELD_AFTER;
        let waits = self.waits.lock();
        let wait = waits.iter().find(|(stage, _)| is_held || matches!(stage, Stage::Copy(_)));
        let copy = progress.held_by().and_then(|copy| copy.rest.first());
        let copy = || copy.map(|rest| format!("the copy of {}", words(rest)));
        let silence = || is_held.then(|| "the primary's answer".to_owned());
        wait.map(|(_, reason)| reason.clone()).or_else(copy).or_else(silence)
    }

    /// The committed end of the lease.
    pub(super) fn lease_end(&self) -> Timestamp {
        *self.lease_end.lock()
    }

    /// Changes the progress, and has it committed soon.
    pub(super) fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock());
        self.changed.notify_one();
    }

    /// Names the subject of a stage for operators, unless it has a failure to show.
    pub(super) fn waits_for(&self, stage: Stage, subject: String) {
        self.waits.lock().entry(stage).or_insert(subject);
    }

    pub(super) fn succeeded(&self, stage: Stage) {
        self.waits.lock().remove(&stage);
    }

    /// Reports a failure, and pauses before the next attempt.
    pub(super) async fn failed(&self, stage: Stage, reason: String) {
        count(&self.site.metrics.failures, 1);
        let is_stalled = self.age(self.committed.borrow().copied()) > WARN_AFTER;
        if is_stalled && self.warned.lock().is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *self.warned.lock() = Some(Instant::now());
            tracing::warn!(%reason, "the standby is held up");
        }
        // A fork ends only if the right data directories are put back.
        let pause = match is_stalled {
            _ if reason.ends_with(FORKED) => WARN_AFTER,
            true => BEAT,
            false => AGAIN,
        };
        self.waits.lock().insert(stage, reason);
        tokio::time::sleep(pause).await;
    }

    /// Reports that the primary's horizon has passed the standby. Its rows stay: they are the only copy at this site.
    pub(super) async fn fell_behind(&self, stage: Stage) {
        self.failed(stage, LOST.into()).await;
        tokio::time::sleep(WARN_AFTER).await;
    }
}
