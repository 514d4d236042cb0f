//! Snapshots beside rivals, lost messages, splits and small disks.

use bytes::Bytes;
use meridian_paxos::MemberKind;
use meridian_rpc::peer::{PeerMessage, SnapshotPart, SnapshotRow};
use meridian_shard::ShardDescriptor;
use meridian_storage::{Family, Mutation};
use meridian_types::{GroupId, Slot, Span, Timestamp};

use super::cluster::*;
use super::membership::{change, change_in, split};
use crate::{Node, NodeOptions};

const MB: u64 = 1 << 20;
const RECEIVER: usize = 2;

fn without_logs() -> NodeOptions {
    NodeOptions { archives_logs: false, log_retain: 0, ..NodeOptions::default() }
}

/// A shard of three voters, with the keys that begin with `prefix`.
fn shard(group: u64, prefix: &str) -> ShardDescriptor {
    let replicas = (0..3).map(|i| (node_id(i), MemberKind::Voter)).collect();
    ShardDescriptor { group: GroupId::new(group), span: Span::prefix(&key(prefix)), generation: 1, replicas }
}

/// Offers a shard to a node in the name of node `from`. Each sender has one stream for a group.
fn offer(node: &Node, from: usize, shard: &ShardDescriptor, bytes: u64) {
    let part = SnapshotPart { descriptor: shard.clone(), applied: Slot::ZERO };
    node.inner.snapshots.on_offer(&node.inner, node_id(from), shard.group.get(), part, None, bytes);
}

/// Sends the first chunk of that stream, which has the whole state of a new shard.
fn send_state(node: &Node, from: usize, shard: &ShardDescriptor, is_last: bool) {
    let row = |mutation| match mutation {
        Mutation::Put { family, key, value } => SnapshotRow { family: family as u32, key, value },
        other => panic!("a new shard begins with {other:?}"),
    };
    let state = meridian_shard::initial_state(shard, Timestamp::ZERO, true);
    let rows: Vec<_> = state.into_mutations().into_iter().map(row).collect();
    let (group, inner) = (shard.group, &node.inner);
    inner.snapshots.on_chunk(inner, node_id(from), group.get(), group, (0, is_last), &rows);
}

/// Waits for a replica, and returns the number of refusals until then.
fn refusals_before(node: &Node, shard: &ShardDescriptor) -> u64 {
    eventually("the snapshot is installed", || node.replica_status(shard.group));
    node.counters().snapshots_refused.get()
}

/// A replica that is odd, has missed a merge or lacks its data asks all voters again and again.
#[test]
fn an_offer_does_not_end_the_stream_of_another_voter() {
    let (cluster, shard) = (Cluster::empty(3, NodeOptions::default()), shard(2, "a"));
    let node = cluster.node(RECEIVER);
    offer(node, 0, &shard, 0);
    offer(node, 1, &shard, 0);
    send_state(node, 0, &shard, true);
    assert_eq!(refusals_before(node, &shard), 1);
}

#[test]
fn snapshots_under_way_share_the_room_and_one_that_never_fits_is_reported() {
    let mut cluster = Cluster::empty(3, NodeOptions::default());
    cluster.restart_troubled(RECEIVER, |data| data.set_free(100 * MB));
    let node = cluster.node(RECEIVER);
    eventually("the node knows its disk", || (node.space().total > 0).then_some(()));
    let (first, second, huge) = (shard(2, "a"), shard(3, "b"), shard(4, "c"));
    offer(node, 0, &huge, 60 * MB);
    offer(node, 0, &first, 30 * MB);
    offer(node, 0, &second, 30 * MB);
    send_state(node, 0, &first, true);
    assert_eq!((refusals_before(node, &first), node.replicas_without_room()), (2, 1));
}

#[test]
fn the_space_of_a_broken_stream_is_given_back() {
    let (mut cluster, shard) = (Cluster::empty(3, NodeOptions::default()), shard(2, "a"));
    for restarts in [true, false] {
        let mut data = cluster.restart_troubled(RECEIVER, |_| ());
        offer(cluster.node(RECEIVER), 0, &shard, 0);
        send_state(cluster.node(RECEIVER), 0, &shard, false);
        eventually("it is kept", || (!cluster.engines[RECEIVER].data.is_empty(Family::Node)).then_some(()));
        if restarts {
            data = cluster.restart_troubled(RECEIVER, |_| ());
        } else {
            offer(cluster.node(RECEIVER), 0, &ShardDescriptor { generation: 2, ..shard.clone() }, 0);
        }
        eventually("it is compacted", || data.has_reclaimed(Family::Node, &Span::ALL).then_some(()));
    }
}

#[test]
fn a_stream_goes_on_after_a_lost_offer_and_a_lost_chunk() {
    let mut cluster = Cluster::empty(2, NodeOptions::default());
    cluster.bootstrap(&[0], GROUP);
    let at = cluster.commit(0, GROUP, &[write("k", "x")]);
    cluster.losses.lock().push(|message| matches!(message, PeerMessage::SnapshotOffer { .. }));
    cluster.losses.lock().push(|message| matches!(message, PeerMessage::SnapshotChunk { .. }));
    change(&cluster, 1, Some(MemberKind::ReadOnly));
    assert_eq!(cluster.read_at(1, GROUP, at, "k"), Some(Bytes::from_static(b"x")));
    assert!(cluster.losses.lock().is_empty());
    assert!(cluster.node(0).counters().snapshots_resumed.get() > 0);
}

/// The receiver of the copies never answers, so each of them keeps its place.
#[test]
fn a_voter_does_not_wait_for_the_copies_of_new_replicas() {
    let cluster = Cluster::empty(2, NodeOptions::default());
    let (sender, absent) = (cluster.node(0), node_id(2));
    let send = |group: u64, to, kind| {
        let replicas = vec![(node_id(0), MemberKind::Voter), (to, kind)];
        let descriptor = ShardDescriptor { replicas, ..shard(group, &group.to_string()) };
        sender.bootstrap_group(&descriptor, false).unwrap();
        sender.inner.snapshots.start(&sender.inner, descriptor.group, to);
    };
    (10..22).for_each(|group| send(group, absent, MemberKind::ReadOnly));
    send(30, node_id(1), MemberKind::Voter);
    eventually("the voter has its replica", || cluster.node(1).replica_status(GroupId::new(30)));
}

#[test]
fn large_shards_that_were_split_off_come_one_by_one() {
    let shards = [("z", GroupId::new(2)), ("m", GroupId::new(3)), ("a", GROUP)];
    let mut cluster = Cluster::new(without_logs());
    let at = cluster.commit(0, GROUP, &[write("a", "x"), write("m", "x"), write("z", "x")]);
    cluster.await_caught_up(RECEIVER, GROUP);
    cluster.stop(RECEIVER);
    for (row, group) in &shards[..2] {
        split(&cluster, row, *group);
        cluster.commit(0, *group, &[write(row, "y")]);
    }
    for i in [0, 1] {
        shards.iter().for_each(|(_, group)| cluster.await_caught_up(i, *group));
        cluster.truncate_log(i, GROUP);
    }
    for i in [0, 1] {
        cluster
            .restart_troubled(i, |data| shards.iter().for_each(|(row, _)| data.set_size(&key(row), 40 * MB)));
    }
    cluster.restart_troubled(RECEIVER, |data| data.set_free(100 * MB));
    for (row, group) in shards {
        eventually("the replica comes", || cluster.node(RECEIVER).replica_status(group));
        assert_eq!(cluster.read_at(RECEIVER, group, at, row), Some(Bytes::from_static(b"x")));
    }
    let installed = &cluster.node(RECEIVER).counters().snapshots_installed;
    assert!(installed.get() >= shards.len() as u64);
}

#[test]
fn a_sender_that_is_only_an_observer_of_a_split_off_shard_leaves_it_out() {
    const RIGHT: GroupId = GroupId::new(2);
    let mut cluster = Cluster::empty(4, without_logs());
    cluster.bootstrap(&[0, 1, 2, 3], GROUP);
    cluster.await_caught_up(RECEIVER, GROUP);
    cluster.stop(RECEIVER);
    split(&cluster, "m", RIGHT);
    cluster.commit(0, RIGHT, &[write("z", "x")]);
    change_in(&cluster, RIGHT, 3, None);
    eventually("it is gone", || (cluster.node(3).counters().replicas_removed.get() == 1).then_some(()));
    change_in(&cluster, RIGHT, 3, Some(MemberKind::Observer));
    eventually("it is back without data", || cluster.node(3).replica_status(RIGHT));
    cluster.await_caught_up(3, GROUP);
    cluster.truncate_log(3, GROUP);
    [0, 1].into_iter().for_each(|i| cluster.stop(i));
    cluster.start(RECEIVER);
    let (sender, receiver) = (&cluster.node(3).inner, cluster.node(RECEIVER));
    eventually("the left half is installed", || {
        sender.snapshots.send_to_member(sender, node_id(RECEIVER), GROUP);
        (receiver.replica_status(GROUP)?.descriptor.span.end == Some(key("m"))).then_some(())
    });
    assert!(receiver.replica_status(RIGHT).is_none());
}
