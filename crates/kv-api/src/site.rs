//! The cluster's part in a pair of sites, as one node knows it (docs/decisions/0083).

use std::sync::{Arc, LazyLock};

use meridian_types::{Duration, Timestamp};

use crate::Runs;

/// The use that a cluster may make of shared keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SiteRole {
    /// It has no second site.
    #[default]
    Alone,
    /// It reads and writes, while it [is open](SiteStatus::is_open).
    Primary,
    /// It reads at the frontier, if it has one. It keeps this role until its promotion is complete.
    Standby,
    /// It serves nothing: a later view has replaced it, it is being rewound, or the node has not read its role yet.
    Closed,
}

impl SiteRole {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            SiteRole::Alone => "alone",
            SiteRole::Primary => "primary",
            SiteRole::Standby => "standby",
            SiteRole::Closed => "closed",
        }
    }

    /// True for the roles that write shared keys.
    pub fn writes(self) -> bool {
        matches!(self, SiteRole::Alone | SiteRole::Primary)
    }
}

/// The change from one view to the next. View 1 has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ViewChange {
    /// The view that began.
    pub number: u64,
    /// Commits of earlier views above this timestamp are lost.
    pub cut: Timestamp,
    /// The end of the previous primary's lease.
    pub lease_end: Timestamp,
    /// All commits of the view lie above this timestamp.
    pub beginning: Timestamp,
}

/// A snapshot of a node's knowledge. The gateway enforces the rules itself, so a stale one endangers no data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SiteStatus {
    pub role: SiteRole,
    /// The site's name; empty if it was never paired.
    pub name: String,
    /// The id of the first primary.
    pub lineage: u128,
    /// The lineage began as a copy of another one, whose schedules and subscriptions it has inherited.
    pub is_offshoot: bool,
    /// The runs of the history, up to a second old. `None` until the primary has vouched, at cluster version 4.
    pub runs: Option<Runs>,
    /// The number of the view.
    pub view: u64,
    /// A word for operators, such as `copying` or `following`.
    pub state: &'static str,
    /// A primary has stopped for a switch-over. It may open again.
    pub is_paused: bool,
    /// The standby has all commits up to here. `None` on a standby while nothing is readable, and on a primary that
    /// has not heard of it.
    pub frontier: Option<Timestamp>,
    /// The timestamp of the site's first copy, below which it has no past; zero if it made none.
    pub first_copy: Timestamp,
    /// The standby has every commit that was answered, and commits wait for it.
    pub lossless: bool,
    /// The end of the primary's view lease; `None` without a view service.
    pub lease_end: Option<Timestamp>,
    /// The span that the frontier waits for, in words.
    pub held_by: Option<String>,
    /// In ascending order. A standby may lack the newest, until its frontier has passed that view's beginning.
    pub history: Arc<[ViewChange]>,
    /// Changes with the view, and whenever the past may have changed. Caches of shared keys last for one epoch.
    pub epoch: u64,
}

impl SiteStatus {
    /// The status of a store that cannot be paired.
    pub fn alone() -> Arc<SiteStatus> {
        static ALONE: LazyLock<Arc<SiteStatus>> =
            LazyLock::new(|| Arc::new(SiteStatus { view: 1, state: "alone", ..SiteStatus::default() }));
        Arc::clone(&ALONE)
    }

    /// True if the site commits at `now`.
    pub fn is_open(&self, now: Timestamp) -> bool {
        self.role.writes() && !self.is_paused && self.lease_end.is_none_or(|end| now <= end)
    }

    /// The lineage to store with a record that acts outside of the cluster; `None` while older nodes would drop it.
    pub fn stamp(&self) -> Option<u128> {
        (self.runs.is_some() || self.is_offshoot).then_some(self.lineage)
    }

    /// True if a record with this [stamp](SiteStatus::stamp) belongs to this cluster. An offshoot stamps all of its own.
    pub fn owns(&self, stamp: Option<u128>) -> bool {
        stamp.map_or(!self.is_offshoot, |lineage| lineage == self.lineage)
    }

    /// True if the standby of this pair has commits that its primary lacks, or other rows.
    pub fn has_forked(&self) -> bool {
        matches!(self.state, "forked" | "diverged")
    }

    /// The age of the frontier.
    pub fn lag(&self, now: Timestamp) -> Option<Duration> {
        self.frontier.map(|frontier| now.since(frontier.min(now)))
    }
}
