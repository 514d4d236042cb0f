//! How long it takes to reach other nodes and come back, as the answers to beats tell.

use std::collections::BTreeMap;

use meridian_shard::beats::{Beat, BeatAnswer};
use meridian_types::{Duration, NodeId, Timestamp};
use parking_lot::Mutex;

/// A beat that has no answer for this long will not get any.
const LOST_AFTER: Duration = Duration::from_millis(10_000);

#[derive(Default)]
struct Peer {
    /// The stream and the number of the beat whose answer is awaited, and when it was sent.
    asked: Option<(u64, u64, Timestamp)>,
    known: Option<Duration>,
}

/// The round trips from one node to the others.
#[derive(Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<NodeId, Peer>>);

impl RoundTrips {
    /// A beat is sent. Times are of the monotonic clock.
    pub(crate) fn note_sent(&self, to: NodeId, beat: &Beat, now: Timestamp) {
        // Others are not answered.
        if beat.lease.is_none() {
            return;
        }
        let mut peers = self.0.lock();
        let peer = peers.entry(to).or_default();
        if peer.asked.is_none_or(|(.., sent)| now.since(sent) > LOST_AFTER) {
            peer.asked = Some((beat.stream, beat.sequence, now));
        }
    }

    /// An answer came.
    pub(crate) fn note_answer(&self, from: NodeId, answer: &BeatAnswer, now: Timestamp) {
        let mut peers = self.0.lock();
        let Some(peer) = peers.get_mut(&from) else { return };
        let Some((.., sent)) = peer
            .asked
            .take_if(|(stream, sequence, _)| (*stream, *sequence) == (answer.stream, answer.sequence))
        else {
            return;
        };
        let took = now.since(sent);
        // What a busy node adds is none of the way's: the least counts, and grows slowly where the way has become longer.
        let grown = peer.known.map(|known| known + Duration::from_nanos(known.as_nanos() / 16));
        peer.known = Some(grown.map_or(took, |grown| grown.min(took)));
    }

    /// A connection has ended: its node may be elsewhere when it comes back.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.0.lock().remove(&peer);
    }

    pub(crate) fn to(&self, peer: NodeId) -> Option<Duration> {
        self.0.lock().get(&peer)?.known
    }

    /// Those that are known.
    pub(crate) fn list(&self) -> Vec<(NodeId, Duration)> {
        self.0.lock().iter().filter_map(|(node, peer)| Some((*node, peer.known?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use meridian_paxos::LeaseRequest;

    use super::*;

    #[test]
    fn the_least_round_trip_counts_and_grows_slowly() {
        let trips = RoundTrips::default();
        let (peer, at) = (NodeId::new(2), Timestamp::from_nanos);
        let lease = LeaseRequest { leader_earliest: at(1), length: Duration::from_nanos(1) };
        let trip = |sequence, sent, came| {
            let beat = Beat { stream: 7, sequence, lease: Some(lease), ..Beat::default() };
            trips.note_sent(peer, &beat, at(sent));
            let answer = BeatAnswer { stream: 7, sequence, in_step: true, lease: None, left: Vec::new() };
            trips.note_answer(peer, &answer, at(came));
            trips.list().first().map(|(_, known)| known.as_nanos())
        };
        trips.note_sent(peer, &Beat::default(), at(0));
        assert_eq!(trips.list(), [], "a beat that is not answered tells nothing");
        assert_eq!(trip(1, 1_000, 2_600), Some(1_600));
        assert_eq!(trip(2, 3_000, 4_000), Some(1_000));
        assert_eq!(trip(3, 5_000, 9_000), Some(1_062));
        trips.forget(peer);
        assert_eq!(trips.list(), []);
    }
}
