//! Each node scrubs the shards that it leads, one at a time, when their last proof is older than `scrubs.every`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_kv::ClusterAdmin;
use meridian_kv_api::{KvError, ScrubInfo};
use meridian_node::Node;
use meridian_session::ClusterSettings;
use meridian_types::{GroupId, Timestamp};
use tokio::time::Instant;

/// How often a node looks at the settings.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A shard is left alone for so long after this node began to lead it, and after each attempt, unless `scrubs.every` is shorter.
/// So new shards are not all read at once, and a shard with a replica that is away is not read again and again.
const REST: Duration = Duration::from_secs(3_600);

/// A pass reads the notes of all shards, so each led shard lengthens the pause between two passes by this much.
const PAUSE_PER_SHARD: Duration = Duration::from_millis(10);

/// True when a shard has no proof that is younger than `every`, or a difference was found after it.
fn is_due(info: Option<&ScrubInfo>, every: Duration, now: Timestamp) -> bool {
    let proved =
        info.and_then(|info| info.proved.filter(|proved| info.found.is_none_or(|found| found < *proved)));
    proved.is_none_or(|proved| now.since(proved) >= every.into())
}

/// Scrubs for as long as the node runs.
pub(crate) async fn run(node: Arc<Node>, cluster: Arc<ClusterAdmin>, settings: Arc<ClusterSettings>) {
    let mut rests_since: BTreeMap<GroupId, Instant> = BTreeMap::new();
    let mut passed = Instant::now();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        cluster.set_scrub_rate(settings.scrub_rate());
        let (every, now) = (Duration::from(settings.scrub_every()), Instant::now());
        if now - passed < (PAUSE_PER_SHARD * rests_since.len() as u32).min(every) {
            continue;
        }
        passed = now;
        let since = |group: GroupId| (group, rests_since.get(&group).copied().unwrap_or(now));
        rests_since = node.led_groups().into_iter().map(since).collect();
        let rested = rests_since.iter().filter(|(_, since)| now - **since >= REST.min(every));
        let rested: Vec<GroupId> = rested.map(|(group, _)| *group).collect();
        if rested.is_empty() {
            continue;
        }
        if let Err(error) = scrub_due(&node, &cluster, &settings, &rested).await {
            tracing::info!(%error, "shards can't be scrubbed now");
        }
        rests_since.extend(rested.into_iter().map(|group| (group, Instant::now())));
    }
}

async fn scrub_due(
    node: &Node,
    cluster: &ClusterAdmin,
    settings: &ClusterSettings,
    groups: &[GroupId],
) -> Result<(), KvError> {
    let notes = cluster.scrub_notes().await?;
    for group in groups {
        let Some(status) = node.replica_status(*group).filter(|status| status.is_leader) else { continue };
        let Some(now) = node.clock().now().tt else { continue };
        if is_due(notes.get(group), settings.scrub_every().into(), now.latest())
            && let Err(error) = cluster.scrub_shard(&status.descriptor, settings.scrub_rate()).await
        {
            tracing::info!(group = group.get(), %error, "a shard was not scrubbed");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_due_without_a_recent_proof() {
        let at = |seconds| Timestamp::ZERO + meridian_types::Duration::from_secs(seconds);
        let due = |proved: Option<u64>, found: Option<u64>| {
            let (proved, found) = (proved.map(at), found.map(at));
            let info = ScrubInfo { group: 7, proved, rows: 0, bytes: 0, found, keys: None, odd: Vec::new() };
            is_due(Some(&info), Duration::from_secs(60), at(100))
        };
        assert!(is_due(None, Duration::from_secs(60), at(100)));
        assert!(due(None, Some(90)) && due(Some(40), None) && due(Some(80), Some(90)));
        assert!(!due(Some(41), None) && !due(Some(95), Some(90)));
    }
}
