//! The cluster as JSON: what the console draws and what `status --json` prints.

use std::collections::BTreeMap;

use meridian_keys::Pretty;
use meridian_member::health::{Seen, Survey};
use meridian_rpc::admin::NodeStatus;
use meridian_shard::{ReplicaStatus, ShardDescriptor};
use meridian_types::{Ballot, Slot, Timestamp};
use serde_json::{Value, json};

/// All nodes, clocks and shards. A shard is described by its leader where that answered, else by any replica.
pub(crate) fn view(nodes: &[Seen]) -> Value {
    let survey = Survey::of(nodes);
    let lost = survey.lost_shards();
    let mut shards: BTreeMap<_, _> = survey.shards.iter().map(|(group, r)| (*group, shard_row(r))).collect();
    shards.extend(lost.into_iter().map(|shard| (shard.group, shard_row(&without_replica(shard)))));
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "nodes": nodes.iter().map(|seen| node_row(seen, &survey)).collect::<Vec<_>>(),
        "clocks": nodes.iter().map(clock_row).collect::<Vec<_>>(),
        "shards": shards.into_values().collect::<Vec<_>>(),
        "alerts": survey.alerts().into_iter().map(|alert| alert.text).collect::<Vec<_>>(),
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

fn node_row(seen: &Seen, survey: &Survey<'_>) -> Value {
    let status = seen.status.as_ref();
    // A node that does not answer is still a member of its shards, whose other replicas say so.
    let memberships = || {
        let members = survey.shards.values().flat_map(|shard| &shard.descriptor.replicas);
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

/// A shard that only the map knows has the same fields as any other, for the programs that read them.
fn without_replica(shard: &ShardDescriptor) -> ReplicaStatus {
    ReplicaStatus {
        descriptor: shard.clone(),
        leader: None,
        is_leader: false,
        lease_end: None,
        ballot: Ballot::ZERO,
        committed: Slot::ZERO,
        applied: Slot::ZERO,
        safe_time: Timestamp::ZERO,
        prepared: 0,
        lock_holders: 0,
        lock_waiters: 0,
        is_distrusted: false,
        bytes: 0,
        work: Default::default(),
    }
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
pub(crate) fn hide_key_values(shards: &mut Value) {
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

#[cfg(test)]
pub(super) mod tests {
    use meridian_rpc::admin::NodeAddress;
    use meridian_types::{ClusterId, NodeId};

    use super::*;

    fn address(node: u32) -> NodeAddress {
        NodeAddress { node: NodeId::new(node), ..NodeAddress::default() }
    }

    /// The replica on node 1 of the first shard of a cluster that began with these nodes.
    pub(in crate::http) fn led_by_one(voters: &[u32]) -> ReplicaStatus {
        let nodes: Vec<_> = voters.iter().copied().map(address).collect();
        let requests = meridian_member::requests(ClusterId::new(1), &nodes);
        let shard = &requests[&NodeId::new(1)].shards[0];
        ReplicaStatus { leader: Some(NodeId::new(1)), is_leader: true, ..without_replica(shard) }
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
    fn a_node_that_does_not_answer_has_the_replicas_that_others_know_of() {
        let view = view_of(3, &[1, 2]);
        assert_eq!([0, 1, 2].map(|at| view["nodes"][at]["replicas"].as_u64()), [1, 1, 0].map(Some));
    }
}
