//! Whether clients had better be sent to this node: what `/readyz` answers, for balancers and for people.

use std::sync::atomic::Ordering;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_keys::SystemKey;
use meridian_rpc::admin::NodeStatus;
use meridian_shard::ReplicaStatus;
use meridian_shard::beats::Room;
use meridian_types::Span;

use super::Pages;

/// What keeps a node from serving, or `None`.
pub(super) async fn obstacle(pages: &Pages) -> Option<String> {
    if !pages.ready.load(Ordering::Acquire) {
        return Some("SQL is not served yet".to_owned());
    }
    let status = match pages.peers.local_status().await {
        Ok(status) => status,
        Err(error) => return Some(error.to_string()),
    };
    if let Some(own) = own_obstacle(&status) {
        return Some(own);
    }
    if leads_catalog(&status) || is_catalog_led(pages).await {
        return None;
    }
    Some("the catalog has no leader: too many nodes are gone, or it is being elected".to_owned())
}

/// What a node can tell by itself.
fn own_obstacle(status: &NodeStatus) -> Option<String> {
    if status.disk_failed {
        return Some("the disk failed: this node ends, and has to be started again".to_owned());
    }
    if status.disk.room == Room::Full {
        return Some(format!("the disk is full, or a quota used up: {} bytes are free", status.disk.free));
    }
    if status.clock.interval.is_none() {
        return Some(format!("the clock is unsure: {}", status.clock.unsure));
    }
    status.draining.then(|| "this node is drained".to_owned())
}

/// Every statement plans on the catalog.
fn leads_catalog(status: &NodeStatus) -> bool {
    let version = SystemKey::CatalogVersion.encode();
    let has_catalog = |replica: &ReplicaStatus| replica.descriptor.span.contains(version.as_bytes());
    status.replicas.iter().any(|replica| replica.is_leader && has_catalog(replica))
}

/// Asks all nodes at once; the first that leads it settles the matter.
async fn is_catalog_led(pages: &Pages) -> bool {
    let mut answers: FuturesUnordered<_> =
        pages.peers.statuses(Span::prefix(&SystemKey::CatalogVersion.encode())).collect();
    while let Some(seen) = answers.next().await {
        if seen.status.as_ref().is_some_and(leads_catalog) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::{ClockStatus, DiskStatus};
    use meridian_types::Timestamp;

    use super::*;

    #[test]
    fn a_node_names_what_is_wrong_with_it() {
        let now = (Timestamp::from_nanos(1), Timestamp::from_nanos(2));
        let clock = ClockStatus { interval: Some(now), ..ClockStatus::default() };
        let well = NodeStatus { clock, ..NodeStatus::default() };
        assert_eq!(own_obstacle(&well), None);
        let short = DiskStatus { free: 7, total: 70, room: Room::Short };
        assert_eq!(own_obstacle(&NodeStatus { disk: short, ..well.clone() }), None, "others lead for it");
        let says = |status: NodeStatus, text: &str| assert!(own_obstacle(&status).unwrap().contains(text));
        says(NodeStatus { disk: DiskStatus { room: Room::Full, ..short }, ..well.clone() }, "disk is full");
        says(NodeStatus { disk_failed: true, ..well.clone() }, "disk failed");
        says(NodeStatus { draining: true, ..well.clone() }, "drained");
        says(NodeStatus { clock: ClockStatus::default(), ..well }, "clock is unsure");
    }
}
