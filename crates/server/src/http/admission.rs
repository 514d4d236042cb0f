//! The queue of admission. Its counters, and the gauge `overloaded`, are in the node's status.

use meridian_session::SessionFactory;

use super::metrics::write_gauge;

pub(super) fn metrics(sessions: Option<&SessionFactory>) -> String {
    let (mut out, admission) = (String::new(), sessions.map(|sessions| sessions.services().admission()));
    let waiting = admission.map_or(0, |admission| admission.waiting());
    write_gauge(
        &mut out,
        "admission_waiting",
        "Statements that wait for admission, or pause.",
        waiting as f64,
    );
    out
}
