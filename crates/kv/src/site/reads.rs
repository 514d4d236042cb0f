//! The gate for reads. A read is checked before it is sent, and again before its rows are used: the process may have
//! stalled in between, while the site was rewound.

use std::sync::Arc;

use meridian_keys::{Scope, SystemKey, is_system_key, scope_of, shared_parts};
use meridian_kv_api::{ChangesPage, ChangesRequest, KvError, KvWrite, SiteRole};
use meridian_standby::planted::{Bug, is_planted};
use meridian_types::{Duration, Key, Span, Timestamp};

use crate::changes::Reach;
use crate::gateway::Core;

/// How long a standby lets a read above its frontier wait.
const FRONTIER_PATIENCE: std::time::Duration = std::time::Duration::from_secs(5);

/// The length of the schema lease that a read of the catalog can grant.
const SCHEMA_LEASE: Duration = Duration::from_secs(3);

/// The keys of one operation.
#[derive(Clone, Copy)]
pub(crate) enum Keys<'a> {
    Point(&'a Key),
    Points(&'a [Key]),
    Span(&'a Span),
    Spans(&'a [Span]),
    Writes(&'a [KvWrite]),
}

/// True if the gate applies to a key.
pub(crate) fn is_shared(key: &Key) -> bool {
    let is_forgotten = is_planted(Bug::SequenceBeyondLease)
        && matches!(SystemKey::decode(key.as_bytes()), Ok(SystemKey::Sequence(_)));
    scope_of(key.as_bytes()) == Scope::Shared && !is_forgotten
}

impl<'a> Keys<'a> {
    pub(crate) fn first(self) -> Option<&'a Key> {
        match self {
            Keys::Point(key) => Some(key),
            Keys::Points(keys) => keys.first(),
            Keys::Span(span) => Some(&span.start),
            Keys::Spans(spans) => spans.first().map(|span| &span.start),
            Keys::Writes(writes) => writes.first().map(|write| &write.key),
        }
    }

    pub(crate) fn has_shared(self) -> bool {
        match self {
            Keys::Point(key) => is_shared(key),
            Keys::Points(keys) => keys.iter().any(is_shared),
            Keys::Span(span) => is_shared(&span.start) || shared_parts(span).next().is_some(),
            Keys::Spans(spans) => spans.iter().any(|span| Keys::Span(span).has_shared()),
            Keys::Writes(writes) => writes.iter().any(|write| is_shared(&write.key)),
        }
    }

    /// True for single system keys, such as the catalog's version.
    pub(crate) fn are_records(self) -> bool {
        matches!(self, Keys::Point(key) | Keys::Points([key, ..]) if is_system_key(key.as_bytes()))
    }
}

impl Core {
    /// Precedes a strong read of the catalog. A node that is alone reads rows without looking at the site's lease, so it
    /// must get no schema lease that lasts longer.
    pub(crate) async fn cover_schema_lease(self: &Arc<Self>) -> Result<(), KvError> {
        let until = self.site.known.read().held_until();
        if self.site.role() == SiteRole::Alone && until < self.now()?.earliest() + SCHEMA_LEASE {
            self.refresh_site().await?;
        }
        Ok(())
    }

    /// Checks that the site serves reads. Returns the frontier on a standby.
    pub(crate) async fn check_readable(self: &Arc<Self>, tenure: u64) -> Result<Option<Timestamp>, KvError> {
        self.pass(move |known, now| known.readable(now, tenure)).await
    }

    /// Checks a read at `at`. Returns the safe time that its replica needs.
    pub(crate) async fn check_read(
        self: &Arc<Self>,
        tenure: u64,
        at: Timestamp,
    ) -> Result<Timestamp, KvError> {
        if self.site.own_frontier().is_some_and(|frontier| frontier < at) {
            let _late = tokio::time::timeout(FRONTIER_PATIENCE, self.site.await_frontier(at)).await;
        }
        self.pass(move |known, now| known.read(now, tenure, at)).await
    }

    /// [`Core::changes`] behind the gate.
    pub(crate) async fn gated_changes(
        self: &Arc<Self>,
        request: ChangesRequest,
        reach: Reach,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        let (tenure, until) = (self.site.tenure(), request.until);
        if self.site.is_plain() || !Keys::Span(&request.span).has_shared() {
            return self.changes(request, reach, Timestamp::ZERO).await;
        }
        self.catch_up(until).await?;
        // A first copy has no earlier versions, so the changes before it would be incomplete.
        let after = request.after.at.min(until);
        let safe = self.check_read(tenure, until).await?;
        let page = self.changes(request, reach, safe).await?;
        self.check_read(tenure, after).await?;
        Ok(page)
    }
}
