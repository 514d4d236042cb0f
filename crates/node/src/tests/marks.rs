//! Nodes whose folders went back in time, and the messages that wait until that is ruled out.

use std::sync::Arc;

use meridian_rpc::peer::{Mark, PeerMarks, PeerMessage};
use meridian_storage::CrashPoint;
use meridian_types::Duration;

use super::cluster::*;
use crate::NodeOptions;

/// The copy is as good as new: it lacks nothing but one commit, right after the start.
#[test]
fn a_copy_of_a_stopped_node_is_found_however_short_its_node_has_run_since() {
    let mut cluster = Cluster::new(NodeOptions::default());
    cluster.commit(0, GROUP, &[write("k", "1")]);
    cluster.stop(1);
    let data = Arc::new(cluster.engines[1].data.crash(CrashPoint::NOTHING_BUFFERED));
    let log = Arc::new(cluster.engines[1].log.crash(CrashPoint::NOTHING_BUFFERED));
    cluster.start(1);
    cluster.stop(2);
    cluster.commit(0, GROUP, &[write("k", "2")]);
    cluster.stop(1);

    cluster.engines[1] = Engines { data, log };
    cluster.start(1);
    eventually("the node learns that it went back", || cluster.node(1).went_back().then_some(()));
    eventually("it neither votes nor leads", || cluster.node(1).is_disk_failed().then_some(()));
}

/// The beats' thread comes between the agreement and the release, both of which are on the main stream's thread.
#[test]
fn a_beat_does_not_release_the_messages_that_have_waited() {
    let cluster = Cluster::empty(1, NodeOptions::default());
    let (peers, from) = (&cluster.node(0).inner.peers, node_id(1));
    let (held, beat) = (PeerMessage::Cancel { id: 1 }, PeerMessage::Beat(Default::default()));
    let marks = PeerMarks {
        latest: Mark::NONE,
        yours: Mark::NONE,
        confirms: None,
        asks: false,
        shift: Duration::ZERO,
    };
    let (mut main, mut urgent) = (Vec::new(), Vec::new());
    peers.admit(from, vec![held.clone(), PeerMessage::Marks(marks)], |message| match message {
        PeerMessage::Marks(marks) => {
            peers.on_marks(from, marks).unwrap();
            peers.admit(from, vec![beat.clone()], |message| urgent.push(message));
        }
        other => main.push(other),
    });
    assert_eq!((main, urgent), (vec![held], vec![beat]));
}
