//! Alerts about schedules, jobs, replication slots, subscriptions and prepared transactions.
//!
//! Each node counts the troubles in its [`Overview`], and sends only the counts with its status. The limits are those
//! of deploy/monitoring/alerts.yml.

use std::time::Duration;

use meridian_session::{Background, JobsStatus, Overview, ScheduleStatus, SlotStatus, SubscriptionStatus};

use super::{Alert, Cause, Survey};

/// The trouble of a node that has no fresh overview.
const UNREAD: &str = "unread";
const UNREAD_AFTER: Duration = Duration::from_secs(60);

// In seconds.
const OVERDUE_MAX: u64 = 600;
const NEVER_SUCCEEDED_MAX: u64 = 3_600;
const PAUSE_MAX: u64 = 3_600;
const STALL_MAX: u64 = 1_800;
const LAG_MAX: u64 = 900;
const PREPARED_MAX: u64 = 600;

const RETENTION_USED_MAX: f64 = 0.5;

struct Trouble {
    /// Its name between nodes, which never changes.
    name: &'static str,
    count: fn(&Overview) -> usize,
    text: &'static str,
    /// The statement or table that has the details.
    source: &'static str,
}

const TROUBLES: &[Trouble] = &[
    Trouble {
        name: "backup_failed",
        count: |all| backups(all, |s| s.has_failed),
        text: "the last run of a backup schedule has failed",
        source: "SHOW SCHEDULES",
    },
    Trouble {
        name: "backup_overdue",
        count: |all| backups(all, |s| s.overdue > OVERDUE_MAX),
        text: "a backup holds up the next one of its schedule",
        source: "meridian.jobs",
    },
    Trouble {
        name: "backup_paused",
        count: |all| backups(all, |s| s.held_up > PAUSE_MAX),
        text: "a paused backup schedule has missed its time",
        source: "SHOW SCHEDULES",
    },
    Trouble {
        name: "backup_never_succeeded",
        count: |all| backups(all, |s| s.never_succeeded > NEVER_SUCCEEDED_MAX),
        text: "a backup schedule has never succeeded",
        source: "SHOW SCHEDULES",
    },
    Trouble {
        name: "backup_lacks_key",
        count: |all| all.backups_lacking_keys,
        text: "a backup lacks one of its keys",
        source: "SHOW BACKUP",
    },
    Trouble {
        name: "backup_pin_overdue",
        count: |all| all.backup_pins_overdue,
        text: "a backup or its schedule keeps old versions far beyond gc.ttl",
        source: "meridian.jobs",
    },
    Trouble {
        name: "schedule_failed",
        count: |all| other_schedules(all, |s| s.has_failed),
        text: "the last run of a row TTL or a cron job has failed",
        source: "SHOW SCHEDULES",
    },
    Trouble {
        name: "schedule_overdue",
        count: |all| other_schedules(all, |s| s.overdue > OVERDUE_MAX),
        text: "a run of a row TTL or a cron job holds up the next one",
        source: "meridian.jobs",
    },
    Trouble {
        name: "schedule_paused",
        count: |all| other_schedules(all, |s| s.held_up > PAUSE_MAX),
        text: "a paused row TTL or cron job has missed its time",
        source: "SHOW SCHEDULES",
    },
    Trouble {
        name: "job_failed",
        count: |all| all.jobs.iter().map(|kind| kind.failed as usize).sum(),
        text: "a job has failed in the last hour",
        source: "meridian.jobs",
    },
    Trouble {
        name: "job_stuck",
        count: |all| any_job(all, |kind| kind.stalled > STALL_MAX),
        text: "a job has made no progress for half an hour",
        source: "meridian.jobs",
    },
    Trouble {
        name: "job_paused",
        count: |all| any_job(all, |kind| kind.paused > PAUSE_MAX),
        text: "a job has been paused for over an hour",
        source: "meridian.jobs",
    },
    Trouble {
        name: "slot_lost",
        count: |all| all.slots.iter().filter(|slot| slot.is_lost).count(),
        text: "a replication slot is lost",
        source: "pg_replication_slots",
    },
    Trouble {
        name: "slot_nearly_lost",
        count: |all| usable_slots(all, |slot| slot.retention_used > RETENTION_USED_MAX),
        text: "a replication slot is more than half of gc.ttl behind, and will be lost",
        source: "pg_replication_slots",
    },
    Trouble {
        name: "slot_inactive",
        count: |all| usable_slots(all, |slot| slot.lag > LAG_MAX && !slot.is_active),
        text: "a replication slot has no reader, and is over 15 min behind",
        source: "pg_replication_slots",
    },
    Trouble {
        name: "slot_lags",
        count: |all| usable_slots(all, |slot| slot.lag > LAG_MAX && slot.is_active),
        text: "the reader of a replication slot is over 15 min behind",
        source: "pg_replication_slots",
    },
    Trouble {
        name: "subscription_failing",
        count: |all| subscriptions(all, |s| s.is_failing),
        text: "a subscription fails",
        source: "meridian.subscriptions",
    },
    Trouble {
        name: "subscription_stopped",
        count: |all| subscriptions(all, |s| s.is_stopped),
        text: "an error has disabled a subscription",
        source: "meridian.subscriptions",
    },
    Trouble {
        name: "subscription_lags",
        count: |all| subscriptions(all, |s| s.lag > LAG_MAX),
        text: "a subscription is over 15 min behind its publisher",
        source: "meridian.subscriptions",
    },
    Trouble {
        name: "prepared_forgotten",
        count: |all| usize::from(all.prepared.oldest.as_secs() > PREPARED_MAX),
        text: "a prepared transaction has held its locks for over 10 min",
        source: "pg_prepared_xacts",
    },
    Trouble {
        name: "table_misplaced",
        count: |all| all.misplaced_tables.len(),
        text: "a table by row is misplaced, with all rows in the primary region",
        source: "the log",
    },
];

fn backups(all: &Overview, has_it: fn(&ScheduleStatus) -> bool) -> usize {
    all.schedules.iter().filter(|schedule| schedule.is_backup() && has_it(schedule)).count()
}

fn other_schedules(all: &Overview, has_it: fn(&ScheduleStatus) -> bool) -> usize {
    all.schedules.iter().filter(|schedule| !schedule.is_backup() && has_it(schedule)).count()
}

fn any_job(all: &Overview, has_it: fn(&JobsStatus) -> bool) -> usize {
    usize::from(all.jobs.iter().any(has_it))
}

fn usable_slots(all: &Overview, has_it: fn(&SlotStatus) -> bool) -> usize {
    all.slots.iter().filter(|slot| !slot.is_lost && has_it(slot)).count()
}

fn subscriptions(all: &Overview, has_it: fn(&SubscriptionStatus) -> bool) -> usize {
    all.subscriptions.iter().filter(|subscription| has_it(subscription)).count()
}

/// The troubles that a node sees, for its status.
pub fn troubles(background: &Background) -> Vec<(String, u64)> {
    let mut found = background.overview().map(|overview| counts(&overview)).unwrap_or_default();
    if background.age().is_some_and(|age| age > UNREAD_AFTER) {
        found.push((UNREAD.to_owned(), 1));
    }
    found
}

fn counts(overview: &Overview) -> Vec<(String, u64)> {
    let all = TROUBLES.iter().map(|trouble| (trouble.name, (trouble.count)(overview) as u64));
    all.filter(|(_, count)| *count > 0).map(|(name, count)| (name.to_owned(), count)).collect()
}

/// One sentence for each trouble, however many nodes report it.
pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let reports = |name: &str| -> Vec<u64> {
        let all = survey.statuses().flat_map(|(_, status)| &status.troubles);
        all.filter(|(reported, _)| reported == name).map(|(_, count)| *count).collect()
    };
    let mut texts = Vec::new();
    for Trouble { name, text, source, .. } in TROUBLES {
        match reports(name).into_iter().max() {
            None => {}
            Some(1) => texts.push(format!("{text}; see {source}")),
            Some(count) => texts.push(format!("{text} ({count} cases); see {source}")),
        }
    }
    let unread = reports(UNREAD).len();
    if unread > 0 && unread == survey.statuses().count() {
        texts.push("no node can read the state of schedules, jobs, slots and subscriptions".to_owned());
    }
    texts.into_iter().map(|text| Alert::of_cluster(Cause::Background, text)).collect()
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::NodeStatus;

    use super::*;
    use crate::health::testing::{seen, well};

    fn texts(first: Vec<(String, u64)>, second: Vec<(String, u64)>) -> Vec<String> {
        let node = |id, troubles| seen(id, Some(NodeStatus { troubles, ..well() }));
        let nodes = [node(1, first), node(2, second)];
        alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.text).collect()
    }

    #[test]
    fn a_trouble_has_one_alert_for_all_nodes() {
        let mut overview = Overview::default();
        assert!(counts(&overview).is_empty());
        let failed = ScheduleStatus { kind: "backup", has_failed: true, ..ScheduleStatus::default() };
        overview.schedules.extend([failed.clone(), failed]);
        overview.slots.push(SlotStatus { is_lost: true, lag: 100_000, ..SlotStatus::default() });
        assert_eq!(
            texts(counts(&overview), counts(&overview)),
            [
                "the last run of a backup schedule has failed (2 cases); see SHOW SCHEDULES",
                "a replication slot is lost; see pg_replication_slots"
            ]
        );
    }

    #[test]
    fn one_node_that_reads_the_records_is_enough() {
        let unread = || vec![(UNREAD.to_owned(), 1)];
        assert!(texts(unread(), Vec::new()).is_empty());
        assert_eq!(texts(unread(), unread()).len(), 1);
    }
}
