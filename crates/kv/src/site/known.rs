//! A node's knowledge of its site, and the rules of the gate. Nothing here waits or sends.

use std::sync::Arc;

use meridian_kv_api::{KvError, Runs, SiteRole, SiteStatus, ViewChange};
use meridian_standby::planted::{Bug, is_planted};
use meridian_standby::view::LEASE;
use meridian_standby::{FrontierRecord, Role, SiteState, Step};
use meridian_types::{Timestamp, TtInterval};

use super::SITE_LEASE;

/// The standby's progress, as the nodes of both sites are told it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FrontierNews {
    /// The view whose primary the standby follows.
    pub view: u64,
    /// F, which the standby has committed. Zero during a first copy.
    pub frontier: Timestamp,
    /// The safe time from which a replica of the standby has all versions up to F. The primary ignores it.
    pub safe: Timestamp,
    /// The spans of all `Filled` records up to this timestamp are copied.
    pub copied: Timestamp,
    /// The span that F waits for, in words.
    pub held_by: Option<String>,
    /// The standby has fallen below the primary's horizon, and needs a new copy.
    pub is_lost: bool,
    /// The primary has lost commits that the standby has.
    pub has_forked: bool,
    /// The standby's rows differ from the primary's.
    pub has_diverged: bool,
}

/// The site's records at one timestamp.
pub(super) struct Reading {
    pub(super) state: Option<SiteState>,
    pub(super) copy: Option<FrontierRecord>,
    pub(super) runs: Option<Runs>,
    /// `None` if it cannot have changed.
    pub(super) history: Option<Arc<[ViewChange]>>,
    pub(super) at: Timestamp,
    pub(super) until: Timestamp,
}

pub(super) struct Known {
    pub(super) state: SiteState,
    pub(super) has_record: bool,
    pub(super) cluster: u128,
    /// This site's own frontier. It stays after a promotion, for the timestamp of the first copy.
    pub(super) copy: Option<FrontierRecord>,
    /// The newest news of this pair and view.
    pub(super) news: FrontierNews,
    /// The last news came from a standby without a whole copy.
    is_copying: bool,
    pub(super) history: Arc<[ViewChange]>,
    pub(super) runs: Option<Runs>,
    /// Since when this node has held its lease on `state` without a break. A start, a pause, a jump of the clock and
    /// an outage of the system shard all break it, and the data may have been set back in any of them.
    pub(super) woke: Timestamp,
    read_at: Timestamp,
    /// The end of this node's lease on `state`. Zero until the first reading.
    pub(super) until: Timestamp,
    /// The end of this node's lease from its region, before which the site stays alone (docs/decisions/0138).
    pub(super) regional_until: Timestamp,
    /// Commits that the ledger does not list lie at or below: those of a plain cluster, and of the previous process.
    pub(super) unlisted_until: Timestamp,
    /// See [`SiteStatus::epoch`]. A read-write transaction lasts for one epoch.
    pub(super) epoch: u64,
    /// Counts the ends of views that this site led. A snapshot lasts for one tenure, so it survives a promotion.
    pub(super) tenure: u64,
    pub(super) status: Arc<SiteStatus>,
}

fn closed(detail: &str) -> KvError {
    KvError::Unavailable { detail: detail.into() }
}

const ROLE_UNKNOWN: &str = "this node cannot confirm its site's role";
const ROLE_CHANGED: &str = "the site's role has changed during the transaction";
const REPLACED: &str = "the other site has taken over as the primary";
const SWITCHING: &str = "the sites are changing roles";
const LEASE_ENDED: &str = "the primary's lease from the view service has ended";

impl Known {
    pub(super) fn alone_for_ever() -> Known {
        Known {
            state: SiteState::alone(0),
            has_record: false,
            cluster: 0,
            copy: None,
            news: FrontierNews::default(),
            is_copying: false,
            history: Arc::default(),
            runs: None,
            woke: Timestamp::ZERO,
            read_at: Timestamp::ZERO,
            until: Timestamp::MAX,
            regional_until: Timestamp::ZERO,
            unlisted_until: Timestamp::ZERO,
            epoch: 0,
            tenure: 0,
            status: SiteStatus::alone(),
        }
    }

    pub(super) fn is_read(&self) -> bool {
        self.until > Timestamp::ZERO
    }

    fn is_paused(&self) -> bool {
        self.state.step == Step::Switching
    }

    pub(super) fn role(&self) -> SiteRole {
        match self.state.role() {
            _ if !self.is_read() => SiteRole::Closed,
            _ if self.is_paused() => SiteRole::Primary,
            Role::Alone => SiteRole::Alone,
            Role::Primary => SiteRole::Primary,
            Role::Standby => SiteRole::Standby,
            Role::Closed => SiteRole::Closed,
        }
    }

    /// The end of the lease if the site is alone and has never changed its role; zero otherwise.
    pub(super) fn plain_until(&self) -> Timestamp {
        let is_plain = self.state.step == Step::Alone && self.state.view == 1 && self.epoch == 0;
        if is_plain { self.held_until() } else { Timestamp::ZERO }
    }

    /// The end of the longer of this node's leases on `state`.
    pub(super) fn held_until(&self) -> Timestamp {
        if self.role() == SiteRole::Alone { self.until.max(self.regional_until) } else { self.until }
    }

    pub(super) fn first_copy(&self) -> Option<Timestamp> {
        self.copy.map(|copy| copy.first_copy)
    }

    pub(super) fn describe(&self) -> SiteStatus {
        let (role, state) = (self.role(), &self.state);
        let frontier = match role {
            SiteRole::Standby => self.copy.map(|copy| copy.frontier),
            SiteRole::Primary => Some(self.news.frontier).filter(|at| *at > Timestamp::ZERO),
            SiteRole::Alone | SiteRole::Closed => None,
        };
        let flaw = match state.step {
            Step::Standby => state.flaw(),
            Step::Primary if self.news.has_forked => Some("forked"),
            Step::Primary if self.news.has_diverged => Some("diverged"),
            _ => None,
        };
        // A view service would have promoted a lossless standby by now. Unheard, it may have let the primary go on alone.
        let is_overdue = |frontier: Timestamp| {
            state.follows() && !state.arbiter.is_empty() && frontier + LEASE + LEASE < self.read_at
        };
        SiteStatus {
            role,
            name: state.name.clone(),
            lineage: if self.has_record { state.lineage } else { self.cluster },
            is_offshoot: state.is_offshoot,
            runs: self.runs.clone(),
            view: state.view,
            state: flaw.filter(|_| self.is_read()).unwrap_or_else(|| match state.step {
                _ if !self.is_read() => "starting",
                Step::Standby | Step::Primary if self.news.is_lost => "lost",
                Step::Standby if frontier.is_none() => "copying",
                Step::Standby => "following",
                step => step.name(),
            }),
            is_paused: self.is_paused(),
            frontier,
            first_copy: self.first_copy().unwrap_or_default(),
            lossless: frontier.is_some_and(|frontier| state.is_lossless(frontier) && !is_overdue(frontier))
                && !self.news.is_lost
                && flaw.is_none()
                && !self.is_copying,
            lease_end: Some(state.lease_end).filter(|end| *end < Timestamp::MAX && role != SiteRole::Standby),
            held_by: self.news.held_by.clone().filter(|_| role != SiteRole::Alone),
            history: Arc::clone(&self.history),
            epoch: self.epoch,
        }
    }

    /// Adopts a reading, which must be newer than the one before.
    pub(super) fn adopt(&mut self, reading: Reading) {
        let (was_read, role, first_copy) = (self.is_read(), self.role(), self.first_copy());
        let (began, end) = (reading.until.saturating_sub(SITE_LEASE), |runs: &Runs| runs.last().end);
        if began > self.until || reading.runs.as_ref().map(end) < self.runs.as_ref().map(end) {
            self.woke = began;
        }
        self.runs = reading.runs;
        self.has_record = reading.state.is_some();
        let old = std::mem::replace(&mut self.state, reading.state.unwrap_or_else(|| SiteState::alone(0)));
        (self.read_at, self.until) = (reading.at, reading.until);
        let told = std::mem::replace(&mut self.copy, reading.copy);
        if let Some(history) = reading.history {
            self.history = history;
        }
        let is_same_view = old.view == self.state.view;
        let is_same_role = role == self.role() || (role.writes() && self.role().writes());
        let is_same_past = is_same_view && is_same_role && first_copy == self.first_copy();
        self.epoch += u64::from(was_read && !is_same_past);
        self.tenure += u64::from(role.writes() && !(is_same_view && is_same_role));
        if !is_same_view || old.pair != self.state.pair {
            self.news = FrontierNews::default();
        }
        // News may have overtaken the reading.
        if is_same_past && told.map(|copy| copy.frontier) > self.copy.map(|copy| copy.frontier) {
            self.copy = told;
        }
        if !was_read || self.plain_until() > Timestamp::ZERO {
            self.unlisted_until = self.unlisted_until.max(self.until);
        }
    }

    /// Takes in news. Returns `false` if it is ahead of the records that this node has read.
    pub(super) fn hear(&mut self, news: &FrontierNews) -> bool {
        if news.view != self.state.view || !self.has_record {
            return news.view < self.state.view;
        }
        self.news.copied = self.news.copied.max(news.copied);
        if news.frontier >= self.news.frontier || news.frontier == Timestamp::ZERO {
            self.news.frontier = self.news.frontier.max(news.frontier);
            self.news.is_lost = news.is_lost;
            (self.news.has_forked, self.news.has_diverged) = (news.has_forked, news.has_diverged);
            self.is_copying = news.frontier == Timestamp::ZERO;
            self.news.held_by.clone_from(&news.held_by);
        }
        if !self.state.follows() || news.safe == Timestamp::ZERO {
            return true;
        }
        let Some(copy) = &mut self.copy else { return false };
        if news.frontier > copy.frontier {
            (copy.frontier, copy.safe) = (news.frontier, news.safe.max(copy.safe));
        }
        true
    }

    /// Checks that the site serves reads, and returns the frontier of a standby. Reads of the past need the lease too,
    /// since a rewind changes the past.
    pub(super) fn readable(&self, now: TtInterval, tenure: u64) -> Result<Option<Timestamp>, KvError> {
        match self.role() {
            role if role != SiteRole::Alone && now.latest() > self.until => Err(closed(ROLE_UNKNOWN)),
            SiteRole::Closed => Err(closed(REPLACED)),
            _ if tenure != self.tenure => Err(closed(ROLE_CHANGED)),
            SiteRole::Alone | SiteRole::Primary => Ok(None),
            SiteRole::Standby => match self.copy {
                Some(copy) => Ok(Some(copy.frontier)),
                None => Err(closed("the standby has not finished its copy of the primary")),
            },
        }
    }

    /// Checks a read at `at`, and returns the safe time that its replica needs.
    pub(super) fn read(&self, now: TtInterval, tenure: u64, at: Timestamp) -> Result<Timestamp, KvError> {
        let frontier = self.readable(now, tenure)?;
        let copy = self.copy.unwrap_or_default();
        match frontier {
            _ if at < copy.first_copy => Err(KvError::SnapshotTooOld { at, horizon: copy.first_copy }),
            Some(frontier) if at > frontier => Err(closed("the standby has not reached that timestamp")),
            Some(_) if is_planted(Bug::ReadWithoutSafeTime) => Ok(Timestamp::ZERO),
            Some(_) => Ok(copy.safe.max(self.state.beginning)),
            None if at > self.state.lease_end => Err(closed(LEASE_ENDED)),
            // The next view begins after the record has changed, so above any timestamp at which it still stood.
            None if self.is_paused() && at > self.read_at => Err(closed(SWITCHING)),
            None => Ok(self.state.beginning),
        }
    }

    /// Checks that a read-write transaction may use shared keys.
    pub(super) fn writable(&self, now: TtInterval, epoch: u64) -> Result<(), KvError> {
        match self.role() {
            role if role != SiteRole::Alone && now.latest() > self.until => Err(closed(ROLE_UNKNOWN)),
            SiteRole::Closed => Err(closed(REPLACED)),
            _ if epoch != self.epoch => Err(closed(ROLE_CHANGED)),
            SiteRole::Standby => Err(KvError::Standby),
            _ if self.is_paused() => Err(closed(SWITCHING)),
            _ if now.latest() > self.state.lease_end => Err(closed(LEASE_ENDED)),
            SiteRole::Alone | SiteRole::Primary => Ok(()),
        }
    }

    /// The greatest timestamp at which a commit may take effect (S-2).
    pub(super) fn commit_limit(&self, now: TtInterval, epoch: u64) -> Result<Timestamp, KvError> {
        self.writable(now, epoch)?;
        if now.latest() > self.held_until() {
            return Err(closed(ROLE_UNKNOWN));
        }
        Ok(self.held_until().min(self.state.lease_end))
    }

    /// Whether a commit of `view` at `at` may be answered (S-3); `None` while that is open.
    pub(super) fn is_answerable(&self, view: u64, at: Timestamp) -> Option<bool> {
        if self.state.view != view {
            return Some(self.state.view == view + 1 && at <= self.state.cut);
        }
        match self.role() {
            _ if at <= self.news.frontier => Some(true),
            SiteRole::Standby | SiteRole::Closed => Some(false),
            // U can fall, so it counts only within this node's lease.
            SiteRole::Primary => (at <= self.state.alone_until.min(self.until)).then_some(true),
            SiteRole::Alone => Some(true),
        }
    }
}
