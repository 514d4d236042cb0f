//! Fills and abandons behind the gate. Neither is a commit, so a primary announces them to its standby by records.
//!
//! ```text
//!   last fill -> settle -> put Filled -> the standby has copied the span, or is away -> delete Filled -> span is public
//!   put Abandoned -> abandon
//! ```

use std::future::poll_fn;
use std::task::Poll;

use bytes::{Buf, BufMut, Bytes};
use meridian_keys::{SystemKey, family};
use meridian_kv_api::{KvError, KvWrite, Locking, SiteRole};
use meridian_standby::planted::{Bug, is_planted};
use meridian_types::{Duration, FamilyMember, Key, Span, Timestamp};

use super::refresh::{malformed, next_page};
use super::writes::LOOK_EVERY;
use crate::gateway::Gateway;

/// A standby whose frontier is older counts as away, and no job waits for it.
const AWAY_AFTER: Duration = Duration::from_secs(10);

/// An `Abandoned` record stays until the frontier has passed it by this much.
const ABANDONED_FOR: Duration = Duration::from_secs(600);

/// Precedes the member of a span. No key has this length, so a build that knows no members refuses the record.
const MEMBER_FOLLOWS: [u8; 4] = [0xff; 4];

/// The value of a `Filled` or an `Abandoned` record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpanRecord {
    pub span: Span,
    /// See [`meridian_kv_api::Kv::abandon`].
    pub unread: bool,
    /// The time shortly before the record's commit.
    pub at: Timestamp,
}

impl SpanRecord {
    /// The stored form. A span without an end has an empty one.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![u8::from(self.unread)];
        out.put_u64(self.at.as_nanos());
        if self.span.member().is_some() && !is_planted(Bug::AnnouncementLacksMember) {
            let (storage, index) = FamilyMember::numbers(self.span.member());
            out.put_slice(&MEMBER_FOLLOWS);
            out.put_u32(storage);
            out.put_u32(index);
        }
        for key in [self.span.start.as_bytes(), self.span.end.as_ref().map_or(&[][..], Key::as_bytes)] {
            out.put_u32(key.len() as u32);
            out.put_slice(key);
        }
        out.into()
    }

    /// `None` if the bytes are no such record.
    pub fn decode(mut bytes: &[u8]) -> Option<SpanRecord> {
        let unread = bytes.try_get_u8().ok()? != 0;
        let at = Timestamp::from_nanos(bytes.try_get_u64().ok()?);
        let mut member = None;
        if let Some(rest) = bytes.strip_prefix(&MEMBER_FOLLOWS) {
            bytes = rest;
            member = Some(FamilyMember::from_numbers(bytes.try_get_u32().ok()?, bytes.try_get_u32().ok()?)?);
        }
        let mut key = || {
            let len = bytes.try_get_u32().ok()? as usize;
            (len <= bytes.len()).then(|| Key::new(bytes.copy_to_bytes(len)))
        };
        let (start, end) = (key()?, key()?);
        let span = Span::new(start, Some(end).filter(|end| *end != Key::MIN)).of_member(member);
        Some(SpanRecord { span, unread, at })
    }
}

impl Gateway {
    /// Reads the record anew. If the site is alone now, any later first copy sees what was settled before.
    async fn is_paired(&self) -> Result<bool, KvError> {
        if !self.is_gated || self.core.site.plain_until() == Timestamp::MAX {
            return Ok(false);
        }
        self.core.refresh_site().await?;
        Ok(self.core.site.role() != SiteRole::Alone)
    }

    async fn put(&self, key: &Key, value: Option<Bytes>) -> Result<(), KvError> {
        self.update(Vec::new(), |_| Ok(vec![KvWrite { key: key.clone(), value: value.clone() }])).await
    }

    /// See [`meridian_kv_api::Kv::settle_fills`].
    pub(crate) async fn settle_and_announce(&self, span: Span) -> Result<Timestamp, KvError> {
        let core = &self.core;
        let closed = core.settle(span.clone()).await?;
        core.show_fills(span.clone()).await?;
        if span.is_empty() || !self.is_paired().await? {
            return Ok(closed);
        }
        // The standby copies at or above the record's timestamp, where every replica must show the fills.
        core.wait_past(closed).await;
        let key = SystemKey::Filled(family::span_name(&span)).encode();
        self.put(&key, Some(SpanRecord { span, unread: false, at: core.now()?.latest() }.encode())).await?;
        self.await_copy(core.now()?.latest()).await;
        self.put(&key, None).await?;
        Ok(closed)
    }

    /// Waits while the standby copies the spans that were announced up to `at`. This only keeps its frontier moving:
    /// the frontier itself waits for the copy before it passes the record's deletion.
    async fn await_copy(&self, at: Timestamp) {
        let gate = &self.core.site;
        gate.want(at);
        loop {
            let changed = gate.changed.notified();
            let news = gate.known.read().news.clone();
            let is_away = news.frontier == Timestamp::ZERO || news.frontier + AWAY_AFTER < self.core.latest();
            if news.copied >= at || is_away || gate.role() != SiteRole::Primary {
                return;
            }
            let _quiet = tokio::time::timeout(LOOK_EVERY, changed).await;
        }
    }

    /// See [`meridian_kv_api::Kv::abandon`].
    pub(crate) async fn announce_and_abandon(&self, span: Span, unread: bool) -> Result<(), KvError> {
        let core = &self.core;
        core.check_spares_families(&span).await?;
        if span.is_empty() || !self.is_paired().await? {
            return core.abandon(span, unread).await;
        }
        let epoch = core.site.epoch();
        self.forget_announcements(&span).await?;
        let record = SpanRecord { span: span.clone(), unread, at: core.now()?.latest() };
        self.put(&SystemKey::Abandoned(family::span_name(&span)).encode(), Some(record.encode())).await?;
        // Each request names the end of the present lease, which is renewed before any more are sent.
        let lease_end = parking_lot::Mutex::new(Timestamp::ZERO);
        let lease = || *lease_end.lock();
        let mut abandoning = std::pin::pin!(core.abandon_within(span, unread, &lease));
        loop {
            let flight = core.admit(epoch, Timestamp::ZERO, Timestamp::MAX).await?;
            let limit = flight.limit;
            *lease_end.lock() = limit;
            let within_lease = poll_fn(|cx| match core.latest() <= limit {
                true => abandoning.as_mut().poll(cx).map(Some),
                false => Poll::Ready(None),
            });
            if let Some(outcome) = within_lease.await {
                return outcome.map(|()| flight.end());
            }
        }
    }

    /// Deletes the `Filled` records that a dead job has left within `abandoned`, and old `Abandoned` records.
    async fn forget_announcements(&self, abandoned: &Span) -> Result<(), KvError> {
        let frontier = self.core.site.known.read().news.frontier;
        let (snapshot, mut old) = (self.core.present(), Vec::new());
        for (span, is_filled) in [(SystemKey::all_filled(), true), (SystemKey::all_abandoned(), false)] {
            // One page is enough: each call adds one record.
            let page = next_page(&snapshot, &mut Some(span), Locking::PLAIN).await?;
            for (key, value) in page.unwrap_or_default() {
                let record = SpanRecord::decode(&value).ok_or_else(|| malformed("a span"))?;
                let is_old = match is_filled {
                    true => abandoned.contains_span(&record.span),
                    false => record.at + ABANDONED_FOR < frontier,
                };
                if is_old {
                    old.push((key, value));
                }
            }
        }
        let (keys, values): (Vec<Key>, Vec<Bytes>) = old.into_iter().unzip();
        let delete = |stored: Vec<Option<Bytes>>| {
            let unchanged = (0..keys.len()).filter(|at| stored[*at].as_ref() == Some(&values[*at]));
            Ok(unchanged.map(|at| KvWrite { key: keys[at].clone(), value: None }).collect())
        };
        self.update(keys.clone(), delete).await
    }
}
