//! The learner. An entry accepted at the leader's ballot is chosen once that leader's commit index covers it. All other
//! chosen entries are fetched from a peer.

use meridian_types::{Ballot, Duration, NodeId, Slot, Timestamp};

use crate::core::Core;
use crate::log::{MESSAGE_BYTES_MAX, entry_bytes};
use crate::planted::Planted;
use crate::{LogEntry, Membership, Message, Now, Outputs, Persist};

/// Retransmission intervals to wait for a snapshot before asking again.
const SNAPSHOT_PATIENCE: u64 = 10;

/// A running fetch of chosen entries.
#[derive(Debug)]
pub(crate) struct CatchUp {
    peer: NodeId,
    /// The end of the peer's chosen prefix.
    goal: Slot,
    retry_at: Timestamp,
    /// The peer has truncated the missing entries and will send a snapshot.
    awaits_snapshot: bool,
}

impl CatchUp {
    pub(crate) fn retry_at(&self) -> Option<Timestamp> {
        Some(self.retry_at)
    }
}

impl Core {
    /// The leader with `ballot` says that everything up to `commit` is chosen.
    pub(crate) fn learn_commit(&mut self, ballot: Ballot, commit: Slot) {
        if ballot > self.known_commit.0 {
            self.known_commit = (ballot, commit);
        } else if ballot == self.known_commit.0 {
            self.known_commit.1 = self.known_commit.1.max(commit);
        }
        self.choose_accepted();
    }

    /// Marks entries up to the leader's commit index as chosen, if they were accepted at its ballot. An entry of
    /// another ballot may differ from the chosen value.
    fn choose_accepted(&mut self) {
        let (ballot, commit) = self.known_commit;
        while self.log.chosen() < commit {
            let Some(entry) = self.log.get(self.log.chosen().next()) else { return };
            if entry.ballot != ballot && !self.planted(Planted::CommitAnyBallot) {
                return;
            }
            self.choose_next();
        }
    }

    /// Fetches the missing entries up to `goal`, which `peer` knows to be chosen.
    pub(crate) fn want(&mut self, peer: NodeId, goal: Slot, now: Now, out: &mut Outputs) {
        if goal <= self.log.chosen() {
            return;
        }
        let catch_up =
            self.catch_up.get_or_insert(CatchUp { peer, goal, retry_at: now.mono, awaits_snapshot: false });
        catch_up.goal = catch_up.goal.max(goal);
        if catch_up.peer != peer {
            // Switch to the peer heard last. It is the most likely to be alive, and may still have entries that the
            // other peer has truncated.
            catch_up.peer = peer;
            if std::mem::take(&mut catch_up.awaits_snapshot) {
                catch_up.retry_at = now.mono;
            }
        }
        self.retry_catch_up(now, out);
    }

    /// Sends or resends `CatchUp` when it is due.
    pub(crate) fn retry_catch_up(&mut self, now: Now, out: &mut Outputs) {
        let chosen = self.log.chosen();
        self.catch_up.take_if(|c| c.goal <= chosen);
        let Some(catch_up) = &mut self.catch_up else { return };
        if now.mono < catch_up.retry_at {
            return;
        }
        catch_up.retry_at = now.mono + self.config.retransmit;
        catch_up.awaits_snapshot = false;
        let peer = catch_up.peer;
        self.send(peer, Message::CatchUp { from_slot: chosen.next() }, out);
    }

    pub(crate) fn on_catch_up(&self, from: NodeId, from_slot: Slot, out: &mut Outputs) {
        let truncated = self.log.truncated();
        if from_slot <= truncated {
            if let Some(recall) = self.recall(from, from_slot) {
                return out.recalls.push(recall);
            }
            if !self.has_snapshots() {
                return;
            }
            self.send(from, Message::NeedSnapshot { truncated }, out);
            out.snapshot_to.push(from);
            return;
        }
        let is_limited = self.config.teaches_until_change && self.membership.kind(from).is_none();
        let chosen =
            if is_limited { self.log.chosen().min(self.membership_since) } else { self.log.chosen() };
        let mut bytes = 0;
        let entries = self.log.from(from_slot).take_while(|e| e.slot <= chosen);
        let entries = entries.take_while(|e| {
            let is_first = bytes == 0;
            bytes += entry_bytes(e);
            is_first || !MESSAGE_BYTES_MAX.is_exceeded_by(bytes)
        });
        self.send(from, Message::Learn { entries: entries.cloned().collect(), chosen }, out);
    }

    pub(crate) fn on_learn(
        &mut self,
        from: NodeId,
        mut entries: Vec<LogEntry>,
        chosen: Slot,
        now: Now,
        out: &mut Outputs,
    ) {
        let before = self.log.chosen();
        entries.retain(|entry| {
            if entry.slot != self.log.chosen().next() {
                return false;
            }
            let is_new = self.log.learn(entry);
            self.choose_next();
            is_new
        });
        if !entries.is_empty() {
            out.persist.push(Persist::Entries(entries));
        }
        self.choose_accepted();
        if self.log.chosen() > before
            && let Some(catch_up) = &mut self.catch_up
        {
            catch_up.retry_at = now.mono;
        }
        self.heard(now);
        self.want(from, chosen, now, out);
    }

    pub(crate) fn on_need_snapshot(&mut self, from: NodeId, truncated: Slot, now: Now) {
        if truncated <= self.log.chosen() {
            return;
        }
        if let Some(catch_up) = self.catch_up.as_mut().filter(|c| c.peer == from) {
            let patience = self.config.retransmit.as_nanos() * SNAPSHOT_PATIENCE;
            catch_up.retry_at = now.mono + Duration::from_nanos(patience);
            catch_up.awaits_snapshot = true;
        }
        self.await_leader(now);
    }

    pub(crate) fn snapshot_installed(&mut self, applied: Slot, membership: Membership, out: &mut Outputs) {
        if applied <= self.log.chosen() {
            // The shard restarts from the snapshot, so later entries must be emitted again.
            self.applied = self.applied.max(applied);
            self.emitted = self.applied;
            return;
        }
        self.log.restart_after(applied);
        self.archive.clear();
        self.membership = membership;
        self.membership_since = applied;
        self.emitted = applied;
        self.applied = applied;
        // The leader's next commit index restarts the catch-up if entries are still missing.
        self.catch_up = None;
        out.persist.push(Persist::Truncate(applied));
        self.touch_hard_state();
        self.choose_accepted();
    }
}
