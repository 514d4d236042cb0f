//! Alerts about followers that have met another history. They name no object, since they need no login by default.

use std::collections::BTreeSet;

use super::{Alert, Cause, Survey};

/// One sentence for each kind of follower that any node reports.
pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let forked = survey.statuses().flat_map(|(_, status)| &status.forked).filter(|(_, count)| *count > 0);
    let kinds: BTreeSet<&str> = forked.map(|(kind, _)| kind.as_str()).collect();
    let advice = |kind| match kind {
        "standby" => "the standby is no copy of its primary; see `meridian standby status`",
        "slot" => "a replication slot is lost; see pg_replication_slots",
        "subscription" => "a subscription has stopped; see meridian.subscriptions",
        "schedule" => "an inherited schedule or backup job is paused; see meridian.jobs",
        "backup" => "a backup has met another history's in its location, and has begun a new chain",
        _ => "a follower has stopped",
    };
    let alert = |kind| Alert::of_cluster(Cause::Forked, format!("a history has forked: {}", advice(kind)));
    kinds.into_iter().map(alert).collect()
}
