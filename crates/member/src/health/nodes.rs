//! Nodes that are gone, or that an operator takes out.

use meridian_rpc::admin::NodeStatus;

use super::{Alert, Cause, Obstacle, Subject, Survey};
use crate::countdown::{Countdown, REPLICAS_LEFT, SECONDS_LEFT};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let silent = survey.nodes.iter().filter(|seen| seen.status.is_none()).map(|seen| seen.address.node);
    silent
        .map(|node| Alert {
            cause: Cause::NodeSilent,
            subject: Subject::Node(node),
            text: format!("node {} does not answer", node.get()),
        })
        .chain(replacement(survey))
        .collect()
}

/// The progress of the replacement of lost nodes.
fn replacement(survey: &Survey<'_>) -> Option<Alert> {
    let left = |(_, status): (_, &NodeStatus)| {
        let gauge = |name: &str| status.gauges.iter().find(|gauge| gauge.0 == name).map(|gauge| gauge.1);
        gauge(REPLICAS_LEFT).filter(|replicas| *replicas > 0).zip(gauge(SECONDS_LEFT))
    };
    let (replicas, seconds) = survey.statuses().filter_map(left).max()?;
    let text = format!("{replicas} replicas of lost nodes are left to replace{}", Countdown::phrase(seconds));
    Some(Alert::of_cluster(Cause::NodeSilent, text))
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    status.draining.then(|| Obstacle::new(Cause::Drained, "this node is drained"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::testing::{seen, well};

    #[test]
    fn a_replacement_reports_its_progress() {
        for (left, expected) in [(0, ""), (7, "7 replicas of lost nodes are left to replace, in about 9 s")] {
            let gauges = vec![(REPLICAS_LEFT.to_owned(), left), (SECONDS_LEFT.to_owned(), 9)];
            let nodes = [seen(1, Some(NodeStatus { gauges, ..well() }))];
            let text: String = alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.text).collect();
            assert_eq!(text, expected);
        }
    }
}
