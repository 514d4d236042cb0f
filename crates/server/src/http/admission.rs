//! The gauges of admission. Its counters are among those of the node's status.

use meridian_session::SessionFactory;

use super::metrics::write_gauge;

pub(super) fn metrics(sessions: Option<&SessionFactory>) -> String {
    let (mut out, admission) = (String::new(), sessions.map(SessionFactory::admission));
    let is_overloaded = admission.is_some_and(|admission| admission.is_overloaded());
    let help = "1 while the node refuses new transactions that it can't serve soon.";
    write_gauge(&mut out, "overloaded", help, f64::from(u8::from(is_overloaded)));
    let waiting = admission.map_or(0, |admission| admission.waiting());
    write_gauge(
        &mut out,
        "admission_waiting",
        "Statements that wait for admission, or pause.",
        waiting as f64,
    );
    out
}
