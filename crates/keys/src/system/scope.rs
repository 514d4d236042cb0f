//! The division of the keyspace between a primary and its standby: keys that both have, and keys of each site's own.

use std::sync::LazyLock;

use meridian_types::{Key, Span, SpanSet};

use super::{
    ADVISORY_LOCK, COMMITTER, COPIES, Counter, FOLDER, FRONTIER, HOLD, INGEST_LEASE, LOCK_HOLDER, META, NODE,
    NOTIFICATIONS, PLACEMENT, SETTING, SITE, SITE_NOTE, STATEMENT, SYSTEM, SystemKey, VIEW, is_system_key,
    kind_span,
};
use crate::KeyBuilder;

/// Settings whose names begin like this describe the nodes of one site.
const SITE_SETTINGS: [&str; 2] = ["placement.", "version"];

/// Whether a standby copies a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Only the primary writes the key, and the standby has the same versions.
    Shared,
    /// Each site writes the key for itself.
    Site,
}

impl SystemKey {
    /// The key's scope. The match has no wildcard, so that a new kind of key must be judged. A new site key also
    /// needs its span in `SITE_SPANS`.
    pub fn scope(&self) -> Scope {
        match self {
            SystemKey::Setting(name) if SITE_SETTINGS.iter().any(|start| name.starts_with(start)) => {
                Scope::Site
            }
            SystemKey::Meta { .. }
            | SystemKey::Node(_)
            | SystemKey::Counter(Counter::Group | Counter::Node)
            | SystemKey::Placement(_)
            | SystemKey::Folder(_)
            | SystemKey::AdvisoryLock(_)
            | SystemKey::LockHolder { .. }
            | SystemKey::NotificationQueue(_)
            | SystemKey::Notification { .. }
            | SystemKey::Site
            | SystemKey::Statement { .. }
            | SystemKey::Frontier
            | SystemKey::IngestLease
            | SystemKey::SiteNote(_)
            | SystemKey::Hold(_)
            | SystemKey::Copies(_)
            | SystemKey::Committer(_)
            | SystemKey::View(_) => Scope::Site,
            SystemKey::Descriptor(_)
            | SystemKey::Name { .. }
            | SystemKey::CatalogVersion
            | SystemKey::CatalogJournal(_)
            | SystemKey::DroppedTable { .. }
            | SystemKey::Job(_)
            | SystemKey::Checkpoint(_)
            | SystemKey::LargeObjects(_)
            | SystemKey::Moved { .. }
            | SystemKey::Setting(_)
            | SystemKey::Counter(Counter::Descriptor | Counter::Job)
            | SystemKey::Role(_)
            | SystemKey::Statistics { .. }
            | SystemKey::Sequence(_)
            | SystemKey::CatalogFence
            | SystemKey::Turn(_)
            | SystemKey::Slot(_)
            | SystemKey::Prepared(_)
            | SystemKey::PreparedWrites(_)
            | SystemKey::PreparedLocks(_)
            | SystemKey::Truncation(_)
            | SystemKey::Subscription { .. }
            | SystemKey::Followed(_)
            | SystemKey::Applied { .. }
            | SystemKey::Conflict { .. }
            | SystemKey::SchemaChange { .. }
            | SystemKey::History(_)
            | SystemKey::Filled(_)
            | SystemKey::Abandoned(_) => Scope::Shared,
        }
    }
}

static SITE_SPANS: LazyLock<Vec<Span>> = LazyLock::new(|| {
    let mut spans = SpanSet::default();
    let cluster = [META, NODE, PLACEMENT, FOLDER, ADVISORY_LOCK, LOCK_HOLDER, NOTIFICATIONS, STATEMENT];
    for kind in
        cluster.into_iter().chain([SITE, FRONTIER, INGEST_LEASE, SITE_NOTE, VIEW, HOLD, COPIES, COMMITTER])
    {
        spans.insert(kind_span(kind));
    }
    for counter in [Counter::Group, Counter::Node] {
        spans.insert(Span::prefix(&SystemKey::Counter(counter).encode()));
    }
    for start in SITE_SETTINGS {
        let mut key = KeyBuilder::from_prefix(&[SYSTEM, SETTING]);
        key.push_bytes_start(start.as_bytes());
        spans.insert(Span::prefix(&key.finish()));
    }
    spans.iter().collect()
});

static SHARED_SPANS: LazyLock<Vec<Span>> = LazyLock::new(|| {
    let starts = [Key::MIN].into_iter().chain(SITE_SPANS.iter().filter_map(|span| span.end.clone()));
    let ends = SITE_SPANS.iter().map(|span| Some(span.start.clone())).chain([None]);
    starts.zip(ends).map(|(start, end)| Span::new(start, end)).collect()
});

/// The scope of any key. All keys outside of the system keyspace are shared.
#[inline]
pub fn scope_of(key: &[u8]) -> Scope {
    if is_system_key(key) && SITE_SPANS.iter().any(|span| span.contains(key)) {
        Scope::Site
    } else {
        Scope::Shared
    }
}

/// All shared keys, in ascending spans that do not touch. The last span has no end.
pub fn shared_spans() -> Vec<Span> {
    SHARED_SPANS.clone()
}

/// All site keys, in ascending spans that do not touch.
pub fn site_spans() -> Vec<Span> {
    SITE_SPANS.clone()
}

/// The shared keys of a span, in ascending spans that are not empty.
pub fn shared_parts(span: &Span) -> impl Iterator<Item = Span> + '_ {
    SHARED_SPANS.iter().filter(move |shared| shared.overlaps(span)).map(move |shared| shared.intersect(span))
}
