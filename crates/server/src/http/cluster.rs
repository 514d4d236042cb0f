//! The cluster as JSON: what the console draws and what `status --json` prints.

use std::collections::{BTreeMap, BTreeSet};

use meridian_keys::Pretty;
use meridian_kv::VOTERS;
use meridian_member::{REGIONS_TO_SURVIVE, SYSTEM_GROUP};
use meridian_rpc::admin::{DiskStatus, NodeAddress, NodeStatus};
use meridian_shard::beats::Room;
use meridian_shard::{ReplicaStatus, ShardDescriptor};
use serde_json::{Value, json};

/// What is known of one node: its record, and its own answer if it gave one.
pub(crate) struct Seen {
    pub(crate) address: NodeAddress,
    pub(crate) status: Option<NodeStatus>,
}

/// All nodes, clocks and shards. A shard is described by its leader where that answered, else by any replica.
pub(crate) fn view(nodes: &[Seen]) -> Value {
    let mut shards: BTreeMap<u64, &ReplicaStatus> = BTreeMap::new();
    for replica in nodes.iter().filter_map(|n| n.status.as_ref()).flat_map(|s| &s.replicas) {
        let known = shards.entry(replica.descriptor.group.get()).or_insert(replica);
        let rank = |r: &ReplicaStatus| (r.is_leader, r.descriptor.generation, r.applied);
        if rank(replica) > rank(known) {
            *known = replica;
        }
    }
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "nodes": nodes.iter().map(|seen| node_row(seen, &shards)).collect::<Vec<_>>(),
        "clocks": nodes.iter().map(clock_row).collect::<Vec<_>>(),
        "shards": shards.values().map(|r| shard_row(r)).collect::<Vec<_>>(),
        "alerts": alerts(nodes, &shards),
    })
}

/// One node's own view.
pub(crate) fn node(status: &NodeStatus) -> Value {
    json!({
        "node": status.node.node.get(),
        "replicas": status.replicas.iter().map(shard_row).collect::<Vec<_>>(),
        "counters": status.counters.iter().cloned().collect::<BTreeMap<String, u64>>(),
        "uptime_s": status.uptime_ns / 1_000_000_000,
    })
}

fn node_row(seen: &Seen, shards: &BTreeMap<u64, &ReplicaStatus>) -> Value {
    let status = seen.status.as_ref();
    // A node that does not answer is still a member of its shards, whose other replicas say so.
    let memberships = || {
        let members = shards.values().flat_map(|shard| &shard.descriptor.replicas);
        members.filter(|(member, _)| *member == seen.address.node).count()
    };
    json!({
        "node": seen.address.node.get(),
        "address": seen.address.address,
        "sql_address": seen.address.sql_address,
        "http_address": seen.address.http_address,
        "region": seen.address.region,
        "zone": seen.address.zone,
        "version": seen.address.version,
        "speaks": status.map(|s| [s.spoken.oldest.get(), s.spoken.newest.get()]),
        "cluster_version": status.map(|s| s.version.get()),
        "live": status.is_some(),
        "draining": status.is_some_and(|s| s.draining),
        "disk_failed": status.is_some_and(|s| s.disk_failed),
        "disk_delay_ns": status.map(|s| s.disk.delay_ns),
        "disk_late": status.is_some_and(|s| s.disk.is_late),
        "disk_free": status.map(|s| s.disk.free),
        "disk_total": status.map(|s| s.disk.total),
        "leads": status.map_or(0, |s| s.replicas.iter().filter(|r| r.is_leader).count()),
        "replicas": status.map_or_else(memberships, |s| s.replicas.len()),
        "sessions": status.map_or(0, |s| s.sessions),
        "transactions": status.map_or(0, |s| s.transactions),
        "uptime_s": status.map(|s| s.uptime_ns / 1_000_000_000),
        "round_trips": status.map_or_else(Vec::new, |s| {
            s.round_trips.iter().map(|(to, ns)| json!({ "to": to.get(), "ns": ns })).collect()
        }),
    })
}

fn clock_row(seen: &Seen) -> Value {
    let Some(status) = &seen.status else {
        return json!({ "node": seen.address.node.get(), "epsilon_ns": null, "unsure": "node does not answer", "sources": [] });
    };
    let interval = status.clock.interval;
    let sources = status.clock.sources.iter().map(|s| {
        json!({
            "master": s.master,
            "low_ns": s.low_ns,
            "high_ns": s.high_ns,
            "accepted": s.accepted,
            "reason": s.reason,
            "round_trip_ns": s.round_trip_ns,
            "uncertainty_ns": s.uncertainty_ns,
            "age_ns": s.age_ns,
            "failures": s.failures,
        })
    });
    json!({
        "node": seen.address.node.get(),
        "earliest": interval.map(|(earliest, _)| earliest.as_nanos()),
        "latest": interval.map(|(_, latest)| latest.as_nanos()),
        "epsilon_ns": interval.map(|(earliest, latest)| (latest - earliest).half_up().as_nanos()),
        "epsilon_masters_ns": status.clock.parts.map(|p| p.masters_ns),
        "epsilon_network_ns": status.clock.parts.map(|p| p.network_ns),
        "epsilon_drift_ns": status.clock.parts.map(|p| p.drift_ns),
        "drift_faults": status.clock.drift_faults,
        "unsure": status.clock.unsure,
        "sources": sources.collect::<Vec<_>>(),
    })
}

fn shard_row(replica: &ReplicaStatus) -> Value {
    let span = &replica.descriptor.span;
    json!({
        "group": replica.descriptor.group.get(),
        "generation": replica.descriptor.generation,
        "start": Pretty(span.start.as_bytes()).to_string(),
        "end": span.end.as_ref().map(|end| Pretty(end.as_bytes()).to_string()),
        "replicas": replica.descriptor.replicas.iter().map(|(node, _)| node.get()).collect::<Vec<_>>(),
        "kinds": replica.descriptor.replicas.iter().map(|(_, kind)| kind.name()).collect::<Vec<_>>(),
        "leader": replica.leader.map(|n| n.get()),
        "lease_end": replica.lease_end.map(|t| t.as_nanos()),
        "ballot": replica.ballot.to_string(),
        "committed": replica.committed.get(),
        "applied": replica.applied.get(),
        "safe_time": replica.safe_time.as_nanos(),
        "prepared": replica.prepared,
        "lock_holders": replica.lock_holders,
        "lock_waiters": replica.lock_waiters,
        "bytes": replica.bytes,
    })
}

/// Cuts the bounds of shards behind their table and index, for a reader without a login. The rest are values of rows.
pub(super) fn hide_key_values(shards: &mut Value) {
    for shard in shards.as_array_mut().into_iter().flatten() {
        for side in ["start", "end"] {
            let Value::String(path) = &mut shard[side] else { continue };
            let is_of_table = path.trim_start_matches('/').starts_with(|c: char| c.is_ascii_digit());
            let cut = path.match_indices('/').nth(if is_of_table { 2 } else { 1 }).map(|(at, _)| at + 1);
            if let Some(cut) = cut.filter(|cut| *cut < path.len()) {
                path.replace_range(cut.., "...");
            }
        }
    }
}

/// Free space below which an operator is told, unless it is a tenth of the disk and more.
const FREE_BYTES_LOW: u64 = 32 << 30;

/// What is to be said of a disk that fills up, before it is full and then.
fn disk_alert(disk: &DiskStatus) -> Option<String> {
    let mib = |bytes: u64| bytes >> 20;
    let free = format!("{} of {} MiB are free", mib(disk.free), mib(disk.total));
    match disk.room {
        Room::Ample if disk.free < FREE_BYTES_LOW && disk.free < disk.total / 10 => {
            Some(format!("its disk fills up: {free}"))
        }
        Room::Ample => None,
        Room::Short => {
            Some(format!("its disk is nearly full, and it gives its leadership to nodes with room: {free}"))
        }
        Room::Scarce => Some(format!("its disk is full but for what makes room, such as DROP TABLE: {free}")),
        Room::Full => Some(format!("its disk is full, or a quota used up, and it stores nothing: {free}")),
    }
}

fn delay_alert(disk: &DiskStatus) -> Option<String> {
    let outcome =
        if disk.is_unfit { "it leaves the lead to other nodes" } else { "no other nodes can lead instead" };
    let millis = disk.delay_ns / 1_000_000;
    disk.is_late.then(|| format!("its disk is late, with a delay of {millis} ms, and {outcome}"))
}

/// How many members of a shard vote, where they are too few to survive the loss of one and the cluster has nodes for more.
pub(super) fn too_few_votes(shard: &ShardDescriptor, nodes: usize) -> Option<usize> {
    let votes = shard.replicas.iter().filter(|(_, kind)| kind.votes()).count();
    (votes < VOTERS && nodes >= VOTERS).then_some(votes)
}

/// The region whose loss would stop the system shard, although the voters of other shards lie in enough regions for it to
/// survive.
fn vital_region<'a>(nodes: &'a [Seen], shards: &BTreeMap<u64, &ReplicaStatus>) -> Option<&'a str> {
    let region_of: BTreeMap<_, _> =
        nodes.iter().map(|seen| (seen.address.node, seen.address.region.as_str())).collect();
    let regions = |shard: &ReplicaStatus| -> Vec<&'a str> {
        let voters = shard.descriptor.replicas.iter().filter(|(_, kind)| kind.votes());
        voters.filter_map(|(node, _)| region_of.get(node).copied()).collect()
    };
    let used: BTreeSet<&str> = shards.values().flat_map(|shard| regions(shard)).collect();
    let system = regions(shards.get(&SYSTEM_GROUP.get())?);
    let is_vital = |region: &&str| 2 * system.iter().filter(|r| *r == region).count() >= system.len();
    system.iter().copied().find(is_vital).filter(|_| used.len() >= REGIONS_TO_SURVIVE)
}

/// What an operator should look at.
fn alerts(nodes: &[Seen], shards: &BTreeMap<u64, &ReplicaStatus>) -> Vec<String> {
    let mut alerts = Vec::new();
    for seen in nodes {
        let id = seen.address.node.get();
        match &seen.status {
            None => alerts.push(format!("node {id} does not answer")),
            Some(status) => {
                if status.disk_failed {
                    alerts.push(format!("node {id}: its disk failed, it votes and leads no more"));
                }
                alerts.extend(disk_alert(&status.disk).map(|alert| format!("node {id}: {alert}")));
                alerts.extend(delay_alert(&status.disk).map(|alert| format!("node {id}: {alert}")));
                if status.clock.interval.is_none() {
                    alerts.push(format!("node {id}: its clock is unsure: {}", status.clock.unsure));
                }
            }
        }
    }
    alerts.extend(super::forks::alerts(nodes.iter().filter_map(|seen| seen.status.as_ref())));
    for (group, replica) in shards {
        if replica.leader.is_none() {
            alerts.push(format!("shard {group} has no leader"));
        }
        if let Some(votes) = too_few_votes(&replica.descriptor, nodes.len()) {
            alerts
                .push(format!("shard {group} has {votes} of {VOTERS} voters: the loss of one node stops it"));
        }
    }
    alerts.extend(vital_region(nodes, shards).map(|region| {
        format!("the system shard does not survive the loss of region {region}, and all regions need it")
    }));
    alerts
}

#[cfg(test)]
pub(super) mod tests {
    use meridian_types::{Ballot, ClusterId, NodeId, Slot, Timestamp};

    use super::*;

    fn address(node: u32) -> NodeAddress {
        NodeAddress { node: NodeId::new(node), ..NodeAddress::default() }
    }

    /// The replica on node 1 of the first shard of a cluster that began with these nodes.
    pub(in crate::http) fn led_by_one(voters: &[u32]) -> ReplicaStatus {
        let nodes: Vec<_> = voters.iter().copied().map(address).collect();
        let requests = meridian_member::requests(ClusterId::new(1), &nodes);
        ReplicaStatus {
            descriptor: requests[&NodeId::new(1)].shards[0].clone(),
            leader: Some(NodeId::new(1)),
            is_leader: true,
            lease_end: None,
            ballot: Ballot::ZERO,
            committed: Slot::ZERO,
            applied: Slot::ZERO,
            safe_time: Timestamp::ZERO,
            prepared: 0,
            lock_holders: 0,
            lock_waiters: 0,
            bytes: 0,
            work: Default::default(),
        }
    }

    /// The view of a cluster with one shard, in which node 1 alone answers.
    fn view_of(nodes: u32, voters: &[u32]) -> Value {
        let seen = |n| Seen {
            address: address(n),
            status: (n == 1)
                .then(|| NodeStatus { replicas: vec![led_by_one(voters)], ..NodeStatus::default() }),
        };
        view(&(1..=nodes).map(seen).collect::<Vec<_>>())
    }

    #[test]
    fn bounds_without_a_login_name_no_value() {
        let mut shards = json!([
            { "start": "/raw/", "end": "/meta/300/1/\"ann\"" },
            { "start": "/300/1", "end": "/300/1/\"ann\"/7" },
            { "start": "/system/Role(\"ann\")", "end": null },
        ]);
        hide_key_values(&mut shards);
        let hidden = json!([
            { "start": "/raw/", "end": "/meta/..." },
            { "start": "/300/1", "end": "/300/1/..." },
            { "start": "/system/...", "end": null },
        ]);
        assert_eq!(shards, hidden);
    }

    #[test]
    fn too_few_voters_are_an_alert_where_there_are_nodes_for_more() {
        let alerts = |nodes, voters: &[u32]| view_of(nodes, voters)["alerts"].to_string();
        assert!(alerts(3, &[1, 2]).contains("shard 1 has 2 of 3 voters"));
        assert!(!alerts(3, &[1, 2, 3]).contains("voters"));
        assert!(!alerts(1, &[1]).contains("voters"));
    }

    #[test]
    fn a_system_shard_in_one_region_is_an_alert_beside_shards_in_three() {
        let seen = |(n, region): (u32, &str)| Seen {
            address: NodeAddress { region: region.into(), ..address(n) },
            status: None,
        };
        let nodes = [(1, "us"), (2, "us"), (3, "us"), (4, "eu"), (5, "asia")].map(seen);
        let vital = |system: &[u32], other: &[u32]| {
            let (system, other) = (led_by_one(system), led_by_one(other));
            vital_region(&nodes, &BTreeMap::from([(SYSTEM_GROUP.get(), &system), (7, &other)]))
        };
        assert_eq!(vital(&[1, 2, 3], &[1, 4, 5]), Some("us"));
        assert_eq!(vital(&[1, 2, 4], &[1, 4, 5]), Some("us"));
        assert_eq!(vital(&[1, 4, 5], &[1, 2, 3]), None);
        assert_eq!(vital(&[1, 2, 3], &[1, 2, 4]), None, "two regions allow no better");
    }

    #[test]
    fn a_node_that_does_not_answer_has_the_replicas_that_others_know_of() {
        let view = view_of(3, &[1, 2]);
        assert_eq!([0, 1, 2].map(|at| view["nodes"][at]["replicas"].as_u64()), [1, 1, 0].map(Some));
    }

    #[test]
    fn an_operator_is_told_before_a_disk_is_full() {
        let alert = |free_gib: u64, room| {
            disk_alert(&DiskStatus { free: free_gib << 30, total: 100 << 30, room, ..DiskStatus::default() })
        };
        assert_eq!(alert(10, Room::Ample), None);
        assert!(alert(9, Room::Ample).unwrap().contains("fills up: 9216 of 102400 MiB"));
        assert!(alert(0, Room::Full).unwrap().contains("is full"));
        assert_eq!(disk_alert(&DiskStatus::default()), None, "a node of an earlier build");
    }
}
