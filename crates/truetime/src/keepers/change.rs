//! The steps of a change of the source. The node that leads the change asks for them, and has the system shard decide.
//!
//! ```text
//!   Settled --> Preparing --the next source answers--> Joint --the old source has stored the joint set,
//!                                                              its promises have ended,
//!                                                              `earliest` has passed a `latest`--> Settled
//! ```

use meridian_types::{NodeId, Timestamp, TtInterval};

use super::bounds::FRESH;
use super::planted::Bug;
use super::{ClusterTime, Source, SourceSet, Stage, TimeAnswer, are_close, promise_end};
use crate::Mono;

/// The waits in one set. A new leader begins them anew.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Waits {
    /// The next source has answered without a gap since then.
    ready_since: Option<Mono>,
    /// No reading uses the old source alone after this.
    joint_from: Option<Mono>,
    /// A `latest` from after that.
    to_pass: Option<Timestamp>,
}

impl ClusterTime {
    /// The nodes for which the present stage waits. `members` are all nodes of the cluster.
    pub fn awaited(&mut self, members: &[NodeId], mono: Mono) -> Vec<NodeId> {
        let (source, is_joint) = match &self.set.stage {
            Stage::Settled => return Vec::new(),
            Stage::Preparing(next) => (next.clone(), false),
            Stage::Joint(_) => (self.set.current.clone(), true),
        };
        // UTC sends no answers that could carry the joint set, so every node has to be there to store it.
        let needs_all = source == Source::Utc || self.set.current == Source::Utc;
        if needs_all {
            self.survey(members, mono);
        }
        let has_stored =
            |node| self.answer_of(node, mono).is_some_and(|answer| answer.stored >= self.set.number);
        let is_ready = |node| match source {
            _ if !has_stored(node) => false,
            _ if is_joint => true,
            Source::Utc => self.answer_of(node, mono).is_some_and(|answer| answer.has_utc),
            Source::Keepers(_) => !source.keepers().contains(&node) || self.is_answering(node, mono),
        };
        // A newcomer is awaited also where the others are a majority, or one failure would stop the time.
        let is_old = |node: &NodeId| self.set.current.keepers().contains(node);
        let has_majority = !needs_all && source.has_majority(is_ready);
        let asked = if needs_all { members } else { source.keepers() };
        asked.iter().filter(|node| !(is_ready(**node) || has_majority && is_old(node))).copied().collect()
    }

    /// The next set, once it is safe. `now` is a reading at `mono`.
    pub fn successor(
        &mut self,
        members: &[NodeId],
        now: Option<TtInterval>,
        mono: Mono,
    ) -> Option<SourceSet> {
        let is_ready = self.awaited(members, mono).is_empty();
        match &self.set.stage {
            Stage::Settled => None,
            Stage::Preparing(next) => {
                // The hull of keepers that are far from UTC would stop all nodes.
                let fits = |(theirs, _)| now.is_some_and(|now| are_close(now, theirs));
                let is_ready =
                    is_ready && (self.set.current != Source::Utc || self.read(next, mono).is_some_and(fits));
                self.waits.ready_since = is_ready.then(|| self.waits.ready_since.unwrap_or(mono));
                // The other nodes need a few rounds to hear of the newcomers, and to have their promises.
                (mono.since(self.waits.ready_since?) >= FRESH)
                    .then(|| self.set.followed_by(self.set.current.clone(), Stage::Joint(next.clone())))
            }
            Stage::Joint(next) => {
                if is_ready {
                    self.waits.joint_from.get_or_insert(promise_end(mono));
                }
                if mono <= self.waits.joint_from? && !self.bugs.has(Bug::NoWaitForPromises) {
                    return None;
                }
                let now = now?;
                let has_passed = now.after(*self.waits.to_pass.get_or_insert(now.latest()));
                (has_passed || self.bugs.has(Bug::NoWaitForTime))
                    .then(|| self.set.followed_by(next.clone(), Stage::Settled))
            }
        }
    }

    /// Has these nodes polled for the next seconds, keepers or not, and returns their recent answers.
    pub fn survey(&mut self, nodes: &[NodeId], mono: Mono) -> Vec<Option<TimeAnswer>> {
        self.surveyed = (nodes.to_vec(), promise_end(mono));
        nodes.iter().map(|node| self.answer_of(*node, mono)).collect()
    }
}
