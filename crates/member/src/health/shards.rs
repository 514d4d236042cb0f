//! Shards that one more loss would stop, and shards whose load no split can share out.

use std::collections::{BTreeMap, BTreeSet};

use meridian_kv::VOTERS;
use meridian_shard::{LoadShape, ReplicaStatus, ShardDescriptor};

use super::{Alert, Cause, Survey};
use crate::{REGIONS_TO_SURVIVE, SYSTEM_GROUP};

/// Rows a second. Rising keys are harmless until their one leader limits the table's writes.
const RISING_WRITES_MAX: u64 = 5_000;

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for (&group, replica) in &survey.shards {
        if let Some(votes) = too_few_votes(&replica.descriptor, survey.nodes.len()) {
            let text = format!("has {votes} of {VOTERS} voters: the loss of one node stops it");
            alerts.push(Alert::of_shard(group, Cause::FewVoters, text));
        }
        let writes = rising_writes(replica);
        if writes > RISING_WRITES_MAX || (writes > 0 && is_the_limit(replica, survey)) {
            let text = format!("takes {writes} rows a second with rising keys; see meridian.hot_ranges");
            alerts.push(Alert::of_shard(group, Cause::RisingKeys, text));
        }
    }
    alerts.extend(vital_region(survey).map(|region| {
        let text =
            format!("the system shard does not survive the loss of region {region}, and all regions need it");
        Alert::of_cluster(Cause::VitalRegion, text)
    }));
    let misplaced: BTreeSet<_> = survey.statuses().flat_map(|(_, status)| &status.misplaced).collect();
    if let Some(first) = misplaced.first() {
        let (count, first) = (misplaced.len(), first.get());
        let text = format!(
            "{count} shards, such as shard {first}, are not where their home or survival goal wants them: \
             a region may have too few nodes"
        );
        alerts.push(Alert::of_cluster(Cause::Misplaced, text));
    }
    alerts
}

/// True for a shard that is most of an overloaded node's work, and that no split would ease.
fn is_the_limit(shard: &ReplicaStatus, survey: &Survey<'_>) -> bool {
    let led =
        survey.shards.values().filter(|other| other.leader == shard.leader).map(|other| other.work.micros);
    shard.work.is_overloaded && shard.work.split_at.is_none() && 2 * shard.work.micros >= led.sum()
}

/// The rows that a leader writes in a second if their keys rise, and otherwise 0. A load ends by itself, and counts as 0.
pub fn rising_writes(replica: &ReplicaStatus) -> u64 {
    let work = &replica.work;
    let is_rising = matches!(work.shape, Some(LoadShape::Rising(_)));
    if is_rising && replica.is_leader && !work.is_loading { work.writes } else { 0 }
}

/// The number of a shard's voters, if they are too few to survive the loss of one and the cluster has nodes for more.
pub fn too_few_votes(shard: &ShardDescriptor, nodes: usize) -> Option<usize> {
    let votes = shard.replicas.iter().filter(|(_, kind)| kind.votes()).count();
    (votes < VOTERS && nodes >= VOTERS).then_some(votes)
}

/// The region whose loss would stop the system shard, although the voters of other shards lie in enough regions for it
/// to survive.
fn vital_region<'a>(survey: &Survey<'a>) -> Option<&'a str> {
    let region_of: BTreeMap<_, _> =
        survey.nodes.iter().map(|seen| (seen.address.node, seen.address.region.as_str())).collect();
    let regions = |shard: &ReplicaStatus| -> Vec<&'a str> {
        let voters = shard.descriptor.replicas.iter().filter(|(_, kind)| kind.votes());
        voters.filter_map(|(node, _)| region_of.get(node).copied()).collect()
    };
    let used: BTreeSet<&str> = survey.shards.values().flat_map(|shard| regions(shard)).collect();
    let system = regions(survey.shards.get(&SYSTEM_GROUP)?);
    let is_vital = |region: &&str| 2 * system.iter().filter(|r| *r == region).count() >= system.len();
    system.iter().copied().find(is_vital).filter(|_| used.len() >= REGIONS_TO_SURVIVE)
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::NodeStatus;

    use super::super::testing::{led_by_one, seen, well};
    use super::*;

    #[test]
    fn too_few_voters_are_an_alert_where_there_are_nodes_for_more() {
        let said = |nodes: u32, voters: &[u32]| {
            let status = |n| (n == 1).then(|| NodeStatus { replicas: led_by_one(voters), ..well() });
            let nodes: Vec<_> = (1..=nodes).map(|n| seen(n, status(n))).collect();
            format!("{:?}", alerts(&Survey::of(&nodes)))
        };
        assert!(said(3, &[1, 2]).contains("shard 1 has 2 of 3 voters"));
        assert!(!said(3, &[1, 2, 3]).contains("voters"));
        assert!(!said(1, &[1]).contains("voters"));
    }

    #[test]
    fn rising_keys_are_an_alert_once_they_limit_their_node() {
        for (is_overloaded, others, is_told) in [(true, 100, true), (false, 100, false), (true, 900, false)] {
            let mut replicas = led_by_one(&[1]);
            replicas[0].work.micros = others;
            let shape = Some(LoadShape::Rising(meridian_types::Key::MIN));
            replicas[1].work = meridian_shard::ShardWork {
                writes: 300,
                micros: 500,
                is_overloaded,
                shape,
                ..Default::default()
            };
            let nodes = [seen(1, Some(NodeStatus { replicas, ..well() }))];
            assert_eq!(format!("{:?}", alerts(&Survey::of(&nodes))).contains("rising keys"), is_told);
        }
    }

    #[test]
    fn a_system_shard_in_one_region_is_an_alert_beside_shards_in_three() {
        let vital = |system: &[u32], other: &[u32]| {
            let mut nodes = [(1, "us"), (2, "us"), (3, "us"), (4, "eu"), (5, "asia")].map(|(n, region)| {
                let mut node = seen(n, None);
                node.address.region = region.into();
                node
            });
            let replicas = vec![led_by_one(system).remove(0), led_by_one(other).remove(1)];
            nodes[0].status = Some(NodeStatus { replicas, ..well() });
            vital_region(&Survey::of(&nodes)).map(str::to_owned)
        };
        assert_eq!(vital(&[1, 2, 3], &[1, 4, 5]).as_deref(), Some("us"));
        assert_eq!(vital(&[1, 2, 4], &[1, 4, 5]).as_deref(), Some("us"));
        assert_eq!(vital(&[1, 4, 5], &[1, 2, 3]), None);
        assert_eq!(vital(&[1, 2, 3], &[1, 2, 4]), None, "two regions allow no better");
    }

    #[test]
    fn misplaced_shards_are_one_alert() {
        let status = |groups: &[u64]| {
            let misplaced = groups.iter().map(|group| meridian_types::GroupId::new(*group)).collect();
            Some(NodeStatus { misplaced, ..well() })
        };
        let nodes = [seen(1, status(&[9, 7])), seen(2, status(&[8]))];
        let found: Vec<_> =
            alerts(&Survey::of(&nodes)).into_iter().filter(|a| a.cause == Cause::Misplaced).collect();
        assert!(found.len() == 1 && found[0].text.starts_with("3 shards, such as shard 7,"), "{found:?}");
    }
}
