//! Whether clients had better be sent to this node: what `/readyz` answers, for balancers and for people.
//! `/settledz` also says whether the next node may be stopped, for whatever restarts nodes one after the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_member::health::{self, SETTLED_AFTER_NS, Seen, Survey};
use meridian_rpc::admin::{AdminError, NodeStatus};
use meridian_shard::beats::Room;
use meridian_types::Span;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Pages;
use super::site::SiteSeen;

/// A request waits this long for a survey. The next one gets the outcome of a slower survey.
const VERDICT_WITHIN: Duration = Duration::from_millis(300);

/// The most addresses whose faults an answer names.
const FAULTS_MAX: usize = 3;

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

/// What keeps a node from serving, or `None`. The cause often lies in the connections, so their faults follow.
async fn obstacle(pages: &Pages) -> Option<String> {
    let obstacle = first_obstacle(pages).await?;
    let faults = meridian_rpc::dial::faults().into_iter().take(FAULTS_MAX);
    Some(faults.fold(obstacle, |text, (address, why)| format!("{text}; cannot reach {address}: {why}")))
}

async fn first_obstacle(pages: &Pages) -> Option<String> {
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

/// Whether a node has taken its share of the quorums since its start. From then on it is not compared with the others
/// again: that asks every node about every replica, and a busy node must not drop out for a moment's lag.
#[derive(Default)]
pub(super) struct Settling(watch::Sender<Verdict>);

#[derive(Default)]
struct Verdict {
    is_settled: bool,
    is_surveying: bool,
    /// The outcome of the last survey.
    missing: Option<String>,
}

/// What keeps a node from serving or from standing in for another one, or `None`.
pub(super) async fn unsettled(pages: &Arc<Pages>) -> Option<String> {
    let (obstacle, Settling(verdict)) = (obstacle(pages).await, &pages.settling);
    if obstacle.is_some() || verdict.borrow().is_settled {
        return obstacle;
    }
    // A silent node delays a survey by more than a probe may wait, so the survey outlives the request.
    if verdict.send_if_modified(|verdict| !std::mem::replace(&mut verdict.is_surveying, true)) {
        let pages = pages.clone();
        tokio::spawn(async move {
            let missing = share_missing(&pages).await.unwrap_or_else(|error| Some(error.to_string()));
            let is_settled = missing.is_none();
            pages.settling.0.send_modify(|verdict| {
                *verdict =
                    Verdict { is_settled: is_settled || verdict.is_settled, is_surveying: false, missing };
            });
        });
    }
    let mut outcome = verdict.subscribe();
    timeout(VERDICT_WITHIN, async { outcome.wait_for(|verdict| !verdict.is_surveying).await.is_ok() })
        .await
        .ok();
    let verdict = verdict.borrow();
    let waiting = || "this node is comparing its replicas with the others'".to_owned();
    (!verdict.is_settled).then(|| verdict.missing.clone().unwrap_or_else(waiting))
}

async fn share_missing(pages: &Pages) -> Result<Option<String>, AdminError> {
    if pages.peers.local_status().await?.uptime_ns < SETTLED_AFTER_NS {
        return Ok(Some("this node has just started, and does not vote yet".to_owned()));
    }
    let all = pages.peers.all_statuses(Span::ALL).await;
    let mine = pages.peers.local_status().await?;
    let gets_replicas = pages.site.member().is_some_and(|member| member.settings().places_replicas());
    Ok(Survey::of(&all).share_missing(&mine, gets_replicas))
}
