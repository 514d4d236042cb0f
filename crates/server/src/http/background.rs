//! The metrics of schedules, jobs, replication slots, subscriptions and prepared transactions.
//!
//! Every node of a site that writes reports those of the whole cluster. The page needs no login, so labels hold numbers
//! and kinds. Only a slot is named, since it has no number.

use std::cmp::Reverse;
use std::time::Duration;

use meridian_session::{
    Background, JobsStatus, Overview, ScheduleStatus, SessionFactory, SlotStatus, SubscriptionStatus,
};

use super::metrics::{labels, write_family, write_gauge};

/// The most schedules, slots or subscriptions that get series. Those in trouble come first.
const LISTED_MAX: usize = 100;

/// A metric's name, its help text, and its value for one object.
type Family<T> = (&'static str, &'static str, fn(&T) -> f64);

pub(super) fn metrics(sessions: Option<&SessionFactory>) -> String {
    let background = sessions.map(|sessions| Background::of(sessions.services()));
    let overview = background.as_ref().and_then(Background::overview);
    render(overview.as_deref(), background.as_ref().and_then(Background::age))
}

fn render(overview: Option<&Overview>, age: Option<Duration>) -> String {
    let mut out = String::new();
    write_family(
        &mut out,
        "background_age_seconds",
        "How long ago this node read the state of schedules, jobs, slots, subscriptions and prepared transactions.",
        age.map(|age| (String::new(), age.as_secs() as f64)),
    );
    // PromQL's `max` skips NaN, so the nodes that know the values decide.
    let (count, oldest) = overview
        .map_or((f64::NAN, f64::NAN), |all| (all.prepared.count as f64, all.prepared.oldest.as_secs_f64()));
    write_gauge(&mut out, "prepared_xacts", "Transactions that wait for COMMIT PREPARED.", count);
    write_gauge(&mut out, "prepared_xacts_oldest_seconds", "How long the oldest has waited.", oldest);
    let lacking = overview.map_or(f64::NAN, |all| all.backups_lacking_keys as f64);
    write_gauge(
        &mut out,
        "backups_lacking_keys",
        "Newest backups that one of their keys does not open.",
        lacking,
    );
    let overdue = overview.map_or(f64::NAN, |all| all.backup_pins_overdue as f64);
    write_gauge(
        &mut out,
        "backup_pins_overdue",
        "Backups that keep old versions far beyond gc.ttl.",
        overdue,
    );
    let nothing = Overview::default();
    let overview = overview.unwrap_or(&nothing);
    let unlisted =
        schedules(&mut out, overview) + slots(&mut out, overview) + subscriptions(&mut out, overview);
    jobs(&mut out, overview);
    let help = "Schedules, slots and subscriptions that have no series, because there are too many.";
    write_gauge(&mut out, "background_unlisted", help, unlisted as f64);
    out
}

fn flag(is: bool) -> f64 {
    f64::from(u8::from(is))
}

/// Writes the families for the first objects, and returns the number of the others.
fn write_all<T>(
    out: &mut String,
    objects: &[&T],
    labels_of: fn(&T) -> String,
    families: &[Family<T>],
) -> usize {
    let listed: Vec<(String, &T)> =
        objects.iter().take(LISTED_MAX).map(|&one| (labels_of(one), one)).collect();
    for (name, help, value) in families {
        write_family(out, name, help, listed.iter().map(|(labels, one)| (labels.clone(), value(one))));
    }
    objects.len() - listed.len()
}

fn schedules(out: &mut String, overview: &Overview) -> usize {
    let mut all: Vec<&ScheduleStatus> = overview.schedules.iter().collect();
    all.sort_by_key(|s| Reverse((s.is_backup(), s.has_failed, s.overdue.max(s.held_up))));
    let families: [Family<ScheduleStatus>; 7] = [
        ("schedule_last_success_timestamp_seconds", "The end of its last successful run; 0 for none.", |s| {
            s.succeeded as f64
        }),
        ("schedule_last_failure_timestamp_seconds", "The end of its last failed run; 0 for none.", |s| {
            s.failed as f64
        }),
        ("schedule_failed", "1 if its last run has failed.", |s| flag(s.has_failed)),
        ("schedule_overdue_seconds", "For how long a run has held up the next one.", |s| s.overdue as f64),
        ("schedule_paused", "1 while it is paused.", |s| flag(s.is_paused)),
        ("schedule_paused_seconds", "For how long its pause has held up a run.", |s| s.held_up as f64),
        ("schedule_never_succeeded_seconds", "Its age until a run succeeds, and then 0.", |s| {
            s.never_succeeded as f64
        }),
    ];
    write_all(out, &all, |s| labels(&[("kind", s.kind), ("id", s.id.to_string().as_str())]), &families)
}

fn jobs(out: &mut String, overview: &Overview) {
    let kinds: Vec<&JobsStatus> = overview.jobs.iter().collect();
    let families: [Family<JobsStatus>; 4] = [
        ("jobs_unfinished", "Jobs that are queued, running or paused.", |k| k.unfinished as f64),
        ("jobs_failed", "Jobs that have failed in the last hour, and have not succeeded since.", |k| {
            k.failed as f64
        }),
        ("jobs_stalled_seconds", "The longest time for which a job has made no progress.", |k| {
            k.stalled as f64
        }),
        ("jobs_paused_seconds", "The longest time for which a pause has held up a job.", |k| k.paused as f64),
    ];
    write_all(out, &kinds, |k| labels(&[("kind", k.kind)]), &families);
}

fn slots(out: &mut String, overview: &Overview) -> usize {
    let mut all: Vec<&SlotStatus> = overview.slots.iter().collect();
    all.sort_by_key(|s| Reverse((s.is_lost, s.lag)));
    let families: [Family<SlotStatus>; 4] = [
        ("slot_active", "1 while a session reads the replication slot.", |s| flag(s.is_active)),
        ("slot_lag_seconds", "The age of its confirmed place.", |s| s.lag as f64),
        ("slot_retention_used", "That age as a share of gc.ttl.", |s| s.retention_used),
        ("slot_lost", "1 if changes are gone that its subscriber needs.", |s| flag(s.is_lost)),
    ];
    write_all(out, &all, |s| labels(&[("slot", s.name.as_str())]), &families)
}

fn subscriptions(out: &mut String, overview: &Overview) -> usize {
    let mut all: Vec<&SubscriptionStatus> = overview.subscriptions.iter().collect();
    all.sort_by_key(|s| Reverse((s.is_stopped, s.is_failing, s.lag)));
    let families: [Family<SubscriptionStatus>; 3] = [
        ("subscription_failing", "1 if its last attempt has ended in an error.", |s| flag(s.is_failing)),
        ("subscription_stopped", "1 if disable_on_error has disabled it.", |s| flag(s.is_stopped)),
        ("subscription_lag_seconds", "How far it is behind its publisher.", |s| s.lag as f64),
    ];
    write_all(out, &all, |s| labels(&[("id", s.id.to_string().as_str())]), &families)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_schedule_has_its_series_among_any_number() {
        let schedule = |id| ScheduleStatus { id, kind: "cron", has_failed: id == 499, ..Default::default() };
        let mut overview = Overview::default();
        overview.schedules.extend((0..500).map(schedule));
        let text = render(Some(&overview), Some(Duration::ZERO));
        assert_eq!(text.matches("\nmeridian_schedule_failed{").count(), LISTED_MAX);
        assert!(text.contains("\nmeridian_schedule_failed{kind=\"cron\",id=\"499\"} 1\n"), "{text}");
        assert!(text.contains("\nmeridian_background_unlisted 400\n"), "{text}");
    }

    #[test]
    fn a_node_that_cannot_read_reports_only_for_how_long() {
        let text = render(None, Some(Duration::from_secs(90)));
        assert!(text.contains("\nmeridian_background_age_seconds 90\n"), "{text}");
        assert!(text.contains("\nmeridian_prepared_xacts NaN\n") && !text.contains('{'), "{text}");
    }
}
