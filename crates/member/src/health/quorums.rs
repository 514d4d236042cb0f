//! Whether a node may be stopped, and whether the next one may be after its start (docs/decisions/0200).

use std::collections::{BTreeMap, BTreeSet};

use meridian_kv::VOTERS;
use meridian_paxos::MemberKind;
use meridian_rpc::admin::{NodeAddress, NodeStatus};
use meridian_shard::ReplicaStatus;
use meridian_shard::beats::Room;
use meridian_types::{GroupId, NodeId, limits};

use super::{Survey, too_few_votes};
use crate::SYSTEM_GROUP;

/// A node that has started grants no lease for a lease length. Were another one stopped meanwhile, no shard would have a leader.
pub const SETTLED_AFTER_NS: u64 = 2 * limits::LEASE.as_nanos();

/// True while a node may still abstain from lease votes, even those for itself.
fn has_just_restarted(status: &NodeStatus) -> bool {
    status.node.starts > 1 && status.uptime_ns < SETTLED_AFTER_NS
}

/// True if a node's disk and links allow it to take replicas and leadership.
pub fn is_well(status: &NodeStatus) -> bool {
    !status.disk_failed && !status.disk.is_unfit && status.disk.room == Room::Ample && !status.links.is_unfit
}

/// A hand-over to any other node may leave a shard without a leader for a lease length.
pub fn is_fit_to_lead(status: &NodeStatus) -> bool {
    !status.draining && is_well(status) && status.clock.interval.is_some() && !has_just_restarted(status)
}

/// True if a hand-over to the node should wait, because its abstention ends within [`SETTLED_AFTER_NS`].
pub fn is_settling(status: &NodeStatus) -> bool {
    !status.draining && has_just_restarted(status)
}

/// True if one of a node's replicas leads, and has no `willing` voter but a `settling` one.
pub(crate) fn awaits_successor(
    replicas: &[ReplicaStatus],
    willing: &BTreeSet<NodeId>,
    settling: &BTreeSet<NodeId>,
) -> bool {
    let has_voter = |shard: &ReplicaStatus, nodes: &BTreeSet<NodeId>| {
        nodes.iter().any(|node| shard.descriptor.replicas.contains(&(*node, MemberKind::Voter)))
    };
    replicas.iter().any(|shard| shard.is_leader && has_voter(shard, settling) && !has_voter(shard, willing))
}

fn voters(shard: &ReplicaStatus) -> Vec<NodeId> {
    shard.descriptor.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node).collect()
}

/// The answers of a survey, by node and by replica.
struct Census<'a> {
    statuses: BTreeMap<NodeId, &'a NodeStatus>,
    /// The replicas whose rows can be trusted.
    sound: BTreeSet<(NodeId, GroupId)>,
}

impl<'a> Census<'a> {
    fn of(survey: &Survey<'a>) -> Census<'a> {
        let (statuses, mut sound): (BTreeMap<_, _>, _) = (survey.statuses().collect(), BTreeSet::new());
        for (node, status) in &statuses {
            let trusted = status.replicas.iter().filter(|replica| !replica.is_distrusted);
            sound.extend(trusted.map(|replica| (*node, replica.descriptor.group)));
        }
        Census { statuses, sound }
    }

    /// Why a shard can't count on a voter.
    fn absence(&self, node: NodeId, shard: &ReplicaStatus) -> Option<&'static str> {
        let Some(status) = self.statuses.get(&node) else { return Some("does not answer") };
        let reasons = [
            (status.disk_failed, "has a failed disk"),
            (status.disk.room == Room::Full, "has a full disk"),
            // It accepts entries, but grants no lease.
            (status.clock.interval.is_none(), "has an unsure clock"),
            (status.draining, "is drained, and has not restarted"),
            // Without a leader, the description may be that of a replica which a merge has left behind.
            (
                shard.is_leader && !self.sound.contains(&(node, shard.descriptor.group)),
                "lacks a sound replica",
            ),
            (has_just_restarted(status), "has just restarted"),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }

    /// Why the stop of a node would take the time away. The keepers follow the system shard's voters seconds later.
    fn time_at_stake(&self, node: NodeId) -> Option<String> {
        let keeping = |node: &NodeId| self.statuses.get(node)?.clock.keeping.as_ref();
        let keepers = &keeping(&node)?.keepers;
        let answers =
            |other: &&NodeId| **other != node && keeping(other).is_some_and(|k| k.silence.is_empty());
        let left = keepers.iter().filter(answers).count();
        (keepers.len() >= VOTERS && keepers.contains(&node) && 2 * left <= keepers.len())
            .then(|| format!("without this node only {left} of {} keepers of time answer", keepers.len()))
    }
}

impl Survey<'_> {
    /// Why the stop of a node would take a quorum away. A shard with fewer than three voters never outlives a stop, and
    /// does not count.
    pub fn quorum_at_stake(&self, node: NodeId) -> Option<String> {
        let (census, mut groups, mut absent) = (Census::of(self), Vec::new(), BTreeSet::new());
        for (&group, shard) in &self.shards {
            let voters = voters(shard);
            if voters.len() < VOTERS || !voters.contains(&node) {
                continue;
            }
            let others = voters.iter().filter(|other| **other != node);
            let missing: Vec<_> =
                others.filter_map(|other| Some((*other, census.absence(*other, shard)?))).collect();
            if 2 * (voters.len() - 1 - missing.len()) <= voters.len() {
                groups.push(group);
                absent.extend(missing);
            }
        }
        let Some(first) = groups.first().map(|group| group.get()) else { return census.time_at_stake(node) };
        let reasons: Vec<String> = absent.iter().map(|(node, why)| format!("node {node} {why}")).collect();
        Some(format!(
            "without this node {} shards, such as shard {first}, have no quorum: {}",
            groups.len(),
            reasons.join("; ")
        ))
    }

    /// Why a node that has started does not yet carry its share of the quorums. `mine` is its status, taken after the
    /// survey, so that the leaders' progress meanwhile is no lag. `gets_replicas` is `false` while placement is off.
    pub fn share_missing(&self, mine: &NodeStatus, gets_replicas: bool) -> Option<String> {
        if !self.shards.contains_key(&SYSTEM_GROUP) {
            return Some("no replica of the system shard answers".to_owned());
        }
        self.lag(mine).or_else(|| self.vacancy(mine, gets_replicas)).or_else(|| self.time_unkept(mine))
    }

    /// A new voter of the system shard becomes a keeper of time within seconds.
    fn time_unkept(&self, mine: &NodeStatus) -> Option<String> {
        let (keepers, me) = (&mine.clock.keeping.as_ref()?.keepers, mine.node.node);
        let is_voter = voters(self.shards.get(&SYSTEM_GROUP)?).contains(&me);
        let is_awaited = is_voter && !keepers.is_empty() && !keepers.contains(&me);
        is_awaited.then(|| "this node is not a keeper of time yet".to_owned())
    }

    /// A shard without a leader has nothing to catch up with.
    fn lag(&self, mine: &NodeStatus) -> Option<String> {
        let own: BTreeMap<_, _> =
            mine.replicas.iter().map(|replica| (replica.descriptor.group, replica)).collect();
        let is_behind = |leader: &&&ReplicaStatus| match own.get(&leader.descriptor.group) {
            Some(replica) => {
                replica.is_distrusted
                    || replica.committed.get() + limits::PIPELINE_SLOTS_MAX < leader.committed.get()
            }
            None => voters(leader).contains(&mine.node.node),
        };
        let behind = self.shards.values().filter(|shard| shard.is_leader).filter(is_behind).count();
        (behind > 0).then(|| format!("{behind} replicas of this node have not caught up yet"))
    }

    /// A node that has come in place of another stays unsettled while a shard that misses a voter can't lose a second.
    fn vacancy(&self, mine: &NodeStatus, gets_replicas: bool) -> Option<String> {
        let me = &mine.node;
        let is_new = me.starts <= 1 || !self.shards.values().any(|shard| voters(shard).contains(&me.node));
        let silent: Vec<&NodeAddress> =
            self.nodes.iter().filter(|seen| seen.status.is_none()).map(|seen| &seen.address).collect();
        for (group, shard) in &self.shards {
            let (voters, group) = (voters(shard), group.get());
            let away: Vec<_> = silent.iter().filter(|node| voters.contains(&node.node)).collect();
            let is_frail = 2 * (voters.len() - away.len()) <= voters.len() + 2;
            // A new voter makes an even number until the one that it replaces is removed.
            let is_outside = !voters.contains(&me.node) || voters.len().is_multiple_of(2);
            let precedes = |node: &NodeAddress| {
                node.node < me.node && (node.address == me.address || is_new && is_outside)
            };
            if let Some(earlier) = away.iter().find(|node| is_frail && precedes(node)).map(|node| node.node) {
                return Some(format!(
                    "node {earlier} does not answer, and is still a voter of shard {group}; if it is lost, \
                     `meridian node decommission --node {earlier}` replaces it at once"
                ));
            }
            let lacks_voters = too_few_votes(&shard.descriptor, self.nodes.len()).is_some();
            if is_new && gets_replicas && lacks_voters && !voters.contains(&me.node) {
                return Some(format!(
                    "shard {group} has too few voters, and this node is not one of them yet"
                ));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::KeepingStatus;
    use meridian_types::Slot;

    use super::super::Seen;
    use super::super::testing::{led_by_one, seen, well};
    use super::*;

    #[test]
    fn a_restarted_node_gets_no_leadership_until_it_votes() {
        let verdict = |starts: u64, uptime_ns: u64, draining: bool| {
            let mut status = NodeStatus { uptime_ns, draining, ..well() };
            status.node.starts = starts;
            (is_fit_to_lead(&status), is_settling(&status))
        };
        assert_eq!(verdict(2, 0, false), (false, true));
        assert_eq!(verdict(2, SETTLED_AFTER_NS, false), (true, false));
        assert_eq!(verdict(1, 0, false), (true, false), "a new node has forgotten no votes");
        assert_eq!(
            verdict(2, 0, true),
            (false, false),
            "nodes that stop together do not wait for each other"
        );
    }

    #[test]
    fn a_drain_waits_only_for_a_shards_last_successors() {
        let set = |nodes: &[u32]| nodes.iter().copied().map(NodeId::new).collect::<BTreeSet<_>>();
        let awaits = |willing: &[u32], settling: &[u32]| {
            awaits_successor(&led_by_one(&[1, 2, 3]), &set(willing), &set(settling))
        };
        assert!(awaits(&[], &[2, 3]) && awaits(&[4], &[2]));
        assert!(!awaits(&[3], &[2]) && !awaits(&[], &[4]));
    }

    /// Restarted nodes at the addresses `db1` and so on. Node 1 leads two shards with these voters.
    fn cluster(nodes: u32, voters: &[u32], silent: &[u32]) -> Vec<Seen> {
        let node = |n: u32| {
            let mut replicas = if voters.contains(&n) { led_by_one(voters) } else { Vec::new() };
            replicas.iter_mut().for_each(|replica| replica.is_leader = n == 1);
            let address = NodeAddress { address: format!("db{n}"), starts: 2, ..seen(n, None).address };
            let status =
                NodeStatus { node: address.clone(), replicas, uptime_ns: SETTLED_AFTER_NS, ..well() };
            Seen { address, status: (!silent.contains(&n)).then_some(status) }
        };
        (1..=nodes).map(node).collect()
    }

    fn status(nodes: &mut [Seen], node: usize) -> &mut NodeStatus {
        nodes[node - 1].status.as_mut().unwrap()
    }

    fn at_stake(nodes: &[Seen], node: u32) -> String {
        Survey::of(nodes).quorum_at_stake(NodeId::new(node)).unwrap_or_default()
    }

    fn missing(nodes: &[Seen], node: usize) -> String {
        Survey::of(nodes).share_missing(nodes[node - 1].status.as_ref().unwrap(), true).unwrap_or_default()
    }

    #[test]
    fn a_node_may_stop_only_if_a_majority_of_each_of_its_shards_stays() {
        assert_eq!(at_stake(&cluster(3, &[1, 2, 3], &[]), 1), "");
        assert!(at_stake(&cluster(4, &[1, 2, 3], &[3]), 1).ends_with("no quorum: node 3 does not answer"));
        assert_eq!(at_stake(&cluster(4, &[1, 2, 3], &[3]), 4), "", "it has no vote");
        assert_eq!(at_stake(&cluster(1, &[1], &[]), 1), "");
        let harms: [fn(&mut NodeStatus); 7] = [
            |status| status.draining = true,
            |status| status.disk_failed = true,
            |status| status.disk.room = Room::Full,
            |status| status.clock.interval = None,
            |status| status.uptime_ns = 0,
            |status| status.replicas.clear(),
            |status| status.replicas[1].is_distrusted = true,
        ];
        for harm in harms {
            let mut nodes = cluster(3, &[1, 2, 3], &[]);
            harm(status(&mut nodes, 2));
            assert!(at_stake(&nodes, 3).contains("node 2 "));
            assert_eq!(at_stake(&nodes, 2), "");
        }
    }

    #[test]
    fn the_keepers_of_time_count_while_they_trail_the_voters() {
        let mut nodes = cluster(4, &[1, 2, 4], &[3]);
        for node in [1, 2, 4] {
            let keepers = [1, 2, 3].map(NodeId::new).to_vec();
            status(&mut nodes, node).clock.keeping =
                Some(KeepingStatus { keepers, ..KeepingStatus::default() });
        }
        assert!(at_stake(&nodes, 1).ends_with("only 1 of 3 keepers of time answer"));
        assert_eq!(at_stake(&nodes, 4), "");
        assert!(missing(&nodes, 4).ends_with("not a keeper of time yet"));
    }

    #[test]
    fn a_node_has_its_share_when_its_replicas_have_caught_up() {
        let mut nodes = cluster(3, &[1, 2, 3], &[2]);
        assert_eq!(missing(&nodes, 3), "", "a restart beside a silent node");
        status(&mut nodes, 1).replicas[0].committed = Slot::new(1_000_000);
        assert!(missing(&nodes, 3).starts_with("1 replicas"));
        status(&mut nodes, 3).replicas.clear();
        assert!(missing(&nodes, 3).starts_with("2 replicas"));
        let mut leaderless = cluster(3, &[1, 2, 3], &[1]);
        status(&mut leaderless, 2).replicas[0].committed = Slot::new(1_000_000);
        assert_eq!(missing(&leaderless, 3), "");
    }

    #[test]
    fn a_new_node_is_unsettled_until_it_votes_in_place_of_a_lost_one() {
        assert_eq!(missing(&cluster(4, &[1, 2, 3], &[]), 4), "", "no voter is lost");
        assert!(missing(&cluster(4, &[1, 2, 3], &[3]), 4).starts_with("node 3 does not answer"));
        assert_eq!(missing(&cluster(4, &[1, 2, 4], &[3]), 4), "");
        assert!(missing(&cluster(3, &[1, 2], &[]), 3).contains("too few voters"));
        // It has restarted while it was taking the place of node 3.
        let mut nodes = cluster(4, &[1, 2, 3], &[3]);
        for node in [1, 2, 4] {
            let mut moved = led_by_one(&[1, 2, 4]).remove(0);
            moved.is_leader = node == 1;
            let replicas = &mut status(&mut nodes, node).replicas;
            replicas.retain(|replica| replica.descriptor.group != SYSTEM_GROUP);
            replicas.push(moved);
        }
        assert_eq!(missing(&nodes, 4), "");
        status(&mut nodes, 4).node.address = "db3".into();
        assert!(missing(&nodes, 4).starts_with("node 3 does not answer"));
    }
}
