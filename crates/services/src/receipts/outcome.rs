//! Decides whether the commits of a receipt are at a site.

use meridian_kv_api::SiteStatus;

use super::token::{Receipt, Stamp};

/// The result of `meridian.outcome`. A receipt has the greatest outcome of its stamps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outcome {
    Committed,
    /// The site will know later.
    Pending,
    /// A write to available tables awaits its commit.
    Tentative,
    /// The commits belong to another cluster, to the successor of this primary, or to a time that may be lost.
    Unknown,
    /// Such a write has failed at its turn.
    Rejected,
    /// A failover has cut the history below the timestamp.
    Lost,
}

impl Outcome {
    pub(super) fn name(self) -> &'static str {
        match self {
            Outcome::Committed => "committed",
            Outcome::Pending => "pending",
            Outcome::Unknown => "unknown",
            Outcome::Tentative => "tentative",
            Outcome::Rejected => "rejected",
            Outcome::Lost => "lost",
        }
    }

    /// The outcome of the stamps that have the site's lineage; `None` if there are none.
    pub(super) fn of(receipt: &Receipt, site: &SiteStatus) -> Option<Outcome> {
        receipt
            .stamps()
            .filter(|stamp| stamp.lineage == site.lineage)
            .map(|stamp| Self::of_stamp(stamp, site))
            .max()
    }

    fn of_stamp(stamp: Stamp, site: &SiteStatus) -> Outcome {
        if stamp.view > site.view {
            return if site.role.writes() { Outcome::Unknown } else { Outcome::Pending };
        }
        if site.history.iter().any(|change| change.number > stamp.view && change.cut < stamp.at) {
            return Outcome::Lost;
        }
        if site.runs.as_ref().is_some_and(|runs| runs.doubts(stamp.at)) {
            return Outcome::Unknown;
        }
        // A standby's frontier passes the lost commits before it reaches the record of their cut.
        let knows_cuts =
            stamp.view == site.view || site.history.last().is_some_and(|last| last.number >= site.view);
        let has_arrived = site.role.writes() || site.frontier >= Some(stamp.at);
        if knows_cuts && has_arrived { Outcome::Committed } else { Outcome::Pending }
    }
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::{SiteRole, ViewChange};
    use meridian_types::Timestamp;

    use super::Outcome::*;
    use super::*;

    /// A site in view 2, which has cut view 1 at 100 and began at 200.
    fn site(role: SiteRole, frontier: u64) -> SiteStatus {
        let [cut, beginning, frontier] = [100, 200, frontier].map(Timestamp::from_nanos);
        let change = ViewChange { number: 2, cut, lease_end: beginning, beginning };
        let history = (role.writes() || frontier > beginning).then_some(change).into_iter().collect();
        SiteStatus { role, lineage: 7, view: 2, frontier: Some(frontier), history, ..SiteStatus::default() }
    }

    fn outcome(site: &SiteStatus, stamps: &[(u64, u64)]) -> Outcome {
        let stamp = |&(view, at): &(u64, u64)| Stamp { lineage: 7, view, at: Timestamp::from_nanos(at) };
        Outcome::of(&Receipt::default().with(stamps.iter().map(stamp)), site).unwrap()
    }

    #[test]
    fn a_primary_compares_views_and_cuts() {
        let primary = site(SiteRole::Primary, 0);
        let found = [(1, 100), (1, 101), (2, 300), (3, 300)].map(|stamp| outcome(&primary, &[stamp]));
        assert_eq!(found, [Committed, Lost, Committed, Unknown]);
        assert_eq!(outcome(&primary, &[(1, 101), (2, 300)]), Lost, "a later commit hides no loss");
    }

    #[test]
    fn a_commit_deep_in_a_gap_is_unknown() {
        let second = |n: u64| n * 1_000_000_000;
        let [end, woke] = [100, 200].map(|n| Timestamp::from_nanos(second(n)));
        let runs = Some(meridian_kv_api::Runs::first(1, end).vouched(woke, woke, 2));
        let restarted = SiteStatus { runs, ..site(SiteRole::Primary, 0) };
        let found = [100, 110, 150, 200].map(|at| outcome(&restarted, &[(2, second(at))]));
        assert_eq!(found, [Committed, Committed, Unknown, Committed]);
    }

    #[test]
    fn a_standby_waits_for_its_frontier_and_for_the_cut() {
        let standby = site(SiteRole::Standby, 250);
        let found = [(1, 100), (1, 101), (2, 250), (2, 251), (3, 1)].map(|stamp| outcome(&standby, &[stamp]));
        assert_eq!(found, [Committed, Lost, Committed, Pending, Pending]);
        assert_eq!(outcome(&site(SiteRole::Standby, 150), &[(1, 101)]), Pending);
    }
}
