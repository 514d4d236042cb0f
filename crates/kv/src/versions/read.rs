//! Versions and digests of a span, shard after shard. Leaders answer, because they know their recent keys.

use meridian_kv_api::KvError;
use meridian_shard::{Digest, ReadMode, ReadOp, ReadResult, Request, Response};
use meridian_tuning::tunable;
use meridian_types::{
    Key, KeyVersion, Span, Timestamp, VersionsPage, VersionsRequest, VersionsResume, limits,
};

use super::rest_of;
use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;

tunable! {
    /// Requests for one page of versions. A sparse span gives short pages, so that each comes within a lease.
    const REQUESTS_MAX: usize = 8, small = 2;

    /// Bytes of rows in one request for a digest, so that no thread of the leader is held for long.
    const DIGEST_STEP_BYTES: usize = 256 << 10, small = 256;
}

impl Core {
    pub(crate) async fn versions(&self, request: VersionsRequest) -> Result<VersionsPage, KvError> {
        let VersionsRequest { span, after, until, resume, max_bytes } = request;
        self.check_past(after.unwrap_or(until))?;
        let is_inside = |place: &VersionsResume| span.encloses(place.key.as_bytes());
        let first = resume.filter(|place| place.key >= span.start);
        let first = first.unwrap_or_else(|| VersionsResume::before(span.start.clone()));
        let mut page = VersionsPage { versions: Vec::new(), resume: Some(first).filter(is_inside) };
        let mut room = max_bytes.max(1);
        for requests in 0.. {
            let Some(VersionsResume { key, at: first_until }) =
                page.resume.take_if(|_| room > 0 && !REQUESTS_MAX.is_reached_by(requests))
            else {
                break;
            };
            let (unread, max_bytes) = (span.starting_at(key), room.min(limits::SCAN_PAGE_BYTES));
            let op = move |span| ReadOp::Versions { span, after, first_until, max_bytes };
            let (result, end) = self.read_first_shard(&unread, ReadMode::At(until), &op).await?;
            let ReadResult::Versions(found) = result else { return Err(unexpected("Versions", &result)) };
            room = room.saturating_sub(found.versions.iter().map(KeyVersion::bytes).sum());
            page.versions.extend(found.versions);
            page.resume = found.resume.or(end.map(VersionsResume::before)).filter(is_inside);
        }
        Ok(page)
    }

    pub(super) async fn digest(
        &self,
        span: Span,
        at: Timestamp,
        max_bytes: usize,
    ) -> Result<Digest, KvError> {
        let mode = ReadMode::Past { at, safe: self.now()?.latest() };
        let mut digest = Digest { checksum: 0, rows: 0, bytes: 0, rest: None };
        let parts: Vec<Span> = meridian_keys::shared_parts(&span).collect();
        for part in parts {
            let mut rest = Some(part);
            while let Some(unread) = rest {
                let limit_bytes =
                    DIGEST_STEP_BYTES.cap(max_bytes.max(1).saturating_sub(digest.bytes as usize));
                if limit_bytes == 0 {
                    return Ok(Digest { rest: Some(unread.start), ..digest });
                }
                let op = move |span| ReadOp::Digest { span, limit_bytes };
                let (result, end) = self.read_first_shard(&unread, mode, &op).await?;
                let ReadResult::Digest(found) = result else { return Err(unexpected("Digest", &result)) };
                digest.append(&found);
                rest = rest_of(&unread, found.rest.or(end));
            }
        }
        Ok(digest)
    }

    /// Reads the part of a span that lies in its first shard. Also returns the end of that part.
    async fn read_first_shard(
        &self,
        span: &Span,
        mode: ReadMode,
        op: &(dyn Fn(Span) -> ReadOp + Sync),
    ) -> Result<(ReadResult, Option<Key>), KvError> {
        self.require_standby_gate()?;
        // A local leader answers without a wait, so a long span would keep other tasks from this thread.
        tokio::task::yield_now().await;
        let mut tries = Tries::new();
        loop {
            let route = self.route(&span.start, &mut tries).await?;
            let part = span.intersect(&route.span);
            let make = || Request::Read { mode, ops: vec![op(part.clone())] };
            match self.ask(&route.shard, &mut tries, Resend::Always, &make).await {
                Ok(Response::Read { mut results, .. }) if results.len() == 1 => {
                    return Ok((results.remove(0), part.end.clone()));
                }
                Ok(other) => return Err(unexpected("a read for the other site", &other)),
                Err(Failure::Moved) => {}
                Err(failure) => return Err(failure.into()),
            }
            tries.pause(self, "the shards of a span keep moving").await?;
        }
    }
}
