//! Disks that fill up: who leads, what is taken, and that all goes on when there is room.

use futures::executor::block_on;
use meridian_keys::version;
use meridian_rpc::{CallError, ShardClient};
use meridian_shard::{Request, Response, ShardError, UnfitReason, Write};
use meridian_storage::{Family, Room};
use meridian_types::{Span, Timestamp};

use super::cluster::*;
use super::membership::change;
use super::resting::introduce;
use crate::NodeOptions;

fn cluster() -> Cluster {
    let cluster = Cluster::new(NodeOptions::default());
    introduce(&cluster);
    cluster
}

fn set_room(cluster: &Cluster, i: usize, room: Room) {
    cluster.engines[i].data.set_room(room);
    eventually("the node sees it", || (cluster.node(i).space().room == room).then_some(()));
}

/// One attempt at the leader.
fn try_commit(cluster: &mut Cluster, writes: Vec<Write>) -> Result<Response, CallError> {
    let (leader, txn) = (cluster.leader(GROUP), cluster.txn(0));
    block_on(cluster.node(0).call(node_id(leader), GROUP, commit_of(txn, writes)))
}

#[test]
fn a_leader_that_runs_short_of_room_gives_way() {
    for room in [Room::Short, Room::Scarce] {
        let mut cluster = cluster();
        cluster.commit(0, GROUP, &[write("k", "x")]);
        set_room(&cluster, 0, room);
        eventually("another node leads", || (cluster.leader(GROUP) != 0).then_some(()));
        let other = cluster.leader(GROUP);
        cluster.commit(other, GROUP, &[write("k", "y")]);
    }
}

#[test]
fn a_leader_gives_way_to_voters_that_are_only_less_short_of_room() {
    for (own, others) in [(Room::Scarce, Room::Short), (Room::Full, Room::Short), (Room::Full, Room::Scarce)]
    {
        let mut cluster = cluster();
        cluster.commit(0, GROUP, &[write("k", "x")]);
        for i in [1, 2] {
            set_room(&cluster, i, others);
            let rooms = cluster.node(0).inner.disk.rooms();
            eventually("the leader hears it", || (rooms.of_peer(node_id(i)) == others).then_some(()));
        }
        set_room(&cluster, 0, own);
        eventually("another node leads", || (cluster.leader(GROUP) != 0).then_some(()));
        eventually("a deletion is taken", || {
            try_commit(&mut cluster, vec![Write { key: key("k"), value: None }]).ok()
        });
    }
}

#[test]
fn a_hand_over_to_a_full_node_that_lags_leaves_the_shard_a_leader() {
    for is_cut in [false, true] {
        let mut cluster = cluster();
        cluster.commit(0, GROUP, &[write("k", "x")]);
        let leader = cluster.leader(GROUP);
        let full = (leader + 1) % 3;
        if is_cut {
            // The full node cannot tell that the other two are a quorum.
            let ends = [node_id(full), node_id((leader + 2) % 3)];
            cluster.network.cut(ends[0], ends[1]);
            cluster.network.cut(ends[1], ends[0]);
        }
        set_room(&cluster, full, Room::Full);
        let deletion = || vec![Write { key: key("k"), value: None }];
        eventually("a deletion is taken", || try_commit(&mut cluster, deletion()).ok());
        let cell = cluster.node(full).inner.replicas.cells().get(GROUP).unwrap();
        eventually("the full node gives way", || cell.core.lock().replica.gives_way().then_some(()));
        // The leader may refuse this. Either way a node with room must lead afterwards.
        let request = Request::TransferLeader { to: node_id(full) };
        block_on(cluster.node(0).call(node_id(leader), GROUP, request)).ok();
        eventually("another deletion is taken", || try_commit(&mut cluster, deletion()).ok());
        assert_ne!(cluster.leader(GROUP), full);
    }
}

#[test]
fn full_nodes_campaign_only_when_they_have_room_again() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    let leader = cluster.leader(GROUP);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for i in others {
        set_room(&cluster, i, Room::Full);
    }
    cluster.stop(leader);
    for i in others {
        let cell = cluster.node(i).inner.replicas.cells().get(GROUP).unwrap();
        eventually("the full node gives way", || cell.core.lock().replica.gives_way().then_some(()));
    }
    for i in others {
        set_room(&cluster, i, Room::Ample);
    }
    assert!(others.contains(&cluster.leader(GROUP)));
}

#[test]
fn without_room_anywhere_new_rows_are_refused_and_deletions_pass() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    (0..3).for_each(|i| set_room(&cluster, i, Room::Scarce));
    let full = CallError::Shard(ShardError::Unfit { reason: UnfitReason::Disk });
    eventually("rows are refused", || {
        (try_commit(&mut cluster, vec![write("l", "x")]) == Err(full.clone())).then_some(())
    });
    eventually("a deletion is taken", || {
        try_commit(&mut cluster, vec![Write { key: key("k"), value: None }]).ok()
    });
    (0..3).for_each(|i| set_room(&cluster, i, Room::Ample));
    eventually("rows are taken again", || try_commit(&mut cluster, vec![write("l", "x")]).ok());
}

#[test]
fn a_node_without_room_refuses_rows_before_it_leads() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    let follower = (cluster.leader(GROUP) + 1) % 3;
    set_room(&cluster, follower, Room::Short);
    let full = Err(CallError::Shard(ShardError::Unfit { reason: UnfitReason::Disk }));
    eventually("rows are refused", || {
        let request = commit_of(cluster.txn(0), vec![write("l", "x")]);
        (block_on(cluster.node(0).call(node_id(follower), GROUP, request)) == full).then_some(())
    });
}

#[test]
fn chunks_of_loads_are_refused_on_short_disks_unless_they_only_delete() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    let (txn, deleter) = (cluster.txn(0), cluster.txn(0));
    let chunk = |txn, write| Request::Hide { txn, chunk: 0, layer: 0, writes: vec![write], into_void: false };
    let send = |request| block_on(cluster.node(0).call(node_id(cluster.leader(GROUP)), GROUP, request));
    (0..3).for_each(|i| set_room(&cluster, i, Room::Scarce));

    let full = Err(CallError::Shard(ShardError::Unfit { reason: UnfitReason::Disk }));
    let file = bytes::Bytes::new();
    for request in [
        chunk(txn, write("l", "x")),
        Request::OpenMark { txn, chunk: 1, layer: 0, keys: Span::ALL },
        Request::HideFile { txn, chunk: 1, mark: Timestamp::ZERO, keys: Span::ALL, file },
    ] {
        eventually("the chunk is refused", || (send(request.clone()) == full).then_some(()));
    }
    eventually("the load ends", || send(Request::Rollback { id: txn.id }).ok());
    eventually("a deletion is taken", || send(chunk(deleter, Write { key: key("k"), value: None })).ok());
}

#[test]
fn a_full_follower_stores_no_rows_and_catches_up_when_it_has_room() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    cluster.await_caught_up(2, GROUP);
    set_room(&cluster, 2, Room::Full);
    let before = cluster.applied(2, GROUP);
    for n in 0..5 {
        cluster.commit(0, GROUP, &[write("k", &n.to_string())]);
    }
    assert_eq!(cluster.applied(2, GROUP), before);
    set_room(&cluster, 2, Room::Ample);
    cluster.await_caught_up(2, GROUP);
}

#[test]
fn a_leader_whose_entries_no_quorum_stores_tells_its_clients() {
    let mut cluster = Cluster::new(NodeOptions { stalled_rounds: 10, ..NodeOptions::default() });
    introduce(&cluster);
    cluster.commit(0, GROUP, &[write("k", "x")]);
    (1..3).for_each(|i| set_room(&cluster, i, Room::Full));
    let deletion = vec![Write { key: key("k"), value: None }];
    assert_eq!(try_commit(&mut cluster, deletion), Err(CallError::Shard(ShardError::OutcomeUnknown)));
    (1..3).for_each(|i| set_room(&cluster, i, Room::Ample));
    eventually("rows are taken again", || try_commit(&mut cluster, vec![write("l", "x")]).ok());
}

#[test]
fn the_space_of_a_removed_replica_is_given_back_also_after_a_restart() {
    let (mut cluster, row) = (cluster(), version::versions_in(&Span::point(&key("k"))));
    cluster.commit(0, GROUP, &[write("k", "x")]);
    let data = cluster.restart_troubled(2, |data| data.set_free(1 << 30));
    change(&cluster, 2, None);
    eventually("its rows are compacted", || data.has_reclaimed(Family::Data, &row).then_some(()));
    eventually("it is gone", || (cluster.node(2).counters().replicas_removed.get() == 1).then_some(()));

    let data = cluster.restart_troubled(2, |data| {
        data.set_free(1 << 30);
        data.set_size(&key("k"), 1 << 30);
    });
    eventually("what is left is compacted", || data.has_reclaimed(Family::Data, &row).then_some(()));
}

#[test]
fn a_removal_on_a_full_disk_erases_the_rows_and_waits_for_room() {
    let mut cluster = cluster();
    cluster.commit(0, GROUP, &[write("k", "x")]);
    cluster.await_caught_up(2, GROUP);
    let log = cluster.engines[2].log.clone();
    // The log fills up between the replica's last write and the end of its removal.
    let data = cluster.restart_troubled(2, |_| ());
    data.set_shut(true);
    let inner = &cluster.node(2).inner;
    inner.replicas.on_not_member(inner, GROUP, 2);
    eventually("the replica is erased", || cluster.engines[2].data.is_empty(Family::State).then_some(()));
    log.set_room(Room::Full);
    let syncs = data.syncs();
    data.set_shut(false);
    eventually("it tries again", || {
        assert!(!cluster.node(2).is_disk_failed());
        (data.syncs() >= syncs + 2).then_some(())
    });
    log.set_room(Room::Ample);
    eventually("the removal ends", || (inner.counters.replicas_removed.get() == 1).then_some(()));
    assert!(!cluster.node(2).is_disk_failed());
}
