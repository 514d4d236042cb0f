//! VACUUM's wait for the nodes' surveys of deleted rows (docs/decisions/0076).

use std::time::Duration;

use meridian_types::NodeId;

use crate::node_admin::NodeAdmin;

const PAUSE: Duration = Duration::from_millis(25);

/// Returns when the node has surveyed the deletions that it has applied by now. Later ones do not prolong the wait.
pub(crate) async fn wait(nodes: &dyn NodeAdmin, node: NodeId) {
    let Some(first) = nodes.survey_round(node).await else { return };
    // Round `first` may have begun before the deletions. The next has ended when a further one begins.
    loop {
        tokio::time::sleep(PAUSE).await;
        if !nodes.survey_round(node).await.is_some_and(|round| (first..first + 2).contains(&round)) {
            return;
        }
    }
}
