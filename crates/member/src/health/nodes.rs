//! Nodes that are gone, or that an operator takes out.

use meridian_rpc::admin::NodeStatus;

use super::{Alert, Cause, Obstacle, Subject, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let silent = survey.nodes.iter().filter(|seen| seen.status.is_none()).map(|seen| seen.address.node);
    silent
        .map(|node| Alert {
            cause: Cause::NodeSilent,
            subject: Subject::Node(node),
            text: format!("node {} does not answer", node.get()),
        })
        .collect()
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    status.draining.then(|| Obstacle::new(Cause::Drained, "this node is drained"))
}
