//! Replicas that a scrub has found odd.

use bytes::Bytes;
use futures::executor::block_on;
use meridian_keys::local;
use meridian_rpc::{CallError, ShardClient};
use meridian_shard::{ReadMode, Request, Response, ShardError};
use meridian_storage::{CrashPoint, Durability, Engine, Family, Room, WriteBatch};
use meridian_types::Timestamp;

use super::cluster::*;
use super::resting::introduce;
use crate::{NodeOptions, odd_rows};

const ODD: usize = 2;

fn text(text: &'static str) -> Option<Bytes> {
    Some(Bytes::from_static(text.as_bytes()))
}

/// Three replicas, one of which has another value of the row `k`, and is cut off. Returns the row's timestamp too.
fn differing() -> (Cluster, Timestamp) {
    let mut cluster = Cluster::new(NodeOptions::default());
    introduce(&cluster);
    let at = cluster.commit(0, GROUP, &[write("k", "many")]);
    cluster.await_caught_up(ODD, GROUP);
    cluster.stop(ODD);
    let mut batch = WriteBatch::new();
    meridian_mvcc::put_version(&mut batch, b"k", at, b"few");
    cluster.engines[ODD].data.write(batch, Durability::Synced).unwrap();
    cluster.start(ODD);
    cluster.network.isolate(node_id(ODD));
    let verdict = block_on(cluster.node(ODD).call(node_id(ODD), GROUP, Request::Rebuild));
    assert_eq!(verdict, Ok(Response::Done));
    (cluster, at)
}

fn is_distrusted(cluster: &Cluster) -> bool {
    cluster.node(ODD).inner.replicas.cells().get(GROUP).unwrap().core.lock().replica.is_distrusted()
}

fn kept_values(cluster: &Cluster) -> Vec<Option<Bytes>> {
    let (data, mut values) = (&*cluster.engines[ODD].data, Vec::new());
    for copy in odd_rows::copies(data).unwrap() {
        let versions = (0..copy.chunks).flat_map(|chunk| copy.read(data, chunk).unwrap());
        values.extend(versions.map(|version| version.value));
    }
    values
}

fn set_room(cluster: &Cluster, room: Room) {
    cluster.engines[ODD].data.set_room(room);
    eventually("the node sees it", || (cluster.node(ODD).space().room == room).then_some(()));
}

#[test]
fn a_verdict_outlasts_a_crash_and_the_rows_outlast_the_rebuild() {
    let (mut cluster, at) = differing();
    cluster.crash(ODD, CrashPoint::NOTHING_BUFFERED);
    cluster.start(ODD);
    cluster.network.isolate(node_id(ODD));
    assert!(is_distrusted(&cluster));
    let read = cluster.read(ODD, ODD, GROUP, ReadMode::At(at), "k");
    assert!(matches!(read, Err(CallError::Shard(ShardError::NotLeader { .. }))), "{read:?}");

    cluster.network.heal();
    assert_eq!(cluster.read_at(ODD, GROUP, at, "k"), text("many"));
    cluster.crash(ODD, CrashPoint::NOTHING_BUFFERED);
    cluster.start(ODD);
    assert!(!is_distrusted(&cluster), "the snapshot has taken the mark");
    assert_eq!((cluster.node(ODD).odd_copies(), kept_values(&cluster)), (1, vec![text("few")]));

    cluster.stop(ODD);
    odd_rows::drop_copies(&*cluster.engines[ODD].data).unwrap();
    cluster.start(ODD);
    assert_eq!((cluster.node(ODD).odd_copies(), kept_values(&cluster)), (0, vec![]));
}

#[test]
fn a_removal_waits_until_the_rows_are_kept() {
    let (cluster, at) = differing();
    let inner = &cluster.node(ODD).inner;
    set_room(&cluster, Room::Scarce);
    assert!(!inner.replicas.keep_odd_rows(inner, GROUP, None), "the copy must not take the last room");
    set_room(&cluster, Room::Ample);
    assert!(kept_values(&cluster).is_empty());

    inner.replicas.on_not_member(inner, GROUP, 2);
    eventually("the replica is removed", || (inner.counters.replicas_removed.get() == 1).then_some(()));
    assert_eq!(meridian_mvcc::get(&*cluster.engines[ODD].data, b"k", at).unwrap(), None);
    assert_eq!(kept_values(&cluster), [text("few")]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_removal_that_keeps_no_rows_is_found() {
    let (cluster, _) = differing();
    cluster.node(ODD).plant(crate::Planted::EraseOddRows);
    let inner = &cluster.node(ODD).inner;
    inner.replicas.on_not_member(inner, GROUP, 2);
    eventually("the replica is removed", || (inner.counters.replicas_removed.get() == 1).then_some(()));
    assert!(kept_values(&cluster).is_empty());
}

#[test]
fn an_operator_can_withdraw_a_verdict() {
    let (mut cluster, at) = differing();
    cluster.stop(ODD);
    odd_rows::drop_copies(&*cluster.engines[ODD].data).unwrap();
    assert_eq!(odd_rows::copies(&*cluster.engines[ODD].data).unwrap().len(), 1, "a pending copy stays");
    odd_rows::trust_replicas(&*cluster.engines[ODD].data).unwrap();
    cluster.start(ODD);
    cluster.network.heal();
    assert_eq!((cluster.read_at(ODD, GROUP, at, "k"), cluster.node(ODD).odd_copies()), (text("few"), 0));
}

#[test]
fn kept_rows_and_their_alert_outlast_the_loss_of_their_list() {
    let (mut cluster, at) = differing();
    let spoil = |cluster: &mut Cluster, harm: &dyn Fn(&mut WriteBatch, Bytes)| {
        cluster.stop(ODD);
        let (data, mut batch) = (&*cluster.engines[ODD].data, WriteBatch::new());
        let copy = odd_rows::copies(data).unwrap().remove(0);
        harm(&mut batch, local::odd_copy(copy.group, copy.found));
        data.write(batch, Durability::Synced).unwrap();
        cluster.start(ODD);
        assert_eq!(cluster.node(ODD).odd_copies(), 1);
    };
    // The copy is still pending.
    spoil(&mut cluster, &|batch, record| batch.delete(Family::Node, record));
    cluster.network.heal();
    assert_eq!(cluster.read_at(ODD, GROUP, at, "k"), text("many"));
    assert_eq!(kept_values(&cluster), [text("few")]);

    spoil(&mut cluster, &|batch, record| batch.put(Family::Node, record, b"nonsense".to_vec()));
    assert_eq!(kept_values(&cluster), [text("few")]);
    cluster.stop(ODD);
    odd_rows::drop_copies(&*cluster.engines[ODD].data).unwrap();
    cluster.start(ODD);
    assert_eq!(cluster.node(ODD).odd_copies(), 0);
}
