//! Replicas whose data has lost the effects of entries that their log has dropped. Only a peer can repair them, so a
//! lone node can only go on without those entries, on an operator's command.
//!
//! Such a replica skips the rest of its log too. Those entries may need a lost one, as a commit needs its staged chunks,
//! and would then end the process at each start.

use meridian_shard::{Recovered, recover, skipped_state};
use meridian_storage::{Durability, Engine, Family, StorageError, WriteBatch};
use meridian_types::{GroupId, Slot, Span, Timestamp};

use super::{groups, log_store};
use crate::replicas::merges::ABSORBED;

/// A replica that can't be loaded.
#[derive(Debug)]
pub struct Gap {
    /// Its shard.
    pub group: GroupId,
    /// Its keys.
    pub span: Span,
    /// The last commit that it knows to have applied.
    pub last_commit: Timestamp,
    /// The entries that it would skip.
    pub entries: u64,
    state: WriteBatch,
}

/// What a stopped node has lost.
#[derive(Debug, Default)]
pub struct Losses {
    /// In the order of their groups.
    pub gaps: Vec<Gap>,
    /// Shards whose split or merge the data lacks. A skip could leave their keys to two shards, or to none.
    pub reshaped: Vec<GroupId>,
}

/// Compares the engines of a stopped node.
///
/// # Errors
/// A record can't be read.
pub fn find(data: &dyn Engine, log: &dyn Engine) -> Result<Losses, StorageError> {
    let mut losses = Losses::default();
    for group in groups(log, Family::Log)? {
        let logged = log_store::load(log, group)?;
        let last = logged.entries.last().map_or(logged.truncated, |entry| entry.slot);
        let Some(recovered) = recover(data, group)? else {
            losses.reshaped.extend((last > Slot::ZERO).then_some(group));
            continue;
        };
        if recovered.seal.is_some() || log_store::removed_at(log, group)? == ABSORBED {
            losses.reshaped.push(group);
        }
        if recovered.applied < logged.truncated {
            let recovered = Recovered { entries: logged.entries, ..recovered };
            losses.gaps.push(Gap {
                group,
                span: recovered.descriptor.span.clone(),
                last_commit: recovered.last_commit,
                entries: last.get() - recovered.applied.get(),
                state: skipped_state(&recovered, last),
            });
        }
    }
    Ok(losses)
}

impl Gap {
    /// Gives the entries up. The node must have no peers, and [`Losses::reshaped`] must be empty.
    ///
    /// # Errors
    /// The write fails.
    pub fn skip(self, data: &dyn Engine) -> Result<(), StorageError> {
        data.write(self.state, Durability::Synced)
    }
}

#[cfg(test)]
mod tests {
    use meridian_paxos::{Command, LogEntry, MemberKind, Persist};
    use meridian_shard::{ShardDescriptor, initial_state};
    use meridian_storage::MemoryEngine;
    use meridian_types::{Ballot, NodeId};

    use super::*;

    const GROUP: GroupId = GroupId::new(7);

    /// Logs entries through `last`, and drops those through `truncated`.
    fn fill(log: &MemoryEngine, group: GroupId, truncated: u64, last: u64) {
        let ballot = Ballot::new(1, NodeId::new(1));
        let entry = |slot| LogEntry { slot: Slot::new(slot), ballot, command: Command::Noop };
        let persist =
            vec![Persist::Entries((1..=last).map(entry).collect()), Persist::Truncate(Slot::new(truncated))];
        let mut batch = WriteBatch::new();
        log_store::push(&mut batch, group, persist);
        log.write(batch, Durability::Synced).unwrap();
    }

    /// The data of a replica that has applied nothing, and an empty log.
    fn engines() -> (MemoryEngine, MemoryEngine) {
        let replicas = vec![(NodeId::new(1), MemberKind::Voter)];
        let descriptor = ShardDescriptor { group: GROUP, span: Span::ALL, generation: 1, replicas };
        let data = MemoryEngine::new();
        data.write(initial_state(&descriptor, Timestamp::ZERO, true), Durability::Synced).unwrap();
        (data, MemoryEngine::new())
    }

    #[test]
    fn only_a_replica_behind_its_logs_beginning_skips() {
        let (data, log) = engines();
        fill(&log, GROUP, 0, 9);
        assert!(find(&data, &log).unwrap().gaps.is_empty(), "the log has it all");
        fill(&log, GROUP, 5, 9);
        let Losses { mut gaps, reshaped } = find(&data, &log).unwrap();
        assert_eq!((gaps.len(), gaps[0].entries, reshaped.len()), (1, 9, 0));
        gaps.remove(0).skip(&data).unwrap();
        assert_eq!(recover(&data, GROUP).unwrap().unwrap().applied, Slot::new(9));
        assert!(find(&data, &log).unwrap().gaps.is_empty());
    }

    #[test]
    fn a_lost_split_or_merge_is_noticed() {
        let ((data, log), right) = (engines(), GroupId::new(8));
        fill(&log, right, 0, 1);
        assert_eq!(find(&data, &log).unwrap().reshaped, [right], "a log without a replica");
        log_store::forget(&log, right, ABSORBED).unwrap();
        assert!(find(&data, &log).unwrap().reshaped.is_empty(), "a merge that the data has");
        log_store::forget(&log, GROUP, ABSORBED).unwrap();
        assert_eq!(find(&data, &log).unwrap().reshaped, [GROUP], "a replica that was absorbed");
    }
}
