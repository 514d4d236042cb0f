//! Whether a node has capacity to spare for the changes that leaders make by themselves (docs/decisions/0099).
//!
//! The placer relieves a node above 85 %. A leader follows its clients only if their node stays at 70 % or less with it,
//! so neither change undoes the other, even if the measurements are noisy.

use std::collections::BTreeMap;

use meridian_types::{NodeId, Timestamp};

use crate::sets::SET_SIZE;
use crate::view::Place;
use crate::work::{GAP, SHARE_MEASURED_AFTER};

/// `true` if a node with this share, in per cent, could take work from a full one.
pub const fn has_spare_capacity(share: u64) -> bool {
    share <= 100 - GAP
}

/// `true` if no node gains capacity when work moves between two places, in a cluster of so many nodes. Three nodes on one
/// machine only share its processors. More than three were started to be used.
pub fn share_processors(a: &Place, b: &Place, nodes: usize) -> bool {
    nodes <= SET_SIZE && a.shares_machine(b)
}

/// The points of a node's `share` that one of its leaders is taken to cause. All of the share is put down to the
/// leaders, so the estimate errs on the high side.
pub fn part_of_share(share: u64, work: u64, all_work: u64) -> u64 {
    share * work / all_work.max(work).max(1)
}

/// The leaders that one node has recently sent after their clients.
#[derive(Debug, Default)]
pub struct Followed {
    /// The points that each node has got, and when its share will show them.
    unmeasured: BTreeMap<NodeId, (u64, Timestamp)>,
}

impl Followed {
    /// `true` if a node that reports `share` would still have capacity to spare with `part` more.
    pub fn has_room(&self, node: NodeId, share: Option<u64>, part: u64, now: Timestamp) -> bool {
        share.is_some_and(|share| has_spare_capacity(share + self.unmeasured(node, now) + part))
    }

    /// Records that a leader with so many points has gone to a node.
    pub fn note(&mut self, node: NodeId, part: u64, now: Timestamp) {
        let points = self.unmeasured(node, now) + part;
        self.unmeasured.insert(node, (points, now + SHARE_MEASURED_AFTER));
    }

    fn unmeasured(&self, node: NodeId, now: Timestamp) -> u64 {
        self.unmeasured.get(&node).filter(|(_, until)| *until > now).map_or(0, |(points, _)| *points)
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Duration;

    use super::*;
    use crate::Cluster;
    use crate::load_trial::{CAPACITY, LoadTrial};

    const CLIENTS: NodeId = NodeId::new(0);

    fn at(second: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(second)
    }

    #[test]
    fn a_node_takes_only_what_leaves_it_capacity_to_spare() {
        assert_eq!([0, 70, 71, 100].map(has_spare_capacity), [true, true, false, false]);
        let has_room = |share, part| Followed::default().has_room(CLIENTS, share, part, at(0));
        assert!(has_room(Some(50), part_of_share(80, 100, 400)));
        assert!(!has_room(Some(50), part_of_share(80, 200, 400)));
        assert!(has_room(Some(70), part_of_share(80, 0, 0)));
        assert!(!has_room(None, 0), "a node of version 5 takes no work");
    }

    #[test]
    fn leaders_count_at_their_new_node_until_its_share_shows_them() {
        let mut followed = Followed::default();
        followed.note(CLIENTS, 20, at(0));
        followed.note(CLIENTS, 20, at(1));
        assert!(!followed.has_room(CLIENTS, Some(20), 20, at(2)));
        assert!(followed.has_room(NodeId::new(1), Some(20), 20, at(2)));
        assert!(followed.has_room(CLIENTS, Some(50), 20, at(13)));
    }

    #[test]
    fn only_three_nodes_on_one_machine_share_their_processors() {
        let on = |machine: &str| Place { region: "r".into(), zone: "z".into(), machine: machine.into() };
        assert!(share_processors(&on("a"), &on("a"), 3));
        assert!(!share_processors(&on("a"), &on("a"), 4) && !share_processors(&on("a"), &on("b"), 3));
    }

    /// Runs the placer for ten minutes while all leaders want to go to one node, and returns the number of changes.
    fn changes(trial: &mut LoadTrial) -> usize {
        let (mut followed, mut count) = (Followed::default(), 0);
        for second in (0..600).step_by(2) {
            count += trial.run(2).unwrap();
            let led = trial.led();
            let share = |node: NodeId| led.get(&node).map_or(0, |work| work * 100 / CAPACITY);
            for shard in trial.shards.iter_mut().filter(|shard| shard.leader != Some(CLIENTS)) {
                let leader = shard.leader.unwrap();
                let part = part_of_share(share(leader), shard.work, led[&leader]);
                if followed.has_room(CLIENTS, Some(share(CLIENTS)), part, at(second)) {
                    followed.note(CLIENTS, part, at(second));
                    shard.leader = Some(CLIENTS);
                    count += 1;
                }
            }
        }
        count
    }

    #[test]
    fn leaders_that_the_placer_has_moved_return_to_their_clients_only_when_the_load_falls() {
        let mut trial = LoadTrial::new(Cluster::new(), CAPACITY, true);
        trial.grow(3, 1);
        assert!(changes(&mut trial) > 0 && trial.led().len() > 1, "{:?}", trial.led());
        assert_eq!(changes(&mut trial), 0);
        trial.shards.iter_mut().for_each(|shard| shard.work /= 2);
        changes(&mut trial);
        assert_eq!(Vec::from_iter(trial.led().into_keys()), [CLIENTS]);
        assert_eq!(changes(&mut trial), 0);
    }
}
