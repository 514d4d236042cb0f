//! Holds a standby to one history of its primary (H-1, docs/decisions/0108).
//!
//! Each request names the last run that the standby knows, and the primary answers only if it has all of that run.

use meridian_kv::Rewind;
use meridian_kv_api::{Kv, Runs};
use meridian_rpc::site::proto::{FollowReply, FollowRequest};
use meridian_standby::planted::{Bug, is_planted};
use meridian_types::{Span, Timestamp};

use super::tenure::Tenure;
use super::wire::malformed;
use crate::{Site, SiteError};

pub(super) const FORKED: &str = "the primary has lost commits that the standby has: run `meridian standby rejoin` or `promote` on the standby";

/// The primary's last step before it hands versions out. It vouches for a round, whose pages then need only the check.
pub(super) async fn attest(
    site: &Site,
    request: &FollowRequest,
    reply: FollowReply,
) -> Result<FollowReply, SiteError> {
    if request.run != 0 && site.gateway.site().runs.is_none() {
        // Another node may have just begun the first run.
        site.gateway.refresh_site().await?;
    }
    let runs = if reply.until > 0 && !is_planted(Bug::RoundNotVouched) {
        site.gateway.vouch(Timestamp::from_nanos(reply.until)).await?
    } else if request.run != 0 || reply.until > 0 {
        site.gateway.refresh_site().await?;
        site.gateway.site().runs.clone()
    } else {
        return Ok(reply);
    };
    let has_run = |runs: &Runs| runs.has(request.run, Timestamp::from_nanos(request.run_end));
    if request.run != 0 && !runs.as_ref().is_some_and(has_run) {
        let runs = runs.as_ref().map(Runs::encode).unwrap_or_default();
        return Ok(FollowReply { has_forked: true, runs, ..FollowReply::default() });
    }
    Ok(FollowReply { runs: runs.map(|runs| runs.since(request.run).encode()).unwrap_or_default(), ..reply })
}

/// The primary's history, as the holder of the ingest lease knows it. Each commit of the progress stores it.
#[derive(Clone)]
pub(super) struct Followed {
    /// They cover every round that was fetched.
    pub(super) runs: Option<Runs>,
    /// See [`meridian_standby::SiteState::forked_at`].
    pub(super) forked_at: Option<Timestamp>,
    /// An earlier holder may have ingested rounds up to here, and died before it stored their runs.
    pub(super) unrecorded_until: Option<Timestamp>,
}

fn runs_in(reply: &FollowReply) -> Result<Option<Runs>, SiteError> {
    (!reply.runs.is_empty()).then(|| Runs::decode(&reply.runs).ok_or_else(malformed)).transpose()
}

impl Tenure {
    /// The header of a request for versions.
    pub(super) fn header_with_run(&self) -> FollowRequest {
        let last = self.followed.lock().runs.as_ref().map(Runs::last);
        let (run, run_end) = last.map_or((0, 0), |last| (last.id, last.end.as_nanos()));
        FollowRequest { run, run_end, ..self.header.clone() }
    }

    /// Notes a fork, and returns the error that holds the stage up.
    pub(super) fn forked(&self, reply: &FollowReply) -> SiteError {
        let theirs = runs_in(reply).ok().flatten();
        let mut followed = self.followed.lock();
        let shared = followed.runs.as_ref().zip(theirs).map(|(own, theirs)| own.shared_until(&theirs));
        if followed.forked_at.replace(shared.unwrap_or_default()).is_none() {
            tracing::error!("{FORKED}");
        }
        SiteError::Refused(FORKED.into())
    }

    /// Takes in the runs of a round that follows `after`, before any of its versions is ingested.
    pub(super) async fn adopt_runs(&self, reply: &FollowReply, after: Timestamp) -> Result<(), SiteError> {
        let Followed { runs, unrecorded_until, .. } = self.followed.lock().clone();
        let runs = match (runs, runs_in(reply)?) {
            _ if reply.has_forked => return Err(self.forked(reply)),
            (None, theirs) => theirs,
            // The primary was set back to a release without runs.
            (Some(_), None) => return Err(self.forked(reply)),
            (Some(own), Some(theirs)) => {
                let run = own.last().id;
                if theirs.last().id != run && unrecorded_until.is_some_and(|end| !theirs.has(run, end)) {
                    self.erase_rounds_above(after).await?;
                }
                Some(own.continued(&theirs))
            }
        };
        *self.followed.lock() = Followed { runs, forked_at: None, unrecorded_until: None };
        Ok(())
    }

    /// Erases the unfinished rounds of an earlier holder, which may have come from a history that was lost since.
    async fn erase_rounds_above(&self, cut: Timestamp) -> Result<(), SiteError> {
        let rewind = Rewind { span: Span::ALL, cut, upto: Timestamp::MAX, is_full: false };
        let closed = self.site.gateway.rewind(rewind, &|| self.lease_end()).await?;
        self.progress.lock().ingested(closed);
        // A delayed duplicate of the request could otherwise erase the next rounds.
        self.site.wait_past(self.lease_end()).await;
        Ok(())
    }
}
