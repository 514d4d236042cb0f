//! When a leader sends what (docs/decisions/0094). Paxos allows any delay, so no invariant depends on this.
//!
//! ```text
//!   entry ------- at once -----------------> the quickest peers that make a quorum
//!         \------ at the next slow pulse ---> the others, with all that they lack
//!          \----- at a pulse before that ---> the same, if the quorum is far or late
//!   held entry -- with the next entry, or at the next slow pulse --> as above
//! ```
//! Pulses are multiples of [`Config::pace`](crate::Config::pace) on the node's monotonic clock. All groups of a node
//! thus send together, and the receiver syncs once for all of them.

use meridian_tuning::tunable;
use meridian_types::{Duration, NodeId, Slot, Timestamp};

use crate::core::Core;
use crate::leader::Leader;
use crate::replica::{Replica, Role};
use crate::{Command, LogEntry, MemberKind, Now, Outputs};

tunable! {
    /// A peer that lacks so many bytes gets them before the pulse.
    pub(crate) const UNSENT_BYTES_MAX: usize = 256 << 10, small = 512;
}
/// Pulses in a slow pulse, at which all messages leave that no client waits for.
const SLOW_PULSE: u64 = 4;
/// Pulses for which nothing is delayed after [`Replica::hurry`].
const HURRY_PULSES: u64 = 20;
/// Smaller differences between round trips are noise of the scheduler.
const NOISE: Duration = Duration::from_millis(1);

/// The time from sending an entry to a peer until it is durable there.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    /// The entry that is being timed, and when it left.
    timed: Option<(Slot, Timestamp)>,
    /// A moving average.
    usual: Option<Duration>,
}

impl RoundTrip {
    pub(crate) fn sent(&mut self, slot: Slot, now: Now) {
        self.timed.get_or_insert((slot, now.mono));
    }

    pub(crate) fn answered(&mut self, through: Slot, now: Now) {
        let Some((_, sent)) = self.timed.take_if(|(slot, _)| *slot <= through) else { return };
        let took = now.mono.since(sent).as_nanos();
        let usual = self.usual.map_or(took, |usual| (7 * usual.as_nanos() + took) / 8);
        self.usual = Some(Duration::from_nanos(usual));
    }

    fn is_late(&self, now: Now) -> bool {
        let late =
            |((_, sent), usual): ((Slot, Timestamp), Duration)| now.mono > sent + usual + usual + NOISE;
        self.timed.zip(self.usual).is_some_and(late)
    }
}

/// The messages that a leader has put off.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Entries that have their slots, and that no replica has accepted yet.
    pub(crate) held: Vec<LogEntry>,
    pub(crate) release_at: Option<Timestamp>,
    /// When the peers outside the quorum get their entries.
    pub(crate) send_at: Option<Timestamp>,
    /// When the leader looks whether it needs those peers sooner.
    pub(crate) check_at: Option<Timestamp>,
    /// The end of the log at the last such look.
    checked: Slot,
    hurries_until: Timestamp,
    /// The usual round trip to a quorum; `None` if it is unknown, or the leader is a quorum by itself.
    pub(crate) to_quorum: Option<Duration>,
}

impl Pace {
    /// Notes that a peer lacks entries.
    pub(crate) fn put_off(&mut self, core: &Core, now: Now) {
        // Behind a far quorum, a stall shows too late to wait for it.
        let is_far = self.to_quorum.is_none_or(|trip| trip >= core.config.pace);
        self.send_by(core.next_pulse(if is_far { 1 } else { SLOW_PULSE }, now));
        self.check_at.get_or_insert(core.next_pulse(1, now));
    }

    pub(crate) fn send_by(&mut self, at: Timestamp) {
        self.send_at = Some(self.send_at.map_or(at, |earlier| earlier.min(at)));
    }
}

impl Core {
    /// The next multiple of so many pulses.
    pub(crate) fn next_pulse(&self, pulses: u64, now: Now) -> Timestamp {
        let period = (pulses * self.config.pace.as_nanos()).max(1);
        Timestamp::from_nanos((now.mono.as_nanos() / period + 1) * period)
    }
}

impl Leader {
    fn is_hurried(&self, core: &Core, now: Now) -> bool {
        core.config.pace == Duration::ZERO || now.mono < self.pace.hurries_until
    }

    pub(crate) fn hurry(&mut self, core: &Core, now: Now) {
        self.pace.hurries_until = now.mono + Duration::from_nanos(HURRY_PULSES * core.config.pace.as_nanos());
    }

    /// When a new commit index is sent by itself, unless an entry has carried it.
    pub(crate) fn notify_time(&self, core: &Core, now: Now) -> Timestamp {
        if self.is_hurried(core, now) {
            now.mono + core.config.commit_notify
        } else {
            core.next_pulse(SLOW_PULSE, now)
        }
    }

    /// True if the peers outside the quorum get their entries in this tick: their time has come, a peer of the quorum is
    /// late, or an entry has not been chosen for a whole pulse.
    pub(crate) fn are_unsent_due(&mut self, core: &Core, now: Now) -> bool {
        if self.pace.send_at.is_some_and(|at| now.mono >= at) {
            return true;
        }
        if self.pace.check_at.take_if(|at| now.mono >= *at).is_none() {
            return false;
        }
        let (chosen, last) = (core.log.chosen(), core.log.last());
        self.pace.check_at = (chosen < last).then(|| core.next_pulse(1, now));
        chosen < std::mem::replace(&mut self.pace.checked, last) || self.is_quorum_late(now)
    }

    fn is_quorum_late(&self, now: Now) -> bool {
        self.peers.values().any(|peer| peer.is_prompt && peer.round_trip.is_late(now))
    }

    /// Marks the peers that get the next entries at once.
    pub(crate) fn choose_prompt_peers(&mut self, core: &Core, now: Now) {
        self.pace.to_quorum = self.mark_quorum(core);
        if self.pace.to_quorum.is_none() || self.is_quorum_late(now) || self.is_hurried(core, now) {
            self.peers.values_mut().for_each(|peer| peer.is_prompt = true);
        }
    }

    /// Marks the quickest peers that make a quorum, and returns the longest of their round trips. Among equals, the
    /// ids that follow this node's come first: all its groups then prefer the same peers, and no node is everybody's.
    fn mark_quorum(&mut self, core: &Core) -> Option<Duration> {
        self.peers.values_mut().for_each(|peer| peer.is_prompt = false);
        let (me, members) = (core.node(), &core.membership);
        let mut longest = None;
        loop {
            let is_marked = |node: NodeId| node == me || self.peers.get(&node).is_some_and(|p| p.is_prompt);
            if members.has_quorum_without(&core.lost, is_marked) {
                return longest;
            }
            let free =
                self.peers.iter().filter(|(n, p)| p.streaming && !p.is_prompt && members.is_voting(**n));
            let free = free.filter_map(|(node, peer)| Some((*node, peer.round_trip.usual?)));
            let best = free.clone().map(|(_, usual)| usual).min()?;
            let equals = free.filter(|(_, usual)| *usual <= best + best.min(NOISE + NOISE) + NOISE.half_up());
            let is_witness = |node: NodeId| members.kind(node) == Some(MemberKind::Witness);
            let (node, usual) = equals.min_by_key(|(node, _)| (is_witness(*node), *node < me, *node))?;
            self.peers.get_mut(&node)?.is_prompt = true;
            longest = longest.max(Some(usual));
        }
    }

    /// See [`Input::ProposeLater`](crate::Input::ProposeLater).
    pub(crate) fn hold(&mut self, core: &mut Core, command: Command, now: Now, out: &mut Outputs) {
        if core.config.pace == Duration::ZERO || self.capacity(core) == 0 {
            return self.propose(core, vec![command], now, out);
        }
        let slot = self.pace.held.last().map_or(core.log.last(), |entry| entry.slot).next();
        out.proposed.push(slot);
        self.pace.held.push(LogEntry { slot, ballot: self.ballot, command });
        self.pace.release_at.get_or_insert(core.next_pulse(SLOW_PULSE, now));
    }
}

impl Replica {
    /// Sends all entries to all peers at once for a short while.
    pub fn hurry(&mut self, now: Now) {
        if let Role::Leader(leader) = &mut self.role {
            leader.hurry(&self.core, now);
        }
    }

    /// True while entries of [`Input::ProposeLater`](crate::Input::ProposeLater) wait for another proposal.
    pub fn holds_entries(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if !leader.pace.held.is_empty())
    }
}
