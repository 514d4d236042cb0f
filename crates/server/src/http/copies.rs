//! The node's tentative writes, for Prometheus and the console.

use meridian_session::CopiesStatus;
use meridian_types::Duration;

use super::metrics::write_gauge;

/// The console warns of a base or a tentative write that is older.
const AGE_HIGH: Duration = Duration::from_secs(60);
const FULLNESS_HIGH: f64 = 0.8;

fn seconds(time: Duration) -> f64 {
    time.as_millis() as f64 / 1e3
}

pub(super) fn metrics(status: CopiesStatus) -> String {
    let mut out = String::new();
    let mut gauge = |name: &str, help: &str, value: f64| write_gauge(&mut out, name, help, value);
    gauge("available_tentative_writes", "Writes in the node's logs.", status.writes as f64);
    gauge("available_held_back_writes", "Writes that a copy cannot show yet.", status.held_back as f64);
    gauge("available_log_fullness", "The fullest log's share of its limit.", status.fullness);
    gauge("available_write_age_seconds", "The age of the oldest tentative write.", seconds(status.write_age));
    gauge("available_base_age_seconds", "The age of the oldest base.", seconds(status.base_age));
    out
}

pub(super) fn alerts(status: CopiesStatus) -> impl Iterator<Item = String> {
    let CopiesStatus { writes, fullness, write_age, base_age, .. } = status;
    let alerts = [
        (base_age > AGE_HIGH, format!("this copy has seen no commit for {:.0} s", seconds(base_age))),
        (
            write_age > AGE_HIGH,
            format!("{writes} tentative writes wait, the first for {:.0} s", seconds(write_age)),
        ),
        (fullness > FULLNESS_HIGH, format!("a log of tentative writes is {:.0} % full", fullness * 100.0)),
    ];
    alerts.into_iter().filter_map(|(is_due, text)| is_due.then_some(text))
}
