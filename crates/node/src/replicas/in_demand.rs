//! Chooses the leaders that count as busy without steady writes, and so have short leases (docs/decisions/0097).
//!
//! These are the leaders of the system's shards, which every client needs, and those with the most requests. They do
//! not rest, so their number is bounded. A look visits only leaders that have had requests lately.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use meridian_keys::user_span;
use meridian_shard::ShardDescriptor;
use meridian_types::GroupId;
use parking_lot::Mutex;

use super::cell::{Core, Phase};
use super::resting::Rest;
use super::{Parts, Replicas};
use crate::planted::Planted;

/// The most leaders of a node that are in demand.
const LEADERS_MAX: usize = 64;

/// The score that two requests in each second reach.
const SCORE_MIN: u64 = 4;

/// With fewer voting members, no other node can take over from a dead leader.
const VOTERS_MIN: usize = 3;

/// The groups that the next look visits. Invariant: the set is locked after a cell, never before it.
pub(super) type Candidates = Mutex<BTreeSet<GroupId>>;

/// The recent requests at a leader.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    since_look: u64,
    /// The requests before the last look. Each look takes off a quarter.
    score: u64,
}

impl Requests {
    /// Ends a second, and returns the lesser of the scores before and after it. A single burst thus counts late.
    fn look(&mut self) -> u64 {
        let before = self.score;
        self.score = before * 3 / 4 + std::mem::take(&mut self.since_look);
        before.min(self.score)
    }
}

/// True for a shard that holds the shard map, the catalog or other records that every client needs.
pub(super) fn is_system(shard: &ShardDescriptor) -> bool {
    shard.span.start < user_span().start
}

fn can_fail_over(shard: &ShardDescriptor) -> bool {
    shard.replicas.iter().filter(|(_, kind)| kind.votes()).count() >= VOTERS_MIN
}

impl Replicas {
    /// Counts a client's request at a leader.
    pub(super) fn count_request(&self, core: &mut Core) {
        if core.requests.since_look == 0 && core.requests.score == 0 {
            self.nominate(core.replica.descriptor());
        }
        core.requests.since_look += 1;
    }

    /// Lists a leader for the next look.
    pub(super) fn nominate(&self, shard: &ShardDescriptor) {
        if self.options.fails_over_quickly {
            self.candidates.lock().insert(shard.group);
        }
    }

    /// The look, once a second: tells each candidate whether it is in demand, and wakes those that are.
    pub(crate) fn choose_leaders_in_demand(&self, host: &impl Parts) {
        let candidates = std::mem::take(&mut *self.candidates.lock());
        let mut ranked = Vec::with_capacity(candidates.len());
        for cell in candidates.into_iter().filter_map(|group| self.cells.get(group)) {
            let mut core = cell.core.lock();
            if !core.is_leading {
                continue;
            }
            let score = core.requests.look();
            let shard = core.replica.descriptor();
            let is_vital = is_system(shard) && !host.has(Planted::SystemShardRests);
            if is_vital || core.requests.score > 0 {
                self.nominate(shard);
            }
            let score = match is_vital {
                _ if !can_fail_over(shard) || core.phase != Phase::Serving => 0,
                true => u64::MAX,
                false if host.has(Planted::ReadLeadersRest) => 0,
                false => score,
            };
            if score >= SCORE_MIN {
                ranked.push((Reverse(score), cell.group));
            } else {
                core.replica.set_in_demand(false);
            }
        }
        ranked.sort_unstable();
        let mut resting = Vec::new();
        for (rank, (_, group)) in ranked.into_iter().enumerate() {
            let Some(cell) = self.cells.get(group) else { continue };
            let is_chosen = rank < LEADERS_MAX || host.has(Planted::AllReadLeadersWake);
            let mut core = cell.core.lock();
            core.replica.set_in_demand(is_chosen);
            if is_chosen && core.is_leading && core.rest != Rest::Awake {
                resting.push(group);
            }
        }
        self.rouse(host, resting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a leader qualifies after each of these seconds, with so many requests in it.
    fn qualifies<const N: usize>(seconds: [u64; N]) -> [bool; N] {
        let mut requests = Requests::default();
        seconds.map(|count| {
            requests.since_look = count;
            requests.look() >= SCORE_MIN
        })
    }

    #[test]
    fn steady_requests_count_and_outlast_a_pause() {
        assert_eq!(qualifies([1; 8]), [false; 8]);
        assert_eq!(qualifies([2; 5]), [false, false, false, true, true]);
        assert_eq!(qualifies([4, 0]), [false, false]);
        assert_eq!(qualifies([6, 6, 0, 0, 0]), [false, true, true, true, false]);
    }
}
