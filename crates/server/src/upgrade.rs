//! `meridian upgrade check`: whether the next node may be renewed, and whether the cluster's version may rise.

use futures::future::BoxFuture;
use meridian_member::health::{SETTLED_AFTER_NS, Seen};
use meridian_types::{Spoken, Version};

use crate::ServerError;
use crate::commands::{Target, ask_all};

/// Shows what each node speaks, and what is to be done next.
///
/// # Errors
/// The host does not answer; or the next node must not be renewed with this build, or not yet.
pub fn upgrade_check(target: &Target) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let seen = ask_all(target).await?;
        println!("{:<5} {:<22} {:<10} {:<16} {:>8}", "node", "address", "build", "speaks", "cluster");
        for Seen { address, status } in &seen {
            let (speaks, cluster) = match status {
                Some(status) => (status.spoken.to_string(), status.version.to_string()),
                None => ("away".to_owned(), String::new()),
            };
            let node = format!("n{}", address.node);
            println!("{node:<5} {:<22} {:<10} {speaks:<16} {cluster:>8}", address.address, address.version);
        }
        println!();
        let nodes: Vec<Node> = seen.iter().map(Node::of).collect();
        let advice = advise(&nodes, Spoken::BUILD);
        advice.map(|next| println!("{next}")).map_err(|detail| ServerError::Usage { detail })
    })
}

/// What counts of a node.
#[derive(Clone, Copy, Debug)]
struct Node {
    id: u32,
    /// What it speaks, and the cluster's version as it knows it; `None` while it is away.
    versions: Option<(Spoken, Version)>,
    disk_failed: bool,
    is_starting: bool,
    is_unsure: bool,
}

impl Node {
    fn of(seen: &Seen) -> Node {
        Node {
            id: seen.address.node.get(),
            versions: seen.status.as_ref().map(|status| (status.spoken, status.version)),
            disk_failed: seen.status.as_ref().is_some_and(|status| status.disk_failed),
            is_starting: seen.status.as_ref().is_some_and(|status| status.uptime_ns < SETTLED_AFTER_NS),
            is_unsure: seen.status.as_ref().is_some_and(|status| status.clock.interval.is_none()),
        }
    }
}

/// What to do next; an error where no node may be renewed with the build that speaks `mine`.
fn advise(nodes: &[Node], mine: Spoken) -> Result<String, String> {
    let known = nodes.iter().filter_map(|node| node.versions);
    let cluster = known.clone().map(|(_, version)| version).max().unwrap_or_default();
    if cluster < mine.oldest {
        return Err(if cluster == Version::FIRST {
            "this cluster can't be renewed node after node: stop all nodes, then start them with this build"
                .to_owned()
        } else {
            format!(
                "this build speaks {mine}, and the cluster has version {cluster}: renew it with the release between first"
            )
        });
    }
    if cluster > mine.newest {
        return Err(format!(
            "this build speaks {mine}, and the cluster has version {cluster}: take a newer build"
        ));
    }
    let list = |nodes: Vec<u32>| nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    let unfit: Vec<u32> =
        nodes.iter().filter(|n| n.versions.is_none() || n.disk_failed).map(|n| n.id).collect();
    if !unfit.is_empty() {
        return Err(format!(
            "wait before you stop a node: away or without a working disk is node {}",
            list(unfit)
        ));
    }
    if let Some(node) = nodes.iter().find(|n| n.is_starting) {
        return Err(format!(
            "wait some seconds before you stop a node: node {} has just started, and does not vote yet",
            node.id
        ));
    }
    if let Some(node) = nodes.iter().find(|n| n.is_unsure) {
        return Err(format!("wait before you stop a node: the clock of node {} is unsure", node.id));
    }
    let common = known.map(|(spoken, _)| spoken.newest).min().unwrap_or(cluster);
    if common > cluster {
        return Ok(format!(
            "every node speaks version {common}: the cluster takes it on a day after the last one was renewed, or now by \
             SET CLUSTER SETTING version = {common}"
        ));
    }
    if mine.newest > common {
        let speaks_less = |n: &&Node| n.versions.is_some_and(|(spoken, _)| spoken.newest < mine.newest);
        let old = nodes.iter().filter(speaks_less).map(|n| n.id).collect();
        return Ok(format!(
            "the next node can be renewed with this build; older than it is node {}",
            list(old)
        ));
    }
    Ok("the next node can be renewed with this build".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spoken(oldest: u32, newest: u32) -> Spoken {
        Spoken { oldest: Version::new(oldest), newest: Version::new(newest) }
    }

    fn node(id: u32, newest: u32, cluster: u32) -> Node {
        Node {
            id,
            versions: Some((spoken(newest - 1, newest), Version::new(cluster))),
            disk_failed: false,
            is_starting: false,
            is_unsure: false,
        }
    }

    #[test]
    fn each_step_of_an_upgrade_has_its_advice() {
        let new = spoken(3, 4);
        let says = |nodes: &[Node], part: &str| {
            let advice = advise(nodes, new);
            let text = advice.clone().unwrap_or_else(|error| error);
            assert!(text.contains(part), "{text}");
            advice.is_ok()
        };
        assert!(says(&[node(1, 3, 3), node(2, 4, 3)], "older than it is node 1"));
        assert!(says(&[node(1, 4, 3), node(2, 4, 3)], "SET CLUSTER SETTING version = 4"));
        assert!(says(&[node(1, 4, 4), node(2, 4, 4)], "can be renewed"));
        assert!(!says(&[node(1, 4, 3), Node { versions: None, ..node(2, 4, 3) }], "away"));
        assert!(!says(&[Node { disk_failed: true, ..node(7, 4, 3) }], "node 7"));
        assert!(!says(&[Node { is_starting: true, ..node(7, 4, 3) }], "node 7 has just started"));
        assert!(!says(&[Node { is_unsure: true, ..node(7, 4, 3) }], "node 7 is unsure"));
        assert!(!says(&[node(1, 3, 2)], "release between"));
        assert!(!says(&[node(1, 5, 5)], "newer build"));
        assert!(!says(&[node(1, 2, 1)], "stop all nodes"));
    }
}
