//! Pages that are too large for a round. Each node of the standby reads some from the primary and ingests them.

use std::time::Duration;

use meridian_kv_api::KvError;
use meridian_rpc::site::proto::follow_request::Kind;
use meridian_rpc::site::proto::{
    FollowPiece, FollowPull, FollowRead, FollowReply, FollowRequest, FollowVersion,
};
use meridian_standby::frontier::Announcement;
use meridian_types::{KeyVersion, Timestamp};

use super::records::Records;
use super::tenure::{Stage, Tenure};
use super::wire::{
    announcements, ask_node, ask_other, from_wire, is_announcement, malformed, span_of, words,
};
use crate::metrics::count;
use crate::{Site, SiteError};

/// Pages in flight, for a round and again for a copy.
pub(super) const LANES: usize = 4;

pub(super) const PAGE_BYTES: usize = 2 << 20;

/// Pages shrink down to this after failures, so that a slow link or disk still gets one through within a lease.
const PAGE_BYTES_MIN: usize = 32 << 10;

/// A node that has failed a call gets no page for this long.
const SHUNNED_FOR: Duration = Duration::from_secs(10);

/// The outcome of one page.
pub(super) struct Pulled {
    pub(super) rest: Option<FollowPiece>,
    pub(super) announcements: Vec<(Timestamp, Announcement)>,
}

pub(super) async fn ingest(
    site: &Site,
    versions: &[FollowVersion],
    lease_end: Timestamp,
) -> Result<Timestamp, SiteError> {
    let versions: Vec<KeyVersion> = versions.iter().cloned().map(from_wire).collect();
    let bytes = versions.iter().map(KeyVersion::bytes).sum();
    let closed = site.gateway.ingest(versions, lease_end).await.map_err(|error| match error {
        KvError::Retry { .. } => SiteError::Refused("the ingest lease has ended".into()),
        error => SiteError::Refused(format!("the standby cannot ingest: {error}")),
    })?;
    count(&site.metrics.ingested_bytes, bytes);
    Ok(closed)
}

/// Does one page for the holder of the lease.
pub(super) async fn pull(
    site: &Site,
    header: &FollowRequest,
    pull: FollowPull,
) -> Result<FollowReply, SiteError> {
    let read = pull.read.ok_or_else(malformed)?;
    let mut reply = ask_other(site, header, Kind::Read(read.clone())).await?;
    if !reply.versions.is_empty() {
        // The lease is read after the page, which may have taken longer than a lease lasts.
        let records = Records::read(site).await?;
        if !records.is_held(header, pull.tenure) {
            return Err(SiteError::Refused("the ingest lease has passed to another node".into()));
        }
        if !is_wanted(&records, &read, &reply.versions[0].key) {
            return Err(SiteError::Refused("another node has ingested the page".into()));
        }
        reply.closed = ingest(site, &reply.versions, records.lease.end).await?.as_nanos();
        reply.versions.retain(|version| is_announcement(&version.key));
    }
    Ok(reply)
}

/// False once the page's round or copy is done. From then on tombstones above its versions may be collected, so a node
/// that stalled with the page would bring deleted rows back.
fn is_wanted(records: &Records, read: &FollowRead, first_key: &[u8]) -> bool {
    let until = Timestamp::from_nanos(read.until);
    if read.after.is_some() {
        return records.frontier.is_none_or(|record| record.frontier < until);
    }
    let mut copies = records.progress.iter().flat_map(|progress| &progress.copies);
    copies.any(|copy| copy.announced <= until && copy.span.contains(first_key))
}

impl Tenure {
    /// Has the first page of a piece ingested, and tries until it is. A copy (`round` is `None`) reads at the ceiling.
    pub(super) async fn pull(
        &self,
        lane: usize,
        piece: FollowPiece,
        round: Option<(Timestamp, Timestamp)>,
    ) -> Pulled {
        let stage = if round.is_some() { Stage::Pull(lane) } else { Stage::Copy(lane) };
        let subject = span_of(&piece).map(|span| words(&span)).unwrap_or_default();
        if round.is_some() {
            self.waits_for(stage, subject.clone());
        }
        loop {
            let max_bytes = *self.page_bytes.lock();
            let read = FollowRead {
                piece: Some(piece.clone()),
                after: round.map(|(after, _)| after.as_nanos()),
                until: round.map_or_else(|| self.committed.borrow().ceiling(), |(_, until)| until).as_nanos(),
                max_bytes: max_bytes as u64,
            };
            let pulled = self.deal(lane, read).await;
            let next_bytes = if pulled.is_ok() { max_bytes + max_bytes / 4 } else { max_bytes / 2 };
            *self.page_bytes.lock() = next_bytes.clamp(PAGE_BYTES_MIN, PAGE_BYTES);
            match pulled {
                Ok(Some(pulled)) => {
                    self.succeeded(stage);
                    return pulled;
                }
                Ok(None) => self.fell_behind(stage).await,
                Err(error) => self.failed(stage, format!("{subject}: {error}")).await,
            }
        }
    }

    /// `None` if the primary no longer has the versions.
    async fn deal(&self, lane: usize, read: FollowRead) -> Result<Option<Pulled>, SiteError> {
        let nodes = self.site.sound_nodes(SHUNNED_FOR);
        let pull = Kind::Pull(FollowPull { read: Some(read), tenure: self.number });
        let mut reply =
            ask_node(&self.site, nodes[lane % nodes.len()], &self.header_with_run(), pull).await?;
        if reply.has_forked {
            return Err(self.forked(&reply));
        }
        if reply.is_too_old {
            return Ok(None);
        }
        self.progress.lock().ingested(Timestamp::from_nanos(reply.closed));
        let rest = reply.rest.pop();
        rest.as_ref().map(span_of).transpose()?;
        Ok(Some(Pulled { rest, announcements: announcements(&reply.versions)? }))
    }
}
