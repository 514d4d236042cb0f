//! Whether clients had better be sent to this node: what `/readyz` answers, for balancers and for people.
//! `/settledz` also says whether the next node may be stopped, for whatever restarts nodes one after the other.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_member::health::{self, Seen, Survey};
use meridian_rpc::admin::NodeStatus;
use meridian_shard::ReplicaStatus;
use meridian_shard::beats::Room;
use meridian_types::{GroupId, Slot, Span, limits};

use super::Pages;
use super::site::SiteSeen;
use crate::upgrade::SETTLED_AFTER_NS;

/// Why the node or its site serves no statement, or no write if `must_write`. The nodes of a closed site can still be
/// restarted in turn, so `/settledz` leaves the site out.
pub(super) async fn obstacle_for_clients(pages: &Pages, must_write: bool) -> Option<String> {
    obstacle(pages).await.or_else(|| SiteSeen::of(&pages.site)?.obstacle(must_write))
}

/// Why the node does not serve available transactions in a database. Neither a clock nor a leader is needed for them.
pub(super) async fn obstacle_for_copy(pages: &Pages, database: &str) -> Option<String> {
    let Some(member) = pages.site.member().filter(|_| pages.sessions.get().is_some()) else {
        return Some("SQL is not served yet".to_owned());
    };
    if member.node.is_disk_failed() || member.node.space().room == Room::Full {
        return Some("the disk has failed or is full".to_owned());
    }
    if let Some(late) = late_disk(pages) {
        return Some(late);
    }
    if member.is_drained() {
        return Some("this node is drained".to_owned());
    }
    member.copies.obstacle(database).await
}

/// Asks the node directly, since its status takes the locks of replicas.
fn late_disk(pages: &Pages) -> Option<String> {
    let disk = pages.site.member()?.node.disk_health();
    disk.is_unfit.then(|| health::unfit_disk(disk.delay.as_nanos()).text)
}

/// What keeps a node from serving, or `None`.
async fn obstacle(pages: &Pages) -> Option<String> {
    if !pages.ready.load(Ordering::Acquire) {
        let unsure = pages.site.member().map(|member| member.node.clock().status().unsure);
        let why = unsure.filter(|why| !why.is_empty()).map(|why| format!("; the clock is unsure: {why}"));
        return Some(format!("SQL is not served yet{}", why.unwrap_or_default()));
    }
    if let Some(late) = late_disk(pages) {
        return Some(late);
    }
    let status = match pages.peers.local_status().await {
        Ok(status) => status,
        Err(error) => return Some(error.to_string()),
    };
    let nodes = survey(pages, &status).await;
    Survey::of(&nodes).obstacle(&status).map(|obstacle| obstacle.text)
}

/// Asks no more than [`Survey::obstacle`] needs. A silent node delays the answer only if this one has trouble too.
async fn survey(pages: &Pages, status: &NodeStatus) -> Vec<Seen> {
    if health::own_obstacle(status).is_some() || health::stands_alone(status) {
        return Vec::new();
    }
    if !status.unserved.is_empty() {
        return pages.peers.all_statuses(Span::ALL).await;
    }
    let vouches = |other: &NodeStatus| health::vouches_for_catalog(other, status.node.node);
    if vouches(status) {
        return vec![Seen { address: status.node.clone(), status: Some(status.clone()) }];
    }
    let mut answers: FuturesUnordered<_> = pages.peers.statuses(health::catalog_span()).collect();
    while let Some(seen) = answers.next().await {
        if seen.status.as_ref().is_some_and(vouches) {
            return vec![seen];
        }
    }
    Vec::new()
}

/// What keeps a node from serving or from standing in for another one, or `None`. Once it has caught up it is not compared
/// with the leaders again: that asks every node about every replica, and a busy node must not drop out for a moment's lag.
pub(super) async fn unsettled(pages: &Pages) -> Option<String> {
    let obstacle = obstacle(pages).await;
    if obstacle.is_some() || pages.has_settled.load(Ordering::Acquire) {
        return obstacle;
    }
    let all = pages.peers.all_statuses(Span::ALL).await;
    let replicas = all.iter().filter_map(|seen| seen.status.as_ref()).flat_map(|status| &status.replicas);
    let chosen = replicas.filter(|r| r.is_leader).map(|r| (r.descriptor.group, r.committed)).collect();
    // Asked after the leaders, so that what they have chosen meanwhile is no lag.
    let lag = match pages.peers.local_status().await {
        Ok(status) => lag(&status, &chosen),
        Err(error) => Some(error.to_string()),
    };
    pages.has_settled.fetch_or(lag.is_none(), Ordering::AcqRel);
    lag
}

/// Why a node that has started does not count in its shards' quorums yet, by what their leaders have `chosen`.
fn lag(status: &NodeStatus, chosen: &BTreeMap<GroupId, Slot>) -> Option<String> {
    if status.uptime_ns < SETTLED_AFTER_NS {
        return Some("this node has just started, and does not vote yet".to_owned());
    }
    let is_behind = |replica: &&ReplicaStatus| {
        let near = replica.committed.get() + limits::PIPELINE_SLOTS_MAX;
        chosen.get(&replica.descriptor.group).is_some_and(|slot| near < slot.get())
    };
    let behind = status.replicas.iter().filter(is_behind).count();
    (behind > 0).then(|| format!("{behind} replicas of this node have not caught up yet"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::cluster::tests::led_by_one;

    #[test]
    fn a_node_has_settled_when_it_votes_and_has_caught_up() {
        let replica = led_by_one(&[1, 2, 3]);
        let chosen = |slot| BTreeMap::from([(replica.descriptor.group, Slot::new(slot))]);
        let started = NodeStatus { replicas: vec![replica.clone()], ..NodeStatus::default() };
        assert!(lag(&started, &chosen(1)).unwrap().contains("does not vote yet"));
        let voting = NodeStatus { uptime_ns: SETTLED_AFTER_NS, ..started };
        assert!(lag(&voting, &chosen(1_000_000)).unwrap().contains("not caught up"));
        assert_eq!(lag(&voting, &chosen(1)), None);
        assert_eq!(
            lag(&voting, &BTreeMap::new()),
            None,
            "a shard without a leader has nothing to catch up with"
        );
    }
}
