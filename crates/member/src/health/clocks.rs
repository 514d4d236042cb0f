//! Clocks that have no bound.

use meridian_rpc::admin::NodeStatus;

use super::{Alert, Cause, Obstacle, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let unsure = survey.statuses().filter(|(_, status)| status.clock.interval.is_none());
    unsure
        .map(|(node, status)| {
            Alert::of_node(node, Cause::ClockUnsure, format!("its clock is unsure: {}", status.clock.unsure))
        })
        .collect()
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    let text = || format!("the clock is unsure: {}", status.clock.unsure);
    status.clock.interval.is_none().then(|| Obstacle::new(Cause::ClockUnsure, text()))
}
