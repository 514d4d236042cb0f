//! Clocks that have no bound, or that contradict each other.

use meridian_rpc::admin::NodeStatus;
use meridian_types::{Duration, NodeId};

use super::{Alert, Cause, Obstacle, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    survey.statuses().filter_map(|(node, status)| alert(node, status)).collect()
}

fn alert(node: NodeId, status: &NodeStatus) -> Option<Alert> {
    if status.clock.interval.is_none() {
        let text = format!("its clock is unsure: {}", status.clock.unsure);
        return Some(Alert::of_node(node, Cause::ClockUnsure, text));
    }
    let (other, offset_ns) = status.clock.contradictions.first()?;
    let (gap, side) =
        (Duration::from_nanos(offset_ns.unsigned_abs()), if *offset_ns < 0 { "behind" } else { "ahead of" });
    let text = format!(
        "its clock is {gap:?} {side} that of node {other}, and no majority decides: commits wait for the gap"
    );
    Some(Alert::of_node(node, Cause::ClocksDiffer, text))
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    let text = || format!("the clock is unsure: {}", status.clock.unsure);
    status.clock.interval.is_none().then(|| Obstacle::new(Cause::ClockUnsure, text()))
}

#[cfg(test)]
mod tests {
    use meridian_types::Timestamp;

    use super::*;

    #[test]
    fn sure_clocks_that_differ_raise_an_alert_and_stay_ready() {
        let (node, mut status) = (NodeId::new(1), NodeStatus::default());
        status.clock.interval = Some((Timestamp::ZERO, Timestamp::ZERO));
        assert!(alert(node, &status).is_none());
        status.clock.contradictions = vec![(NodeId::new(2), -30_000_000)];
        let text = alert(node, &status).expect("the clocks differ").text;
        assert!(text.contains("30ms behind that of node 2"), "{text}");
        assert!(obstacle(&status).is_none());
    }
}
