//! How a standby follows its primary (docs/decisions/0084).
//!
//! ```text
//!   primary                      standby, at the holder of the ingest lease
//!   serve  <-- Round ----------  rounds: fetch -> ingest --+
//!          <-- Read -- pull <--  copies -------------------+--> progress -> tenure: commit F
//!   news   <-- Tell ---------------------------------------------------------------+--> all nodes
//! ```
//! The primary stores nothing about its standby's progress, so any of its nodes answers any request.

mod check;
mod copies;
mod history;
mod lost;
mod news;
mod pull;
mod records;
mod rounds;
mod serve;
mod tenure;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError};
use meridian_rpc::site::proto::follow_request::Kind;
use meridian_rpc::site::proto::{FollowReply, FollowRequest};
use meridian_standby::{SiteState, Step};
use meridian_types::Timestamp;

use crate::{Site, SiteError};

pub(crate) use check::is_equal_at;
pub(crate) use lost::{give_up_tentative, write_lost};
pub(crate) use news::Waiting;
pub(crate) use records::{copy_anew, lease_end, progress_key};

/// The pause before a failed step is repeated.
const AGAIN: Duration = Duration::from_millis(100);

/// Does this node's part of following, in whichever role the site has.
pub(crate) async fn run(site: Arc<Site>) {
    loop {
        let state = site.gateway.site_state();
        tokio::select! {
            biased;
            () = part_ends(&site, part_of(state.as_ref())) => {}
            () = play(&site, state.as_ref()) => {}
        }
    }
}

fn part_of(state: Option<&SiteState>) -> Option<(Step, u128, u64)> {
    state.map(|state| (state.step, state.pair, state.view))
}

async fn part_ends(site: &Site, part: Option<(Step, u128, u64)>) {
    loop {
        let seen = site.gateway.site();
        if part_of(site.gateway.site_state().as_ref()) != part {
            return;
        }
        site.gateway.site_changed(&seen).await;
    }
}

async fn play(site: &Arc<Site>, state: Option<&SiteState>) {
    match state {
        Some(state) if state.follows() => tenure::compete(site, state).await,
        Some(state) if state.is_followed() || state.step == Step::Alone => {
            futures::join!(news::nudge(site), copies::finish_abandons(site));
        }
        _ => std::future::pending().await,
    }
}

/// Answers one request.
pub(crate) fn handle(
    site: &Arc<Site>,
    request: FollowRequest,
) -> BoxFuture<'_, Result<FollowReply, SiteError>> {
    Box::pin(async move {
        match answer(site, request).await {
            Err(SiteError::Kv(KvError::SnapshotTooOld { .. })) => {
                Ok(FollowReply { is_too_old: true, ..FollowReply::default() })
            }
            reply => reply,
        }
    })
}

async fn answer(site: &Arc<Site>, mut request: FollowRequest) -> Result<FollowReply, SiteError> {
    let kind = request.kind.take().ok_or_else(wire::malformed)?;
    if matches!(kind, Kind::Check(_)) {
        return check::check(site).await.map_err(|error| SiteError::Refused(error.to_string()));
    }
    // This node may not have heard of a change of roles yet.
    if admit(site, &request, &kind).is_err() {
        site.gateway.refresh_site().await?;
        admit(site, &request, &kind)?;
    }
    let mut reply = FollowReply::default();
    match kind.clone() {
        // Such a round asks only for the time.
        Kind::Round(round) if round.after == 0 => reply = serve::round(site, round).await?,
        // A time shift has begun a new history, which must not pass for a horizon that the standby has fallen below.
        Kind::Round(round) if request.run != 0 && round.after < site.gateway.past_begins().as_nanos() => {
            reply = history::attest(site, &request, reply).await?
        }
        Kind::Round(round) => {
            reply = history::attest(site, &request, serve::round(site, round).await?).await?
        }
        Kind::Read(read) => reply = history::attest(site, &request, serve::read(site, read).await?).await?,
        Kind::Verdict(verdict) => check::heed_verdict(site, &request, verdict).await?,
        Kind::Bounds(span) => reply.bounds = serve::bounds(site, span.into()).await?,
        Kind::Digest(digest) => reply.is_equal = check::has_digest(site, digest).await?,
        Kind::Pull(pull) => reply = pull::pull(site, &request, pull).await?,
        Kind::Tell(news) => news::spread(site, &request, news),
        Kind::Note(news) => news::note(site, request.view, news),
        Kind::Nudge(at) => site.waiting.raise(Timestamp::from_nanos(at)),
        Kind::Check(_) => {}
    }
    // A site that has left its pair announces no fills, so its later schema changes must not reach the standby.
    let catalog = SystemKey::CatalogVersion.encode();
    if reply.versions.iter().any(|version| version.key[..] == *catalog.as_bytes()) {
        site.gateway.refresh_site().await?;
    }
    // The role or the cluster version may have changed during the reads.
    admit(site, &request, &kind)?;
    Ok(reply)
}

fn admit(site: &Site, request: &FollowRequest, kind: &Kind) -> Result<(), SiteError> {
    let is_partner =
        |state: &SiteState| request.pair[..] == state.pair.to_be_bytes() && !state.other.is_empty();
    let Some(state) = site.gateway.site_state().filter(is_partner) else {
        return Err(SiteError::Refused("the cluster at that address is not paired with this one".into()));
    };
    let (name, version) = (&state.name, site.version.get());
    let refusal = match kind {
        Kind::Check(_) | Kind::Digest(_) | Kind::Verdict(_) => return Ok(()),
        Kind::Note(_) | Kind::Nudge(_) | Kind::Pull(_) => return Ok(()),
        _ if !state.is_followed() || state.view != request.view => {
            format!("site {name} is not the primary of view {}", request.view)
        }
        Kind::Round(_) | Kind::Read(_) if version.get() > request.version => {
            format!("site {name} has cluster version {version}: upgrade the standby, and raise its version")
        }
        _ => return Ok(()),
    };
    Err(SiteError::Refused(refusal))
}
