//! The time at which the keepers aim. It serves only the quality of the time: T-1 holds with any target.

use meridian_types::{Duration, NodeId, TtInterval};

use super::bounds::{Clocks, FRESH, Series};
use super::keeper::{FAR_OFF_TARGET, OFF_TARGET, Target, distance};
use super::{ClusterTime, Peer, Source, Stage};
use crate::{Mono, majority};

impl ClusterTime {
    /// Newcomers follow the present keepers. In a joint set all follow the later side, so that neither has to go back.
    pub(super) fn target(&self, mono: Mono) -> Option<Target> {
        match (&self.set.current, &self.set.stage) {
            (Source::Utc, _) => self.target_of(self.set.next()?, mono),
            (current, Stage::Joint(next @ Source::Keepers(_))) => {
                let both = [self.target_of(current, mono), self.target_of(next, mono)];
                let can_spare = both.iter().all(|target| target.is_some_and(|target| target.can_spare));
                let later = both.into_iter().flatten().max_by_key(|target| target.time.earliest());
                later.map(|target| Target { can_spare, ..target })
            }
            (current, _) => self.target_of(current, mono),
        }
    }

    pub(super) fn clocks(&self, source: &Source, of: fn(&Peer) -> &Series, mono: Mono) -> Option<Clocks> {
        let series = source.keepers().iter().filter_map(|node| self.peers.get(node)).map(of);
        Clocks::of(series, majority(source.keepers().len()), mono, self.bugs)
    }

    /// True while most of these keepers refuse a step of their system clocks. Their machines may have slept.
    pub(super) fn has_stepped(&self, source: &Source, mono: Mono) -> bool {
        source.has_majority(|node| {
            let answer = self.answer_of(node, mono);
            answer.and_then(|answer| answer.telling).is_some_and(|telling| telling.system.is_none())
        })
    }

    /// The span between the system clocks of a majority. With all keepers heard, it is their median.
    pub(super) fn system_time(&self, source: &Source, mono: Mono) -> Option<TtInterval> {
        self.clocks(source, |peer| &peer.system, mono).map(|clocks| clocks.reading())
    }

    fn target_of(&self, source: &Source, mono: Mono) -> Option<Target> {
        if self.has_stepped(source, mono) {
            return None;
        }
        let clocks = self.clocks(source, |peer| &peer.told, mono)?;
        let mut time =
            TtInterval::new(clocks.not_passed(TtInterval::earliest), clocks.not_passed(TtInterval::latest));
        let system = self.system_time(source, mono);
        if let Some(system) = system.filter(|system| system.earliest() > time.latest() + FAR_OFF_TARGET) {
            time = TtInterval::exact(system.earliest());
        }
        let since = Mono::from_nanos(mono.as_nanos().saturating_sub(FRESH.as_nanos()));
        let stands_in = |node: NodeId| {
            let Some(peer) = self.peers.get(&node).filter(|_| node != self.me) else { return false };
            let is_near = |clock: TtInterval| {
                clock.earliest().since(time.latest()).max(time.earliest().since(clock.latest())) <= OFF_TARGET
            };
            self.is_answering(node, mono) && peer.promised.at(mono, since, self.bugs).is_some_and(is_near)
        };
        Some(Target {
            time,
            pull: system.map_or(0, |system| distance(time.midpoint(), system)),
            can_spare: source.has_majority(stands_in),
            is_unanimous: clocks.each.len() == source.keepers().len(),
        })
    }

    /// How far the cluster's time is ahead of most system clocks.
    pub(super) fn lead(&self, mono: Mono) -> Duration {
        let (now, system) = (self.read(&self.set.current, mono), self.system_time(&self.set.current, mono));
        now.zip(system).map_or(Duration::ZERO, |((now, _), system)| now.earliest().since(system.latest()))
    }
}
