//! Reports to the placer that list only the replicas that have changed.
//!
//! Each report has a number, and the placer names the last one that it has. A node that remembers another, or none,
//! sends everything. So does a node of an earlier release.

use std::collections::BTreeMap;

use meridian_rpc::admin::{NodeStatus, Report};
use meridian_shard::ReplicaStatus;
use meridian_types::GroupId;

/// The replicas of one node as of a report. The node and the placer each keep a copy.
#[derive(Default)]
pub(crate) struct Reported {
    /// Zero before the first report.
    pub(crate) number: u64,
    replicas: BTreeMap<GroupId, ReplicaStatus>,
}

/// True if placement could decide otherwise on the new status. Figures count once they are off by a sixteenth.
fn is_news(old: &ReplicaStatus, new: &ReplicaStatus) -> bool {
    let facts =
        |r: &ReplicaStatus| (r.descriptor.generation, r.is_leader, r.work.is_shared, r.work.is_loading);
    let differs = |old: u64, new: u64| old.abs_diff(new) > old / 16;
    facts(old) != facts(new)
        || old.work.is_overloaded != new.work.is_overloaded
        || old.work.split_at != new.work.split_at
        || differs(old.bytes, new.bytes)
        || differs(old.work.reads + old.work.writes, new.work.reads + new.work.writes)
}

impl Reported {
    /// Cuts a whole status down to the changes since report `known`. `number` must be new, also across restarts.
    pub(crate) fn shorten(&mut self, status: &mut NodeStatus, known: u64, number: u64) {
        let is_partial = known != 0 && known == self.number;
        let mut before = std::mem::take(&mut self.replicas);
        status.replicas.retain(|new| {
            let same = before.remove(&new.descriptor.group).filter(|old| is_partial && !is_news(old, new));
            let is_listed = same.is_none();
            self.replicas.insert(new.descriptor.group, same.unwrap_or_else(|| new.clone()));
            is_listed
        });
        self.number = number;
        // The placer reads the shard map itself.
        status.mapped.clear();
        status.report = Report { number, is_partial, gone: before.into_keys().collect() };
    }

    /// Adds the unchanged replicas to the answer to a question that named this report.
    pub(crate) fn complete(&mut self, status: &mut NodeStatus) {
        if !status.report.is_partial {
            self.replicas.clear();
        }
        for group in &status.report.gone {
            self.replicas.remove(group);
        }
        self.replicas.extend(status.replicas.drain(..).map(|replica| (replica.descriptor.group, replica)));
        self.number = status.report.number;
        status.replicas.extend(self.replicas.values().cloned());
    }
}

#[cfg(test)]
mod tests {
    use meridian_shard::ShardDescriptor;
    use meridian_types::{Ballot, Slot, Span, Timestamp};

    use super::*;

    fn status(sizes: &[(u64, u64)]) -> NodeStatus {
        let replica = |&(group, bytes): &(u64, u64)| ReplicaStatus {
            descriptor: ShardDescriptor {
                group: GroupId::new(group),
                span: Span::ALL,
                generation: 1,
                replicas: Vec::new(),
            },
            leader: None,
            is_leader: false,
            lease_end: None,
            ballot: Ballot::ZERO,
            committed: Slot::ZERO,
            applied: Slot::ZERO,
            safe_time: Timestamp::ZERO,
            prepared: 0,
            lock_holders: 0,
            lock_waiters: 0,
            is_distrusted: false,
            bytes,
            work: Default::default(),
        };
        NodeStatus { replicas: sizes.iter().map(replica).collect(), ..NodeStatus::default() }
    }

    #[test]
    fn only_changes_are_sent_unless_a_report_was_lost() {
        let (mut node, mut placer) = (Reported::default(), Reported::default());
        let mut ask = |number, sizes: &[(u64, u64)], arrives: bool| {
            let mut status = status(sizes);
            node.shorten(&mut status, placer.number, number);
            let sent = status.replicas.len();
            if arrives {
                placer.complete(&mut status);
            }
            (sent, status.replicas.iter().map(|replica| replica.bytes).collect::<Vec<_>>())
        };
        assert_eq!(ask(1, &[(1, 100), (2, 200), (3, 300)], true), (3, vec![100, 200, 300]));
        assert_eq!(ask(2, &[(1, 104), (2, 200), (3, 300)], true), (0, vec![100, 200, 300]));
        assert_eq!(ask(3, &[(1, 108), (3, 300), (4, 400)], true), (2, vec![108, 300, 400]));
        ask(4, &[(1, 108), (4, 500)], false);
        assert_eq!(ask(5, &[(1, 108), (4, 500)], true), (2, vec![108, 500]));
    }
}
