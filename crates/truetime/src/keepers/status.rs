//! The keepers as one node sees them.

use meridian_types::{Duration, NodeId, TtInterval};

use super::{ClusterTime, PROMISE, Silence, SourceSet};
use crate::Mono;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeeperStatus {
    pub node: NodeId,
    /// Its clock now, if it has answered within the time of a promise.
    pub interval: Option<TtInterval>,
    /// Its last answer is recent, and a promise.
    pub is_answering: bool,
    /// The round trip and the age of its last answer.
    pub round_trip: Duration,
    pub age: Duration,
    /// Rounds of polls that it has not answered since.
    pub failures: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeepersStatus {
    pub set: SourceSet,
    /// See [`ClusterTime::uses_utc`].
    pub uses_utc: bool,
    pub keepers: Vec<KeeperStatus>,
    /// Why this node promises nothing, if readings count on it.
    pub silence: Option<Silence>,
    /// The step of its system clock that this node refuses as a keeper.
    pub refused_step: Option<Duration>,
    /// Most keepers refuse a step, so all are silent.
    pub has_stepped: bool,
    /// How far the cluster's time is ahead of most keepers' system clocks.
    pub lead: Duration,
}

impl ClusterTime {
    pub fn status(&self, mono: Mono) -> KeepersStatus {
        let since = Mono::from_nanos(mono.as_nanos().saturating_sub(PROMISE.as_nanos()));
        let describe = |node: NodeId| {
            let peer = self.peers.get(&node);
            let last = peer.and_then(|peer| peer.told.last());
            KeeperStatus {
                node,
                interval: peer.and_then(|peer| peer.told.at(mono, since, self.bugs)),
                is_answering: self.is_answering(node, mono),
                round_trip: last.map_or(Duration::ZERO, |seen| seen.received.since(seen.sent)),
                age: last.map_or(Duration::ZERO, |seen| mono.since(seen.received)),
                // The poll of this round may be under way.
                failures: peer.map_or(0, |peer| peer.unanswered.saturating_sub(1)),
            }
        };
        let keeper = self.keeper.as_ref().filter(|_| self.is_keeper());
        let is_read = self.set.read().any(|source| source.keepers().contains(&self.me));
        KeepersStatus {
            set: self.set.clone(),
            keepers: self.set.keepers().map(describe).collect(),
            uses_utc: self.uses_utc(),
            silence: keeper.filter(|_| is_read).and_then(|keeper| keeper.silence(mono)),
            refused_step: keeper.and_then(|keeper| keeper.refused()).map(|refused| refused.by),
            has_stepped: self.has_stepped(&self.set.current, mono),
            lead: self.lead(mono),
        }
    }
}
