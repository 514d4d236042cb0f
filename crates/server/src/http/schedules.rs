//! The metrics of schedules. They name no object, since they need no login by default.

use std::fmt::Write;

use meridian_session::ScheduleStatus;

/// Every node of a site that writes reports all schedules of the cluster.
pub(super) fn metrics(schedules: &[ScheduleStatus]) -> String {
    let mut out = String::new();
    let mut family = |name: &str, help: &str, value: fn(&ScheduleStatus) -> f64| {
        let name = format!("meridian_schedule_{name}");
        writeln!(out, "# HELP {name} {help}\n# TYPE {name} gauge").expect("a string takes any text");
        for schedule in schedules {
            let (kind, id) = (schedule.kind, schedule.id);
            writeln!(out, "{name}{{kind=\"{kind}\",id=\"{id}\"}} {}", value(schedule))
                .expect("a string takes any text");
        }
    };
    family("last_success_timestamp_seconds", "The end of its last successful run; 0 for none.", |s| {
        s.succeeded
    });
    family("failed", "1 if its last run has failed.", |s| f64::from(u8::from(s.has_failed)));
    family("overdue_seconds", "For how long a run has held up the next one.", |s| s.overdue);
    out
}
